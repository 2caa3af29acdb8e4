//! The alert on the traced services: the scrape of `/metrics/changes`, and the rule that turns its gauges into alerts.

use crds::cluster::observability::When;
use k8s_openapi::api::core::v1::Secret;
use serde_json::json;

use super::monitoring::Alert;
use super::tenant_scrape::TenantScrape;
use super::{DiscoveredKinds, ObjectInputs, OptionalObjects, client_tls};
use crate::cluster::Cluster;
use crate::ledger::{ALL_TENANTS, shares_incident_scrape};
use crate::names;

pub(super) const ALERT: &str = "VivaceServiceChanged";

/// Adds the PodMonitor if the alert is on.
pub(super) fn monitor(
    cluster: &Cluster,
    given: &ObjectInputs,
    secrets: &mut Vec<Secret>,
    optional: &mut OptionalObjects<'_>,
) {
    let observability = &cluster.spec.observability;
    let rule = &observability.prometheus_rule;
    let has_rules = rule.enabled != When::Never && given.served.has(DiscoveredKinds::PROMETHEUS_RULE);
    if !has_rules
        || rule.disabled_alerts.iter().any(|name| name == ALERT)
        || !optional.wants(When::Auto, DiscoveredKinds::POD_MONITOR)
    {
        return;
    }
    // One Prometheus usually selects all kinds by the same labels, and most clusters name them only for the ServiceMonitor.
    let labels = [&observability.pod_monitor.labels, &observability.service_monitor.labels];
    let mut scrape = TenantScrape {
        name: names::changes(&cluster.name),
        labels: labels[usize::from(labels[0].is_empty())],
        endpoint: json!({"port": "http-query", "path": "/metrics/changes", "interval": "30s", "scrapeTimeout": "28s"}),
        is_scraped: &|_| true,
    };
    let shared_token = format!(
        "{}/{}",
        cluster.namespace,
        names::cluster_token(&cluster.name, ALL_TENANTS)
    );
    if shares_incident_scrape(cluster) && given.tokens.contains_key(&shared_token) {
        scrape.endpoint["path"] = json!("/metrics/incidents");
        return scrape.add_single(cluster, given, ALL_TENANTS, optional);
    }
    scrape.add(cluster, given, secrets, optional);
}

/// The node decides when a change has lasted. The range bridges a failed scrape and a change of the leader.
///
/// The node also knows which incidents a receiver is told of. Those are left out, and one sample to the contrary fires the alert.
pub(super) fn alert(cluster: &Cluster) -> Alert {
    let of = cluster.promql_matchers();
    let by = "by (tenant, environment, service_namespace, service, kind, since, message)";
    Alert {
        name: ALERT,
        severity: "warning",
        held: "0s",
        expression: format!(
            "max {by} (max_over_time(vivace_change{{{of}}}[100s])) \
             unless min {by} (min_over_time(vivace_change_notified{{{of}}}[100s])) == 1"
        ),
        summary: "{{ $labels.message }}",
        action: "The link leads to the affected traces, each beside a normal one.",
    }
}

/// A template for the link to an incident, at the first address of the page that is exposed, or else at that of the Service.
pub(super) fn link(cluster: &Cluster, given: &ObjectInputs) -> String {
    let url = crate::cluster::exposed_url(&cluster.spec)
        .unwrap_or_else(|| client_tls::query_url(cluster, given.client_ca.as_ref()));
    url + "/?start={{ $labels.since }}{{ with $labels.tenant }}&tenant={{ . | urlquery }}{{ end }}{{ with $labels.environment }}&env={{ . | urlquery }}{{ end }}"
}
