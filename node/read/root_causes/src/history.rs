//! The counts of all operations by minute, and their reduction to *hits*: requests that fail, or that reach a limit of time.
//!
//! Shares follow the senders' sampling weights, but evidence follows the spans that were kept. All times are unix seconds.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::{Arc, LazyLock};

use counts::{Breakdown, Key, Plan, Series, Service, SpanTally, Sum, Table, bucket_nanos};
use model::weight::Schedule;
use query::SearchPlan;
use serde::{Deserialize, Serialize};

use crate::question::search_for;
use comparison::conditions::{SERVICE, all_of, is_unnamed, may_be, operation_is, resource_condition, service_is};
use comparison::facts::Operation;
use comparison::store::Store;
use comparison::{MINUTE, SECOND};

/// Two earlier runs of an hourly job fit into this time.
pub(crate) const RECENT: u64 = 135 * 60;
/// Counts tell what is usual once this many minutes have requests.
pub(crate) const KNOWN_MINUTES: usize = 15;

/// Unreadable spans of these last minutes look like a drop in traffic.
pub(crate) const LATEST_MINUTES: u64 = 5;

/// Up to this many services are read one by one, each from its part of the summaries.
const SERVICES_MAX: usize = 4;

/// A minute's spans weigh about the same if its lowest rate at ingestion is above this share of its highest.
const SMALL_CHANGE: f64 = 0.67;

/// By bucket of a histogram, up to durations of years.
static BUCKET_MILLIS: LazyLock<[f64; 1_024]> =
    LazyLock::new(|| std::array::from_fn(|bucket| bucket_nanos(bucket as u16) / 1e6));

/// An operation, or all incoming requests of a service.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Scope {
    pub(crate) environment: String,
    pub(crate) namespace: String,
    pub(crate) service: String,
    /// The span's kind and name.
    pub(crate) operation: Option<(u8, String)>,
}

impl Scope {
    pub(crate) fn of(key: &Key) -> Self {
        Self {
            environment: key.service.environment().to_owned(),
            namespace: key.service.namespace().to_owned(),
            service: key.service.name().to_owned(),
            operation: Some((key.kind, key.name.to_string())),
        }
    }

    pub(crate) fn whole_service(&self) -> Self {
        Self {
            operation: None,
            ..self.clone()
        }
    }

    /// The scope's service as the tables of a [`History`] name it.
    fn counted_service(&self) -> Service {
        Service::new(&self.environment, &self.namespace, &self.service)
    }

    pub(crate) fn has(&self, key: &Key) -> bool {
        self.has_named(key, |own| *own == *key.name)
    }

    /// The same for a table of a short time, whose names with ids are too few to be folded.
    pub(crate) fn has_unfolded(&self, key: &Key) -> bool {
        self.has_named(key, |own| conventions::is_named_by(own, &key.name))
    }

    fn has_named(&self, key: &Key, is_own_name: impl Fn(&str) -> bool) -> bool {
        let is_named = |(kind, name): &(u8, String)| *kind == key.kind && is_own_name(name);
        self.is_of(&key.service) && self.operation.as_ref().map_or(key.is_incoming(), is_named)
    }

    pub(crate) fn is_of(&self, service: &Service) -> bool {
        service.name() == self.service
            && service.environment() == self.environment
            && service.namespace() == self.namespace
    }

    pub(crate) fn has_sampled(&self, operation: &Operation) -> bool {
        let is_named = |(_, name): &(u8, String)| is_counted_as(name, &operation.name);
        operation.service == self.service && self.operation.as_ref().is_none_or(is_named)
    }

    /// A TraceQL condition for its spans, in any environment.
    pub(crate) fn filter(&self) -> String {
        let operation = self.operation.as_ref().and_then(|(_, name)| operation_is(name));
        all_of([service_is(&self.service), self.namespace_condition(), operation])
    }

