//! On the ring's leader, adapts the strategies of Jaeger's remote sampling to the counts of root spans.
//!
//! The counts come from TraceQL metrics, because a sampler decides by the name of a trace's root span. The tables of requests have
//! other names, and do not tell the roots of an operation from its other requests.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use anyhow::ensure;
use backend::querier::{Consistency, MetricsQuery, Querier as _, SearchQuery, budget_limits};
use context::NodeContext;
use model::weight::{JAEGER_RATE_KEY, REMOTE_SAMPLER_RATE_KEY};
use model::{Scope, TraceId};
use process::cpu::run_on;
use query::field::Field;
use query::metrics::{Intervals, MetricsPlan, MetricsRequest, Series};
use query::source::TimeRange;
use query::value::Static;
use query::{SearchPlan, SearchRequest};
use sampling::adaptive::{INTERVAL_NANOS, INTERVALS, Interval, NAME_BYTES_MAX, Service};
use sampling::records::{Change, Key, Record, Records, Senders};
use settings::LimitSettings;
use settings::sampling::goal_of;

use super::store::RecordStore;
use crate::read::reader::Reader;

const NOTICE: &str = "adaptive sampling";
const PAUSE: Duration = Duration::from_nanos(INTERVAL_NANOS);
/// A round that takes long is followed by a pause of this many times its length, which bounds its share of the leader's CPU.
const PAUSE_FACTOR: u32 = 4;
const QUERY_TIMEOUT: Duration = Duration::from_secs(30);
/// The time for a root span to end and to be exported.
const EXPORT_DELAY_NANOS: u64 = 10_000_000_000;
/// The searches for trace ids in one round of a group of senders, and the range and the size of each.
const SEARCHES_MAX: usize = 32;
const SEARCHED_NANOS: u64 = 30_000_000_000;
const IDS_MAX: usize = 256;

/// The intervals of each entry operation, by the names of its service and of its root spans.
type Roots = BTreeMap<String, BTreeMap<String, Vec<Interval>>>;

#[derive(Clone)]
pub(super) struct StrategyController {
    context: NodeContext,
    store: Arc<RecordStore>,
    reader: Arc<Reader>,
}

/// The inputs of one round.
struct Round {
    limits: Arc<LimitSettings>,
    records: Arc<Records>,
    polling: BTreeSet<(Senders, String)>,
    /// Whether `polling` has every service that polls.
    is_complete: bool,
    /// Decides which operations get the searches for ids, if there are too many.
    number: usize,
}

impl StrategyController {
    pub(super) fn new(context: &NodeContext, store: &Arc<RecordStore>, reader: &Arc<Reader>) -> Self {
        Self {
            context: context.clone(),
            store: Arc::clone(store),
            reader: Arc::clone(reader),
        }
    }

    pub(super) async fn run(self) {
        let mut pause = PAUSE;
        for number in 0..usize::MAX {
            tokio::time::sleep(pause).await;
            let began = tokio::time::Instant::now();
            // Every node forgets the services that have stopped polling, whether or not a leader asks for them.
            self.context.sampler.polling_services();
            let is_used = self.context.limits.load().has_sampling_strategies()
                || !self.context.sampler.records().strategies.is_empty();
            let mut problem = None;
            if is_used && self.store.may_write() {
                let this = self.clone();
                let round = Box::pin(async move { this.round(number).await });
                problem = run_on(self.reader.runtime(), round).await.err();
            }
            let notice = problem.map(|error| format!("some sampling strategies are not adapted: {error:#}"));
            self.context.notices.set(NOTICE, notice);
            pause = PAUSE.max(began.elapsed() * PAUSE_FACTOR);
        }
    }

    /// Errors: the last one. A fault in one group of senders does not hold up the others.
    async fn round(&self, number: usize) -> anyhow::Result<()> {
        let report = self.reader.usage.reports.of_cluster(&[]).await;
        let round = Round {
            limits: self.context.limits.load_full(),
            records: self.store.newest().await?,
            polling: report.nodes.iter().flat_map(|node| &node.polling).cloned().collect(),
            is_complete: report.is_complete(),
            number,
        };
        let sending = report.received().into_keys().map(|tenant| Senders {
            tenant,
            resource: BTreeMap::new(),
        });
        let mut groups = BTreeSet::from_iter(sending.chain(round.records.strategies.keys().cloned()));
        groups.extend(round.polling.iter().map(|(senders, _)| senders.clone()));
        let mut outcome = Ok(());
        for senders in groups {
            let adapted = tokio::time::timeout(QUERY_TIMEOUT, Box::pin(self.adapt(&round, &senders))).await;
            outcome = adapted.unwrap_or_else(|late| Err(late.into())).and(outcome);
        }
        outcome
    }

