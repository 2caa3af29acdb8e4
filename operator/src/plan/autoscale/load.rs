//! The cluster's load by the signals that the spec has targets for, and the nodes that it needs.

use crds::cluster::autoscaling::Targets;
use crds::cluster::status::SignalStatus;

use crate::admin::Signals;
use crate::plan::ClusterView;

/// Load signals older than this are ignored.
const FRESH_SECONDS: u64 = 45;
/// Tolerance around the target, in percent.
const DEAD_BAND: u64 = 10;
/// Highest projected load of the remaining nodes after a scale-down, in percent of the target.
const PROJECTED_MAX: u64 = 80;

pub(super) struct Load {
    signals: Vec<Signal>,
    /// The nodes that carry the load.
    nodes: u64,
    /// The nodes among them with fresh signals; the others are assumed to have the mean load.
    pub(super) reporting: u64,
    /// Whether any node rejects spans for lack of capacity.
    pub(super) is_shed: bool,
}

struct Signal {
    name: &'static str,
    /// The sum over all nodes.
    total: u64,
    /// The target of one node, at least 1.
    target: u64,
}

impl Load {
    pub(super) fn measure(view: &ClusterView<'_>, nodes: u64) -> Self {
        let cluster = view.cluster;
        let reported = view.slots().iter().filter_map(|slot| view.node(&slot.pod)?.signals);
        let fresh: Vec<Signals> = reported
            .filter(|signals| signals.age_seconds <= FRESH_SECONDS)
            .collect();
        let reporting = fresh.len() as u64;
        let total = |of: fn(&Signals) -> u64| fresh.iter().map(of).sum::<u64>() * nodes / reporting.max(1);
        let targets = cluster.spec.autoscaling.targets.clone().unwrap_or_else(Targets::usual);
        let number = |target: Option<i32>| u64::try_from(target?).ok();
        let bytes = targets.ingest_bytes_per_second.and_then(|size| size.bytes().ok());
        let cpu = total(|node| node.cpu_millis) * 100 / cluster.cpu_millis.max(1);
        let memory = total(|node| node.memory_bytes) * 100 / cluster.memory_bytes.max(1);
        let all = [
            ("ingest", total(|node| node.ingest_bytes_per_second), bytes),
            ("cpu", cpu, number(targets.cpu_utilization)),
            ("memory", memory, number(targets.memory_utilization)),
            ("disk", total(|node| node.wal_percent), number(targets.disk_utilization)),
            (
                "queries",
                total(|node| node.query_queue),
                number(targets.query_queue_depth),
            ),
        ];
        let signals = all.into_iter().filter_map(|(name, total, target)| {
            let target = target?.max(1);
            Some(Signal { name, total, target })
        });
        Self {
            signals: signals.collect(),
            nodes,
            reporting,
            is_shed: fresh.iter().any(|node| node.rejected_spans_per_second > 0),
        }
    }

    /// The node count that brings every signal to its target.
    pub(super) fn needed_nodes(&self) -> u64 {
        let needed = |signal: &Signal| {
            let capacity = signal.target.saturating_mul(self.nodes);
            match signal.total.abs_diff(capacity) <= capacity.saturating_mul(DEAD_BAND) / 100 {
                true => self.nodes,
                false => signal.total.div_ceil(signal.target).max(1),
            }
        };
        let needed = self.signals.iter().map(needed).max().unwrap_or(self.nodes);
        if self.is_shed {
            needed.max(self.nodes + 1)
        } else {
            needed
        }
    }

    /// Whether this many nodes would stay clearly below every target.
    pub(super) fn fits(&self, nodes: u64) -> bool {
        let mut signals = self.signals.iter();
        signals.all(|signal| signal.total <= signal.target.saturating_mul(PROJECTED_MAX * nodes) / 100)
    }

    /// The mean load of a node, for the status.
    pub(super) fn status(&self, before: &[SignalStatus]) -> Vec<SignalStatus> {
        let status = |signal: &Signal| {
            let before = before.iter().find(|before| before.name == signal.name);
            SignalStatus {
                name: signal.name.to_owned(),
                current: number(damped_load(signal.total / self.nodes.max(1), signal.target, before)),
                target: number(signal.target),
            }
        };
        self.signals.iter().map(status).collect()
    }
}

/// A load in tenths of its target. Hysteresis: the reported value stays until the load is half a tenth outside it, so
/// noise causes no status update.
pub(super) fn damped_load(load: u64, target: u64, before: Option<&SignalStatus>) -> u64 {
    let target = target.max(1);
    let known = before
        .filter(|signal| signal.target == number(target))
        .and_then(|signal| u64::try_from(signal.current).ok());
    // All values are multiplied by 20, to compare twentieths of the target as integers.
    let is_near = |known: &u64| load * 20 + target >= known * 20 && load * 20 < known * 20 + 3 * target;
    match known.filter(is_near) {
        Some(known) => known,
        None => load * 10 / target * target / 10,
    }
}

fn number(value: u64) -> i64 {
    i64::try_from(value).unwrap_or(i64::MAX)
}
