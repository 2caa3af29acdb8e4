{{- include "vivace.defaults" . -}}
{{- if .Values.serviceAccount.create }}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ include "vivace.account" . }}
  namespace: {{ .Release.Namespace }}
  labels: {{- include "vivace.labels" . | nindent 4 }}
  {{- with .Values.serviceAccount.annotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
{{- end }}
{{- if .Values.rbac.create }}
{{- $subject := dict "kind" "ServiceAccount" "name" (include "vivace.account" .) "namespace" .Release.Namespace }}
---
# The Lease of the leader, in the operator's own namespace.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ include "vivace.fullname" . }}-leader
  namespace: {{ .Release.Namespace }}
  labels: {{- include "vivace.labels" . | nindent 4 }}
rules:
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    verbs: [create]
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    resourceNames: [{{ include "vivace.fullname" . }}]
    verbs: [get, update]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ include "vivace.fullname" . }}-leader
  namespace: {{ .Release.Namespace }}
  labels: {{- include "vivace.labels" . | nindent 4 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ include "vivace.fullname" . }}-leader}
subjects: [{{ toJson $subject }}]
---
# Read access to cluster-scoped resources.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ include "vivace.unscoped" . }}-read
  labels: {{- include "vivace.labels" . | nindent 4 }}
rules:
  - apiGroups: [storage.k8s.io]
    resources: [storageclasses]
    verbs: [get]
  - apiGroups: [""]
    resources: [namespaces]
    verbs: [get, list]
  - apiGroups: [""]
    resources: [persistentvolumes]
    verbs: [get, list]
  # A volume is lost if no machine is left that could mount it.
  - apiGroups: [""]
    resources: [nodes]
    verbs: [list]
  # To learn whether a Grafana or Prometheus may read the tokens anyway. A review stores nothing.
  - apiGroups: [authorization.k8s.io]
    resources: [subjectaccessreviews]
    verbs: [create]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: {{ include "vivace.unscoped" . }}-read
  labels: {{- include "vivace.labels" . | nindent 4 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: {{ include "vivace.unscoped" . }}-read}
subjects: [{{ toJson $subject }}]
{{- if .Values.watchNamespaces }}
{{- range .Values.watchNamespaces }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ include "vivace.unscoped" $ }}
  namespace: {{ . }}
  labels: {{- include "vivace.labels" $ | nindent 4 }}
rules:
  {{- include "vivace.rules" $ | nindent 2 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ include "vivace.unscoped" $ }}
  namespace: {{ . }}
  labels: {{- include "vivace.labels" $ | nindent 4 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ include "vivace.unscoped" $ }}}
subjects: [{{ toJson $subject }}]
{{- end }}
{{- else }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ include "vivace.unscoped" . }}
  labels: {{- include "vivace.labels" . | nindent 4 }}
rules:
  {{- include "vivace.rules" . | nindent 2 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: {{ include "vivace.unscoped" . }}
  labels: {{- include "vivace.labels" . | nindent 4 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: {{ include "vivace.unscoped" . }}}
subjects: [{{ toJson $subject }}]
{{- end }}
{{- if .Values.rbac.aggregate }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ include "vivace.unscoped" . }}-view
  labels:
    {{- include "vivace.labels" . | nindent 4 }}
    rbac.authorization.k8s.io/aggregate-to-view: "true"
rules:
  - apiGroups: [tracing.vivace.dev]
    resources: ["*"]
    verbs: [get, list, watch]
---
# Teams manage their own TracingTenants; TracingClusters belong to the platform team.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ include "vivace.unscoped" . }}-edit
  labels:
    {{- include "vivace.labels" . | nindent 4 }}
    rbac.authorization.k8s.io/aggregate-to-edit: "true"
rules:
  - apiGroups: [tracing.vivace.dev]
    resources: [tracingtenants]
    verbs: [create, update, patch, delete, deletecollection]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ include "vivace.unscoped" . }}-admin
  labels:
    {{- include "vivace.labels" . | nindent 4 }}
    rbac.authorization.k8s.io/aggregate-to-admin: "true"
rules:
  - apiGroups: [tracing.vivace.dev]
    resources: [tracingclusters, tracingclusters/scale]
    verbs: [create, update, patch, delete, deletecollection]
{{- end }}
{{- end }}
