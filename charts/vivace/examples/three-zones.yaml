# Six nodes in three zones, never two on one machine.
apiVersion: tracing.vivace.dev/v1alpha1
kind: TracingCluster
metadata:
  name: main
spec:
  size: medium
  topology: {zones: [eu-west-1a, eu-west-1b, eu-west-1c], hostAntiAffinity: Required}
  persistence: {size: 50Gi, storageClassName: gp3}
  storage:
    type: S3
    s3: {bucket: traces, region: eu-west-1}
    credentials: {mode: PodIdentity} # EKS: associate a role with the ServiceAccount main
  upgrade: {maintenanceWindow: {cron: "0 2 * * 6", duration: 4h, timeZone: Europe/Dublin}}
