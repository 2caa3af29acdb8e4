# Defaults of values.yaml for values that are null, or that an earlier release did not have.

# In these maps, each absent key gets its default.
sections:
  global: {imageRegistry: ""}
  cluster: {create: false, name: main, namespace: "", spec: {}}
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
      runbook: https://github.com/vivace-tracing/vivace/blob/main/docs/operate/runbook.md
    dashboard:
      enabled: true
      labels: {grafana_dashboard: "1"}
      instanceSelector: {matchLabels: {dashboards: grafana}}

# In these maps, a key may be removed: resources.limits=null.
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
  architecture: auto
  podDisruptionBudget: true
