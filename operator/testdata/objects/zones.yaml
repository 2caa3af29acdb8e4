# pods=2,2,2 served=all sidecar=yes
apiVersion: tracing.vivace.dev/v1alpha1
kind: TracingCluster
metadata: {name: main, namespace: tracing, uid: 11111111-2222-3333-4444-555555555555}
spec:
  size: medium
  version: 0.6.0
  topology: {zones: [eu-west-1a, eu-west-1b, eu-west-1c], hostAntiAffinity: Required}
  storage:
    type: S3
    prefix: traces/main
    s3: {bucket: traces, region: eu-west-1, kmsKeyId: alias/traces}
    credentials: {mode: WorkloadIdentity, roleArn: "arn:aws:iam::123456789012:role/traces"}
  auth: {mode: Header, access: {mode: Required}, tenancy: {mode: Strict}}
  retention: {default: 14d, maximum: 30d}
  limits: {ingestBytesPerSecond: 50Mi, ingestBurstBytes: 100Mi}
  receivers: {otlp: {http: {allowedOrigins: ["https://shop.example.com", "https://*.shop.example.com"]}}}
  tls: {mode: CertManager, issuerRef: {name: ca, kind: ClusterIssuer}}
  exposure:
    service: {type: LoadBalancer, loadBalancerClass: service.k8s.aws/nlb, annotations: {a: b}}
    ingress: {enabled: true, host: traces.example.com, className: nginx, tlsSecretName: traces-tls}
    gateway: {enabled: true, parentRefs: [{name: public, namespace: gateways}], hostnames: [traces.example.com]}
    networkPolicy:
      ingestFrom: [{namespaceSelector: {matchLabels: {team: a}}}]
      queryFrom: [{namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: monitoring}}}]
  grafana:
    correlations: {logsDatasourceUid: loki, metricsDatasourceUid: prometheus}
    sidecar: {enabled: Never}
  observability:
    serviceMonitor: {labels: {release: prometheus}}
    prometheusRule: {disabledAlerts: [VivaceRetentionHeld]}
---
apiVersion: tracing.vivace.dev/v1alpha1
kind: TracingTenant
metadata: {name: payments, namespace: tracing, creationTimestamp: "2026-01-01T00:00:00Z"}
spec:
  clusterRef: {name: main}
  displayName: Payments
  retention: {default: 60d}
  limits: {ingestBytesPerSecond: 100Mi}
  grafana: {correlations: {logsDatasourceUid: loki-payments}}
---
apiVersion: tracing.vivace.dev/v1alpha1
kind: TracingTenant
metadata: {name: late, namespace: tracing, creationTimestamp: "2026-01-02T00:00:00Z"}
spec:
  clusterRef: {name: main}
  tenantId: payments
