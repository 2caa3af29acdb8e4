# Flagger rolls a canary back when its traces fail, and promotes it only after they pass: see docs/query/rollouts.md.
# The TracingCluster is tracing/main. Flagger reads no Secret for a webhook, so the token is the password in the URLs:
#   TRACING_TOKEN=$(kubectl get secret trc-main-read -n tracing -o jsonpath='{.data.token}' | base64 -d) envsubst <flagger.yaml | kubectl apply -f -
# Flux fills it in with postBuild.substituteFrom. Everybody who may read this Canary can then read the traces.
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
        url: "http://flagger:${TRACING_TOKEN}@main-query.tracing:3200/api/compare?ok=pass,inconclusive"
        timeout: 30s
        retries: 4 # a store that does not answer counts as a failed check
      - name: traces-passed
        type: confirm-promotion
        url: "http://flagger:${TRACING_TOKEN}@main-query.tracing:3200/api/compare?ok=pass"
        timeout: 30s
