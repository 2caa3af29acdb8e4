//! Gauges that Prometheus scrapes, for alerts and recording rules. `/metrics/query` has those of a TraceQL metrics query,
//! `/metrics/changes` those of a tenant's open incidents, and `/metrics/incidents` those of all tenants.
//!
//! Invariant: the page is complete or the scrape fails, so that Prometheus never stores a sample that is too low.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use ::http::HeaderMap;
use query::metrics::Series;
use span_metrics::{Labels, Value};

use super::page;
use crate::api::answer::EncodedAnswer;
use crate::api::answer::plain::open_metrics;
use crate::api::params::{Params, parse_scrape, refuse};
use crate::api::run::Api;
use crate::api::run::execution::Timeout;
use crate::api::run::partial::Audience;
use crate::api::run::query_log::QueryDescription;
use backend::api_error::ApiError;
use backend::querier::OpenIncident;

const SCRAPE_TIMEOUT: &str = "x-prometheus-scrape-timeout-seconds";
/// All scrapers share the incidents, so a hasty one must not leave them unexplained.
const SCRAPE_TIMEOUT_MIN: Duration = Duration::from_secs(6);

impl Api {
    pub(crate) async fn scrape(&self, headers: &HeaderMap, query: Option<&str>) -> Result<EncodedAnswer, ApiError> {
        let mut caller = self.caller_of_clusters(headers)?;
        caller.audience = Audience::Scrape;
        let (name, params) = parse_scrape(&Params::parse(query)?, &self.rules(&caller))?;
        let answer = self
            .run_metrics(&caller, params.plan()?, params.series_max, None)
            .await?;
        let held_bytes = answer.series.iter().map(Series::held_bytes).sum();
        let write = move || {
            // The gauges, and their text.
            let _writing = answer.held.reserve(2 * held_bytes)?;
            let page = open_metrics(page::write(&gauges(&name.into(), &answer.series)?, ""));
            Ok(EncodedAnswer {
                held: answer.held.successor(page.body.len())?,
                ..page
            })
        };
        self.run_encoder(held_bytes, write).await
    }

    pub(crate) async fn scrape_changes(&self, headers: &HeaderMap) -> Result<EncodedAnswer, ApiError> {
        let caller = self.caller(headers)?;
        let [tenant] = &*caller.tenants else {
            return Err(refuse("incidents are read for one tenant at a time"));
        };
        let timeout = self
            .settings
            .query
            .metrics_timeout
            .duration()
            .min(caller.limits.query_time_max.duration());
        let running = self.querier.open_incidents(tenant.clone(), patience(headers, timeout));
        let incidents = self
            .run_queued(
                &caller,
                Timeout::Metrics,
                QueryDescription::new("changes", None, None),
                running,
            )
            .await?;
        Ok(incident_page(
            incidents
                .iter()
                .flat_map(|incident| incident_gauges("", incident))
                .collect(),
        ))
    }

    /// A tenant header, such as that of an authenticating proxy, limits the page to its tenants.
    pub(crate) async fn scrape_incidents(&self, headers: &HeaderMap) -> Result<EncodedAnswer, ApiError> {
        if !self.settings.incidents.enabled {
            return Err(refuse(
                "incidents.enabled is false: scrape /metrics/changes for each tenant instead",
            ));
        }
        let mut all = self.querier.all_open_incidents().await?;
        if self.tenancy.named(headers)?.is_some() {
            let named = self.tenancy.of_read(headers)?;
            all.retain(|tenant, _| named.contains(tenant));
        }
        let gauges = all.iter().flat_map(|(tenant, incidents)| {
            incidents
                .iter()
                .flat_map(|incident| incident_gauges(tenant.as_str(), incident))
        });
        Ok(incident_page(gauges.collect()))
    }
}

fn incident_page(mut gauges: Vec<span_metrics::Series>) -> EncodedAnswer {
    gauges.sort_by(|a, b| a.name.cmp(&b.name));
    open_metrics(page::write(&gauges, ""))
}

/// The time for reading traces: two thirds of the scrape's timeout, or of the query's if that is shorter.
fn patience(headers: &HeaderMap, query_timeout: Duration) -> Duration {
    let seconds = headers
        .get(SCRAPE_TIMEOUT)
        .and_then(|value| value.to_str().ok()?.parse().ok());
    let timeout = seconds.and_then(|seconds| Duration::try_from_secs_f64(seconds).ok());
    timeout.map_or(query_timeout, |timeout| {
        timeout.max(SCRAPE_TIMEOUT_MIN).min(query_timeout)
    }) / 3
        * 2
}

/// The label is not `namespace`, which Prometheus sets to that of the scraped pod.
fn incident_gauges(tenant: &str, open: &OpenIncident) -> [span_metrics::Series; 4] {
    let incident = &open.incident;
    let impact = incident.present_impact();
    let cause = &incident.cause;
    let labels = [
        ("tenant", tenant),
        ("service", &cause.service),
        ("environment", &cause.environment),
        ("service_namespace", &cause.namespace),
        ("kind", cause.kind.word()),
        ("since", &cause.since.to_string()),
        ("message", &cause.message),
    ];
    let labels = labels.into_iter().filter(|(_, value)| !value.is_empty());
    let labels = Labels::new(labels.map(|(name, value)| (name.into(), value.into())).collect());
    let values = [
        ("vivace_change", 1.0),
        ("vivace_change_affected_ratio", impact.share),
        ("vivace_change_affected_per_second", impact.per_second),
        ("vivace_change_notified", f64::from(open.is_notified)),
    ];
    values.map(|(name, value)| span_metrics::Series {
        name: name.into(),
        labels: labels.clone(),
        started_ms: 0,
        value: Value::Gauge(value),
    })
}

/// Errors: two series would have the same labels, of which Prometheus would silently keep one.
fn gauges(name: &Arc<str>, series: &[Series]) -> Result<Vec<span_metrics::Series>, ApiError> {
    let (mut gauges, mut seen) = (Vec::new(), HashSet::new());
    for one in series {
        let Some((_, value)) = one.samples.last() else { continue };
        let pairs = one.labels.iter().filter(|(label, _)| label != "__name__");
        let labels = Labels::new(
            pairs
                .map(|(label, value)| (label_name(label), value.display().into()))
                .collect(),
        );
        if !seen.insert(labels.clone()) {
            let labels: Vec<_> = labels.iter().collect();
            return Err(refuse(format!(
                "two series have the labels {labels:?} as text, as a number and a string may: select one of them in the query"
            )));
        }
        gauges.push(span_metrics::Series {
            name: Arc::clone(name),
            labels,
            started_ms: 0,
            value: Value::Gauge(*value),
        });
    }
    Ok(gauges)
}

/// Fields never begin with a digit, so the result is a valid name.
fn label_name(field: &str) -> Arc<str> {
    field
        .replace(|letter: char| !letter.is_ascii_alphanumeric(), "_")
        .into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn traces_are_read_for_a_part_of_the_shorter_timeout() {
        for (header, seconds) in [("9.0", 6), ("0", 4), ("300", 40), ("-1", 40), ("NaN", 40), ("soon", 40)] {
            let mut headers = HeaderMap::new();
            headers.insert(SCRAPE_TIMEOUT, header.parse().unwrap());
            assert_eq!(
                patience(&headers, Duration::from_secs(60)).as_secs(),
                seconds,
                "{header}"
            );
        }
    }
}
