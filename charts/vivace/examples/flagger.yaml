# Flagger advances and promotes a canary only while its traces pass: see docs/query/rollouts.md.
# The TracingCluster is tracing/main. Flagger reads the token from the Secret beside this template, which all Canaries share.
apiVersion: flagger.app/v1beta1
kind: MetricTemplate
metadata:
  name: traces
  namespace: tracing
spec:
  provider:
    type: prometheus # a node answers in its format; no Prometheus is needed
    address: "http://main-query.tracing:3200/api/compare"
    secretRef: {name: trc-main-read}
  query: "{{ namespace }}/{{ target }}"
---
apiVersion: flagger.app/v1beta1
kind: Canary
metadata:
  name: catalog
  namespace: shop
spec:
  targetRef: {apiVersion: apps/v1, kind: Deployment, name: catalog}
  service: {port: 50051}
  analysis:
    interval: 1m
    threshold: 12 # checks without a pass before the rollback; verdicts come after minutes 3, 5 and 10
    stepWeight: 10
    maxWeight: 50
    metrics:
      - name: traces
        templateRef: {name: traces, namespace: tracing}
        thresholdRange: {min: 1}
