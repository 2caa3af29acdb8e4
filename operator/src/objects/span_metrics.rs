//! The objects that span metrics need besides the nodes' settings: the Secret that nodes mount and, if Prometheus
//! scrapes the metrics, a PodMonitor with its tokens.

use std::collections::{BTreeMap, BTreeSet};

use crds::cluster::observability::When;
use crds::cluster::security::AuthMode;
use k8s_openapi::api::core::v1::Secret;
use serde_json::{Value, json};

use super::client_tls::encrypt;
use super::monitoring::authorize;
use super::{DiscoveredKinds, ObjectInputs, OptionalObjects, labelled, metadata, opaque_secret};
use crate::cluster::Cluster;
use crate::cluster::span_metrics::all_receivers;
use crate::ledger::READ;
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

/// The read tokens of the tenants that have span metrics and no remote-write receivers of their own, by tenant id.
fn tokens(cluster: &Cluster, given: &ObjectInputs) -> BTreeMap<String, String> {
    let settings = &cluster.settings.span_metrics;
    let tenants = cluster.tenants.verdicts.iter().filter(|verdict| {
        let own = settings.tenants.get(&verdict.tenant_id);
        own.is_none_or(|own| own.remote_write.is_none()) && settings.of(&verdict.tenant_id).makes_any()
    });
    let tokens = tenants.filter_map(|verdict| {
        let secret_id = format!("{}/{}", verdict.namespace, names::tenant_token(&verdict.name, READ));
        let token = given.tokens.get(&secret_id)?;
        Some((verdict.tenant_id.clone(), token.as_str().to_owned()))
    });
    tokens.collect()
}

/// Adds a PodMonitor that scrapes every pod, since each node has its own counters.
///
/// A multi-tenant cluster gets one endpoint per tenant: a PodMonitor cannot send a tenant header, but nodes derive the
/// tenant from the token. The tokens are copied, because a PodMonitor reads only Secrets of its own namespace.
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
    let mut endpoint =
        json!({"port": "http-query", "path": "/metrics/spans", "interval": interval, "honorLabels": true});
    let endpoints: Vec<Value> = if cluster.spec.auth.mode == AuthMode::Header {
        let tokens = tokens(cluster, given);
        if tokens.is_empty() {
            return;
        }
        encrypt(&mut endpoint, cluster, given.client_ca.as_ref());
        let secret = names::span_metrics_tokens(&cluster.name);
        let of_tenant = |tenant: &String| {
            let mut endpoint = endpoint.clone();
            endpoint["authorization"] = json!({"type": "Bearer", "credentials": {"name": secret, "key": tenant}});
            // Without this label, series of two tenants could collide. The second rule keeps spans from supplying it.
            let label = json!([{"targetLabel": "tenant", "replacement": tenant}]);
            endpoint["relabelings"] = label.clone();
            endpoint["metricRelabelings"] = label;
            endpoint
        };
        let endpoints = tokens.keys().map(of_tenant).collect();
        secrets.push(opaque_secret(metadata(cluster, secret), tokens));
        endpoints
    } else {
        authorize(&mut endpoint, cluster, given, READ);
        vec![endpoint]
    };
    let spec = json!({
        "selector": {"matchLabels": names::selector(&cluster.name)},
        "podMetricsEndpoints": endpoints,
    });
    let labels = &cluster.spec.observability.pod_monitor.labels;
    let metadata = labelled(cluster, names::span_metrics(&cluster.name), labels);
    optional.add(DiscoveredKinds::POD_MONITOR, metadata, spec);
}
