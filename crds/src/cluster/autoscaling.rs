//! Horizontal autoscaling: whether and how the number of nodes follows the load.
//!
//! In mode Operator the desired count is stored in the status, never in the spec, so that a GitOps tool has nothing to
//! revert.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::quantity::{Period, Size};
use crate::rule::{INVALID, REQUIRED, rule, rules, value};
use crate::section::section;

/// The source of the node count.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
pub enum AutoscalingMode {
    /// spec.replicas, set manually.
    #[default]
    Disabled,
    /// The operator, from the nodes' own signals.
    Operator,
    /// HPA or KEDA, through the scale subresource.
    External,
}

section! {
    /// Whether and how the number of nodes follows the load.
    #[schemars(extend("x-kubernetes-validations" = rules([
        rule(
            INVALID,
            ".maxReplicas",
            "must be at least minReplicas",
            format!("{} >= {}", value("self", "maxReplicas", "12"), value("self", "minReplicas", "3")),
        ),
        rule(
            REQUIRED,
            ".targets",
            "with mode Operator name at least one target, or leave targets out for the defaults",
            "!has(self.mode) || self.mode != 'Operator' || !has(self.targets) || has(self.targets.ingestBytesPerSecond) || \
             has(self.targets.cpuUtilization) || has(self.targets.memoryUtilization) || has(self.targets.diskUtilization) || \
             has(self.targets.queryQueueDepth)",
        ),
    ])))]
    pub struct Autoscaling {
        /// The source of the node count. Change: live.
        mode: AutoscalingMode = AutoscalingMode::Disabled,
        /// Minimum number of nodes; the replication factor, the voters and the zones are lower bounds too. Change:
        /// live.
        #[schemars(range(min = 1, max = 200))]
        min_replicas: i32 = 3,
        /// Maximum number of nodes. Change: live.
        #[schemars(range(min = 1, max = 200))]
        max_replicas: i32 = 12,
        /// Target load per node; only with mode Operator. Default: ingestBytesPerSecond 20Mi, cpuUtilization 65,
        /// memoryUtilization 75, diskUtilization 70, queryQueueDepth 20; if targets is set, only the signals it names
        /// are used. Change: live.
        targets: Option<Targets> = None,
        /// How nodes are added.
        scale_up: ScaleUp = ScaleUp::default(),
        /// How nodes are removed.
        scale_down: ScaleDown = ScaleDown::default(),
    }
}

section! {
    /// Target load per node.
    pub struct Targets {
        /// OTLP bytes per second, decompressed. Default: ignored. Change: live.
        ingest_bytes_per_second: Option<Size> = None,
        /// Per cent of the CPU requested. Default: ignored. Change: live.
        #[schemars(range(min = 1, max = 100))]
        cpu_utilization: Option<i32> = None,
        /// Per cent of the memory limit. Default: ignored. Change: live.
        #[schemars(range(min = 1, max = 100))]
        memory_utilization: Option<i32> = None,
        /// Per cent of the log's quota. Default: ignored. Change: live.
        #[schemars(range(min = 1, max = 100))]
        disk_utilization: Option<i32> = None,
        /// Queued queries. Default: ignored. Change: live.
        #[schemars(range(min = 1, max = 100000))]
        query_queue_depth: Option<i32> = None,
    }
}

impl Targets {
    /// The default targets.
    pub fn usual() -> Self {
        Self {
            ingest_bytes_per_second: Some(Size::new("20Mi")),
            cpu_utilization: Some(65),
            memory_utilization: Some(75),
            disk_utilization: Some(70),
            query_queue_depth: Some(20),
        }
    }
}

section! {
    /// How nodes are added.
    pub struct ScaleUp {
        /// How long the load must stay above the target; rejected spans trigger a scale-up at once. Change: live.
        stabilization: Period = Period::new("60s"),
        /// Nodes that may be added in one decision. Change: live.
        #[schemars(range(min = 1, max = 20))]
        max_step: i32 = 3,
        /// Time between two decisions to add. Change: live.
        cooldown: Period = Period::new("3m"),
    }
}

section! {
    /// How nodes are removed: always one at a time, each after a drain.
    pub struct ScaleDown {
        /// Whether nodes may be removed. Change: live.
        enabled: bool = true,
        /// How long the load must stay below the target. Change: live.
        stabilization: Period = Period::new("30m"),
        /// Nodes that may be removed in one decision. Change: live.
        #[schemars(range(min = 1, max = 5))]
        max_step: i32 = 1,
        /// Time between two decisions to remove. Change: live.
        cooldown: Period = Period::new("15m"),
    }
}
