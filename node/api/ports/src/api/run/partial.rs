//! Decides how each client learns that an answer is partial.
//!
//! A program reads the status and the headers. The other clients show only some parts of an answer, so they get a mark in
//! such a part. Where there is none, a gap ([`Reason::is_gap`]) is an error.
//!
//! Invariant: every query passes [`Audience::admit`], whatever its route, protocol or stream.

use ::http::{HeaderMap, HeaderName, HeaderValue, header};
use model::Scope;
use query::SearchPlan;
use query::answer::Order;
use query::ast::{ArithOp, Body, MetricsExpr};
use query::metrics::{MetricsPlan, Series};
use query::reason::{Code, Reason};
use query::value::Static;

use crate::api::answer::series::reasons;
use backend::api_error::{ApiError, Kind};
use backend::querier::{MetricsAnswer, SearchAnswer, TagsAnswer, TraceAnswer, ValuesAnswer};

/// With the value `true`, a client is a [`Audience::Program`] whatever its user agent.
const ACCEPT_PARTIAL_HEADER: HeaderName = HeaderName::from_static("x-vivace-accept-partial");

/// Time for spans to arrive before an alert rule counts them: a span ends, its SDK exports every five seconds, and a Collector
/// may batch it again. Tempo leaves out as much.
const ALERT_DELAY_NANOS: u64 = 30_000_000_000;

/// The kind of client that reads an answer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Audience {
    /// Reads the status PARTIAL itself.
    Program,
    /// The node's own page, which shows the status too, and prefers a partial answer to a refusal.
    Page,
    /// Grafana, which shows the status of a trace, the names of series and the entries of lists.
    Dashboard,
    /// Jaeger's or Zipkin's UI, which shows only the entries of lists.
    Viewer,
    /// Must not evaluate values that are too low, and cannot reduce exemplars.
    AlertRule,
    /// Is treated as an alert rule, but chooses its own delay.
    Scrape,
}

impl Audience {
    pub(crate) fn of(headers: &HeaderMap) -> Self {
        let has = |name: &str, value: &str| headers.get(name).is_some_and(|found| found == value);
        // The data source runs in its own process, where Go's libraries send their names in place of Grafana's.
        let is_grafana = has_agent(headers, &["Grafana/", "grpc-go/", "Go-http-client/"]);
        if has(ACCEPT_PARTIAL_HEADER.as_str(), "true") {
            Self::Program
        } else if has("fromalert", "true") || headers.contains_key("x-rule-uid") {
            // Version 13.1 of the data source forwards only the second header.
            Self::AlertRule
        } else if is_grafana {
            Self::Dashboard
        } else if has("x-requested-with", "fetch") {
            Self::Page
        } else {
            Self::Program
        }
    }

    /// The audience of Zipkin's and Jaeger's APIs. Only Jaeger calls its storage API.
    pub(crate) fn of_other_api(headers: &HeaderMap, path: &str) -> Self {
        let is_ui = has_agent(headers, &["Mozilla/"]) || path.starts_with("/jaeger.storage.");
        match Self::of(headers) {
            Self::Program if is_ui && !headers.contains_key(ACCEPT_PARTIAL_HEADER) => Self::Viewer,
            Self::Dashboard => Self::Viewer,
            audience => audience,
        }
    }

    /// Makes these the headers of a [`Audience::Program`].
    pub(crate) fn accept_partial(headers: &mut HeaderMap) {
        headers.insert(ACCEPT_PARTIAL_HEADER, HeaderValue::from_static("true"));
    }

    fn reads_status(self) -> bool {
        matches!(self, Self::Program | Self::Page)
    }

    /// Errors: the answer has a gap, and this audience would not see that.
    pub(super) fn admit(self, mark: Mark, missing: &[Reason]) -> Result<(), ApiError> {
        let is_seen = match mark {
            Mark::Status => self.reads_status(),
            Mark::Grafana => self.reads_status() || self == Self::Dashboard,
            Mark::Entry => !matches!(self, Self::AlertRule | Self::Scrape),
            Mark::Needless => true,
        };
        match is_seen {
            true => Ok(()),
            false => refuse_gaps("the answer would be partial", missing),
        }
    }

    pub(super) fn mark_names(self, answer: &mut TagsAnswer) {
        let Some(entry) = self.list_entry(&answer.stats.missing) else {
            return;
        };
        let of_spans = answer.scopes.iter().position(|(scope, _)| *scope == Scope::Span);
        if let Some((_, names)) = answer.scopes.get_mut(of_spans.unwrap_or(0)) {
            names.insert(0, entry);
        }
    }

