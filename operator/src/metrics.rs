//! The operator's Prometheus metrics: its own counters and each cluster's status. Pure.
//!
//! **Always holds:** cluster metrics come from statuses alone, and disappear with their cluster. The labels are called
//! cluster_namespace and cluster_name, because Prometheus sets `namespace` to the operator's own.

use std::sync::atomic::Ordering;

use crds::cluster::rollouts::RolloutVerdict;
use crds::{TracingCluster, TracingClusterStatus};
use kube::ResourceExt as _;
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::{ConstGauge, Gauge};
use prometheus_client::registry::Registry;

use crate::context::Counters;

/// The media type of [`text`].
pub const CONTENT_TYPE: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";

/// All metrics in the OpenMetrics text format.
pub fn text<'a>(counters: &Counters, leads: bool, clusters: impl IntoIterator<Item = &'a TracingCluster>) -> String {
    let mut registry = Registry::with_prefix("tracing_operator");
    for (name, help, counter) in [
        ("reconcile", "Reconciliations started", &counters.runs),
        ("reconcile_errors", "Reconciliations that failed", &counters.failures),
        ("writes", "Objects written, statuses included", &counters.writes),
    ] {
        registry.register(name, help, ConstCounter::new(counter.load(Ordering::Relaxed)));
    }
    let help = "1 on the replica that holds the lease, 0 on standbys";
    registry.register("leader", help, ConstGauge::new(i64::from(leads)));
    let gauges = ClusterGauges::register(&mut registry);
    for cluster in clusters {
        gauges.set(cluster);
    }
    let mut text = String::new();
    prometheus_client::encoding::text::encode(&mut text, &registry).expect("writing to a string cannot fail");
    text
}

type Gauges = Family<Vec<(&'static str, String)>, Gauge>;

struct ClusterGauges {
    condition: Gauges,
    operation: Gauges,
    pods: Gauges,
    ready_pods: Gauges,
    scanners: Gauges,
    shards: Gauges,
    certificate_expiry: Gauges,
    rollout_failing: Gauges,
}

impl ClusterGauges {
    fn register(registry: &mut Registry) -> Self {
        let mut gauges = |name: &str, help: &str| {
            let family = Gauges::default();
            registry.register(name, help, family.clone());
            family
        };
        Self {
            condition: gauges(
                "cluster_condition",
                "Conditions of each TracingCluster as they are now, always 1",
            ),
            operation: gauges("cluster_operation", "The running operation of a cluster, always 1"),
            pods: gauges("cluster_pods", "Existing pods"),
            ready_pods: gauges("cluster_ready_pods", "Pods that serve"),
            scanners: gauges(
                "cluster_scanners",
                "Scanners that are desired, and those that are ready",
            ),
            shards: gauges("cluster_shards", "Shards by health"),
            certificate_expiry: gauges(
                "certificate_expiry_timestamp_seconds",
                "When a certificate of a cluster expires, as Unix time",
            ),
            rollout_failing: gauges(
                "rollout_failing",
                "1 if the traces of a workload's latest rollout show a regression",
            ),
        }
    }

    fn set(&self, cluster: &TracingCluster) {
        // Kubernetes names, conditions and reasons need no escaping.
        let (namespace, name) = (cluster.namespace().unwrap_or_default(), cluster.name_any());
        let set = |family: &Gauges, more: &[(&'static str, &str)], value: i64| {
            let own = [
                ("cluster_namespace", namespace.as_str()),
                ("cluster_name", name.as_str()),
            ];
            let labels = own.iter().chain(more).map(|(key, value)| (*key, (*value).to_owned()));
            family.get_or_create(&labels.collect()).set(value.max(0));
        };
        let absent = TracingClusterStatus::default();
        let status = cluster.status.as_ref().unwrap_or(&absent);
        for condition in &status.conditions {
            let labels = [
                ("condition", &*condition.type_),
                ("status", &*condition.status),
                ("reason", &*condition.reason),
            ];
            set(&self.condition, &labels, 1);
        }
        if let Some(operation) = &status.operation {
            set(&self.operation, &[("operation", &format!("{:?}", operation.kind))], 1);
        }
        set(&self.pods, &[], status.replicas.into());
        set(&self.ready_pods, &[], status.ready_replicas.into());
        if let Some(pool) = &status.scanners {
            set(&self.scanners, &[("state", "desired")], pool.desired_replicas.into());
            set(&self.scanners, &[("state", "ready")], pool.ready_replicas.into());
        }
        if let Some(ring) = &status.ring {
            for (state, shards) in [
                ("healthy", ring.healthy),
                ("under_replicated", ring.under_replicated),
                ("unavailable", ring.unavailable),
            ] {
                set(&self.shards, &[("state", state)], shards.into());
            }
        }
        for certificate in &status.certificates {
            if let Some(end) = &certificate.not_after {
                set(
                    &self.certificate_expiry,
                    &[("certificate", &certificate.name)],
                    end.0.as_second(),
                );
            }
        }
        // Two tenants may name one workload. A status lists the worst verdict first, so that one is set last.
        for rollout in status.rollouts.iter().rev() {
            let labels = [
                ("workload_namespace", &*rollout.namespace),
                ("workload", &*rollout.workload),
            ];
            set(
                &self.rollout_failing,
                &labels,
                (rollout.verdict == RolloutVerdict::Fail).into(),
            );
        }
    }
}

#[cfg(test)]
mod tests {
    //! Tests of the metrics page.

    use super::*;

    #[test]
    fn metrics_include_conditions_and_certificate_expiry() {
        let text = "{apiVersion: x, kind: y, metadata: {name: main, namespace: shop}, spec: {storage: {type: Filesystem}}, status: \
                    {readyReplicas: 2, replicas: 3, operation: {kind: Upgrade}, certificates: [{name: peer, notAfter: \
                    '1970-01-02T00:00:00Z'}], conditions: [{type: Ready, status: 'False', reason: Progressing, message: why, \
                    lastTransitionTime: '2026-11-22T00:00:00Z'}]}}";
        let cluster: TracingCluster = crate::test_yaml::parse(text);
        let page = super::text(&Counters::default(), true, [&cluster]);
        let of = "cluster_namespace=\"shop\",cluster_name=\"main\"";
        for line in [
            "tracing_operator_leader 1".to_owned(),
            "tracing_operator_reconcile_errors_total 0".to_owned(),
            format!(
                "tracing_operator_cluster_condition{{{of},condition=\"Ready\",status=\"False\",reason=\"Progressing\"}} 1"
            ),
            format!("tracing_operator_cluster_operation{{{of},operation=\"Upgrade\"}} 1"),
            format!("tracing_operator_cluster_ready_pods{{{of}}} 2"),
            format!("tracing_operator_certificate_expiry_timestamp_seconds{{{of},certificate=\"peer\"}} 86400"),
        ] {
            assert!(page.lines().any(|found| found == line), "{line}\n{page}");
        }
    }
}
