apiVersion: tracing.vivace.dev/v1alpha1
kind: TracingCluster
metadata: {name: main, namespace: tracing}
spec:
  size: small
  storage:
    type: S3
    s3: {bucket: traces}
    credentials: {secretRef: {name: s3}}
    recovery: Automatic
  auth:
    mode: Header
    access: {mode: Required}
    tenancy:
      mode: Strict
      namespaceSelector: {matchLabels: {tracing.example.com/tenant: "true"}}
  clientTls: {mode: SelfSigned, caSecretRef: {name: tracing-ca}}
  limits: {redactKeySecretName: redact-key}
  retention: {default: 7d, maximum: 90d}
