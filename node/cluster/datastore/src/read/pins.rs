//! The snapshots that this node keeps, as a leader, for the later steps of queries ([`search::distributed::scan_request::Pin`]).
//!
//! A pin holds live tables in memory beyond their flush. The coordinating node releases it when its query ends; the pin of
//! a node that has died expires.

use std::collections::HashMap;
use std::time::Duration;

use parking_lot::Mutex;
use search::snapshot::Snapshot;
use tokio::time::Instant;

/// The longest time between two steps of a query. A query that comes later begins again.
const IDLE_MAX: Duration = Duration::from_secs(60);
/// Twelve nodes with full query queues need fewer. Further queries copy the tails instead.
const PINS_MAX: usize = 1024;

/// By id, with the time of the last use.
#[derive(Default)]
pub(super) struct Pins(Mutex<HashMap<u64, (Snapshot, Instant)>>);

impl Pins {
    /// Returns false if there is no room.
    pub(super) fn insert(&self, id: u64, snapshot: &Snapshot) -> bool {
        let mut pins = self.0.lock();
        let has_room = pins.len() < PINS_MAX;
        if has_room {
            pins.insert(id, (snapshot.clone(), Instant::now()));
        }
        has_room
    }

    pub(super) fn get(&self, id: u64) -> Option<Snapshot> {
        let mut pins = self.0.lock();
        let (snapshot, used) = pins.get_mut(&id)?;
        *used = Instant::now();
        Some(snapshot.clone())
    }

    pub(super) fn release(&self, id: u64) {
        // Freeing tables takes long, so it happens outside the lock.
        let _released = self.0.lock().remove(&id);
    }

    pub(super) fn expire(&self) {
        let _expired = Vec::from_iter(self.0.lock().extract_if(|_, (_, used)| used.elapsed() >= IDLE_MAX));
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use model::TenantId;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn pins_are_bounded_and_expire_unless_used() {
        let (pins, snapshot) = (
            Pins::default(),
            Snapshot::of_blocks(Arc::default(), &TenantId::single()),
        );
        assert_eq!((0..2000).filter(|id| pins.insert(*id, &snapshot)).count(), PINS_MAX);
        tokio::time::advance(IDLE_MAX / 2).await;
        assert!(pins.get(1).is_some() && pins.get(2).is_some());
        pins.release(2);
        tokio::time::advance(IDLE_MAX / 2).await;
        pins.expire();
        assert_eq!(Vec::from_iter(pins.0.lock().keys().copied()), [1]);
    }
}
