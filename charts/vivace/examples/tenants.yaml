# Two teams that do not see each other's spans. Their TracingTenants may be in any namespace that has the label.
apiVersion: tracing.vivace.dev/v1alpha1
kind: TracingCluster
metadata:
  name: main
spec:
  storage:
    type: S3
    s3: {bucket: traces, region: eu-west-1}
    credentials: {mode: PodIdentity} # EKS: associate a role with the ServiceAccount main
  auth:
    mode: Header
    access: {mode: Required}
    tenancy: {mode: Strict, namespaceSelector: {matchLabels: {tracing.example.com/tenant: "true"}}}
  retention: {default: 14d, maximum: 90d}
  limits: {ingestBytesPerSecond: 20Mi}
---
apiVersion: tracing.vivace.dev/v1alpha1
kind: TracingTenant
metadata:
  name: payments
spec:
  clusterRef: {name: main}
  displayName: Payments
  retention: {default: 30d}
  limits: {ingestBytesPerSecond: 50Mi}
---
apiVersion: tracing.vivace.dev/v1alpha1
kind: TracingTenant
metadata:
  name: search
spec:
  clusterRef: {name: main}