    async fn adapt(&self, round: &Round, senders: &Senders) -> anyhow::Result<()> {
        let strategies = round.limits.sampling_strategies(senders.tenant.as_str());
        let known = round.records.strategies.get(senders).cloned().unwrap_or_default();
        if strategies.is_empty() && known.is_empty() {
            return Ok(());
        }
        let now = self.store.ring.latest_unix_nanos();
        let end = now.saturating_sub(EXPORT_DELAY_NANOS) / INTERVAL_NANOS * INTERVAL_NANOS;
        let first = end.saturating_sub(u64::from(INTERVALS) * INTERVAL_NANOS);
        let idle = Vec::from_iter((0..u64::from(INTERVALS)).map(|at| Interval {
            start_unix_nanos: first + at * INTERVAL_NANOS,
            ..Interval::default()
        }));
        let mut roots = match strategies.is_empty() {
            true => Roots::new(),
            false => self.count_roots(round, senders, &idle).await?,
        };
        for (name, service) in known.iter() {
            let operations = roots.entry(name.clone()).or_default();
            for operation in service.operations.keys() {
                operations.entry(operation.clone()).or_insert_with(|| idle.clone());
            }
        }
        let mut services = BTreeMap::new();
        let mut unproven = Vec::new();
        for (name, operations) in &roots {
            let mut service = known
                .get(name)
                .map_or_else(Service::default, |known| Service::clone(known));
            let is_polled = round.polling.contains(&(senders.clone(), name.clone()));
            for (operation, intervals) in operations {
                let mut state = service.operations.remove(operation).unwrap_or_default();
                let Some(goal) = goal_of(strategies, Some(name), Some(operation)) else {
                    continue;
                };
                let may_be_polled = is_polled || (state.is_followed_silently && !round.is_complete);
                state.adjust(goal, intervals, may_be_polled, now);
                unproven.extend((may_be_polled && state.needs_ids(intervals)).then_some((name, operation)));
                service.operations.insert(operation.clone(), state);
            }
            services.insert(name, service);
        }
        let searched = unproven
            .iter()
            .cycle()
            .skip(round.number * SEARCHES_MAX % unproven.len().max(1));
        let searched = Vec::from_iter(searched.take(SEARCHES_MAX.min(unproven.len())).copied());
        for (name, operation) in searched {
            let traces = self.newest_traces(round, senders, (name, operation), now).await?;
            if let Some(state) = services
                .get_mut(name)
                .and_then(|service| service.operations.get_mut(operation))
            {
                state.assume(&traces, now);
            }
        }
        let retention = round.limits.of(senders.tenant.as_str()).retention.duration();
        let retained_from = u128::from(now).saturating_sub(retention.as_nanos()) as u64;
        let mut outcome = Ok(());
        for (name, mut service) in services {
            service.finish(now);
            service.estimated = service.estimated.filter(|(_, until)| *until >= retained_from);
            let is_empty = service == Service::default();
            let change = match known.get(name) {
                None if is_empty => continue,
                Some(known) if **known == service => continue,
                _ if is_empty => Change::Remove(Key::Strategy(senders.clone(), name.clone())),
                _ => Change::Put(Record::Strategy {
                    senders: senders.clone(),
                    name: name.clone(),
                    service,
                }),
            };
            outcome = self.store.write(change).await.and(outcome);
        }
        outcome
    }

