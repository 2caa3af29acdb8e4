# Google Cloud Storage with the service account of the machines the nodes run on. On GKE, prefer gcs-workload-identity.yaml:
# its default machines may only read buckets, unless you give them the access scope cloud-platform.
apiVersion: tracing.vivace.dev/v1alpha1
kind: TracingCluster
metadata:
  name: main
spec:
  storage:
    type: GCS
    gcs: {bucket: traces}
    credentials: {mode: NodeIdentity}