    /// A cheaper [`Scope::filter`] that may select more spans, for a scan.
    pub(crate) fn condition(&self) -> String {
        let unless_empty = |field: &str, name: &str| (!name.is_empty()).then(|| may_be(field, name));
        let operation = self.operation.as_ref().and_then(|(_, name)| unless_empty("name", name));
        all_of([
            unless_empty(SERVICE, &self.service),
            self.namespace_condition(),
            operation,
        ])
    }

    fn namespace_condition(&self) -> Option<String> {
        (!self.namespace.is_empty()).then(|| resource_condition(&counts::definitions::NAMESPACE, &self.namespace))
    }
}

/// Whether counts have a sampled operation under this name. They have an empty name for the long ones, which samples cut.
pub(crate) fn is_counted_as(counted: &str, sampled: &str) -> bool {
    conventions::is_named_by(counted, sampled)
        || (counted.is_empty() && comparison::conditions::may_be_truncated(sampled))
}

/// The latest time of a service or an operation, in which most of its usual requests are missing.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Gap {
    pub(crate) scope: Scope,
    pub(crate) since: u64,
    /// The time of the run that first saw it begin at `since`.
    pub(crate) noted: u64,
    /// Whether `since` keeps pace with the clock.
    pub(crate) is_late: bool,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Disturbance {
    pub(crate) environment: String,
    /// The services whose errors and latency it has changed. It may have changed the traffic of any.
    pub(crate) services: BTreeSet<String>,
    /// Whole minutes.
    pub(crate) time: Range<u64>,
}

pub(crate) struct History {
    /// A whole minute.
    pub(crate) start: u64,
    pub(crate) end: u64,
    pub(crate) operations: Table,
    /// With their attributes as they were sent.
    pub(crate) services: BTreeSet<Service>,
    /// The waits of messages as durations, by the minute in which they were taken. `None` if they were not read.
    pub(crate) lags: Option<Table>,
    /// By minute: whether the tenant has any request.
    pub(crate) is_active: Vec<bool>,
    /// By environment: the last minute with a request.
    pub(crate) last_minutes: BTreeMap<String, usize>,
    pub(crate) disturbances: Vec<Disturbance>,
    pub(crate) gaps: Vec<Gap>,
    /// The time from which no count is missing because it could not be read.
    pub(crate) whole_from: u64,
    pub(crate) ingest_rates: Arc<Schedule>,
}

impl History {
    /// The most requests that one span can stand for from this time on, if it stood for `weight` then.
    pub(crate) fn heaviest_since(&self, unix_seconds: u64, weight: f64) -> f64 {
        self.ingest_rates
            .heaviest_since(unix_seconds.saturating_mul(SECOND), weight)
    }

    pub(crate) fn lacks_latest_spans(&self) -> bool {
        self.whole_from >= self.end
    }

    /// Whether none of the latest spans could be read, so that nothing is known of the present.
    pub(crate) fn is_blind(&self) -> bool {
        self.lacks_latest_spans()
            && self.active(self.minute_of(self.end.saturating_sub(60 * LATEST_MINUTES))..self.minutes()) == 0
    }

    /// An earlier day can only excuse an anomaly, so the counts of other rules are better than none.
    pub(crate) async fn earlier<S: Store>(store: &S, time: Range<u64>, services: &[String]) -> Result<Self, S::Error> {
        Self::read(store, time, services, false).await
    }

    /// Only the requests in the traces that match a search. Summaries know no attributes, so this scans the spans.
    pub(crate) async fn of_traces<S: Store>(
        store: &S,
        time: Range<u64>,
        search: &SearchPlan,
    ) -> Result<Self, S::Error> {
        // A search returns only its matching spans, and not every search can be an operand.
        let whole_traces = search_for(&format!("({}) && {{ true }}", search.text()));
        let filter = whole_traces.or_else(|_| search_for(search.text()))?;
        let table = store.counts_among(Some(filter), plan_by_minute(&time)).await?;
        Self::of_tables(store, time, vec![table]).await
    }

