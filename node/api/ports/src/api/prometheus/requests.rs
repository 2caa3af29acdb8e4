//! `/metrics/requests`: the counts of requests in sliding windows, as gauges for SLOs.
//!
//! A counter could not take back a span whose role changes when the rest of its trace arrives. A window is counted anew at each
//! scrape, so it needs no state and is the same on every node. It has the requests that `/api/counts` has, and the long ones that
//! started before it and ended in it.
//!
//! Invariant: the scrape fails if spans could not be read.

use ::http::HeaderMap;
use counts::{Key, Plan, Series, Table, bucket_nanos};
use model::weight::ONE;
use span_metrics::{Labels, Value};

use super::page;
use crate::api::analysis::counts::requests::requests_among;
use crate::api::answer::EncodedAnswer;
use crate::api::answer::plain::open_metrics;
use crate::api::params::{NamedDuration, Params, parse_request_gauges, refuse};
use crate::api::run::Api;
use crate::api::run::caller::Caller;
use crate::api::run::execution::Timeout;
use crate::api::run::query_log::QueryDescription;
use backend::api_error::{ApiError, Kind};
use backend::querier::CountsAnswer;

const SERIES_MAX: usize = 100_000;

impl Api {
    pub(crate) async fn scrape_requests(
        &self,
        headers: &HeaderMap,
        params: &Params,
    ) -> Result<EncodedAnswer, ApiError> {
        let caller = self.caller(headers)?;
        let wanted = parse_request_gauges(params, &self.rules(&caller))?;
        let recent = self.count(&caller, wanted.last_day).await?;
        let longest_nanos = recent.counts[recent.plan.breakdowns[0]].longest_nanos();
        drop(recent);
        let mut gauges = Vec::new();
        for window in wanted.windows {
            let ended = self.ended_in(&caller, window.plan, longest_nanos).await?;
            let requests = requests_among(&ended, |_| true);
            let rows = requests.regroup(|key| {
                Some(Key {
                    service: key.service.clone(),
                    name: key.name.clone(),
                    ..Key::default()
                })
            });
            if gauges.len() + rows.keys().len() * (2 + wanted.thresholds.len()) > SERIES_MAX {
                return Err(refuse(format!(
                    "the page would have more than {SERIES_MAX} series: choose a service or fewer windows"
                )));
            }
            gauges.extend(
                rows.series()
                    .flat_map(|series| gauges_of(series, &window.name, &wanted.thresholds)),
            );
        }
        gauges.sort_by(|a, b| a.name.cmp(&b.name));
        Ok(open_metrics(page::write(&gauges, "")))
    }

    /// The requests that have ended in a window that ends now. `longest_nanos` is `None` if no request is long.
    async fn ended_in(&self, caller: &Caller, window: Plan, longest_nanos: Option<u64>) -> Result<Table, ApiError> {
        let breakdown = window.breakdowns[0];
        let mut started = complete(self.count(caller, window).await?)?;
        let mut ended = std::mem::take(&mut started.counts[breakdown]);
        let start = started.plan.used_steps().start_unix_nanos;
        for plan in longest_nanos.map_or_else(Vec::new, |nanos| started.plan.before(start, nanos)) {
            let earlier = complete(self.count(caller, plan).await?)?;
            ended.add(earlier.counts[breakdown].running_at(start, earlier.plan.used_steps()));
        }
        Ok(ended)
    }

    async fn count(&self, caller: &Caller, plan: Plan) -> Result<CountsAnswer, ApiError> {
        let asked = QueryDescription::new("counts", plan.service.clone(), Some(query::counting::window(&plan)));
        let asked = asked.with_stats(|answer: &mut CountsAnswer| &mut answer.stats);
        let counting = self.count_plan(caller, plan, None);
        self.run_queued(caller, Timeout::Metrics, asked, counting).await
    }
}

/// An upgrade or an erasure must not stop the alerts, so counts without some names pass. So do provisional counts.
fn complete(answer: CountsAnswer) -> Result<CountsAnswer, ApiError> {
    match answer
        .stats
        .missing
        .iter()
        .find(|reason| !reason.leaves_counts_usable())
    {
        Some(reason) => Err(ApiError::new(
            Kind::Unavailable,
            format!("the answer would be partial: {reason}"),
        )),
        None => Ok(answer),
    }
}

fn gauges_of(series: Series<'_>, window: &str, thresholds: &[NamedDuration]) -> Vec<span_metrics::Series> {
    let Key { service, name, .. } = series.key;
    let gauge = |metric: &str, threshold: &str, value| {
        // Prometheus sets `namespace` to that of the scraped pod.
        let labels = [
            ("service", service.name()),
            ("service_namespace", service.namespace()),
            ("environment", service.environment()),
            ("operation", name),
            ("window", window),
            ("threshold", threshold),
        ];
        let labels = labels.into_iter().filter(|(_, value)| !value.is_empty());
        span_metrics::Series {
            name: metric.into(),
            labels: Labels::new(labels.map(|(label, value)| (label.into(), value.into())).collect()),
            started_ms: 0,
            value: Value::Gauge(value),
        }
    };
    let tally = series.total();
    let mut gauges = vec![
        gauge("vivace_service_requests", "", tally.weighted()),
        gauge("vivace_service_failed_requests", "", tally.weighted_failed()),
    ];
    for threshold in thresholds {
        let slow = tally
            .histogram
            .iter()
            .filter(|(bucket, _)| bucket_nanos(*bucket) > threshold.nanos as f64);
        let weight = slow.fold(0_u64, |sum, (_, weight)| sum.saturating_add(*weight));
        gauges.push(gauge(
            "vivace_service_slow_requests",
            &threshold.name,
            weight as f64 / ONE as f64,
        ));
    }
    gauges
}
