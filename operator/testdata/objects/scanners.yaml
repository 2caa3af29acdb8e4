# pods=3 scanners=2
apiVersion: tracing.vivace.dev/v1alpha1
kind: TracingCluster
metadata: {name: main, namespace: tracing, uid: 11111111-2222-3333-4444-555555555555}
spec:
  storage:
    type: S3
    s3: {bucket: traces, region: eu-west-1}
    credentials: {secretRef: {name: s3}}
  nodeSelector: {pool: storage}
  exposure:
    networkPolicy:
      queryFrom: [{namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: monitoring}}}]
  scanners:
    maxReplicas: 10
    resources: {requests: {cpu: 3500m, memory: 8Gi}}
    nodeSelector: {karpenter.sh/capacity-type: spot}
    tolerations: [{key: spot, operator: Exists}]
    credentials: {mode: WorkloadIdentity, roleArn: 'arn:aws:iam::123456789012:role/traces-read'}