    /// Reads at least these services, or all if none is named.
    pub(crate) async fn read<S: Store>(
        store: &S,
        time: Range<u64>,
        services: &[String],
        needs_same_rules: bool,
    ) -> Result<Self, S::Error> {
        let services = match services.len() {
            1..=SERVICES_MAX => Vec::from_iter(services.iter().cloned().map(Some)),
            _ => vec![None],
        };
        let mut tables = Vec::new();
        for service in services {
            tables.push(
                store
                    .counts(Plan {
                        service,
                        needs_same_rules,
                        ..plan_by_minute(&time)
                    })
                    .await?,
            );
        }
        Self::of_tables(store, time, tables).await
    }

    async fn of_tables<S: Store>(store: &S, time: Range<u64>, tables: Vec<Table>) -> Result<Self, S::Error> {
        let (minutes, Range { start, end }) = (plan_by_minute(&time).steps as usize, time);
        let ingest_rates = store.ingest_rates();
        let building = store.compute(move || {
            // Each scope becomes one series, whatever its cluster.
            let mut counted_services = BTreeMap::<Service, Service>::new();
            let mut scope = |key: &Key| {
                let counted = counted_services
                    .entry(key.service.clone())
                    .or_insert_with_key(|sent| Service::new(sent.environment(), sent.namespace(), sent.name()));
                Some(Key {
                    service: counted.clone(),
                    kind: key.kind,
                    name: key.name.clone(),
                    ..Key::default()
                })
            };
            let mut sum = Sum::default();
            for table in tables {
                sum.add_mapped(&table, &mut scope, Some);
            }
            let services = counted_services.into_keys().collect();
            let operations = discount_rate_changes(sum.finish(), &ingest_rates, start / 60, minutes);
            let mut is_active = vec![false; minutes];
            let mut last_minutes = BTreeMap::<String, usize>::new();
            for series in operations.series() {
                let (first, last) = series.seen();
                let of_environment = last_minutes
                    .entry(series.key.service.environment().to_owned())
                    .or_default();
                *of_environment = (last as usize).max(*of_environment);
                if is_active[first as usize..=last as usize].contains(&false) {
                    series.points().for_each(|(at, _)| is_active[at as usize] = true);
                }
            }
            Self {
                start: start / 60 * 60,
                end,
                operations,
                services,
                lags: None,
                is_active,
                last_minutes,
                disturbances: Vec::new(),
                gaps: Vec::new(),
                whole_from: 0,
                ingest_rates,
            }
        });
        building.await
    }

    pub(crate) fn has_other_environments(&self, environment: &str) -> bool {
        self.operations
            .series()
            .any(|series| series.key.service.environment() != environment)
    }

    /// A TraceQL condition for the spans of an environment; `None` if there is no other.
    pub(crate) fn environment_is(&self, environment: &str) -> Option<String> {
        self.has_other_environments(environment)
            .then(|| resource_condition(&counts::definitions::ENVIRONMENT, environment))
    }

    /// A TraceQL condition that tells a service from its namesakes, and from all other services.
    pub(crate) fn service_is(&self, scope: &Scope) -> String {
        let is_namesake = |other: &Service| other.name() == scope.service && other.namespace() != scope.namespace;
        let has_namesake = self.services.iter().any(is_namesake);
        all_of([
            service_is(&scope.service).or_else(|| Some(is_unnamed(SERVICE))),
            has_namesake.then(|| resource_condition(&counts::definitions::NAMESPACE, &scope.namespace)),
            self.environment_is(&scope.environment),
        ])
    }

    /// A TraceQL search for the spans of an environment that meet a condition.
    pub(crate) fn selecting(&self, environment: &str, condition: &str) -> String {
        match self.environment_is(environment) {
            Some(of_environment) => format!("{{ {of_environment} && ({condition}) }}"),
            None => format!("{{ {condition} }}"),
        }
    }

    pub(crate) fn minutes(&self) -> usize {
        self.is_active.len()
    }

    pub(crate) fn minute_of(&self, time: u64) -> usize {
        ((time.saturating_sub(self.start) / 60) as usize).min(self.minutes())
    }

    pub(crate) fn time_of(&self, minute: usize) -> u64 {
        (self.start + minute as u64 * 60).min(self.end)
    }

