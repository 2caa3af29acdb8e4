# A bucket, tokens for all clients, and TLS: `kubectl tracing connect main --for sdk` shows how
# to use them.
apiVersion: tracing.vivace.dev/v1alpha1
kind: TracingCluster
metadata:
  name: main
spec:
  size: small
  storage:
    type: S3
    s3: {bucket: traces}
    credentials: {secretRef: {name: s3}}
  auth:
    access:
      mode: Required
      # These namespaces get the Secrets trc-main-write and trc-main-write-sdk, and the CA.
      senderNamespaceSelector: {matchLabels: {tracing.vivace.dev/send: main}}
