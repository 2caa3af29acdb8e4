{{- include "vivace.defaults" . -}}
{{- if .Values.scalePolicy }}
# A StatefulSet of ours that is scaled by hand is put back, and its pods come and go for nothing. The refusal says what to
# scale instead.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: {{ include "vivace.unscoped" . }}-scale
  labels: {{- include "vivace.labels" . | nindent 4 }}
spec:
  # Where the policy itself is broken, the operator still puts it back.
  failurePolicy: Ignore
  matchConstraints:
    resourceRules:
      - apiGroups: [apps]
        apiVersions: [v1]
        operations: [UPDATE]
        resources: [statefulsets/scale]
  validations:
    # A Scale has no labels of its own, but says by which its pods are found.
    - expression: "!has(oldObject.status.selector) || !oldObject.status.selector.contains('tracing.vivace.dev/zone=')"
      message: "it belongs to a TracingCluster, whose nodes hand over before they go: kubectl scale trc NAME --replicas=N"
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: {{ include "vivace.unscoped" . }}-scale
  labels: {{- include "vivace.labels" . | nindent 4 }}
spec:
  policyName: {{ include "vivace.unscoped" . }}-scale
  validationActions: [Deny]
{{- end }}
