# A data source with its token, and the dashboard, for a Grafana with the sidecar of its Helm chart that may not read all Secrets.
apiVersion: tracing.vivace.dev/v1alpha1
kind: TracingCluster
metadata:
  name: main
spec:
  size: demo
  storage: {type: Filesystem}
  spanMetrics: {enabled: Always}
  grafana:
    sidecar: {namespace: monitoring}
    dashboards: {mode: ConfigMap, folder: Tracing}
