# S3 with the IAM role of the machines the nodes run on. On EKS, prefer s3-pod-identity.yaml: its default machines hide their
# role from pods, unless you raise the hop limit of their metadata service from 1 to 2.
apiVersion: tracing.vivace.dev/v1alpha1
kind: TracingCluster
metadata:
  name: main
spec:
  storage:
    type: S3
    s3: {bucket: traces, region: eu-west-1}
    credentials: {mode: NodeIdentity}
