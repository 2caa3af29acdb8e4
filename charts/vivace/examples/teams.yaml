# Teams share a tenant: each reads its own spans, none can pose as another, and secrets are removed before they are stored.
#   kubectl create secret generic redact-key --from-literal=key="$(openssl rand -hex 32)"
apiVersion: tracing.vivace.dev/v1alpha1
kind: TracingCluster
metadata:
  name: main
spec:
  storage:
    type: S3
    s3: {bucket: traces}
    credentials: {secretRef: {name: s3}}
  limits:
    redactKeySecretName: redact-key
    redact:
      - {named: header-credentials, with: drop}
      - {attribute: user.email, with: hash}
      - {name: iban, pattern: '\bDE\d{20}\b', with: '[iban]'}
  auth:
    mode: Header
    access:
      mode: Required
      grants:
        - name: support
          tenants: ["*"]
          roles: [Read, Write]
          spans: '{ resource.k8s.namespace.name = "support" }'
          hide: ["gen_ai.input.*"]
          resource: {k8s.namespace.name: support}
---
apiVersion: tracing.vivace.dev/v1alpha1
kind: TracingTenant
metadata:
  name: company
spec:
  clusterRef: {name: main}
  limits:
    redact:
      - {named: card-numbers}
  access:
    grants:
      - name: shop
        roles: [Read, Write]
        spans: '{ resource.k8s.namespace.name = "shop" }'
        hide: [user.email]
        resource: {k8s.namespace.name: shop}
