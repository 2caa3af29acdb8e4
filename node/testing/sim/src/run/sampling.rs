//! After the scenario a tenant is sampled at ingestion. Its percentage changes while leaders of the ring are killed, and the spans
//! of each trace reach different nodes.
//!
//! I18: a trace is stored whole or not at all, each span has the weight of its own time, and a span that is sent again after the
//! change gets its first decision.

use std::collections::BTreeSet;
use std::ops::Range;

use anyhow::Context as _;
use backend::querier::{Consistency, TraceQuery, TraceSources};
use model::TenantId;
use opentelemetry_proto::tonic::trace::v1::TracesData;
use prost::Message as _;
use tokio::sync::oneshot;
use tokio::sync::oneshot::error::TryRecvError;
use wal::sim_vfs::Crash;

use super::{RECOVER_MILLIS, Run, SETTLE_MILLIS};
use crate::machine::{Machine, Request};
use crate::spans::{Spans, Trace};

const TENANT: &str = "sampled";
/// The traces of each phase, and its percentage.
const PHASES: [(Range<u64>, u32); 2] = [(1_000_000..1_000_030, 50), (1_000_030..1_000_060, 25)];
/// A new rate is in effect after this time.
const RATE_MILLIS: u64 = 10_000;

impl Run {
    pub(super) fn sample_under_changing_rates(&mut self) -> anyhow::Result<()> {
        let mut sent = Vec::new();
        for (groups, percent) in PHASES {
            self.world
                .note("scenario", &format!("a tenant keeps {percent} % of its traces"));
            let limits = format!("limits: {{tenants: {{{TENANT}: {{sampling: {{percent: {percent}}}}}}}}}");
            for machine in &mut self.machines {
                machine.environment.settings.limits = settings::parse(&limits)?.limits;
            }
            self.restart_all()?;
            self.until("the cluster settles with the new rate", SETTLE_MILLIS, Self::is_settled)?;
            self.wait(RATE_MILLIS)?;
            for group in groups {
                let unix_nanos = self.world.unix_nanos();
                sent.push((group, unix_nanos, percent));
                self.send_trace(group, unix_nanos, 0)?;
            }
        }
        for (group, unix_nanos, _) in &sent {
            self.send_trace(*group, *unix_nanos, 1)?;
        }
        let mut kept = 0;
        for (group, _, percent) in &sent {
            let trace = Trace::Shared(*group);
            let Some(states) = self.trace_states(trace)?.filter(|states| !states.is_empty()) else {
                continue;
            };
            let state = format!("vivace=ingest:{}", f64::from(*percent) / 100.0);
            if states != vec![state; self.clients.spans.of_trace(trace).len()] {
                self.world
                    .record_violation(format!("I18 {trace:?} at {percent} % is stored as {states:?}"));
            }
            kept += 1;
        }
        // Four standard deviations around 22.5.
        if !(8..=37).contains(&kept) && !self.is_over() {
            self.world
                .record_violation(format!("I18 {kept} of {} traces are kept", sent.len()));
        }
        Ok(())
    }

    /// Sends each batch of a trace to another node. The ring's leader is killed in the middle of some traces.
    fn send_trace(&mut self, group: u64, unix_nanos: u64, shift: u64) -> anyhow::Result<()> {
        let tenant = TenantId::new(TENANT)?;
        for batch in Spans::batches_of(Trace::Shared(group)) {
            let leads = |machine: &&mut Machine| {
                machine
                    .observer()
                    .is_some_and(|node| node.ring_group().leadership.is_leader)
            };
            if let Some(leader) = self.machines.iter_mut().find(leads).filter(|_| batch % 100 == 52) {
                leader.crash(Crash::Torn);
            }
            let body = bytes::Bytes::from(self.clients.spans.request_at(batch, unix_nanos));
            self.ask_until_answered(batch + shift, |done| Request::Ingest {
                tenant: tenant.clone(),
                body: body.clone(),
                done,
            })?;
        }
        Ok(())
    }

    /// The `tracestate` of each stored span; `None` if the run is over.
    fn trace_states(&mut self, trace: Trace) -> anyhow::Result<Option<Vec<String>>> {
        let query = TraceQuery {
            view: None,
            tenants: [TenantId::new(TENANT)?].into(),
            consistency: Consistency::Strict,
            trace_id: self.clients.spans.trace_id(trace),
            window: None,
            sources: TraceSources::All,
            bytes_max: u64::MAX,
            pick: None,
        };
        for place in 0..100 {
            let asking = |done| Request::Trace {
                query: query.clone(),
                done,
            };
            let Some(answer) = self.ask_until_answered(place, asking)? else {
                return Ok(None);
            };
            if answer.stats.missing.is_empty() {
                let resources = TracesData::decode(&answer.trace[..])?.resource_spans.into_iter();
                let spans = resources
                    .flat_map(|resource| resource.scope_spans)
                    .flat_map(|scope| scope.spans);
                let distinct = BTreeSet::from_iter(spans.map(|span| (span.span_id, span.trace_state)));
                return Ok(Some(distinct.into_iter().map(|(_, state)| state).collect()));
            }
            self.wait(500)?;
        }
        None.context("the lookup of a sampled trace stays partial")
    }

    /// Asks the machine at `place`, and after a failure the next ones. `None` if the run is over.
    fn ask_until_answered<T, E>(
        &mut self,
        mut place: u64,
        request: impl Fn(oneshot::Sender<Result<T, E>>) -> Request,
    ) -> anyhow::Result<Option<T>> {
        let end = self.world.now_millis() + RECOVER_MILLIS;
        while !self.is_over() {
            let (done, mut answer) = oneshot::channel();
            self.machines[place as usize % self.machines.len()].submit(request(done));
            while !self.is_over() {
                if self.world.now_millis() > end {
                    self.world
                        .record_violation("I7 a request of the sampled tenant is not answered");
                }
                self.wait(5)?;
                match answer.try_recv() {
                    Ok(Ok(answer)) => return Ok(Some(answer)),
                    Err(TryRecvError::Empty) => {}
                    Ok(Err(_)) | Err(TryRecvError::Closed) => break,
                }
            }
            place += 1;
            self.wait(100)?;
        }
        Ok(None)
    }
}
