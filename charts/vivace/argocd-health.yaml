# Argo CD health checks for TracingCluster and TracingTenant; without them both are healthy at once. To install them:
#   kubectl patch configmap argocd-cm -n argocd --patch-file argocd-health.yaml
data:
  resource.customizations.health.tracing.vivace.dev_TracingCluster: |
    local health = {status = "Progressing", message = "waiting for the operator"}
    if obj.status == nil or obj.status.observedGeneration ~= obj.metadata.generation then
      return health
    end
    for _, condition in ipairs(obj.status.conditions or {}) do
      local is_true = condition.status == "True"
      if (condition.type == "Paused" or condition.type == "Hibernated") and is_true then
        return {status = "Suspended", message = condition.message}
      elseif condition.type == "Stalled" and is_true then
        return {status = "Degraded", message = condition.message}
      elseif condition.type == "Reconciling" and is_true then
        health = {status = "Progressing", message = condition.message}
      elseif condition.type == "Ready" then
        health = {status = is_true and "Healthy" or "Progressing", message = condition.message}
      end
    end
    return health
  resource.customizations.health.tracing.vivace.dev_TracingTenant: |
    local health = {status = "Progressing", message = "waiting for the operator"}
    if obj.status == nil or obj.status.observedGeneration ~= obj.metadata.generation then
      return health
    end
    for _, condition in ipairs(obj.status.conditions or {}) do
      local is_true = condition.status == "True"
      if condition.type == "Stalled" and is_true then
        return {status = "Degraded", message = condition.message}
      elseif condition.type == "Ready" then
        health = {status = is_true and "Healthy" or "Progressing", message = condition.message}
      end
    end
    return health