    /// The minutes that lie wholly within this time.
    pub(crate) fn whole_minutes(&self, time: &Range<u64>) -> Range<usize> {
        let end = self.minute_of(time.end);
        self.minute_of(time.start + 59).min(end)..end
    }

    /// At least 1. The last minute is not over yet.
    pub(crate) fn seconds(&self, minutes: Range<usize>) -> f64 {
        self.time_of(minutes.end)
            .saturating_sub(self.time_of(minutes.start))
            .max(1) as f64
    }

    pub(crate) fn active(&self, minutes: Range<usize>) -> usize {
        self.is_active[minutes].iter().filter(|is_active| **is_active).count()
    }

    /// The stored spans of requests, without sampling weights.
    pub(crate) fn spans_per_active_minute(&self) -> u64 {
        let spans: u64 = self.operations.series().map(|series| series.total().spans).sum();
        spans / self.active(0..self.minutes()).max(1) as u64
    }

    /// Whether the half hour before this time tells what is usual.
    pub(crate) fn knows_time_before(&self, time: u64) -> bool {
        let minute = self.minute_of(time);
        self.active(minute.saturating_sub(2 * KNOWN_MINUTES)..minute) >= KNOWN_MINUTES
    }

    /// By minute, the sum of the chosen series of one of its tables.
    pub(crate) fn line(
        &self,
        table: &Table,
        is_chosen: impl Fn(&Key) -> bool,
        limit: Option<f64>,
    ) -> Vec<MinuteTotals> {
        self.sum_by_minute(table.series_where(is_chosen), limit)
    }

    /// [`History::line`] for the series of a scope, in the table of operations or of lags.
    pub(crate) fn scope_line(&self, table: &Table, scope: &Scope, limit: Option<f64>) -> Vec<MinuteTotals> {
        let of_service = table.series_of(&scope.counted_service());
        self.sum_by_minute(of_service.filter(|series| scope.has(series.key)), limit)
    }

    fn sum_by_minute<'a>(&self, chosen: impl Iterator<Item = Series<'a>>, limit: Option<f64>) -> Vec<MinuteTotals> {
        let mut line = vec![MinuteTotals::default(); self.minutes()];
        for series in chosen {
            series
                .points()
                .for_each(|(at, tally)| line[at as usize].add(&MinuteTotals::of(&tally, limit)));
        }
        line
    }

    /// By minute, the failures among all requests to a service, also among those that begin in it.
    pub(crate) fn service_line(&self, scope: &Scope) -> Vec<MinuteTotals> {
        self.sum_by_minute(self.operations.series_of(&scope.counted_service()), None)
    }

    /// Each service, with the last minute in which it has a request.
    pub(crate) fn last_minutes_of_services(&self) -> BTreeMap<Scope, usize> {
        let all = Vec::from_iter(self.operations.series());
        let services = all.chunk_by(|one, next| one.key.service == next.key.service);
        let last_minute = |operations: &[Series<'_>]| {
            let last = operations.iter().map(|series| series.seen().1).max();
            (Scope::of(operations[0].key).whole_service(), last.unwrap_or(0) as usize)
        };
        services.map(last_minute).collect()
    }

    pub(crate) fn tallies(&self, series: &Series<'_>) -> Vec<SpanTally> {
        let mut tallies = vec![SpanTally::default(); self.minutes()];
        series.points().for_each(|(at, tally)| tallies[at as usize] = tally);
        tallies
    }
}

fn plan_by_minute(time: &Range<u64>) -> Plan {
    let first = time.start / 60;
    plan(first, 1, time.end.div_ceil(60).saturating_sub(first).max(1) as usize)
}

pub(crate) fn plan(start_minute: u64, step_minutes: u64, steps: usize) -> Plan {
    Plan {
        start_minute: start_minute as u32,
        step_minutes: step_minutes as u32,
        steps: steps as u32,
        breakdowns: vec![Breakdown::Operations],
        needs_same_rules: true,
        ..Plan::everything()
    }
}

