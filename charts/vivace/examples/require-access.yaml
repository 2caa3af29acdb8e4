# For platform teams: no new TracingCluster that can be read without a token. Existing ones keep running, but any change
# of their spec must also protect them.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: tracing-requires-access
spec:
  matchConstraints:
    resourceRules:
      - apiGroups: [tracing.vivace.dev]
        apiVersions: ["*"]
        operations: [CREATE, UPDATE]
        resources: [tracingclusters]
  validations:
    - expression: >-
        (oldObject != null && object.spec == oldObject.spec) ||
        !(object.spec.?auth.?access.?mode.orValue('') in ['Open', 'Observe'])
      message: "clients have to present a token here: set spec.auth.access.mode: Required, or ProtectReads until every sender has one"
      reason: Forbidden
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: tracing-requires-access
spec:
  policyName: tracing-requires-access
  validationActions: [Deny]
