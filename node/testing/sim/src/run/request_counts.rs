//! Checks the counts of requests, which come from summaries and live spans, against the spans that were sent.

use std::collections::BTreeMap;
use std::sync::Arc;

use backend::querier::{Consistency, CountsAnswer, CountsQuery, budget_limits};
use counts::{Breakdown, MINUTE_NANOS, Plan};
use model::TenantId;
use opentelemetry_proto::tonic::trace::v1::span::SpanKind;
use tokio::sync::oneshot;

use super::{Run, SETTLE_MILLIS};
use crate::machine::Request;
use crate::spans::{START_UNIX_NANOS, Spans};

/// Requests by service and span kind.
type Requests = BTreeMap<(String, u8), u64>;

impl Run {
    /// Asks every machine. A span that is stored twice counts twice until its merge, so more are allowed unless `is_exact`.
    pub(super) fn check_request_counts(&mut self, is_exact: bool) -> anyhow::Result<()> {
        for tenant in self.clients.tenants() {
            let sent = self.sent_requests(&tenant);
            for place in 0..self.machines.len() {
                let counted = self.counted_requests(&tenant, place)?;
                let is_right = counted.as_ref().is_ok_and(|counted| match is_exact {
                    true => *counted == sent,
                    false => sent.iter().all(|(key, spans)| counted.get(key) >= Some(spans)),
                });
                if !is_right && !self.is_over() {
                    let wrong = format!("I1, I2: machine {place} counts {counted:?} of {tenant}, not {sent:?}");
                    self.world.record_violation(wrong);
                }
            }
        }
        Ok(())
    }

    fn sent_requests(&self, tenant: &TenantId) -> Requests {
        let (spans, mut requests) = (self.clients.spans, Requests::new());
        for batch in (0..self.clients.tally.sent).filter(|batch| spans.tenant_of(*batch) == *tenant) {
            for index in 0..spans.count_of(batch) {
                let (span, trace) = (spans.span(batch, index), Spans::traces_of(batch)[index as usize % 2]);
                // The workload sends no span's parent.
                let is_request = match span.kind() {
                    SpanKind::Server | SpanKind::Consumer => true,
                    SpanKind::Client | SpanKind::Producer => false,
                    SpanKind::Internal | SpanKind::Unspecified => span.parent_span_id.is_empty(),
                };
                if is_request && !self.clients.erased.contains(&trace) {
                    *requests.entry((Spans::service_of(batch), span.kind as u8)).or_default() += 1;
                }
            }
        }
        requests
    }

    /// The inner error says why there is no complete answer.
    fn counted_requests(&mut self, tenant: &TenantId, place: usize) -> anyhow::Result<Result<Requests, String>> {
        let plan = Plan {
            breakdowns: vec![Breakdown::Services],
            ..plan_for(place)
        };
        Ok(match self.ask_counts(tenant, place, plan)? {
            Ok(answer) if answer.stats.missing.is_empty() => {
                let mut requests = Requests::new();
                for series in answer.counts[Breakdown::Services].series() {
                    let key = (series.key.service.name().to_owned(), series.key.kind);
                    *requests.entry(key).or_default() += series.total().spans;
                }
                Ok(requests)
            }
            other => Err(format!("{:?}", other.map(|answer| answer.stats.missing))),
        })
    }

    /// The inner error is the machine's.
    pub(super) fn ask_counts(
        &mut self,
        tenant: &TenantId,
        place: usize,
        plan: Plan,
    ) -> anyhow::Result<Result<CountsAnswer, String>> {
        let query = CountsQuery {
            view: None,
            tenants: Arc::from([tenant.clone()]),
            consistency: Consistency::Strict,
            limits: budget_limits(&settings::Limits::default()),
            plan,
            filter: None,
        };
        let (done, mut answer) = oneshot::channel();
        self.machines[place].submit(Request::Counts { query, done });
        self.until("requests are counted", SETTLE_MILLIS, |_| !answer.is_empty())?;
        let answer = answer.try_recv().map_err(|error| error.to_string());
        Ok(answer.and_then(|answer| answer.map_err(|error| error.to_string())))
    }
}

/// All tables for the workload's time. Whole hours are read from other cells than minutes, so machines get either.
pub(super) fn plan_for(place: usize) -> Plan {
    let step_minutes = [60, 5][place % 2];
    Plan {
        start_minute: (START_UNIX_NANOS / MINUTE_NANOS / 60 * 60) as u32,
        step_minutes,
        steps: 120 / step_minutes,
        ..Plan::everything()
    }
}
