{{- include "vivace.defaults" . -}}
{{- if .Values.rollbackPolicy }}
{{- $name := printf "%s-rollback" (include "vivace.unscoped" .) }}
# An earlier chart may drop views, redaction and the retention of refused tenants. Helm goes on after a refused object, so
# this policy refuses every object of the release, and a rollback changes nothing.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: {{ $name }}
  labels: {{- include "vivace.labels" . | nindent 4 }}
  annotations: {argocd.argoproj.io/sync-options: PruneLast=true}
spec:
  failurePolicy: Fail
  matchConstraints:
    objectSelector:
      matchLabels: {{- include "vivace.selector" . | nindent 8 }}
    resourceRules:
      - apiGroups: ["*"]
        apiVersions: ["*"]
        operations: [UPDATE]
        resources: ["*"]
  variables:
    - name: isEarlier
      expression: "[oldObject, object].map(one, one.metadata.?labels[?'app.kubernetes.io/version'].orValue('').matches('^0[.][012][.]'))"
  validations:
    - expression: "variables.isEarlier[0] || !variables.isEarlier[1]"
      message: "a version before 0.3 may drop views, redaction and retention: read Upgrades in the manual, then kubectl delete validatingadmissionpolicybinding {{ $name }}"
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: {{ $name }}
  labels: {{- include "vivace.labels" . | nindent 4 }}
  annotations: {argocd.argoproj.io/sync-options: PruneLast=true}
spec:
  policyName: {{ $name }}
  validationActions: [Deny]
{{- end }}
