//! The cluster's load by the signals that the spec has targets for, and the nodes that it needs.
//!
//! The total load depends on the number of nodes: a request is split over all shards, and each part costs messages and
//! syncs. The need for fewer nodes is therefore computed from a projection of the load onto them.

use crds::cluster::autoscaling::Targets;
use crds::cluster::status::SignalStatus;

use crate::admin::Signals;
use crate::plan::ClusterView;

/// Load signals older than this are ignored.
const FRESH_SECONDS: u64 = 45;
/// How far the load may exceed the target before nodes are added, in percent. A node is removed only if the others
/// would meet the target itself, so this is the hysteresis.
const TOLERANCE: u64 = 10;
/// A shard's part of a request of this size costs as much CPU for its spans as for its messages and syncs. Nodes treat
/// such a batch as full.
const BREAK_EVEN_BYTES: u64 = 64 << 10;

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
    /// The part of `total` that comes from splitting requests over the nodes.
    fan_out: u64,
    /// The target of one node, at least 1.
    target: u64,
}

impl Signal {
    /// `None` without a target.
    fn new(name: &'static str, total: u64, target: Option<u64>) -> Option<Self> {
        Some(Self {
            name,
            total,
            fan_out: 0,
            target: target?.max(1),
        })
    }

    /// Whether `fewer` nodes would meet the target under the load that `nodes` have now.
    ///
    /// The fan-out is projected by the square root of the nodes. Measured clusters save more than that, so the projection
    /// errs on the side of keeping a node.
    fn fits(&self, fewer: u64, nodes: u64) -> bool {
        let saved = self.fan_out as f64 * (1.0 - (fewer as f64 / nodes as f64).sqrt());
        self.total.saturating_sub(saved as u64) <= self.target.saturating_mul(fewer)
    }

    fn needed_nodes(&self, nodes: u64) -> u64 {
        let capacity = self.target.saturating_mul(nodes);
        if self.total > capacity.saturating_mul(100 + TOLERANCE) / 100 {
            return self.total.div_ceil(self.target);
        }
        (1..nodes).find(|fewer| self.fits(*fewer, nodes)).unwrap_or(nodes)
    }
}

impl Load {
    pub(super) fn measure(view: &ClusterView<'_>, nodes: u64) -> Self {
        let cluster = view.cluster;
        let reported = view.slots().iter().filter_map(|slot| view.node(&slot.pod)?.signals);
        let mut fresh: Vec<Signals> = reported
            .filter(|signals| signals.age_seconds <= FRESH_SECONDS)
            .collect();
        if view.has_scanners() {
            leave_out_queries(&mut fresh);
        }
        let reporting = fresh.len() as u64;
        let total = |of: fn(&Signals) -> u64| fresh.iter().map(of).sum::<u64>() * nodes / reporting.max(1);
        let targets = cluster.spec.autoscaling.targets.clone().unwrap_or_else(Targets::usual);
        let number = |target: Option<i32>| u64::try_from(target?).ok();
        let bytes = targets.ingest_bytes_per_second.and_then(|size| size.bytes().ok());
        let cpu_percent = |millis: u64| millis * 100 / cluster.cpu_millis.max(1);
        let ingest = total(|node| node.ingest_bytes_per_second);
        // Without requests there is no fan-out, and nodes run their queries in the foreground too.
        let part_bytes = ingest.checked_div(total(|node| node.ingest_requests_per_second) * nodes);
        let foreground = total(|node| node.foreground_cpu_millis);
        let fan_out_of = |part_bytes| cpu_percent(foreground * BREAK_EVEN_BYTES / (BREAK_EVEN_BYTES + part_bytes));
        let fan_out = part_bytes.map_or(0, fan_out_of);
        let cpu = cpu_percent(total(|node| node.cpu_millis));
        let memory =
            total(|node| node.memory_bytes.saturating_sub(node.cache_bytes)) * 100 / cluster.memory_bytes.max(1);
        let signals = [
            Signal::new("ingest", ingest, bytes),
            Signal::new("cpu", cpu, number(targets.cpu_utilization)).map(|cpu| Signal { fan_out, ..cpu }),
            Signal::new("memory", memory, number(targets.memory_utilization)),
            Signal::new("disk", total(|node| node.wal_percent), number(targets.disk_utilization)),
            Signal::new(
                "queries",
                total(|node| node.query_queue),
                number(targets.query_queue_depth),
            ),
        ];
        Self {
            signals: signals.into_iter().flatten().collect(),
            nodes,
            reporting,
            is_shed: fresh.iter().any(|node| node.rejected_spans_per_second > 0),
        }
    }

    /// The node count that brings every signal to its target.
    pub(super) fn needed_nodes(&self) -> u64 {
        let needs = self.signals.iter().map(|signal| signal.needed_nodes(self.nodes));
        let needed = needs.max().unwrap_or(self.nodes);
        if self.is_shed {
            needed.max(self.nodes + 1)
        } else {
            needed
        }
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

/// Reduces each node's signals to the load that spans cause.
fn leave_out_queries(nodes: &mut [Signals]) {
    // Nodes without live spans run their queries in the foreground.
    let is_receiving = nodes.iter().any(|node| node.ingest_requests_per_second > 0);
    for node in nodes {
        if !is_receiving {
            node.foreground_cpu_millis = 0;
        }
        node.cpu_millis = node.foreground_cpu_millis + node.job_cpu_millis;
        node.memory_bytes = node.memory_bytes.saturating_sub(node.query_memory_bytes);
        node.query_queue = 0;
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