/// In a minute in which the rate at ingestion has changed, one span of the lower rate may weigh as much as a hundred others. If it
/// fails, that must not look like a hundred failures. So such a minute counts for as many spans as the lower rate would have kept.
fn discount_rate_changes(operations: Table, rates: &Schedule, first_minute: u64, minutes: usize) -> Table {
    let factors = Vec::from_iter((first_minute..).take(minutes).map(|minute| {
        let (lowest, highest) = rates.extremes(minute * MINUTE..(minute + 1) * MINUTE);
        lowest / highest
    }));
    if factors.iter().all(|factor| *factor > SMALL_CHANGE) {
        return operations;
    }
    let cells = operations.series().flat_map(|series| {
        let factors = &factors;
        series.points().map(move |(minute, mut tally)| {
            let factor = factors
                .get(minute as usize)
                .copied()
                .filter(|factor| *factor <= SMALL_CHANGE);
            for spans in [&mut tally.spans, &mut tally.failed] {
                *spans = (*spans as f64 * factor.unwrap_or(1.0)).ceil() as u64;
            }
            (series.key.clone(), minute, tally)
        })
    });
    cells.collect()
}

/// The requests of one or more minutes.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct MinuteTotals {
    pub(crate) spans: f64,
    /// With sampling weights.
    pub(crate) requests: f64,
    /// The weighted share of hits, times `spans`.
    pub(crate) hits: f64,
    /// The hits whose durations are known, and the sum of those. Counts have the durations of long failures only.
    timed_hits: f64,
    millis: f64,
}

impl MinuteTotals {
    /// Hits take at least `limit` milliseconds; without one they are the failures.
    pub(crate) fn of(tally: &SpanTally, limit: Option<f64>) -> Self {
        let per_weight = tally.spans as f64 / tally.weight.max(1) as f64;
        let mut cell = Self {
            spans: tally.spans as f64,
            requests: tally.weighted(),
            ..Self::default()
        };
        let millis = &*BUCKET_MILLIS;
        let timed = if limit.is_some() {
            &tally.histogram
        } else {
            &tally.long_failures
        };
        let buckets = timed.iter().rev().map(|(bucket, weight)| {
            (
                millis[usize::from(*bucket).min(millis.len() - 1)],
                *weight as f64 * per_weight,
            )
        });
        for (millis, hits) in buckets.take_while(|(millis, _)| *millis >= limit.unwrap_or(0.0)) {
            cell.timed_hits += hits;
            cell.millis += hits * millis;
        }
        cell.hits = match limit {
            Some(_) => cell.timed_hits,
            None => tally.failed_weight as f64 * per_weight,
        };
        cell
    }

    pub(crate) fn add(&mut self, other: &Self) {
        self.spans += other.spans;
        self.requests += other.requests;
        self.hits += other.hits;
        self.timed_hits += other.timed_hits;
        self.millis += other.millis;
    }

    pub(crate) fn sum(cells: &[Self]) -> Self {
        let mut sum = Self::default();
        cells.iter().for_each(|cell| sum.add(cell));
        sum
    }

    pub(crate) fn share(&self) -> f64 {
        (self.hits / self.spans.max(1.0)).min(1.0)
    }

    /// The share as an estimate for other requests: never 0 or 1.
    pub(crate) fn expected_share(&self) -> f64 {
        (self.hits + 0.5) / (self.spans + 1.0)
    }

    /// The mean duration of the hits; 0 if few of them have a known one.
    pub(crate) fn hit_millis(&self) -> f64 {
        match 4.0 * self.timed_hits > self.hits {
            true => self.millis / self.timed_hits,
            false => 0.0,
        }
    }

    /// The sum of the durations of the hits, with sampling weights.
    pub(crate) fn total_hit_millis(&self) -> f64 {
        self.requests * self.share() * self.hit_millis()
    }

    /// The natural logarithm of the likelihood of its hits at this share, but for a constant.
    pub(crate) fn likelihood(&self, share: f64) -> f64 {
        let share = share.clamp(1e-12, 1.0 - 1e-12);
        self.hits * share.ln() + (self.spans - self.hits) * (1.0 - share).ln()
    }
}
