//! Volume expansion: to `spec.persistence.size`, and automatically up to `maxSize`. Pure.
//!
//! Each claim grows by its own node's report. The claims are the only state: the spec, the StatefulSets and the nodes'
//! settings stay as they are, so GitOps sees no drift and no pod restarts. Growth disrupts nothing, so it takes no lock and
//! goes on while an operation waits. **Always holds:** a claim takes its next step only after the file system has
//! followed the last one. Not here: the StatefulSets' claim templates (`resize`).

use std::collections::BTreeMap;
use std::time::Duration;

use crate::admin::{NodeStatus, Volume};
use crate::cluster::Cluster;
use crate::names;
use crate::observe::state::{ObservedClaim, ObservedCluster};

/// A volume grows from this usage on.
const FULL_PERCENT: u128 = 75;
/// A file system has followed its volume if it has this share of it; the rest is its metadata and reserve.
const FOLLOWED_PERCENT: u128 = 80;
/// An expansion that takes longer is reported.
pub const DELAY_MAX: Duration = Duration::from_secs(15 * 60);
const GIB: u64 = 1 << 30;

/// The state of one volume, from the least to the most urgent.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Growth {
    HasRoom,
    /// The node does not answer, or is too old to report its volume.
    Unknown,
    /// The claim is to request so many bytes now.
    Due(u64),
    /// The storage provider is working on the last request.
    Growing,
    /// The volume has grown, and its file system has not.
    FileSystemPending,
    /// The storage class does not let the volume grow, though it has room now.
    NotExpandable,
    /// `maxSize` is below the volume's size.
    AboveMaximum,
    /// The full file system is far larger than the claim, such as a machine's disk.
    Shared,
    /// Full, and at `maxSize`.
    AtMaximum,
    /// The storage provider has not grown the volume within [`DELAY_MAX`].
    Delayed,
    /// The claim reports an error of the storage driver.
    Failed,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClaimGrowth<'a> {
    pub name: String,
    pub claim: &'a ObservedClaim,
    pub growth: Growth,
}

/// The state of each pod's volume; empty without `maxSize`.
pub fn of<'a>(cluster: &Cluster, observed: &'a ObservedCluster) -> Vec<ClaimGrowth<'a>> {
    let max_size = cluster.spec.persistence.max_size.as_ref();
    let Some(bytes_max) = max_size.and_then(|size| size.bytes().ok()) else {
        return Vec::new();
    };
    let claims = observed.pods.keys().filter_map(|pod| {
        let name = names::claim(pod);
        let claim = observed.claims.get(&name)?;
        let volume = observed
            .nodes
            .get(pod)
            .and_then(NodeStatus::own_member)
            .and_then(|member| member.volume);
        let growth = match growth(claim, volume, cluster.volume_bytes, bytes_max) {
            Growth::HasRoom | Growth::Unknown | Growth::Due(_) if observed.expandable == Some(false) => {
                Growth::NotExpandable
            }
            Growth::Growing
                if claim
                    .resizing_since
                    .is_some_and(|since| observed.since(since) > DELAY_MAX) =>
            {
                Growth::Delayed
            }
            growth => growth,
        };
        is_live(claim).then_some(ClaimGrowth { name, claim, growth })
    });
    claims.collect()
}

fn is_live(claim: &ObservedClaim) -> bool {
    claim.has_volume && !claim.is_lost && !claim.is_terminating && claim.retired.is_none()
}

/// The claims that are to request more now, each with its new size.
pub fn due<'a>(cluster: &Cluster, observed: &'a ObservedCluster) -> BTreeMap<String, (&'a ObservedClaim, u64)> {
    let mut due = BTreeMap::new();
    for ClaimGrowth { name, claim, growth } in of(cluster, observed) {
        if let Growth::Due(bytes) = growth {
            due.insert(name, (claim, bytes));
        }
    }
    let is_small = |claim: &ObservedClaim| is_live(claim) && claim.requested_bytes < cluster.volume_bytes;
    for (name, claim) in &observed.claims {
        if is_small(claim) && observed.expandable != Some(false) {
            due.insert(name.clone(), (claim, cluster.volume_bytes));
        }
    }
    due
}

fn growth(claim: &ObservedClaim, volume: Option<Volume>, spec_bytes: u64, bytes_max: u64) -> Growth {
    let (requested, capacity) = (claim.requested_bytes, claim.capacity_bytes.unwrap_or(0));
    if claim.resize_error.is_some() && capacity < requested {
        return Growth::Failed;
    } else if requested > bytes_max {
        return Growth::AboveMaximum;
    } else if claim.is_resize_pending {
        return Growth::FileSystemPending;
    } else if capacity < requested {
        return Growth::Growing;
    }
    let Some(Volume {
        used_bytes,
        total_bytes,
    }) = volume
    else {
        return Growth::Unknown;
    };
    let reaches = |part: u64, whole: u64, percent| u128::from(part) * 100 >= u128::from(whole) * percent;
    if !reaches(used_bytes, total_bytes, FULL_PERCENT) {
        Growth::HasRoom
    } else if total_bytes / 2 > capacity {
        Growth::Shared
    } else if capacity >= bytes_max {
        Growth::AtMaximum
    } else if requested > spec_bytes && !reaches(total_bytes, requested, FOLLOWED_PERCENT) {
        Growth::FileSystemPending
    } else {
        // Providers limit how often a volume may change, so the steps are large.
        let grown = capacity.saturating_add(capacity / 2).div_ceil(GIB).saturating_mul(GIB);
        Growth::Due(grown.min(bytes_max))
    }
}
