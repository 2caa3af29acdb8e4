//! The load balancing of jobs: which node gets the next one. Pure; times are monotonic.

use std::collections::BTreeMap;
use std::time::Duration;

use model::NodeId;

/// The leader's account of the workers.
#[derive(Debug)]
pub struct Slots {
    per_node: u32,
    loads: BTreeMap<NodeId, Load>,
}

#[derive(Debug, Default)]
struct Load {
    running: u32,
    /// Input bytes of all jobs so far.
    bytes: u64,
    backoff_until: Duration,
}

impl Slots {
    pub fn new(per_node: u32) -> Self {
        Self {
            per_node,
            loads: BTreeMap::new(),
        }
    }

    /// Takes a slot of the worker with the fewest running jobs, and among those the least work so far.
    pub fn take(&mut self, workers: &[NodeId], now: Duration) -> Option<NodeId> {
        if !self.loads.keys().eq(workers) {
            self.loads
                .retain(|node, load| load.running > 0 || workers.contains(node));
            // A new worker starts level with the others, or it would get every job until it had caught up.
            let bytes = self.loads.values().map(|load| load.bytes).min().unwrap_or(0);
            for node in workers {
                self.loads.entry(*node).or_insert(Load {
                    bytes,
                    ..Load::default()
                });
            }
        }
        let loads = self.loads.iter_mut();
        let free = loads.filter(|(_, load)| load.running < self.per_node && load.backoff_until <= now);
        let (node, load) = free
            .filter(|(node, _)| workers.contains(node))
            .min_by_key(|(_, load)| (load.running, load.bytes))?;
        load.running += 1;
        Some(*node)
    }

    /// Adds a job's input bytes to the work of a node whose slot is taken.
    pub fn charge(&mut self, node: NodeId, bytes: u64) {
        self.update(node, |load| load.bytes = load.bytes.saturating_add(bytes.max(1)));
    }

    /// Gives a node no job before `until`.
    pub fn back_off(&mut self, node: NodeId, until: Duration) {
        self.update(node, |load| load.backoff_until = until);
    }

    /// Returns a slot from [`Slots::take`].
    pub fn release(&mut self, node: NodeId) {
        self.update(node, |load| load.running -= 1);
    }

    fn update(&mut self, node: NodeId, change: impl FnOnce(&mut Load)) {
        change(self.loads.get_mut(&node).expect("a node with a taken slot is listed"));
    }
}
