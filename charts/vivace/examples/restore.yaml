# A new cluster that begins with copies of the blocks of tracing/main, which is not affected.
apiVersion: tracing.vivace.dev/v1alpha1
kind: TracingCluster
metadata:
  name: copy
spec:
  storage:
    type: S3
    restoreFrom: tracing/main
    s3: {bucket: traces}
    credentials: {secretRef: {name: s3}}
