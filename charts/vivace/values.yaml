# What the chart installs: the operator, its CRDs, and what it may do. A tracing store itself is a TracingCluster: see
# examples/. Every value is checked against values.schema.json.

global:
  # Registry in front of every image that names none, for clusters without a way out.
  imageRegistry: ""

# Operators; one leads, the others wait.
replicas: 2

image:
  registry: ""
  repository: vivace-operator
  tag: ""          # the chart's appVersion
  digest: ""
  pullPolicy: IfNotPresent

# Image of the nodes where a TracingCluster names none.
nodeImage:
  registry: ""
  repository: vivace
  tag: ""          # the operator's own version

imagePullSecrets: []
nameOverride: ""
fullnameOverride: ""

crds:
  # One release brings them. For a second one, or where `kubectl apply` has, say false, or helm install --take-ownership.
  enabled: true
  # They stay when the release is uninstalled: with them every TracingCluster would go.
  keep: true

# Namespaces to look after; empty: all. With a list the operator gets a Role in each of them and nothing else.
watchNamespaces: []
# Only TracingClusters with these labels, as in kubectl -l.
watchLabelSelector: ""

rbac:
  create: true
  # Roles for people, added to the usual view, edit and admin.
  aggregate: true
  # Lets the operator list ReplicaSets, which spec.rollouts of a TracingCluster or TracingTenant needs.
  rollouts: false

# Whether `kubectl scale statefulset` is refused for StatefulSets of TracingClusters, which are scaled themselves.
scalePolicy: true

serviceAccount:
  create: true
  name: ""
  annotations: {}

leaderElection: true
logLevel: info,kube_runtime=warn,kube_client=warn
logFormat: json

resources:
  requests: {cpu: 50m, memory: 64Mi}
  limits: {memory: 256Mi}

# The operator's own pod. User and group are those of the image; OpenShift gives others.
podSecurityContext:
  runAsNonRoot: true
  seccompProfile: {type: RuntimeDefault}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}

# Whether the platform gives the nodes' pods their user and group ids and refuses others: always, never, or auto for where it is
# OpenShift.
assignedIds: auto

podAnnotations: {}
podLabels: {}
nodeSelector: {}
tolerations: []
affinity: {}
topologySpreadConstraints: []
priorityClassName: ""
podDisruptionBudget: true
extraEnv: []

# The operator's metrics say how each TracingCluster fares; alerts about them need a Prometheus that scrapes the operator.
# enabled: true, false, or auto for where its kind is served.
metrics:
  serviceMonitor: {enabled: auto, labels: {}, interval: 30s}
  # Alerts about the operator itself.
  prometheusRule:
    enabled: auto
    labels: {}
    # Page with a section for each alert.
    runbook: https://github.com/vivace-tracing/vivace/blob/main/OPERATIONS.md
  # A dashboard about the operator and every cluster, in a ConfigMap for the sidecar of Grafana's chart, and for grafana-operator
  # where that is served.
  dashboard:
    enabled: true
    labels: {grafana_dashboard: "1"}
    instanceSelector: {matchLabels: {dashboards: grafana}}

# More objects, as they are.
extraObjects: []
