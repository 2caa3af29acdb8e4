# Spans and queries from outside through a Gateway.
apiVersion: tracing.vivace.dev/v1alpha1
kind: TracingCluster
metadata:
  name: main
spec:
  size: demo
  storage: {type: Filesystem}
  auth: {access: {mode: Required}}
  exposure:
    gateway: {enabled: true, parentRefs: [{name: public, namespace: gateways}], hostnames: [traces.example.com]}
