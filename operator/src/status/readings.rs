//! The status fields that change all the time: `raft.commitIndex` and `storage.lastProbe`. Pure.
//!
//! Both fields are updated when the status is written anyway, and otherwise once an hour.

use crds::TracingClusterStatus;
use jiff::SignedDuration;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

use super::has_changed;
use super::numbers::saturating_i64;
use crate::plan::ClusterView;

const AGE_MAX: SignedDuration = SignedDuration::from_hours(1);

pub(super) fn update(status: &mut TracingClusterStatus, before: &TracingClusterStatus, view: &ClusterView<'_>) {
    let old_index = before.raft.as_ref().and_then(|raft| raft.commit_index);
    let old_probe = before.storage.as_ref().and_then(|storage| storage.last_probe.clone());
    let index = view.ring().map(|ring| saturating_i64(ring.commit_index));
    let probe = view
        .observed
        .nodes
        .values()
        .filter_map(|node| node.storage_probed_at)
        .max();
    let is_old = probe.is_some_and(|new| {
        old_probe
            .as_ref()
            .is_none_or(|old| new.duration_since(old.0) >= AGE_MAX)
    });
    set(status, old_index, old_probe.clone());
    if is_old || has_changed(Some(before), status) {
        set(status, index.or(old_index), probe.map(Time).or(old_probe));
    }
}

fn set(status: &mut TracingClusterStatus, commit_index: Option<i64>, probe: Option<Time>) {
    if let Some(raft) = &mut status.raft {
        raft.commit_index = commit_index;
    }
    if probe.is_some() {
        status.storage.get_or_insert_default().last_probe = probe;
    }
}
