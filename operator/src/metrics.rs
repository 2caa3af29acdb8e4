//! The operator's Prometheus metrics: its own counters and each cluster's status. Pure.
//!
//! **Always holds:** cluster metrics come from statuses alone, and disappear with their cluster. The labels are called
//! cluster_namespace and cluster_name, because Prometheus sets `namespace` to the operator's own.

use std::fmt::Write as _;
use std::sync::atomic::Ordering;

use crds::TracingCluster;
use crds::cluster::rollouts::RolloutVerdict;
use kube::ResourceExt as _;

use crate::context::Counters;

/// All metrics in the Prometheus text format.
pub fn text<'a>(counters: &Counters, leads: bool, clusters: impl IntoIterator<Item = &'a TracingCluster>) -> String {
    let mut page = Page::default();
    for (name, help, counter) in [
        ("reconcile_total", "Reconciliations started.", &counters.runs),
        (
            "reconcile_errors_total",
            "Reconciliations that failed.",
            &counters.failures,
        ),
        ("writes_total", "Objects written, statuses included.", &counters.writes),
    ] {
        page.family(name, "counter", help);
        page.add("", counter.load(Ordering::Relaxed));
    }
    page.gauge("leader", "1 on the replica that holds the lease, 0 on standbys.");
    page.add("", u64::from(leads));
    let clusters: Vec<LabelledCluster<'_>> = clusters.into_iter().map(LabelledCluster::of).collect();
    page.gauge(
        "cluster_condition",
        "Conditions of each TracingCluster as they are now, always 1.",
    );
    for (cluster, condition) in each(&clusters, |status| &status.conditions) {
        let labels = format!(
            "condition=\"{}\",status=\"{}\",reason=\"{}\"",
            condition.type_, condition.status, condition.reason
        );
        page.add(&cluster.with(&labels), 1);
    }
    page.gauge("cluster_operation", "The running operation of a cluster, always 1.");
    for (cluster, operation) in each(&clusters, |status| status.operation.as_slice()) {
        page.add(&cluster.with(&format!("operation=\"{:?}\"", operation.kind)), 1);
    }
    page.gauge("cluster_pods", "Existing pods.");
    for cluster in &clusters {
        page.add(&cluster.labels, non_negative(cluster.status.replicas));
    }
    page.gauge("cluster_ready_pods", "Pods that serve.");
    for cluster in &clusters {
        page.add(&cluster.labels, non_negative(cluster.status.ready_replicas));
    }
    page.gauge("cluster_shards", "Shards by health.");
    for (cluster, ring) in each(&clusters, |status| status.ring.as_slice()) {
        for (state, shards) in [
            ("healthy", ring.healthy),
            ("under_replicated", ring.under_replicated),
            ("unavailable", ring.unavailable),
        ] {
            page.add(&cluster.with(&format!("state=\"{state}\"")), non_negative(shards));
        }
    }
    page.gauge(
        "certificate_expiry_timestamp_seconds",
        "When a certificate of a cluster expires, as Unix time.",
    );
    for (cluster, certificate) in each(&clusters, |status| &status.certificates) {
        if let Some(end) = &certificate.not_after {
            let end = u64::try_from(end.0.as_second()).unwrap_or_default();
            page.add(&cluster.with(&format!("certificate=\"{}\"", certificate.name)), end);
        }
    }
    add_rollouts(&mut page, &clusters);
    page.text
}

fn add_rollouts(page: &mut Page, clusters: &[LabelledCluster<'_>]) {
    page.gauge(
        "rollout_failing",
        "1 if the traces of a workload's latest rollout show a regression.",
    );
    // Two tenants may name one workload. A status lists the worst verdict first.
    let mut seen = std::collections::BTreeSet::new();
    for (cluster, rollout) in each(clusters, |status| &status.rollouts) {
        let labels = cluster.with(&format!(
            "workload_namespace=\"{}\",workload=\"{}\"",
            rollout.namespace, rollout.workload
        ));
        if seen.insert(labels.clone()) {
            page.add(&labels, u64::from(rollout.verdict == RolloutVerdict::Fail));
        }
    }
}

/// A cluster's status with the metric labels that identify the cluster.
struct LabelledCluster<'a> {
    labels: String,
    status: std::borrow::Cow<'a, crds::TracingClusterStatus>,
}

impl<'a> LabelledCluster<'a> {
    fn of(cluster: &'a TracingCluster) -> Self {
        // Kubernetes names need no escaping.
        let labels = format!(
            "cluster_namespace=\"{}\",cluster_name=\"{}\"",
            cluster.namespace().unwrap_or_default(),
            cluster.name_any()
        );
        let status = match &cluster.status {
            Some(status) => std::borrow::Cow::Borrowed(status),
            None => std::borrow::Cow::Owned(crds::TracingClusterStatus::default()),
        };
        Self { labels, status }
    }

    fn with(&self, more: &str) -> String {
        format!("{},{more}", self.labels)
    }
}

/// The items that `of` selects from each status, each with its cluster.
fn each<'a, T>(
    clusters: &'a [LabelledCluster<'_>],
    of: impl Fn(&'a crds::TracingClusterStatus) -> &'a [T],
) -> Vec<(&'a LabelledCluster<'a>, &'a T)> {
    let pairs = clusters
        .iter()
        .flat_map(|cluster| of(&cluster.status).iter().map(move |item| (cluster, item)));
    pairs.collect()
}

fn non_negative(number: i32) -> u64 {
    u64::try_from(number).unwrap_or_default()
}

#[derive(Default)]
struct Page {
    text: String,
    /// The metric family that samples are added to.
    family: &'static str,
}

impl Page {
    fn family(&mut self, name: &'static str, kind: &str, help: &str) {
        self.family = name;
        let _ = writeln!(self.text, "# HELP tracing_operator_{name} {help}");
        let _ = writeln!(self.text, "# TYPE tracing_operator_{name} {kind}");
    }

    fn gauge(&mut self, name: &'static str, help: &str) {
        self.family(name, "gauge", help);
    }

    fn add(&mut self, labels: &str, value: u64) {
        let labels = match labels {
            "" => String::new(),
            labels => format!("{{{labels}}}"),
        };
        let _ = writeln!(self.text, "tracing_operator_{}{labels} {value}", self.family);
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
        let cluster: TracingCluster = serde_saphyr::from_str(text).unwrap();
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
