//! The objects that span metrics need besides the nodes' settings: the Secret that nodes mount and, if Prometheus
//! scrapes the metrics, a PodMonitor with its tokens.

use std::collections::BTreeSet;

use crds::cluster::observability::When;
use k8s_openapi::api::core::v1::Secret;
use serde_json::json;

use super::tenant_scrape::TenantScrape;
use super::{DiscoveredKinds, ObjectInputs, OptionalObjects, metadata, opaque_secret};
use crate::cluster::Cluster;
use crate::cluster::span_metrics::all_receivers;
use crate::names;

/// The Secret with copies of the remote-write credentials. It holds only the files that the settings name, since only
/// one of several TracingTenants with the same id is accepted.
pub(super) fn secret(cluster: &Cluster) -> Option<Secret> {
    if !cluster.span_metrics.has_secrets {
        return None;
    }
    let files = all_receivers(&cluster.settings.span_metrics).flat_map(|receiver| receiver.files());
    let named: BTreeSet<&str> = files
        .filter_map(|file| file.file_name().and_then(|name| name.to_str()))
        .collect();
    let data = cluster.span_metrics_files.0.iter();
    let data = data.filter(|(name, _)| named.contains(name.as_str()));
    let data = data.map(|(name, content)| (name, content.0.clone()));
    Some(opaque_secret(
        metadata(cluster, names::span_metrics(&cluster.name)),
        data,
    ))
}

/// Adds a PodMonitor that scrapes every pod, since each node has its own counters.
pub(super) fn monitor(
    cluster: &Cluster,
    given: &ObjectInputs,
    secrets: &mut Vec<Secret>,
    optional: &mut OptionalObjects<'_>,
) {
    let settings = &cluster.settings.span_metrics;
    let when = match cluster.spec.span_metrics.scrape {
        _ if !settings.is_used() => When::Never,
        When::Auto if !settings.remote_write.is_empty() => When::Never,
        when => when,
    };
    if !optional.wants(when, DiscoveredKinds::POD_MONITOR) {
        return;
    }
    let interval = format!("{}s", settings.interval.duration().as_secs().max(1));
    // `honorLabels`, because the labels `job` and `instance` of `traces_target_info` identify the traced service.
    let endpoint = json!({"port": "http-query", "path": "/metrics/spans", "interval": interval, "honorLabels": true});
    let scrape = TenantScrape {
        name: names::span_metrics(&cluster.name),
        labels: &cluster.spec.observability.pod_monitor.labels,
        endpoint,
        is_scraped: &|tenant| {
            let own = settings.tenants.get(tenant);
            own.is_none_or(|own| own.remote_write.is_none()) && settings.of(tenant).makes_any()
        },
    };
    scrape.add(cluster, given, secrets, optional);
}
