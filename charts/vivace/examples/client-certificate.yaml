# A gateway that sends the spans of every tenant presents a client certificate, not a token. The CA that signs it is in a ConfigMap:
#   kubectl create configmap gateway-ca --from-file=ca.crt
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
      grants:
        - {name: gateway, tenants: ["*"], roles: [Write], certificate: {dns: gateway.example.com}}
  clientTls: {mode: SelfSigned, clientCaRef: {name: gateway-ca}}
