//! The query log: one JSON line on stdout for each query that takes `log.queries_slower_than` or more.
//!
//! Every protocol reaches the querier through [`Api::run_queued`], which writes the line when the query ends or its
//! client leaves. The requester travels there in a header that [`Api::note_requester`] always overwrites, as the
//! tenant does. The query's own span gets the outcome and the cost, and the line names its trace.
//!
//! Invariants: a line holds no credential and no result; unlike the node's log, it is never rate-limited. It is lost
//! only if stdout is not read ([`telemetry::output`]).

use std::sync::Arc;
use std::time::{Duration, Instant};

use jiff::Timestamp;
use model::TenantId;
use query::source::TimeRange;
use self_tracing::Span;
use serde::Serialize;

use super::Api;
use super::caller::Caller;
use super::partial::Mark;
use super::requester::Requester;
use backend::api_error::{ApiError, Kind};
use backend::querier::ScanStats;

/// The description of a query whose answer is a `T`.
pub(crate) struct QueryDescription<T> {
    pub(crate) kind: &'static str,
    text: Option<String>,
    window: Option<TimeRange>,
    pub(super) stats: Option<fn(&mut T) -> &mut ScanStats>,
    pub(super) mark: MarkOf<T>,
}

pub(crate) type MarkOf<T> = Arc<dyn Fn(&T) -> Mark + Send + Sync>;

impl<T> QueryDescription<T> {
    pub(crate) fn new(kind: &'static str, text: Option<String>, window: Option<TimeRange>) -> Self {
        let stats = None;
        Self {
            kind,
            text,
            window,
            stats,
            mark: Arc::new(|_| Mark::Status),
        }
    }

    pub(super) fn with_mark(self, mark: impl Fn(&T) -> Mark + Send + Sync + 'static) -> Self {
        let mark = Arc::new(mark);
        Self { mark, ..self }
    }

    pub(crate) fn with_stats(self, stats: fn(&mut T) -> &mut ScanStats) -> Self {
        let stats = Some(stats);
        Self { stats, ..self }
    }
}

#[derive(Serialize)]
struct Line<'a> {
    time: Option<String>,
    #[serde(flatten)]
    requester: &'a Requester,
    tenants: Vec<&'a str>,
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    view: &'a [access::view::GrantView],
    kind: &'static str,
    query: Option<&'a str>,
    start: Option<String>,
    end: Option<String>,
    seconds: f64,
    bytes_read: Option<u64>,
    outcome: &'static str,
    error: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    trace_id: Option<String>,
}

/// A running query. Its line is written on drop, so that a cancelled query has one too.
pub(crate) struct Entry<'a, T> {
    caller: &'a Caller,
    asked: QueryDescription<T>,
    span: &'a Span,
    /// `None` if queries are not logged.
    slower_than: Option<Duration>,
    began: (u64, Instant),
    bytes_read: Option<u64>,
    outcome: &'static str,
    error: Option<String>,
}

impl<T> Entry<'_, T> {
    pub(crate) fn finish(mut self, result: &mut Result<T, ApiError>) {
        let stats = result.as_mut().ok().zip(self.asked.stats);
        let stats = stats.map(|(answer, stats)| &*stats(answer));
        let is_partial = stats.is_some_and(|stats| !stats.missing.is_empty());
        if let Some(stats) = stats {
            self.span.set("vivace.blocks", stats.blocks);
            self.span.set("vivace.row_groups", stats.row_groups);
            self.span.set("vivace.row_groups_skipped", stats.row_groups_skipped);
            self.span.set("vivace.reads", stats.reads);
            self.span.set("vivace.bytes", stats.bytes);
            self.span.set("vivace.spans", stats.inspected.spans);
        }
        self.bytes_read = stats.map(|stats| stats.bytes);
        self.error = result.as_ref().err().map(|error| error.message.to_string());
        self.outcome = match result.as_ref().map_err(|error| error.kind) {
            Ok(_) if is_partial => "partial",
            Ok(_) => "ok",
            Err(Kind::TimedOut) => "timeout",
            Err(Kind::Cancelled) => "cancelled",
            Err(Kind::Unavailable | Kind::Internal) => "failed",
            Err(_) => "refused",
        };
    }
}

fn rfc3339(unix_nanos: u64) -> Option<String> {
    Some(Timestamp::from_nanosecond(unix_nanos.into()).ok()?.to_string())
}

impl<T> Drop for Entry<'_, T> {
    fn drop(&mut self) {
        let took = self.began.1.elapsed();
        self.span.set_label("vivace.outcome", self.outcome);
        if self.slower_than.is_none_or(|threshold| took < threshold) {
            return;
        }
        let line = Line {
            time: rfc3339(self.began.0),
            requester: &self.caller.requester,
            tenants: self.caller.tenants.iter().map(TenantId::as_str).collect(),
            view: &self.caller.view_grants,
            kind: self.asked.kind,
            query: self.asked.text.as_deref(),
            start: self.asked.window.and_then(|window| rfc3339(window.start_unix_nanos)),
            end: self.asked.window.and_then(|window| rfc3339(window.end_unix_nanos)),
            seconds: took.as_micros() as f64 / 1e6,
            bytes_read: self.bytes_read,
            outcome: self.outcome,
            error: self.error.as_deref(),
            trace_id: self.span.trace_id(),
        };
        match serde_json::to_string(&line) {
            Ok(line) => telemetry::output::STDOUT.push((line + "\n").into_bytes()),
            Err(error) => tracing::warn!(%error, "cannot encode a line of the query log"),
        }
    }
}

impl Api {
    pub(crate) fn begin_entry<'a, T>(
        &self,
        caller: &'a Caller,
        asked: QueryDescription<T>,
        span: &'a Span,
    ) -> Entry<'a, T> {
        Entry {
            caller,
            asked,
            span,
            slower_than: self.settings.log.queries_slower_than.map(|period| period.duration()),
            began: (self.clock.unix_nanos(), Instant::now()),
            bytes_read: None,
            outcome: "cancelled",
            error: None,
        }
    }
}
