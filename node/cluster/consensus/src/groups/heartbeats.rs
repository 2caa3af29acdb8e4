//! Coalesced heartbeats: one timer for all groups of a node, and one message for each peer.
//!
//! openraft sends each group's heartbeats at another moment. Here the groups' heartbeat timers are off, and all led
//! groups send at once, so that the transport packs their heartbeats together ([`crate::PeerNetwork::gather_calls`]).
//! Elections have timers of their own, which stay on.
//!
//! Invariants:
//! - only the message is shared: each group makes its own heartbeat, and only the addressed member answers it. A group
//!   that has stopped neither keeps its followers quiet nor confirms a leader, however alive its node is;
//! - a group that is blocked delays no other group's heartbeats.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use openraft::ServerState;
use openraft::async_runtime::watch::WatchReceiver as _;
use tokio::task::coop::unconstrained;

use super::Groups;
use crate::group::Core;
use crate::payload::GroupId;

/// The time that all groups of a node need to hand their heartbeats to the transport.
const GATHER: Duration = Duration::from_millis(2);

impl Groups {
    /// Sends the heartbeats of all groups, and starts elections soon after a leader falls silent. Never returns.
    ///
    /// Cancel: each group returns to openraft's own timer.
    #[boxed::future]
    pub async fn run_timers(&self) {
        tokio::join!(self.share_heartbeats(), self.replace_silent_leaders());
    }

    async fn share_heartbeats(&self) {
        let mut stopped = BTreeMap::<GroupId, StoppedTimer>::new();
        loop {
            tokio::time::sleep(self.inner.options.timing.heartbeat).await;
            self.inner.network.gather_calls(GATHER);
            let mut former = std::mem::take(&mut stopped);
            for core in self.cores() {
                if core.raft.server_metrics().borrow_watched().state == ServerState::Leader {
                    // Skipped if the group has stopped or its queue is full.
                    let _ = unconstrained(core.raft.trigger().heartbeat()).now_or_never();
                }
                let timer = former.remove(&core.id).filter(|timer| Arc::ptr_eq(&timer.0, &core));
                stopped.insert(core.id, timer.unwrap_or_else(|| StoppedTimer::new(core)));
            }
        }
    }
}

/// Keeps openraft's heartbeat timer of one group off until it is dropped.
struct StoppedTimer(Arc<Core>);

impl StoppedTimer {
    fn new(core: Arc<Core>) -> Self {
        core.raft.runtime_config().tick(false);
        Self(core)
    }
}

impl Drop for StoppedTimer {
    fn drop(&mut self) {
        self.0.raft.runtime_config().tick(true);
    }
}
