# The minimal cluster: a bucket, and a Secret with access_key_id and access_key_secret.
apiVersion: tracing.vivace.dev/v1alpha1
kind: TracingCluster
metadata:
  name: main
spec:
  storage:
    type: S3
    s3: {bucket: traces}
    credentials: {secretRef: {name: s3}}
