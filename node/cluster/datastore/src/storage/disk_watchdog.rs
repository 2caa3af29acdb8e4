//! Disk stall detection: a node whose disk hangs gives up all leaderships.
//!
//! Such a node still responds and its groups look healthy: followers sync its proposals, but it acknowledges nothing
//! until its own log has them. So it transfers all leaderships and holds the lease `ailing/<id>`, which keeps other
//! nodes from transferring any back until the disk has been healthy for a while. A transfer needs no local write; if
//! the successor does not take over, the group misses its leader's heartbeats and holds an election.
//!
//! Invariants: leadership goes only to a member that keeps up with the log, so that nothing moves when all disks stall.

use std::sync::Arc;
use std::time::Duration;

use consensus::ring::{Body, LeaseName};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use wal::Wal;

use super::leaderships::{self, CAUGHT_UP_ENTRIES};
use crate::membership::members::STALLED_LEASE_PREFIX;
use crate::membership::ring::RingClient;
use crate::storage::shards::Shards;
use process::tick_unless_stopped;

const POLL: Duration = Duration::from_millis(500);
/// Well above the latency of a disk that is merely slow: the p99 of shared virtual disks is 10 to 60 ms, and other
/// tenants' write bursts delay a sync by a second or two.
const STALL_MAX: Duration = Duration::from_secs(5);
/// How long a disk must have been healthy before the node leads again.
const HEALTHY_NANOS: u64 = 60 * 1_000_000_000;
/// The lease is renewed well before it ends.
const RENEW_EVERY: Duration = Duration::from_secs(15);
/// Timeout for renewing the lease: the result arrives through the local log, which may be stalled.
const RENEW_TIMEOUT: Duration = Duration::from_secs(2);

/// Watches the log's disk for stalls.
pub(crate) async fn run(ring: Arc<RingClient>, shards: Arc<Shards>, wal: Wal, stop: CancellationToken) {
    let mut renewed = None::<Instant>;
    while tick_unless_stopped(POLL, &stop).await {
        let stalled = wal.writing_for();
        if stalled < STALL_MAX {
            continue;
        }
        leaderships::transfer_all_leaderships(&ring, &shards, CAUGHT_UP_ENTRIES).await;
        if renewed.is_some_and(|renewed| renewed.elapsed() < RENEW_EVERY) {
            continue;
        }
        tracing::warn!(?stalled, "the disk is stalled; transferring this node's leaderships");
        renewed = Some(Instant::now());
        let lease: LeaseName = format!("{STALLED_LEASE_PREFIX}{:016x}", ring.node().0).into();
        let renewing = ring.propose(Body::AcquireLease {
            lease,
            holder: ring.node(),
            duration_nanos: HEALTHY_NANOS,
        });
        // If the renewal fails, another node may transfer a leadership back, which is then transferred away again.
        let _ = tokio::time::timeout(RENEW_TIMEOUT, renewing).await;
    }
}
