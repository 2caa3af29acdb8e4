# Spans and queries from outside of OpenShift. The routes use TLS passthrough, and the nodes' certificate covers these hosts.
apiVersion: tracing.vivace.dev/v1alpha1
kind: TracingCluster
metadata:
  name: main
spec:
  storage:
    type: S3
    s3: {bucket: traces}
    credentials: {secretRef: {name: s3}}
  auth:
    access: {mode: Required}
  exposure:
    route: {enabled: true, queryHost: traces.apps.example.com, otlpGrpcHost: otlp.apps.example.com}
