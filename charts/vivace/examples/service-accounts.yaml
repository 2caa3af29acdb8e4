# No client needs a Secret: pods send spans with the tokens of their ServiceAccounts, and users read with those of their single sign-on.
apiVersion: tracing.vivace.dev/v1alpha1
kind: TracingCluster
metadata:
  name: main
spec:
  storage:
    type: S3
    s3: {bucket: traces}
    credentials: {secretRef: {name: s3}}
  auth:
    mode: Header
    access:
      mode: Required
      issuers:
        - {name: sso, issuer: "https://sso.example.com/realms/dev", audiences: [vivace]}
      grants:
        # A Collector that sends for every tenant.
        - name: collector
          tenants: ["*"]
          roles: [Write]
          jwt: {issuer: kubernetes, subject: "system:serviceaccount:observability:collector"}
---
apiVersion: tracing.vivace.dev/v1alpha1
kind: TracingTenant
metadata:
  name: payments
spec:
  clusterRef: {name: main}
  access:
    # All ServiceAccounts of this namespace.
    serviceAccounts: ["*"]
    readers:
      - {issuer: sso, claims: {groups: payments}}
