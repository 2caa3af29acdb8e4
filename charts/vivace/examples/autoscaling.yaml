# Three to twelve nodes, depending on the load.
apiVersion: tracing.vivace.dev/v1alpha1
kind: TracingCluster
metadata:
  name: main
spec:
  autoscaling:
    mode: Operator
    minReplicas: 3
    maxReplicas: 12
    targets: {ingestBytesPerSecond: 20Mi, cpuUtilization: 65}
  storage:
    type: S3
    s3: {bucket: traces, region: eu-west-1}
    credentials: {mode: PodIdentity} # EKS: associate a role with the ServiceAccount main
