# S3 with EKS Pod Identity: the role is associated with the ServiceAccount in EKS, not here.
apiVersion: tracing.vivace.dev/v1alpha1
kind: TracingCluster
metadata:
  name: main
spec:
  storage:
    type: S3
    s3: {bucket: traces, region: eu-west-1}
    credentials: {mode: PodIdentity}
