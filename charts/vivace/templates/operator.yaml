{{- include "vivace.defaults" . -}}
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ include "vivace.fullname" . }}
  namespace: {{ .Release.Namespace }}
  labels: {{- include "vivace.labels" . | nindent 4 }}
spec:
  replicas: {{ .Values.replicas }}
  selector:
    matchLabels: {{- include "vivace.selector" . | nindent 6 }}
  template:
    metadata:
      labels:
        {{- include "vivace.labels" . | nindent 8 }}
        {{- with .Values.podLabels }}{{ toYaml . | nindent 8 }}{{ end }}
      {{- with .Values.podAnnotations }}
      annotations: {{- toYaml . | nindent 8 }}
      {{- end }}
    spec:
      serviceAccountName: {{ include "vivace.account" . }}
      {{- with .Values.imagePullSecrets }}
      imagePullSecrets: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.priorityClassName }}
      priorityClassName: {{ . }}
      {{- end }}
      {{- with .Values.podSecurityContext }}
      securityContext: {{- toYaml . | nindent 8 }}
      {{- end }}
      containers:
        - name: operator
          image: {{ include "vivace.image" (dict "image" .Values.image "tag" .Chart.AppVersion "registry" .Values.global.imageRegistry) }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          env:
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: POD_NAMESPACE
              valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
            - name: VIVACE_LEASE
              value: {{ include "vivace.fullname" . }}
            - name: VIVACE_NODE_IMAGE
              value: {{ include "vivace.image" (dict "image" .Values.nodeImage "tag" "" "registry" .Values.global.imageRegistry) }}
            - name: VIVACE_LOG_LEVEL
              value: {{ .Values.logLevel | quote }}
            - name: VIVACE_LOG_FORMAT
              value: {{ .Values.logFormat }}
            {{- with .Values.selfTracingEndpoint }}
            - name: VIVACE_SELF_TRACING_ENDPOINT
              value: {{ . | quote }}
            {{- end }}
            {{- with .Values.watchNamespaces }}
            - name: WATCH_NAMESPACES
              value: {{ join "," . | quote }}
            {{- end }}
            {{- with .Values.monitoringNamespaces }}
            - name: VIVACE_MONITORING_NAMESPACES
              value: {{ join "," . | quote }}
            {{- end }}
            {{- with .Values.watchLabelSelector }}
            - name: WATCH_LABELS
              value: {{ . | quote }}
            {{- end }}
            {{- if not .Values.leaderElection }}
            - name: VIVACE_NO_LEADER_ELECTION
              value: "true"
            {{- end }}
            - name: VIVACE_ASSIGNED_IDS
              value: {{ .Values.assignedIds | quote }}
            - name: VIVACE_ARCHITECTURE
              value: {{ .Values.architecture | quote }}
            {{- with .Values.extraEnv }}{{ toYaml . | nindent 12 }}{{ end }}
          ports:
            - {name: http, containerPort: 8081, protocol: TCP}
          livenessProbe:
            httpGet: {path: /healthz, port: http}
            # A replica that is short of CPU answers late, and a restart would not help it.
            timeoutSeconds: 10
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /readyz, port: http}
            timeoutSeconds: 10
          resources: {{- toYaml .Values.resources | nindent 12 }}
          {{- with .Values.securityContext }}
          securityContext: {{- toYaml . | nindent 12 }}
          {{- end }}
      {{- $machines := dict "kubernetes.io/os" "linux" }}
      {{- if has .Values.architecture (list "amd64" "arm64") }}
      {{- $_ := set $machines "kubernetes.io/arch" .Values.architecture }}
      {{- end }}
      nodeSelector: {{- merge (dict) (.Values.nodeSelector | default dict) $machines | toYaml | nindent 8 }}
      {{- if .Values.affinity }}
      affinity: {{- toYaml .Values.affinity | nindent 8 }}
      {{- else if eq .Values.architecture "auto" }}
      affinity:
        nodeAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              preference:
                matchExpressions: [{key: kubernetes.io/arch, operator: In, values: [amd64]}]
      {{- end }}
      {{- with .Values.tolerations }}
      tolerations: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.topologySpreadConstraints }}
      topologySpreadConstraints: {{- toYaml . | nindent 8 }}
      {{- end }}
{{- if and .Values.podDisruptionBudget (gt (int .Values.replicas) 1) }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ include "vivace.fullname" . }}
  namespace: {{ .Release.Namespace }}
  labels: {{- include "vivace.labels" . | nindent 4 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{- include "vivace.selector" . | nindent 6 }}
{{- end }}
{{- if eq (include "vivace.wanted" (dict "when" .Values.metrics.serviceMonitor.enabled "kind" "monitoring.coreos.com/v1/ServiceMonitor" "capabilities" .Capabilities)) "true" }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ include "vivace.fullname" . }}
  namespace: {{ .Release.Namespace }}
  labels: {{- include "vivace.labels" . | nindent 4 }}
