# A data source in an external Grafana, provisioned through its HTTP API.
apiVersion: tracing.vivace.dev/v1alpha1
kind: TracingCluster
metadata:
  name: main
spec:
  size: demo
  storage: {type: Filesystem}
  grafana:
    api:
      - url: https://grafana.example.com
        tokenSecretRef: {name: grafana-token, key: token}