    /// Fills a copy of the `idle` intervals for each operation.
    async fn count_roots(&self, round: &Round, senders: &Senders, idle: &[Interval]) -> anyhow::Result<Roots> {
        let first = idle[0].start_unix_nanos;
        let intervals = Intervals::steps(first + INTERVAL_NANOS, INTERVAL_NANOS, INTERVALS)?;
        let at_ingest = round.records.rates_of(&senders.tenant);
        let mut roots = Roots::new();
        for is_weighted in [false, true] {
            let text = format!(
                "{{ {} }} | count_over_time() by (resource.service.name, name) with(extrapolate={is_weighted})",
                roots_of(senders)
            );
            for series in self.measure(round, senders, &text, intervals).await? {
                let [(_, Static::Str(service)), (_, Static::Str(name))] = &series.labels[..] else {
                    continue;
                };
                if service.len().max(name.len()) > NAME_BYTES_MAX {
                    continue;
                }
                let operations = roots.entry(service.to_string()).or_default();
                let counts = operations.entry(name.to_string()).or_insert_with(|| idle.to_vec());
                for (end, count) in series.samples {
                    match intervals.index(end).and_then(|at| counts.get_mut(at as usize)) {
                        Some(interval) if is_weighted => interval.weighted = count,
                        Some(interval) => {
                            // With the lowest rate, sampling at ingestion is never taken for a weight of the sender.
                            let (rate, _) = at_ingest.extremes(interval.start_unix_nanos..end);
                            interval.stored = count;
                            interval.arrived = count / rate;
                        }
                        None => {}
                    }
                }
            }
        }
        // Spans may have arrived between the two queries, or at a node that has not sampled them.
        for interval in roots.values_mut().flat_map(BTreeMap::values_mut).flatten() {
            interval.arrived = interval.arrived.min(interval.weighted);
        }
        Ok(roots)
    }

    async fn measure(
        &self,
        round: &Round,
        senders: &Senders,
        text: &str,
        intervals: Intervals,
    ) -> anyhow::Result<Vec<Series>> {
        let limits = round.limits.of(senders.tenant.as_str());
        let request = MetricsRequest {
            intervals,
            exemplars: 0,
        };
        let query = MetricsQuery {
            tenants: [senders.tenant.clone()].into(),
            view: None,
            consistency: Consistency::Strict,
            limits: query::budget::Limits {
                series_max: limits.metrics_series_max as usize,
                ..budget_limits(&limits)
            },
            plan: Arc::new(MetricsPlan::new(&query::parse(text)?, request)?),
        };
        let answer = self.reader.metrics(query, None).await?;
        let gap = answer.stats.missing.iter().find(|reason| reason.is_gap());
        ensure!(gap.is_none(), "{}", gap.map_or("", |gap| &gap.text));
        Ok(answer.series)
    }

    /// The latest traces that begin with an operation and state no rate, newest first. They are newer than the counts, which
    /// therefore cannot tell yet whether the SDK states its rate.
    async fn newest_traces(
        &self,
        round: &Round,
        senders: &Senders,
        (service, operation): (&str, &str),
        now: u64,
    ) -> anyhow::Result<Vec<TraceId>> {
        let text = format!(
            "{{ {} && resource.service.name = {} && name = {} && span.{JAEGER_RATE_KEY} = nil \
             && span.{REMOTE_SAMPLER_RATE_KEY} = nil }} with(most_recent=true)",
            roots_of(senders),
            Static::str(service),
            Static::str(operation)
        );
        let request = SearchRequest {
            window: TimeRange {
                start_unix_nanos: now.saturating_sub(SEARCHED_NANOS),
                end_unix_nanos: now,
            },
            limit: IDS_MAX,
            spans_per_spanset: 1,
            after: None,
        };
        let query = SearchQuery {
            tenants: [senders.tenant.clone()].into(),
            view: None,
            consistency: Consistency::Strict,
            limits: budget_limits(&round.limits.of(senders.tenant.as_str())),
            plan: Arc::new(SearchPlan::new(&query::parse(&text)?, request)?),
        };
        let mut traces = self.reader.search(query, None).await?.traces;
        traces.sort_by_key(|trace| std::cmp::Reverse(trace.start_unix_nanos));
        Ok(traces.iter().map(|trace| trace.trace_id).collect())
    }
}

/// The condition for the root spans that these senders may write.
fn roots_of(senders: &Senders) -> String {
    let fixed = senders.resource.iter();
    let fixed = fixed.map(|(key, value)| {
        format!(
            " && {} = {}",
            Field::attribute(Some(Scope::Resource), key),
            Static::str(value)
        )
    });
    format!("nestedSetParent < 0{}", String::from_iter(fixed))
}
