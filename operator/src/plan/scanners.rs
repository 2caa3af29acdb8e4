//! The pool of scanners: whether it runs, with which release, and how many scanners the waiting scan work needs. Pure.
//!
//! Scanners hold no data, so the pool takes no lock and never delays an operation on the nodes. **Always holds:**
//! - The pool has no object and no certificate until the ring's feature level admits scanners, nor during hibernation.
//! - Scanners keep their release until every node has been restarted with the next one, because they serve only nodes of
//!   their own minor version.
//! - The count is the highest that queries have needed within `scaleDown.stabilization`. So it rises at once, and falls
//!   after a quiet time. Time in which no node reports counts as a need for the present count.
//! - In mode External the plan names no count.

use admin_protocol::feature_level;
use crds::cluster::scanners::ScannerMode;
use crds::cluster::status::ScannersStatus;
use jiff::SignedDuration;

use super::autoscale::history;
use super::cluster_view::{ring, was_standalone};
use crate::cluster::Cluster;
use crate::cluster::scanners::ScannerPool;
use crate::objects::scanners::{Release, ScannerInputs};
use crate::observe::state::ObservedCluster;

#[derive(Debug, Clone, PartialEq)]
pub struct ScannerPlan {
    /// The inputs of the pool's objects, or why it has none.
    pub inputs: Result<ScannerInputs, PoolStopReason>,
    pub status: ScannersStatus,
}

/// Why a pool that the spec asks for does not run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PoolStopReason {
    Hibernated,
    NoRing,
    NotFinalized,
    MixedVersions,
}

impl PoolStopReason {
    /// The reason of the condition `ScannersReady`.
    pub fn reason(self) -> &'static str {
        match self {
            Self::Hibernated => "Hibernated",
            Self::NoRing | Self::MixedVersions => "WaitingForNodes",
            Self::NotFinalized => "UpgradeNotFinalized",
        }
    }

    pub fn message(self) -> &'static str {
        match self {
            Self::Hibernated => "scanners start when the cluster wakes",
            Self::NoRing => "scanners start when the nodes have formed their ring; a standalone node restarts for that",
            Self::NotFinalized => {
                "scanners start when the nodes run version 0.7 or later and that upgrade is finalized: see spec.version and \
                 spec.upgrade.finalize"
            }
            Self::MixedVersions => "scanners start when every node runs the version of the spec",
        }
    }
}

/// The plan for the pool; `None` without `spec.scanners`.
pub fn decide(cluster: &Cluster, observed: &ObservedCluster) -> Option<ScannerPlan> {
    let pool = cluster.scanners.as_deref()?;
    let mut status = ScannersStatus {
        ready_replicas: number(observed.scanners.ready()),
        ..ScannersStatus::default()
    };
    let release = match release(cluster, observed) {
        Ok(release) => release,
        Err(stopped) => {
            status.reason = Some(stopped.message().to_owned());
            let inputs = Err(stopped);
            return Some(ScannerPlan { inputs, status });
        }
    };
    let present = observed.scanners.deployment.as_ref().map_or(0, |found| found.replicas);
    let (replicas, reason) = match pool.spec.mode {
        _ if cluster.is_paused() => (None, "the cluster is paused".to_owned()),
        ScannerMode::External => (None, "an HPA or KEDA sets the count".to_owned()),
        ScannerMode::Operator => {
            let (replicas, reason) = scale(pool, observed, present, &mut status);
            (Some(replicas), reason)
        }
    };
    (status.desired_replicas, status.reason) = (number(replicas.unwrap_or(present)), Some(reason));
    let inputs = Ok(ScannerInputs { replicas, release });
    Some(ScannerPlan { inputs, status })
}

/// The inputs of the pool's objects; `None` unless the pool runs.
pub(super) fn inputs(cluster: &Cluster, observed: &ObservedCluster) -> Option<ScannerInputs> {
    decide(cluster, observed)?.inputs.ok()
}

/// The release that scanners may run now.
fn release(cluster: &Cluster, observed: &ObservedCluster) -> Result<Release, PoolStopReason> {
    if cluster.spec.hibernated {
        return Err(PoolStopReason::Hibernated);
    }
    // A running pool must outlast an election.
    let level = ring(cluster, observed)
        .map(|ring| ring.format)
        .or(observed.feature_level);
    match level.filter(|_| observed.saved.bootstrapped && !was_standalone(cluster, observed)) {
        None => return Err(PoolStopReason::NoRing),
        Some(..feature_level::SCANNERS) => return Err(PoolStopReason::NotFinalized),
        Some(_) => {}
    }
    let mut versions = observed.pods.values().filter_map(|pod| pod.version.as_ref());
    if versions.all(|version| *version == cluster.version) {
        return Ok(Release::of(cluster));
    }
    let deployment = observed.scanners.deployment.as_ref();
    deployment
        .and_then(|found| found.release.clone())
        .ok_or(PoolStopReason::MixedVersions)
}

/// The count in mode Operator, and its reason. Records the present need in `status`.
fn scale(pool: &ScannerPool, observed: &ObservedCluster, present: u32, status: &mut ScannersStatus) -> (u32, String) {
    let (min, max) = (pool.replicas_min(), pool.replicas_max());
    let stabilization = &pool.spec.scale_down.stabilization;
    let window = stabilization.duration().unwrap_or_default();
    let window = SignedDuration::try_from(window).unwrap_or(SignedDuration::MAX);
    // A node that is down coordinates no query, so those that answer have the whole demand.
    let reports = observed.nodes.values().filter_map(|node| node.scanners.as_ref());
    let cores = reports.map(|view| view.cores_wanted).reduce(|sum, cores| sum + cores);
    let needed = cores.map(|cores| (cores / f64::from(pool.cores)).ceil() as u32);
    let recommended = needed.unwrap_or(present).clamp(min, max);

    let past = &mut status.recommendations;
    past.extend(
        observed
            .saved
            .scanners
            .iter()
            .flat_map(|saved| saved.recommendations.clone()),
    );
    history::record(past, recommended.into(), recommended.into(), observed.now, window);
    let highest = history::range(past, observed.now, window).and_then(|(_, highest)| u32::try_from(highest).ok());
    let desired = highest.unwrap_or(present).clamp(recommended, max);
    let reason = match needed {
        None => "no node reports its scan work".to_owned(),
        Some(needed) if needed > max => "queries could use more scanners than maxReplicas".to_owned(),
        Some(_) if desired > recommended => format!("scanners are removed after {} without need", stabilization.0),
        Some(0) => "no large query runs".to_owned(),
        Some(_) => "large queries are running".to_owned(),
    };
    (desired, reason)
}

fn number(count: impl TryInto<i32>) -> i32 {
    count.try_into().unwrap_or(i32::MAX)
}
