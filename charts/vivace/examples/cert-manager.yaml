# Certificates of the nodes from cert-manager.
apiVersion: tracing.vivace.dev/v1alpha1
kind: TracingCluster
metadata:
  name: main
spec:
  storage:
    type: S3
    s3: {bucket: traces, region: eu-west-1}
    credentials: {mode: PodIdentity} # EKS: associate a role with the ServiceAccount main
  tls: {mode: CertManager, issuerRef: {name: internal, kind: ClusterIssuer}}