    pub(super) fn mark_values(self, answer: &mut ValuesAnswer) {
        if let Some(entry) = self.list_entry(&answer.stats.missing) {
            answer.values.prepend(&Static::str(&entry));
        }
    }

    /// A list feeds a form, so an error would also stop the queries that need none of the missing data.
    fn list_entry(self, missing: &[Reason]) -> Option<String> {
        let gap = missing.iter().find(|reason| reason.is_gap());
        gap.filter(|_| !self.reads_status())
            .map(|gap| format!("(PARTIAL: {gap})"))
    }

    pub(crate) fn prepare(self, plan: MetricsPlan) -> MetricsPlan {
        match self {
            Self::Program | Self::Viewer => plan,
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

    /// Marks admitted series for a dashboard.
    ///
    /// Errors: [`Kind::Unavailable`] for an alert rule, unless the answer is complete or the estimate that it has asked for.
    pub(super) fn adapt(
        self,
        mut answer: MetricsAnswer,
        plan: &MetricsPlan,
        series_max: u32,
    ) -> Result<MetricsAnswer, ApiError> {
        let reasons = reasons(&answer, series_max);
        let is_whole = reasons
            .iter()
            .all(|reason| matches!(reason.code, Code::Estimated | Code::Provisional));
        let is_instant = plan.intervals().is_instant();
        match self {
            Self::Program | Self::Page | Self::Viewer => {}
            Self::Dashboard if reasons.is_empty() || plan.is_histogram() || (is_instant && is_whole) => {}
            Self::Dashboard => answer.series.push(Series {
                labels: vec![(
                    "warning".to_owned(),
                    Static::str(&format!("PARTIAL: {}", reasons.join("; "))),
                )],
                // The series of an instant query needs a value.
                samples: Vec::from_iter(is_instant.then(|| (plan.intervals().timestamp_unix_nanos(0), f64::NAN))),
                exemplars: Vec::new(),
            }),
            Self::AlertRule | Self::Scrape if is_whole => {
                answer.series.iter_mut().for_each(|series| series.exemplars.clear());
            }
            Self::AlertRule | Self::Scrape => {
                let message = format!("the answer would be partial: {}", reasons.join("; "));
                return Err(ApiError::new(Kind::Unavailable, message));
            }
        }
        Ok(answer)
    }
}

/// The most visible place in which an answer can say that it has a gap.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Mark {
    /// Its status or its headers.
    Status,
    /// A part of the body that Grafana shows.
    Grafana,
    /// An entry of the list that it is.
    Entry,
    /// It has all that was asked for.
    Needless,
}

impl Mark {
    /// Any traces will do for a search that reaches its limit, unless it asks for the slowest.
    pub(super) fn of_search(plan: &SearchPlan, answer: &SearchAnswer) -> Self {
        match answer.traces.len() >= plan.request().limit && plan.order() == Order::Newest {
            true => Self::Needless,
            false => Self::Status,
        }
    }

    /// Drilldown takes every series of a histogram for a bucket, and every series of a comparison for an attribute. The single value
    /// of an instant query hides the others.
    pub(super) fn of_metrics(plan: &MetricsPlan) -> Self {
        match plan.is_histogram() || plan.is_comparison() || plan.intervals().is_instant() {
            true => Self::Status,
            false => Self::Grafana,
        }
    }
}

/// Errors: the lookup has found nothing and has a gap, so that "not found" could be wrong.
pub(crate) fn admit_lookup(answer: &TraceAnswer) -> Result<(), ApiError> {
    match answer.trace.is_empty() && !answer.is_picked {
        true => refuse_gaps("the trace may be in data that cannot be read", &answer.stats.missing),
        false => Ok(()),
    }
}

fn refuse_gaps(problem: &str, missing: &[Reason]) -> Result<(), ApiError> {
    let mut gaps = missing.iter().filter(|reason| reason.is_gap());
    let Some(first) = gaps.next() else {
        return Ok(());
    };
    let kind = match first.code {
        Code::Limit => Kind::AnswerTooLarge,
        _ => Kind::Unavailable,
    };
    let message = match gaps.count() {
        0 => format!("{problem}: {first}"),
        others => format!("{problem}: {first}; and {others} more"),
    };
    Err(ApiError::new(kind, message))
}

fn has_agent(headers: &HeaderMap, names: &[&str]) -> bool {
    let agent = headers.get(header::USER_AGENT).map(HeaderValue::as_bytes);
    agent.is_some_and(|agent| names.iter().any(|name| agent.starts_with(name.as_bytes())))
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
