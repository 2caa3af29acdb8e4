# For platform teams: no new TracingCluster without access control. Existing open clusters keep running, but any change
# of their spec must also turn access control on.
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
        (has(object.spec.auth) && has(object.spec.auth.access) && object.spec.auth.access.mode != 'Open')
      message: "clients have to present a token here: set spec.auth.access.mode: Required, or Observe until every client has one"
      reason: Forbidden
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: tracing-requires-access
spec:
  policyName: tracing-requires-access
  validationActions: [Deny]
