{{- /* Fills in the defaults of absent values. Every template calls it first. */ -}}
{{- define "vivace.defaults" -}}
{{- $defaults := .Files.Get "files/defaults.yaml" | fromYaml -}}
{{- range $name, $default := $defaults.values -}}
{{- if not (hasKey $.Values $name) }}{{ $_ := set $.Values $name $default }}{{ end -}}
{{- end -}}
{{- range $name, $keys := $defaults.sections -}}
{{- $section := default dict (get $.Values $name) -}}
{{- range $key, $default := $keys -}}
{{- if not (hasKey $section $key) }}{{ $_ := set $section $key $default }}{{ end -}}
{{- end -}}
{{- $_ := set $.Values $name $section -}}
{{- end -}}
{{- end -}}

{{- define "vivace.name" -}}
{{- default "vivace-operator" .Values.nameOverride | trunc 40 | trimSuffix "-" -}}
{{- end -}}

{{- define "vivace.fullname" -}}
{{- default (include "vivace.name" .) .Values.fullnameOverride | trunc 40 | trimSuffix "-" -}}
{{- end -}}

{{- /* The name of cluster-scoped objects, which must not collide for releases in two namespaces. */ -}}
{{- define "vivace.unscoped" -}}
{{ .Release.Namespace }}-{{ include "vivace.fullname" . }}
{{- end -}}

{{- define "vivace.account" -}}
{{- default (include "vivace.fullname" .) .Values.serviceAccount.name -}}
{{- end -}}

{{- /* Selects the operator's pods; never changes. NetworkPolicies of clusters name the first label. An existing Deployment keeps its
selector, which Kubernetes does not let change: one of install.yaml may be taken over by a release of any name. */ -}}
{{- define "vivace.selector" -}}
{{- $found := lookup "apps/v1" "Deployment" .Release.Namespace (include "vivace.fullname" .) -}}
{{- $labels := dig "spec" "selector" "matchLabels" dict $found -}}
app.kubernetes.io/name: vivace-operator
app.kubernetes.io/instance: {{ get $labels "app.kubernetes.io/instance" | default .Release.Name }}
{{- end -}}

{{- define "vivace.labels" -}}
{{ include "vivace.selector" . }}
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
app.kubernetes.io/part-of: tracing
app.kubernetes.io/managed-by: {{ .Release.Service }}
{{- end -}}

{{- /* registry/repository:tag@digest of {image, tag, registry}. */ -}}
{{- define "vivace.image" -}}
{{- $registry := default .registry .image.registry -}}
{{- if $registry }}{{ $registry }}/{{ end }}{{ .image.repository }}
{{- $tag := default .tag .image.tag -}}
{{- if $tag }}:{{ $tag }}{{ end }}
{{- if .image.digest }}@{{ .image.digest }}{{ end }}
{{- end -}}

{{- /* Whether an optional object of {kind} is created: when is true, false, or auto (if its kind is served). */ -}}
{{- define "vivace.wanted" -}}
{{- if eq (toString .when) "auto" }}{{ .capabilities.APIVersions.Has .kind }}{{ else }}{{ .when }}{{ end }}
{{- end -}}

{{- /* The RBAC rules for every watched namespace. */ -}}
{{- define "vivace.rules" -}}
- apiGroups: [tracing.vivace.dev]
  resources: [tracingclusters]
  verbs: [get, list, watch, update, patch]
- apiGroups: [tracing.vivace.dev]
  resources: [tracingtenants]
  verbs: [get, list, watch, patch]
- apiGroups: [tracing.vivace.dev]
  resources: [tracingclusters/status, tracingclusters/finalizers, tracingtenants/status]
  verbs: [get, update, patch]
- apiGroups: [""]
  resources: [pods]
  verbs: [get, list, watch, patch, delete]
- apiGroups: [""]
  resources: [pods/eviction]
  verbs: [create]
- apiGroups: [""]
  resources: [persistentvolumeclaims]
  verbs: [get, list, watch, patch, delete]
- apiGroups: [""]
  resources: [configmaps, services, serviceaccounts]
  verbs: [get, list, watch, create, patch, delete]
# To find the pod ports of an in-cluster object store.
- apiGroups: [discovery.k8s.io]
  resources: [endpointslices]
  verbs: [list]
- apiGroups: [""]
  resources: [secrets]
  verbs: [get, list, watch, create, update, patch, delete]
- apiGroups: [events.k8s.io]
  resources: [events]
  verbs: [create, patch]
# Only events report why a pod cannot be created.
- apiGroups: [""]
  resources: [events]
  verbs: [list]
- apiGroups: [apps]
  resources: [statefulsets]
  verbs: [get, list, watch, create, patch, delete]
# The pool of scanners.
- apiGroups: [apps]
  resources: [deployments]
  verbs: [get, list, create, patch, delete]
{{- if .Values.rbac.rollouts }}
- apiGroups: [apps]
  resources: [replicasets]
  verbs: [list]
{{- end }}
# The Job that empties a bucket's prefix, for deletionPolicy DeleteAll.
- apiGroups: [batch]
  resources: [jobs]
  verbs: [get, create, delete]
- apiGroups: [policy]
  resources: [poddisruptionbudgets]
  verbs: [get, list, watch, create, patch, delete]
- apiGroups: [networking.k8s.io]
  resources: [networkpolicies, ingresses]
  verbs: [get, list, watch, create, patch, delete]
- apiGroups: [gateway.networking.k8s.io]
  resources: [httproutes, grpcroutes]
  verbs: [get, list, create, patch, delete]
- apiGroups: [route.openshift.io]
  resources: [routes]
  verbs: [get, list, create, patch, delete]
# Without it OpenShift refuses a route that names its host.
- apiGroups: [route.openshift.io]
  resources: [routes/custom-host]
  verbs: [create, update]
- apiGroups: [monitoring.coreos.com]
  resources: [servicemonitors, podmonitors, prometheusrules]
  verbs: [get, list, create, patch, delete]
- apiGroups: [grafana.integreatly.org]
  resources: [grafanadatasources, grafanadashboards]
  verbs: [get, list, create, patch, delete]
# To learn by which labels they select.
- apiGroups: [monitoring.coreos.com]
  resources: [prometheuses]
  verbs: [list]
- apiGroups: [grafana.integreatly.org]
  resources: [grafanas]
  verbs: [list]
- apiGroups: [cert-manager.io]
  resources: [certificates]
  verbs: [get, list, create, patch, delete]
{{- end -}}
