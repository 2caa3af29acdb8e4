//! The condition `VolumesCanGrow`, about the most urgent volume; absent without `spec.persistence.maxSize`. Pure.

use crds::ConditionType;

use super::{Conditions, UNSEEN};
use crate::apply::AppliedState;
use crate::cluster::Cluster;
use crate::observe::state::ObservedCluster;
use crate::plan::growth::{self, ClaimGrowth, Growth};
use crate::quantity::written;

pub(super) fn condition(
    conditions: &mut Conditions<'_>,
    cluster: &Cluster,
    observed: &ObservedCluster,
    applied: &AppliedState<'_>,
) {
    let Some(max_size) = cluster.spec.persistence.max_size.as_ref().map(|size| &size.0) else {
        return;
    };
    if let Some(refusal) = applied.growth_refusal() {
        return conditions.set(
            ConditionType::VolumesCanGrow,
            false,
            "GrowthRefused",
            format!("{refusal}; correct what it names"),
        );
    }
    let volumes = growth::of(cluster, observed).into_iter();
    let Some(ClaimGrowth { name, claim, growth }) = volumes.max_by_key(|one| (one.growth, one.claim.requested_bytes))
    else {
        return conditions.set_unknown(ConditionType::VolumesCanGrow, UNSEEN, "no pod has its volume yet");
    };
    let size = written(claim.requested_bytes);
    let (can_grow, reason, message) = match growth {
        Growth::Unknown => {
            let message = format!("the node on {name} does not report its usage");
            return conditions.set_unknown(ConditionType::VolumesCanGrow, UNSEEN, message);
        }
        Growth::HasRoom => (true, "RoomLeft", format!("all volumes have room; the largest has {size} of at most {max_size}")),
        Growth::Due(bytes) => (true, "Growing", grows(&name, &written(bytes))),
        Growth::Growing => (true, "Growing", grows(&name, &size)),
        Growth::FileSystemPending => (
            false,
            "FileSystemPending",
            format!(
                "{name} has grown to {size} and its file system has not yet; if this lasts, the driver resizes only at the \
                 start of a pod: kubectl tracing restart {}",
                cluster.name
            ),
        ),
        Growth::NotExpandable => (
            false,
            "NotExpandable",
            "the storage class does not let volumes grow: set allowVolumeExpansion on it, or remove spec.persistence.maxSize".to_owned(),
        ),
        Growth::AboveMaximum => (
            false,
            "MaxSizeTooSmall",
            format!("{name} has {size}, and volumes never shrink: raise spec.persistence.maxSize from {max_size}, or remove it"),
        ),
        Growth::Shared => (
            false,
            "SharedFileSystem",
            format!("{name} is on a larger file system that is three quarters full, which a larger claim would not change: free space on it"),
        ),
        Growth::Delayed => (
            false,
            "GrowthDelayed",
            format!(
                "{name} has waited over {} minutes to grow to {size}; kubectl describe pvc {name} shows why. Some providers change \
                 a volume only every few hours: add nodes, or send less meanwhile",
                growth::DELAY_MAX.as_secs() / 60
            ),
        ),
        Growth::Failed => (
            false,
            "GrowthFailed",
            format!("{name} does not grow to {size}: {}; correct what it names", claim.resize_error.as_deref().unwrap_or_default()),
        ),
        Growth::AtMaximum => (
            false,
            "AtMaxSize",
            format!("{name} is three quarters full at spec.persistence.maxSize, {max_size}: raise that, or keep fewer spans"),
        ),
    };
    conditions.set(ConditionType::VolumesCanGrow, can_grow, reason, message);
}

fn grows(claim: &str, size: &str) -> String {
    format!("{claim} grows to {size}; kubectl describe pvc {claim} shows the progress")
}
