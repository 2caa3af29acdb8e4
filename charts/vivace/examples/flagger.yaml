# Flagger rolls a canary back when its traces fail, and promotes it only after they pass: see docs/query/rollouts.md.
# The TracingCluster is tracing/main. With access control, a token goes into the URLs: http://flagger:TOKEN@main-query...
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
    threshold: 1
    stepWeight: 10
    maxWeight: 50
    webhooks:
      - name: traces
        type: rollout
        url: "http://main-query.tracing:3200/api/compare?ok=pass,inconclusive"
        timeout: 30s
        retries: 4 # a store that does not answer counts as a failed check
      - name: traces-passed
        type: confirm-promotion
        url: "http://main-query.tracing:3200/api/compare?ok=pass"
        timeout: 30s
