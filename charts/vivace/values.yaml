# The chart installs the operator, its CRDs and its RBAC. A tracing store itself is a TracingCluster: see examples/.
# Every value is checked against values.schema.json.

global:
  # Registry for every image that names none, for example in an air-gapped cluster.
  imageRegistry: ""

# A first TracingCluster. It is kept on uninstall.
cluster:
  create: false
  name: main
  # Created if it is missing. Empty: the release's namespace, whose deletion would remove the operator before the cluster.
  namespace: ""
  # Empty: one small node that keeps its spans on its volume.
  spec: {}

# Operator replicas; one leads, the others stand by.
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

# The CPU architecture of both images. amd64, arm64: all pods run on such machines. auto: the operator prefers amd64, and
# nodes run on the architecture of the operator. any: for images that have several.
architecture: auto

imagePullSecrets: []
nameOverride: ""
fullnameOverride: ""

crds:
  # Only one release can own the CRDs. For a second one, or if `kubectl apply` installed them, set false or use helm
  # install --take-ownership.
  enabled: true
  # Keep the CRDs on uninstall: deleting them deletes every TracingCluster.
  keep: true

# Namespaces to watch; empty: all. With a list the operator gets a Role in each of them and nothing else.
watchNamespaces: []
# Only TracingClusters with these labels, as in kubectl -l.
watchLabelSelector: ""
# Namespaces whose Grafana and Prometheus get the read tokens of every cluster. One that may read all Secrets needs no entry.
monitoringNamespaces: []

rbac:
  create: true
  # Adds both resources to the default roles view, edit and admin.
  aggregate: true
  # Lets the operator list ReplicaSets, which spec.rollouts of a TracingCluster or TracingTenant needs.
  rollouts: false

# Refuses `kubectl scale statefulset` for a cluster's StatefulSets: scale the TracingCluster instead.
scalePolicy: true

serviceAccount:
  create: true
  name: ""
  annotations: {}

leaderElection: true
logLevel: info,kube_runtime=warn,kube_client=warn
logFormat: json
# OTLP/HTTP receiver for traces of the operator's reconciliations, such as http://collector.monitoring:4318.
selfTracingEndpoint: ""

resources:
  requests: {cpu: 50m, memory: 64Mi}
  limits: {memory: 256Mi}

# The operator's own pod. User and group are those of the image; OpenShift assigns its own.
podSecurityContext:
  runAsNonRoot: true
  seccompProfile: {type: RuntimeDefault}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}

# Whether the platform assigns the nodes' user and group ids: always, never, or auto for OpenShift.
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

# The operator's metrics report each TracingCluster's conditions; alerts on them need a Prometheus that scrapes the
# operator. enabled: true, false, or auto if the kind is served.
metrics:
  serviceMonitor: {enabled: auto, labels: {}, interval: 30s}
  # Alerts about the operator itself.
  prometheusRule:
    enabled: auto
    labels: {}
    # Page with a section for each alert.
    runbook: https://github.com/vivace-tracing/vivace/blob/main/docs/operate/runbook.md
  # A dashboard about the operator and every cluster, in a ConfigMap for the sidecar of Grafana's chart, and for grafana-operator
  # where that is served.
  dashboard:
    enabled: true
    labels: {grafana_dashboard: "1"}
    instanceSelector: {matchLabels: {dashboards: grafana}}

# Further manifests to install.
extraObjects: []
