# pods=3 served=all receivers=443,9090
apiVersion: tracing.vivace.dev/v1alpha1
kind: TracingCluster
metadata: {name: main, namespace: tracing, uid: 11111111-2222-3333-4444-555555555555}
spec:
  storage: {type: S3, s3: {bucket: traces, endpoint: "http://minio.store.svc:9000"}, credentials: {secretRef: {name: keys}}}
  auth: {mode: Header, access: {mode: Open}}
  exposure: {networkPolicy: {enabled: true}}
  spanMetrics:
    interval: 30s
    dimensions: [http.route]
    histograms: Both
    tenantTargets: ["*.acme.example"]
    remoteWrite:
      - name: main
        url: http://prometheus.monitoring.svc:9090/api/v1/write
        message: v2
        basicAuth: {username: me, passwordSecretRef: {name: prometheus, key: password}}
        headerSecretRefs: {X-Api-Key: {name: prometheus, key: api}}
      - name: amazon
        url: https://aps.eu-west-1.amazonaws.com/workspaces/ws-1/api/v1/remote_write
        sigv4: {region: eu-west-1}
---
apiVersion: tracing.vivace.dev/v1alpha1
kind: TracingTenant
metadata: {name: acme, namespace: tracing, creationTimestamp: "2026-01-01T00:00:00Z"}
spec:
  clusterRef: {name: main}
  spanMetrics:
    processors: [span-metrics]
    remoteWrite:
      - name: own
        url: https://metrics.acme.example/api/v1/write
        bearerTokenSecretRef: {name: metrics, key: token}
        tls: {caConfigMapRef: {name: authorities}, secretRef: {name: pair}}
---
apiVersion: tracing.vivace.dev/v1alpha1
kind: TracingTenant
metadata: {name: elsewhere, namespace: tracing, creationTimestamp: "2026-01-02T00:00:00Z"}
spec:
  clusterRef: {name: main}
  spanMetrics: {remoteWrite: [{name: own, url: "http://metadata.example/latest", bearerTokenSecretRef: {name: metrics, key: token}}]}
---
apiVersion: tracing.vivace.dev/v1alpha1
kind: TracingTenant
metadata: {name: wrong, namespace: tracing, creationTimestamp: "2026-01-03T00:00:00Z"}
spec:
  clusterRef: {name: main}
  spanMetrics: {dimensions: [1st]}
---
apiVersion: tracing.vivace.dev/v1alpha1
kind: TracingTenant
metadata: {name: quiet, namespace: tracing, creationTimestamp: "2026-01-04T00:00:00Z"}
spec:
  clusterRef: {name: main}
  spanMetrics: {enabled: Never}
