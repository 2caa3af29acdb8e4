//! The links of the web UI for one reader, from the settings `links` and `span_metrics`. Pure.
//!
//! **Always holds:** a reader learns the data sources of no other tenant. The page builds the addresses (`core/links.js`).

use serde_json::{Value, json};
use settings::SpanMetricsSettings;
use settings::links::LinkSettings;
use settings::span_metrics::processors::Processor;
use settings::span_metrics::{CLUSTER_LABEL, SpanNames};

/// Grafana's usual name for the data source.
const PROMETHEUS: &str = "Prometheus";

/// A read of several tenants has the data sources that they share, or else those of a tenant without an entry.
pub(super) fn for_page(
    links: &LinkSettings,
    span_metrics: &SpanMetricsSettings,
    tenants: &[&str],
    is_multitenant: bool,
) -> Value {
    let of = |tenant| of_tenant(links, span_metrics, tenant, tenants, is_multitenant);
    let mut each = tenants.iter().copied().map(of);
    let shared = each.next().filter(|first| each.all(|other| other == *first));
    shared.unwrap_or_else(|| of(""))
}

fn of_tenant(
    links: &LinkSettings,
    span_metrics: &SpanMetricsSettings,
    tenant: &str,
    tenants: &[&str],
    is_multitenant: bool,
) -> Value {
    let own = links.tenants.get(tenant).cloned().unwrap_or_default();
    let generator = span_metrics.of(tenant);
    let while_generated = || generator.makes(Processor::SpanMetricsCount).then_some(PROMETHEUS);
    let metrics_datasource = own.metrics_datasource.as_ref().or(links.metrics_datasource.as_ref());
    let is_scraped = span_metrics.remote_write_of(tenant).is_empty();
    let dimensions = &generator.span_metrics.intrinsic_dimensions;
    json!({
        "grafana_url": links.grafana_url.trim_end_matches('/'),
        "logs_datasource": own.logs_datasource.as_ref().unwrap_or(&links.logs_datasource),
        "metrics_datasource": metrics_datasource.map(String::as_str).or_else(while_generated).unwrap_or_default(),
        "tenant_label": if is_scraped { &links.scraped_tenant_label } else { span_metrics.tenant_label(is_multitenant) },
        "cluster": span_metrics.external_labels.get(CLUSTER_LABEL).filter(|_| !is_scraped).map_or("", String::as_str),
        "tenants": tenants,
        "has_span_names": dimensions.span_name && generator.span_names == SpanNames::AsSent,
        "has_native_histograms": span_metrics.has_only_native_histograms(tenant),
        "custom": links.custom,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_tenant_gets_its_own_data_sources_and_label() {
        let settings = settings::parse(
            "links: {scraped_tenant_label: scraped, tenants: {a: {logs_datasource: loki-a}}}\n\
             span_metrics: {tenant_label: sent, tenants: {a: {remote_write: [{url: 'http://prometheus/write'}]}}}",
        )
        .unwrap();
        for (tenant, expected) in [("a", ["loki-a", "Prometheus", "sent"]), ("b", ["Loki", "", "scraped"])] {
            let page = for_page(&settings.links, &settings.span_metrics, &[tenant], true);
            let found = ["logs_datasource", "metrics_datasource", "tenant_label"].map(|key| page[key].clone());
            assert_eq!(found, expected);
            assert_eq!(page.to_string().contains("loki-a"), tenant == "a");
        }
        for tenants in [["a", "b"], ["b", "a"]] {
            assert_eq!(
                for_page(&settings.links, &settings.span_metrics, &tenants, true)["logs_datasource"],
                "Loki"
            );
        }
    }
}
