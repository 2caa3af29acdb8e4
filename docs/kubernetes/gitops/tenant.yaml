apiVersion: tracing.vivace.dev/v1alpha1
kind: TracingTenant
metadata: {name: shop, namespace: shop}
spec:
  clusterRef: {name: main, namespace: tracing}
  retention: {default: 60d}
  limits:
    redact: [{attribute: user.email, with: hash}]
