# Accepts spans from Jaeger, Zipkin and X-Ray clients, and answers the query APIs of Jaeger and Zipkin.
apiVersion: tracing.vivace.dev/v1alpha1
kind: TracingCluster
metadata:
  name: main
spec:
  size: demo
  storage: {type: Filesystem}
  receivers:
    jaeger: {enabled: true, udp: true}
    zipkin: {enabled: true}
    xray: {enabled: true}
  query:
    jaeger: {enabled: true}
    zipkin: {enabled: true}
  config:
    receivers:
      jaeger: {sampling: {rate: 0.1}}
      xray: {rate: 0.1}
