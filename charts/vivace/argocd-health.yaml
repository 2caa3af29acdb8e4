# Argo CD health checks for TracingCluster and TracingTenant; without them both are healthy at once. To install them:
#   kubectl patch configmap argocd-cm -n argocd --patch-file argocd-health.yaml
# Argo CD runs them without Lua's string library.
data:
  resource.customizations.health.tracing.vivace.dev_TracingCluster: |
    local waiting = {status = "Progressing", message = "waiting for the operator"}
    if obj.status == nil or obj.status.observedGeneration ~= obj.metadata.generation then
      return waiting
    end
    local conditions = setmetatable({}, {__index = function() return {} end})
    for _, condition in ipairs(obj.status.conditions or {}) do
      conditions[condition.type] = condition
    end
    local function health(status, condition)
      return {status = status, message = condition.message}
    end
    if conditions.Paused.status == "True" then
      return health("Suspended", conditions.Paused)
    elseif conditions.Hibernated.status == "True" then
      return health("Suspended", conditions.Hibernated)
    elseif conditions.Stalled.status == "True" then
      return health("Degraded", conditions.Stalled)
    end
    -- A new cluster may wait for a bucket that the same sync creates.
    if conditions.Bootstrapped.status == "True" and not obj.spec.hibernated then
      if conditions.StorageReady.status == "False" and conditions.StorageReady.reason ~= "WaitingForNodes" then
        return health("Degraded", conditions.StorageReady)
      elseif conditions.QuorumHealthy.reason == "NoLeader" then
        return health("Degraded", conditions.QuorumHealthy)
      elseif conditions.ReplicationHealthy.status == "False" and ((obj.status.ring or {}).unavailable or 0) > 0 then
        return health("Degraded", conditions.ReplicationHealthy)
      elseif conditions.Available.status == "False" and conditions.Available.reason ~= "NotServing" then
        return health("Degraded", conditions.Available)
      end
    end
    if conditions.Ready.status == "True" then
      return health("Healthy", conditions.Ready)
    elseif conditions.Ready.status ~= nil then
      return health("Progressing", conditions.Ready)
    end
    return waiting
  resource.customizations.health.tracing.vivace.dev_TracingTenant: |
    local health = {status = "Progressing", message = "waiting for the operator"}
    if obj.status == nil or obj.status.observedGeneration ~= obj.metadata.generation then
      return health
    end
    local by_reason = {ClusterUnavailable = "Degraded", ClusterHibernated = "Suspended"}
    for _, condition in ipairs(obj.status.conditions or {}) do
      local is_true = condition.status == "True"
      if condition.type == "Stalled" and is_true then
        return {status = "Degraded", message = condition.message}
      elseif condition.type == "Ready" then
        health = {status = is_true and "Healthy" or by_reason[condition.reason] or "Progressing", message = condition.message}
      end
    end
    return health
