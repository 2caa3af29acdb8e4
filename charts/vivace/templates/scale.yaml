{{- include "vivace.defaults" . -}}
{{- if .Values.scalePolicy }}
# The operator reverts manual scaling of a cluster's StatefulSet, so pods would be created or deleted needlessly. This policy
# refuses the request and names the resource to scale instead.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: {{ include "vivace.unscoped" . }}-scale
  labels: {{- include "vivace.labels" . | nindent 4 }}
spec:
  # If the policy itself fails, the operator still reverts the change.
  failurePolicy: Ignore
  matchConstraints:
    resourceRules:
      - apiGroups: [apps]
        apiVersions: [v1]
        operations: [UPDATE]
        resources: [statefulsets/scale]
  validations:
    # A Scale has no labels of its own, but its status has the pod selector.
    - expression: "!has(oldObject.status.selector) || !oldObject.status.selector.contains('tracing.vivace.dev/zone=')"
      message: "it belongs to a TracingCluster, whose nodes are drained before they are removed: kubectl scale trc NAME --replicas=N"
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
