# Web pages send spans straight to the cluster, through an Ingress that they can reach.
apiVersion: tracing.vivace.dev/v1alpha1
kind: TracingCluster
metadata:
  name: main
spec:
  size: demo
  storage: {type: Filesystem}
  receivers:
    otlp:
      http:
        allowedOrigins: ["https://shop.example.com", "https://*.shop.example.com"]
  # A page sends the token of trc-main-browser. That token is public, so its grant marks every span that it sends.
  auth:
    access:
      mode: Required
      grants: [{name: browser, roles: [Write], resource: {service.namespace: browser}}]
  exposure:
    ingress: {enabled: true, host: traces.example.com}
