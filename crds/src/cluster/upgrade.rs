//! How versions and settings are rolled out.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::quantity::Period;
use crate::section::section;

/// When pods are replaced.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
pub enum UpgradeStrategy {
    /// As soon as they are out of date, one at a time.
    #[default]
    Automatic,
    /// When the annotation tracing.vivace.dev/restart carries a new value.
    Manual,
}

/// When new formats are switched on.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
pub enum Finalize {
    /// When every node runs the new version.
    #[default]
    Automatic,
    /// When the annotation tracing.vivace.dev/finalize carries the version; until then rollback is possible.
    Manual,
}

section! {
    /// How versions and settings are rolled out.
    pub struct Upgrade {
        /// When pods are replaced. Change: live.
        strategy: UpgradeStrategy = UpgradeStrategy::Automatic,
        /// Number of nodes that are not updated, for a canary rollout on the others. Change: live.
        #[schemars(range(min = 0, max = 200))]
        partition: i32 = 0,
        /// Seconds a replaced node must be healthy before the next one is replaced. Change: live.
        #[schemars(range(min = 0, max = 3600))]
        min_ready_seconds: i32 = 60,
        /// How long any step of the operator may make no progress before the cluster is reported as stalled. Change: live.
        progress_deadline: Period = Period::new("30m"),
        /// When new formats are switched on; after that rollback is impossible. Change: live.
        finalize: Finalize = Finalize::Automatic,
        /// When rollouts may begin. Default: always. Change: live.
        maintenance_window: Option<MaintenanceWindow> = None,
    }
}

/// A recurring time window.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct MaintenanceWindow {
    /// When it opens, in timeZone: minute, hour, day of month, month, day of week. Required. Change: live.
    #[schemars(length(max = 128), regex(pattern = "^([0-9*,/-]+ ){4}[0-9*,/-]+$"))]
    pub cron: String,
    /// How long it stays open; a restart that has begun is finished. Change: live.
    #[serde(default = "two_hours")]
    pub duration: Period,
    /// A name of the IANA time zone database, such as Europe/Berlin. Default: UTC. Change: live.
    #[serde(default, rename = "timeZone", skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 64))]
    pub time_zone: Option<String>,
}

fn two_hours() -> Period {
    Period::new("2h")
}
