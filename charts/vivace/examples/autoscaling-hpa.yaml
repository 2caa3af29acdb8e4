# Autoscaling by a HorizontalPodAutoscaler. A GitOps tool has to leave spec.replicas alone.
apiVersion: tracing.vivace.dev/v1alpha1
kind: TracingCluster
metadata:
  name: main
spec:
  replicas: 3
  autoscaling: {mode: External}
  storage:
    type: S3
    s3: {bucket: traces, region: eu-west-1}
    credentials: {mode: PodIdentity} # EKS: associate a role with the ServiceAccount main
---
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata:
  name: main
spec:
  scaleTargetRef: {apiVersion: tracing.vivace.dev/v1alpha1, kind: TracingCluster, name: main}
  minReplicas: 3
  maxReplicas: 12
  metrics:
    - type: Resource
      resource: {name: cpu, target: {type: Utilization, averageUtilization: 65}}
