# Argo Rollouts 1.8 or newer holds a canary until its traces pass: see docs/query/rollouts.md. The TracingCluster is tracing/main.
apiVersion: argoproj.io/v1alpha1
kind: ClusterAnalysisTemplate
metadata:
  name: traces
spec:
  args:
    - name: new
    - name: namespace
    # A Secret in the Rollout's namespace: that of the TracingTenant "shop", or else a copy of the token of trc-main-read.
    - {name: token, valueFrom: {secretKeyRef: {name: trt-shop-read, key: token}}}
  metrics:
    - name: traces
      interval: 30s
      # The verdict of minute 10 is the last one. If that is inconclusive too, the rollout pauses for a person.
      count: 24
      inconclusiveLimit: 24
      consecutiveSuccessLimit: 1 # ends with the first pass
      consecutiveErrorLimit: 60 # errors abort the rollout: the store has 10 minutes to come back
      successCondition: result.verdict == "pass"
      failureCondition: result.verdict == "fail"
      provider:
        web:
          url: "http://main-query.tracing:3200/api/compare?new={{args.new}}&namespace={{args.namespace}}"
          headers: [{key: Authorization, value: "Bearer {{args.token}}"}]
          jsonPath: "{$.result}"
          timeoutSeconds: 60
---
apiVersion: argoproj.io/v1alpha1
kind: Rollout
metadata:
  name: catalog
  namespace: shop
spec:
  replicas: 4
  selector: {matchLabels: {app: catalog}}
  workloadRef: {apiVersion: apps/v1, kind: Deployment, name: catalog, scaleDown: onsuccess}
  strategy:
    canary:
      steps:
        - setWeight: 25
        - analysis:
            templates: [{templateName: traces, clusterScope: true}]
            # dryRun: [{metricName: traces}] # records verdicts and holds nothing
            args:
              - {name: new, valueFrom: {podTemplateHashValue: Latest}}
              - {name: namespace, valueFrom: {fieldRef: {fieldPath: metadata.namespace}}}
