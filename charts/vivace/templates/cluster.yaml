{{- include "vivace.defaults" . -}}
{{- $namespace := default .Release.Namespace .Values.cluster.namespace }}
{{- if and .Values.cluster.create (ne $namespace .Release.Namespace) (not (lookup "v1" "Namespace" "" $namespace)) }}
apiVersion: v1
kind: Namespace
metadata:
  name: {{ $namespace }}
  annotations:
    # The volumes would be deleted with it.
    helm.sh/resource-policy: keep
    argocd.argoproj.io/sync-options: Prune=false,Delete=false
---
{{- end }}
{{- /* Helm lets go of the demo cluster once it has moved into a bucket, even if a later upgrade reuses cluster.create. */}}
{{- $live := dict }}
{{- if and .Values.cluster.create (not .Values.cluster.spec) (.Capabilities.APIVersions.Has "tracing.vivace.dev/v1alpha1/TracingCluster") }}
{{- $live = lookup "tracing.vivace.dev/v1alpha1" "TracingCluster" $namespace .Values.cluster.name }}
{{- end }}
{{- if and .Values.cluster.create (eq (dig "spec" "storage" "type" "Filesystem" $live) "Filesystem") }}
{{- $demo := dict "size" "demo" "storage" (dict "type" "Filesystem") }}
{{- /* An upgrade keeps the mode of access control that the cluster has. */}}
{{- with dig "spec" "auth" "access" "mode" "" $live }}
{{- $_ := set $demo "auth" (dict "access" (dict "mode" .)) }}
{{- end }}
apiVersion: tracing.vivace.dev/v1alpha1
kind: TracingCluster
metadata:
  name: {{ .Values.cluster.name }}
  namespace: {{ $namespace }}
  labels:
    app.kubernetes.io/managed-by: {{ .Release.Service }}
  annotations:
    # Only a running operator removes a cluster's finalizer, and an uninstall must not delete spans.
    helm.sh/resource-policy: keep
    argocd.argoproj.io/sync-options: Prune=false,Delete=false,SkipDryRunOnMissingResource=true
    {{- /* lookup finds nothing in `helm template`, whose output must have no hook: Argo CD deletes a hook at each sync. */}}
    {{- if and (not (.Capabilities.APIVersions.Has "tracing.vivace.dev/v1alpha1/TracingCluster")) (lookup "v1" "Namespace" "" "kube-system") }}
    # Helm refuses a kind that is not served yet, except in a hook. The next upgrade adopts the object.
    helm.sh/hook: post-install,post-upgrade
    meta.helm.sh/release-name: {{ .Release.Name }}
    meta.helm.sh/release-namespace: {{ .Release.Namespace }}
    # Without a policy, Helm deletes a hook's object before it creates it.
    helm.sh/hook-delete-policy: never
    {{- end }}
spec: {{- toYaml (default $demo .Values.cluster.spec) | nindent 2 }}
{{- end }}
