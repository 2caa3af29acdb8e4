//! The peers that have just failed a scan or a read, and are not asked for a while.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use model::NodeId;
use parking_lot::Mutex;

/// How long a failed peer gets no remote scans.
const BACKOFF: Duration = Duration::from_secs(30);

/// The peers that failed, and when their backoff ends.
#[derive(Debug, Clone, Default)]
pub(crate) struct PeerBackoff(Arc<Mutex<HashMap<NodeId, Duration>>>);

impl PeerBackoff {
    pub(crate) fn start(&self, node: NodeId, now: Duration) {
        tracing::debug!(%node, "a peer failed a scan or a read; backing off");
        self.0.lock().insert(node, now + BACKOFF);
    }

    pub(crate) fn holds(&self, node: NodeId, now: Duration) -> bool {
        self.0.lock().get(&node).is_some_and(|until| *until > now)
    }

    pub(crate) fn backed_off(&self, now: Duration) -> Vec<NodeId> {
        let mut backoff = self.0.lock();
        backoff.retain(|_, until| *until > now);
        backoff.keys().copied().collect()
    }
}
