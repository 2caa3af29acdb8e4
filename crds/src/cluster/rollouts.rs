//! Canary analysis: the workloads whose rollouts the operator judges by their traces, and the verdicts.
//!
//! Workloads are named in the resource that owns the spans, and not by an annotation on the workload: verdicts quote error
//! messages, which must not reach the namespace of another tenant.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::section::section;

section! {
    /// Applications whose rollouts are judged by their traces. The operator reports verdicts and never writes a workload.
    pub struct Rollouts {
        /// Deployments and Argo Rollouts as NAMESPACE/NAME or NAMESPACE/*, in a cluster without tenants. Needs the chart's
        /// rbac.rollouts. Default: none. Change: live.
        #[schemars(
            length(max = 64),
            inner(length(max = 317), regex(pattern = "^[a-z0-9][-a-z0-9]*/([*]|[a-z0-9][-a-z0-9.]*)$")),
            extend("x-kubernetes-list-type" = "set")
        )]
        #[serde(skip_serializing_if = "Vec::is_empty")]
        workloads: Vec<String> = Vec::new(),
    }
}

section! {
    /// Applications whose rollouts are judged by their traces. The operator reports verdicts and never writes a workload.
    pub struct TenantRollouts {
        /// Deployments and Argo Rollouts of the tenant's namespace, * for all. Needs the chart's rbac.rollouts. Default: none.
        /// Change: live.
        #[schemars(
            length(max = 64),
            inner(length(max = 253), regex(pattern = "^([*]|[a-z0-9][-a-z0-9.]*)$")),
            extend("x-kubernetes-list-type" = "set")
        )]
        #[serde(skip_serializing_if = "Vec::is_empty")]
        workloads: Vec<String> = Vec::new(),
    }
}

/// Most entries of `status.rollouts`.
pub const ROLLOUTS_MAX: usize = 200;

/// The verdict on a rollout, the worst first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Serialize, Deserialize, JsonSchema)]
pub enum RolloutVerdict {
    /// The new pods fail more, call more or wait longer. It stays until the workload is rolled out again, or back.
    Fail,
    /// There is no verdict yet.
    #[default]
    Inconclusive,
    /// No regression was found in enough requests.
    Pass,
}

/// The latest rollout of a workload.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct RolloutStatus {
    /// Namespace of the workload.
    pub namespace: String,
    /// Deployment or Rollout.
    pub kind: String,
    /// Name of the workload.
    pub workload: String,
    /// uid of the workload.
    pub uid: String,
    /// Pod-template hash of the new pods.
    pub hash: String,
    /// The latest verdict.
    pub verdict: RolloutVerdict,
    /// The reason. A cluster lists the rollouts of its tenants without it.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 1000))]
    pub message: Option<String>,
    /// When the verdict was last requested from a node.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub checked_at: Option<Time>,
}

impl RolloutStatus {
    /// Whether both are about the same pods of the same workload.
    pub fn is_same_rollout(&self, other: &Self) -> bool {
        self.uid == other.uid && self.hash == other.hash
    }
}
