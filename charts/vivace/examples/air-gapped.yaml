# Images from a private registry, by digest.
apiVersion: tracing.vivace.dev/v1alpha1
kind: TracingCluster
metadata:
  name: main
spec:
  size: demo
  image:
    repository: registry.example.com/tracing/vivace
    digest: sha256:0000000000000000000000000000000000000000000000000000000000000000
    pullSecrets: [{name: registry}]
  storage: {type: Filesystem}
