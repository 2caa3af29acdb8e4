//! Adapts partial metrics results for clients that do not show the status PARTIAL, such as Grafana's Tempo data source.

use ::http::{HeaderMap, HeaderValue, header};
use query::ast::{ArithOp, Body, MetricsExpr};
use query::metrics::{MetricsPlan, Series};
use query::value::Static;

use super::answer::series::completeness;
use backend::api_error::{ApiError, Kind};
use backend::querier::MetricsAnswer;

/// Time for spans to arrive before an alert rule counts them: a span ends, its SDK exports every five seconds, and a Collector
/// may batch it again. Tempo leaves out as much.
const ALERT_DELAY_NANOS: u64 = 30_000_000_000;

/// The kind of client that reads a metrics result.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Audience {
    /// Reads the status PARTIAL itself.
    Program,
    /// The node's own page, which shows the status too, and prefers a partial answer to a refusal.
    Page,
    /// Shows only series, so the reason becomes the name of a series without samples.
    Dashboard,
    /// Must not evaluate values that are too low, and cannot reduce exemplars.
    AlertRule,
    /// Is treated as an alert rule, but chooses its own delay.
    Scrape,
}

impl Audience {
    pub(super) fn of(headers: &HeaderMap) -> Self {
        let agent = headers
            .get(header::USER_AGENT)
            .map(HeaderValue::as_bytes)
            .unwrap_or_default();
        // The data source runs in its own process, where Go's libraries send their names in place of Grafana's.
        let names = ["Grafana/", "grpc-go/", "Go-http-client/"];
        let is_grafana = names.iter().any(|name| agent.starts_with(name.as_bytes()));
        match headers.get("fromalert") {
            Some(value) if value == "true" => Self::AlertRule,
            _ if is_grafana => Self::Dashboard,
            _ if headers.get("x-requested-with").is_some_and(|value| value == "fetch") => Self::Page,
            _ => Self::Program,
        }
    }

    pub(super) fn prepare(self, plan: MetricsPlan) -> MetricsPlan {
        match self {
            Self::Program => plan,
            Self::Page => plan.preferring_estimate(),
            Self::Dashboard => plan.for_dashboard(),
            Self::AlertRule => plan.drawn().settled(ALERT_DELAY_NANOS),
            Self::Scrape => plan.drawn(),
        }
    }

    /// The audience for which a query without any series is run again. A rule's ratio has none while all its spans are recent, which
    /// Grafana reports as "No data". Both sides of a ratio lack the same batches, so those spans may stand in.
    pub(super) fn fallback(self, plan: &MetricsPlan) -> Option<Self> {
        let is_ratio = |body| match body {
            Body::Metrics(expr @ MetricsExpr::Math { op: ArithOp::Div, .. }) => expr.single_pipeline().is_none(),
            _ => false,
        };
        let applies = self == Self::AlertRule
            && self.prepare(plan.clone()).intervals() != plan.intervals()
            && query::parse(plan.text()).is_ok_and(|query| is_ratio(query.body));
        applies.then_some(Self::Scrape)
    }

    /// Errors: [`Kind::Unavailable`] for a partial answer to an alert rule.
    pub(super) fn adapt(
        self,
        mut answer: MetricsAnswer,
        plan: &MetricsPlan,
        series_max: u32,
    ) -> Result<MetricsAnswer, ApiError> {
        let (_, reason) = completeness(&answer, series_max);
        match (self, reason.is_empty()) {
            (Self::Program | Self::Page, _) | (Self::Dashboard, true) => {}
            // Drilldown takes every series of a histogram for a bucket.
            (Self::Dashboard, false) if plan.is_histogram() => {}
            (Self::Dashboard, false) => answer.series.push(Series {
                labels: vec![("warning".to_owned(), Static::str(&format!("PARTIAL: {reason}")))],
                samples: Vec::new(),
                exemplars: Vec::new(),
            }),
            (Self::AlertRule | Self::Scrape, true) => {
                answer.series.iter_mut().for_each(|series| series.exemplars.clear())
            }
            (Self::AlertRule | Self::Scrape, false) => {
                return Err(ApiError::new(
                    Kind::Unavailable,
                    format!("the answer would be partial: {reason}"),
                ));
            }
        }
        Ok(answer)
    }
}

#[cfg(test)]
mod tests {
    use query::metrics::{Intervals, MetricsRequest};

    use super::*;

    #[test]
    fn only_a_ratio_falls_back_on_recent_spans() {
        let now = 10 * ALERT_DELAY_NANOS;
        for (text, end, falls_back) in [
            ("({ status = error } | rate()) / ({ } | rate())", now, true),
            ("({ status = error } | rate()) / ({ } | rate())", now / 2, false),
            ("({ } | rate() by(name)) / 2", now, false),
            ("{ } | rate() by(name)", now, false),
        ] {
            let request = MetricsRequest {
                intervals: Intervals::instant(now / 4, end).unwrap(),
                exemplars: 0,
            };
            let plan = MetricsPlan::new(&query::parse(text).unwrap(), request).unwrap().at(now);
            assert_eq!(Audience::AlertRule.fallback(&plan).is_some(), falls_back, "{text}");
        }
    }
}
