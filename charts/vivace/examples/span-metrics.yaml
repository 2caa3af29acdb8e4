# Span metrics and the service graph, written to a Prometheus that runs with --web.enable-remote-write-receiver. `kubectl tracing grafana main`
# prints the values for links from exemplars.
apiVersion: tracing.vivace.dev/v1alpha1
kind: TracingCluster
metadata:
  name: main
spec:
  storage:
    type: S3
    s3: {bucket: traces, region: eu-west-1}
    credentials: {mode: PodIdentity} # EKS: associate a role with the ServiceAccount main
  spanMetrics:
    dimensions: [http.route]
    remoteWrite:
      - name: prometheus
        url: http://prometheus.monitoring.svc:9090/api/v1/write
        basicAuth: {username: vivace, passwordSecretRef: {name: prometheus, key: password}}
  grafana:
    correlations: {metricsDatasourceUid: prometheus}
