# Defaults of values.yaml for values that are written without anything behind them, or that a former release did not have.

# Each key of these has its default.
sections:
  global: {imageRegistry: ""}
  image: {registry: "", repository: vivace-operator, tag: "", digest: "", pullPolicy: IfNotPresent}
  nodeImage: {registry: "", repository: vivace, tag: ""}
  crds: {enabled: true, keep: true}
  rbac: {create: true, aggregate: true, rollouts: false}
  serviceAccount: {create: true, name: "", annotations: {}}
  metrics:
    serviceMonitor: {enabled: auto, labels: {}, interval: 30s}
    prometheusRule:
      enabled: auto
      labels: {}
      runbook: https://github.com/vivace-tracing/vivace/blob/main/OPERATIONS.md
    dashboard:
      enabled: true
      labels: {grafana_dashboard: "1"}
      instanceSelector: {matchLabels: {dashboards: grafana}}

# Of these a key may be taken out: resources.limits=null.
values:
  replicas: 2
  scalePolicy: true
  leaderElection: true
  logLevel: info,kube_runtime=warn,kube_client=warn
  logFormat: json
  resources:
    requests: {cpu: 50m, memory: 64Mi}
    limits: {memory: 256Mi}
  podSecurityContext:
    runAsNonRoot: true
    seccompProfile: {type: RuntimeDefault}
  securityContext:
    allowPrivilegeEscalation: false
    readOnlyRootFilesystem: true
    capabilities: {drop: [ALL]}
  assignedIds: auto
  podDisruptionBudget: true
