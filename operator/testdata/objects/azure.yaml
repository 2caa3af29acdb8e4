# pods=3 sidecar=yes
apiVersion: tracing.vivace.dev/v1alpha1
kind: TracingCluster
metadata: {name: main, namespace: tracing, uid: 11111111-2222-3333-4444-555555555555}
spec:
  storage:
    type: Azure
    azure: {account: traces, container: traces}
    credentials: {mode: WorkloadIdentity, azureClientId: 01234567-89ab-cdef-0123-456789abcdef}
  auth: {mode: Header, access: {mode: Open}}
  observability: {serviceMonitor: {enabled: Always}, logLevel: debug, logFormat: text}
  persistence: {size: 30Gi, storageClassName: premium}
---
apiVersion: tracing.vivace.dev/v1alpha1
kind: TracingTenant
metadata: {name: a, namespace: tracing, creationTimestamp: "2026-01-01T00:00:00Z"}
spec: {clusterRef: {name: main}}
