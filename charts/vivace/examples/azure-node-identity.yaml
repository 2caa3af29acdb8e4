# Azure Blob Storage with a managed identity of the machines the nodes run on. On AKS, prefer
# azure-workload-identity.yaml, which gives the identity to these pods alone.
apiVersion: tracing.vivace.dev/v1alpha1
kind: TracingCluster
metadata:
  name: main
spec:
  storage:
    type: Azure
    azure: {account: traces, container: spans}
    credentials: {mode: NodeIdentity, azureClientId: 00000000-0000-0000-0000-000000000000}
