# An hourly snapshot in a bucket of another account, whose keys are in the Secret s3-backup.
apiVersion: tracing.vivace.dev/v1alpha1
kind: TracingCluster
metadata:
  name: main
spec:
  storage:
    type: S3
    s3: {bucket: traces}
    credentials: {secretRef: {name: s3}}
  backup:
    storage:
      type: S3
      s3: {bucket: traces-backup, region: eu-north-1}
      credentials: {secretRef: {name: s3-backup}}
    interval: 1h
    retention: 1d
