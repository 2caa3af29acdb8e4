# Up to 16 scanners on spot machines, with a role that may only read the bucket. None runs without a large query.
apiVersion: tracing.vivace.dev/v1alpha1
kind: TracingCluster
metadata:
  name: main
spec:
  scanners:
    maxReplicas: 16
    resources:
      requests: {cpu: "4", memory: 8Gi}
    nodeSelector: {karpenter.sh/capacity-type: spot}
    credentials: {mode: WorkloadIdentity, roleArn: "arn:aws:iam::123456789012:role/traces-read"}
  storage:
    type: S3
    s3: {bucket: traces, region: eu-west-1}
    credentials: {mode: WorkloadIdentity, roleArn: "arn:aws:iam::123456789012:role/traces"}