spec:
  clusterIP: None
  ipFamilyPolicy: PreferDualStack
  selector: {{- include "vivace.selector" . | nindent 4 }}
  ports:
    - {name: http, port: 8081, targetPort: http}
---
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ include "vivace.fullname" . }}
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "vivace.labels" . | nindent 4 }}
    {{- with .Values.metrics.serviceMonitor.labels }}{{ toYaml . | nindent 4 }}{{ end }}
spec:
  selector:
    matchLabels: {{- include "vivace.selector" . | nindent 6 }}
  endpoints:
    - {port: http, interval: {{ .Values.metrics.serviceMonitor.interval }}}
{{- end }}
{{- if eq (include "vivace.wanted" (dict "when" .Values.metrics.prometheusRule.enabled "kind" "monitoring.coreos.com/v1/PrometheusRule" "capabilities" .Capabilities)) "true" }}
{{- $runbook := .Values.metrics.prometheusRule.runbook }}
---
# About the operator itself; alerts about a cluster come with its TracingCluster.
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ include "vivace.fullname" . }}
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "vivace.labels" . | nindent 4 }}
    {{- with .Values.metrics.prometheusRule.labels }}{{ toYaml . | nindent 4 }}{{ end }}
spec:
  groups:
    - name: {{ .Release.Namespace }}-{{ include "vivace.fullname" . }}
      rules:
        - alert: VivaceOperatorDown
          expr: absent(tracing_operator_leader{namespace="{{ .Release.Namespace }}"} == 1)
          for: 10m
          labels: {severity: warning, namespace: {{ .Release.Namespace | quote }}}
          annotations:
            summary: No operator leads. Tracing stores keep working, but are not reconciled.
            description: The operator's pods and their logs say why; see also its Lease.
            runbook_url: {{ $runbook }}#vivaceoperatordown
        - alert: VivaceOperatorErrors
          expr: sum(increase(tracing_operator_reconcile_errors_total{namespace="{{ .Release.Namespace }}"}[10m])) > 3
          for: 15m
          labels: {severity: warning, namespace: {{ .Release.Namespace | quote }}}
          annotations:
            summary: Reconciliation fails repeatedly.
            description: "Lines with 'reconciliation failed' in the operator's log name the cluster and the reason."
            runbook_url: {{ $runbook }}#vivaceoperatorerrors
{{- end }}
{{- if .Values.metrics.dashboard.enabled }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "vivace.fullname" . }}-dashboard
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "vivace.labels" . | nindent 4 }}
    {{- with .Values.metrics.dashboard.labels }}{{ toYaml . | nindent 4 }}{{ end }}
data:
  vivace-operator.json: |-
    {{- .Files.Get "files/dashboards/operator.json" | nindent 4 }}
{{- if .Capabilities.APIVersions.Has "grafana.integreatly.org/v1beta1/GrafanaDashboard" }}
---
apiVersion: grafana.integreatly.org/v1beta1
kind: GrafanaDashboard
metadata:
  name: {{ include "vivace.fullname" . }}
  namespace: {{ .Release.Namespace }}
  labels: {{- include "vivace.labels" . | nindent 4 }}
spec:
  allowCrossNamespaceImport: true
  instanceSelector: {{- toYaml .Values.metrics.dashboard.instanceSelector | nindent 4 }}
  configMapRef: {name: {{ include "vivace.fullname" . }}-dashboard, key: vivace-operator.json}
{{- end }}
{{- end }}
{{- range .Values.extraObjects }}
---
{{ toYaml . }}
{{- end }}
