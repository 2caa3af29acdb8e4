//! The impact of an incident: the requests that it has affected, from the first one to the last, by service.
//!
//! Whole minutes come from the counts. The first and the last minute are scanned by the second, once, so that no healthy time is
//! averaged in. All times are unix seconds.
//!
//! Invariant: unless the impact is an estimate, a service's filter finds its affected requests in that time, and no others.

use std::collections::BTreeMap;
use std::ops::Range;

use counts::{ExactSteps, Plan, Table, first_nanos_reaching};
use serde::{Deserialize, Serialize};

use crate::anomaly::{Anomaly, Harm};
use crate::chart::{Chart, RequestCount};
use crate::constants::SCANNED_SPANS;
use crate::history::{History, MinuteTotals, Scope, plan};
use crate::question::seconds_between;
use comparison::SECOND;
use comparison::conditions::{all_of, any_of, operation_is};
use comparison::store::Store;

/// A minute whose blocks have more spans is estimated instead.
const BOUNDARY_SPANS_MAX: u64 = 4 * SCANNED_SPANS;
/// A filter names no more operations, so that it fits into a link.
const OPERATIONS_MAX: usize = 20;

impl RequestCount {
    fn rounded(requests: f64, affected: f64) -> Self {
        Self {
            requests: requests.round() as u64,
            affected: affected.round() as u64,
        }
    }
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct AffectedService {
    pub service: String,
    pub namespace: String,
    pub harm: Harm,
    /// Whether it is nearest to the cause. The incident's own figure has the requests of those services, each once.
    pub is_counted: bool,
    #[serde(flatten)]
    pub count: RequestCount,
    pub is_estimate: bool,
    /// A TraceQL condition for the affected requests. Missing ones cannot be found, so it then selects those that came.
    pub filter: String,
    pub chart: Chart,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Impact {
    /// From the first affected request to the last; empty until it is measured.
    pub time: Range<u64>,
    /// The nearest to the cause first.
    pub services: Vec<AffectedService>,
    /// The counted services without the requests that others count too; empty if there are no such requests.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    distinct: Vec<AffectedService>,
    first_minute: Option<Boundary>,
    last_minute: Option<Boundary>,
}

/// The affected part of a minute.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Boundary {
    /// The seconds that were searched, and each service's counts of that minute. It is scanned again if they change.
    searched: Range<u64>,
    whole: Vec<RequestCount>,
    time: Range<u64>,
    /// By service.
    parts: Vec<RequestCount>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Side {
    First,
    Last,
}

/// The anomalies of one service, with one kind of harm, that count no request twice.
pub(crate) struct Suffering<'a> {
    pub(crate) anomalies: Vec<&'a Anomaly>,
    pub(crate) is_counted: bool,
    /// Whether it includes the requests that other services or operations count too.
    pub(crate) has_repeats: bool,
}

impl Suffering<'_> {
    fn lead(&self) -> &Anomaly {
        self.anomalies[0]
    }

    /// The share of an anomaly's requests that it includes.
    fn part_of(&self, anomaly: &Anomaly) -> f64 {
        if self.has_repeats { 1.0 } else { anomaly.distinct(1.0) }
    }

    /// Whether its filter finds exactly the requests that it counts.
    fn is_exact(&self) -> bool {
        self.is_countable()
            && self.anomalies.len() <= OPERATIONS_MAX
            && self.anomalies.iter().all(|one| self.part_of(one) == 1.0)
    }

    /// Waits are sampled, and missing requests are only expected.
    fn is_countable(&self) -> bool {
        matches!(self.lead().harm, Harm::Failure | Harm::Slowness)
    }

    /// By minute; `None` if the history has no waits.
    fn counts(&self, history: &History) -> Option<Vec<RequestCount>> {
        let mut counts = vec![RequestCount::default(); history.minutes()];
        for anomaly in &self.anomalies {
            let hits = anomaly.line(history)?;
            let counted = history.scope_line(&history.operations, &anomaly.scope, None);
            for (minute, count) in counts.iter_mut().enumerate() {
                let arrived = counted[minute].requests;
                let is_missing = anomaly.harm == Harm::Absence
                    && history.time_of(minute + 1) > anomaly.since
                    && history.time_of(minute) < anomaly.seen;
                let requests = match is_missing {
                    true => arrived.max(history.seconds(minute..minute + 1) * anomaly.usual),
                    false => arrived,
                };
                let affected = match anomaly.harm {
                    Harm::Absence => requests - arrived,
                    _ => arrived * hits[minute].share(),
                };
                count.requests += (requests * self.part_of(anomaly)).round() as u64;
                count.affected += (affected * self.part_of(anomaly)).round() as u64;
            }
        }
        Some(counts)
    }

    /// By minute: the sum of the requests' durations, or of their waits. Empty for other harm.
    fn micros(&self, history: &History) -> Vec<u64> {
        if !matches!(self.lead().harm, Harm::Slowness | Harm::Lag) {
            return Vec::new();
        }
        let mut sums = vec![0; history.minutes()];
        for anomaly in &self.anomalies {
            let counted = history.scope_line(&history.operations, &anomaly.scope, None);
            let timed = anomaly.line_at(history, Some(0.0)).unwrap_or_default();
            for (sum, (counted, timed)) in sums.iter_mut().zip(counted.iter().zip(timed)) {
                let requests = (counted.requests * self.part_of(anomaly)).round();
                *sum = u64::saturating_add(*sum, (requests * timed.hit_millis() * 1e3) as u64);
            }
        }
        sums
    }

    fn filter(&self, history: &History) -> String {
        let mut by_symptom = BTreeMap::<Option<String>, Vec<Option<String>>>::new();
        for anomaly in &self.anomalies {
            let operation = anomaly
                .scope
                .operation
                .as_ref()
                .and_then(|(_, name)| operation_is(name));
            by_symptom.entry(symptom_of(anomaly)).or_default().push(operation);
        }
        let is_short = self.anomalies.len() <= OPERATIONS_MAX;
        let alternatives = by_symptom.into_iter().map(|(symptom, operations)| {
            let operations: Option<Vec<String>> = operations.into_iter().collect();
            all_of([operations.filter(|_| is_short).map(any_of), symptom])
        });
        all_of([
            Some(history.service_is(&self.lead().scope)),
            Some(r#"span:role = "request""#.to_owned()),
            Some(any_of(alternatives.take(OPERATIONS_MAX))).filter(|condition| condition != "true"),
        ])
    }
}

/// A TraceQL condition for the hits of an anomaly.
fn symptom_of(anomaly: &Anomaly) -> Option<String> {
    let limit = || format!("{}ns", first_nanos_reaching(anomaly.limit.unwrap_or(0.0) * 1e6));
    match anomaly.harm {
        Harm::Failure => Some("span:failed = true".to_owned()),
        Harm::Slowness => Some(format!("duration >= {}", limit())),
        Harm::Lag => Some(format!("(span:wait >= {0} || link:wait >= {0})", limit())),
        Harm::Absence => None,
    }
}

/// The inputs of [`Impact::measure`].
pub(crate) struct Measurement<'a, S> {
    pub(crate) store: &'a S,
    pub(crate) history: &'a History,
    pub(crate) services: Vec<Suffering<'a>>,
    /// The number of the first services, which are whole. Those after them are for [`Impact::distinct`].
    pub(crate) listed: usize,
    /// From the onset to the end of the last harmed minute.
    pub(crate) time: Range<u64>,
    pub(crate) has_ended: bool,
}

impl Impact {
    /// The parts of the incident's own figure.
    pub fn counted(&self) -> impl Iterator<Item = &AffectedService> {
        let parts = match self.distinct.is_empty() {
            true => &self.services,
            false => &self.distinct,
        };
        parts.iter().filter(|service| service.is_counted)
    }

    /// Brings it up to the end of the history. `former` is the chart of an incident that was stored without an impact.
    pub(crate) async fn measure<S: Store>(&mut self, measurement: &Measurement<'_, S>, former: &Chart) {
        self.count_services(measurement, former).await;
        self.distinct = self.services.split_off(measurement.listed);
    }

    /// Leaves all services of the measurement in `services`.
    async fn count_services<S: Store>(&mut self, measurement: &Measurement<'_, S>, former: &Chart) {
        let Measurement { history, time, .. } = measurement;
        let mut former = self.services.is_empty().then_some(former);
        let mut known = [&mut self.services, &mut self.distinct].map(std::mem::take);
        let first_end = measurement.end_of_first_minutes();
        // By service: its first minutes as one, and the later ones; `None` if they cannot be counted in this run.
        let mut minutes = Vec::new();
        for (at, suffering) in measurement.services.iter().enumerate() {
            let known = &mut known[usize::from(at >= measurement.listed)];
            let Anomaly { scope, harm, .. } = suffering.lead();
            let is_same = |one: &AffectedService| one.service == scope.service && one.namespace == scope.namespace;
            let known = known.iter().position(is_same).map(|at| known.swap_remove(at));
            let mut service = AffectedService {
                service: scope.service.clone(),
                namespace: scope.namespace.clone(),
                harm: *harm,
                is_counted: suffering.is_counted,
                filter: suffering.filter(history),
                ..known.unwrap_or_default()
            };
            if let Some(former) = former.take() {
                service.chart.clone_from(former);
            }
            minutes.push(suffering.counts(history).map(|counts| {
                let micros = suffering.micros(history);
                service.chart.extend(history, time.start, &counts, &micros);
                let of_minute = |minute: u64| {
                    let latest = || counts.get(history.minute_of(60 * minute)).copied();
                    service.chart.at(60 * minute).or_else(latest).unwrap_or_default()
                };
                let first = (time.start / 60..first_end.div_ceil(60)).map(of_minute).sum();
                let later = (first_end.div_ceil(60)..time.end.div_ceil(60)).map(of_minute);
                Vec::from_iter([first].into_iter().chain(later))
            }));
            self.services.push(service);
        }
        if time.is_empty() || minutes.first().is_none_or(Option::is_none) {
            return;
        }

        // The onset of a countable harm is only estimated from its first minute, so all of that is searched.
        let first_minute = time.start / 60 * 60..first_end;
        let first_seconds = time.start..first_minute.end;
        let last_seconds = first_seconds.end.max((time.end - 1) / 60 * 60)..time.end;
        let whole = |pick: fn(&[RequestCount]) -> Option<&RequestCount>| {
            let of_service = |minutes: &Option<Vec<_>>| pick(minutes.as_deref()?).copied();
            Vec::from_iter(minutes.iter().map(|minutes| of_service(minutes).unwrap_or_default()))
        };
        let firsts = whole(<[_]>::first);
        let lasts = whole(<[_]>::last);
        self.first_minute = measurement
            .boundary(Side::First, first_minute, firsts, self.first_minute.take())
            .await;
        let is_last_cut = measurement.has_ended && !last_seconds.is_empty();
        self.last_minute = match self.last_minute.take() {
            known if is_last_cut => {
                measurement
                    .boundary(Side::Last, last_seconds.clone(), lasts, known)
                    .await
            }
            _ => None,
        };
        let start = self.first_minute.as_ref().map_or(time.start, |first| first.time.start);
        let end = match &self.last_minute {
            Some(last) => last.time.end,
            None if is_last_cut && measurement.services[0].lead().harm != Harm::Absence => {
                estimated_end(minutes[0].as_deref().unwrap_or_default(), &last_seconds)
            }
            None => time.end,
        };
        self.time = start..end;

        for (at, service) in self.services.iter_mut().enumerate() {
            let Some(mut counts) = minutes[at].take() else { continue };
            let is_countable = measurement.services[at].is_countable();
            service.is_estimate = !measurement.services[at].is_exact();
            let mut cut = |count: &mut RequestCount, scanned: &Option<Boundary>, seconds: Range<u64>| match scanned
                .as_ref()
                .filter(|_| is_countable)
            {
                Some(boundary) => *count = boundary.parts[at],
                None => {
                    let counted_until = history.end.min(seconds.end.next_multiple_of(60));
                    let length = counted_until.saturating_sub(seconds.start / 60 * 60).max(1);
                    let share = count.requests * seconds.end.saturating_sub(seconds.start) / length;
                    count.requests = share.max(count.affected);
                    service.is_estimate = true;
                }
            };
            cut(&mut counts[0], &self.first_minute, start..first_seconds.end);
            if let Some(last) = counts.last_mut().filter(|_| is_last_cut) {
                cut(last, &self.last_minute, last_seconds.start..end);
            }
            service.count = counts.into_iter().sum();
        }
    }
}

/// The end of the harm in its last minute, if that had the share of affected requests of the minutes before.
fn estimated_end(minutes: &[RequestCount], last_seconds: &Range<u64>) -> u64 {
    let [_, inner @ .., last] = minutes else {
        return last_seconds.end;
    };
    let inner: RequestCount = inner.iter().copied().sum();
    let expected = last.requests as f64 * inner.affected as f64 / inner.requests.max(1) as f64;
    let part = (last.affected as f64 / expected).min(1.0);
    last_seconds.start + (part * (last_seconds.end - last_seconds.start) as f64).ceil() as u64
}

impl<S: Store> Measurement<'_, S> {
    /// The end of the time in which the first affected request is searched. Traces have a lower limit than counts, so they may
    /// date the onset to the minute before.
    fn end_of_first_minutes(&self) -> u64 {
        let next_minute = self.time.start / 60 * 60 + 60;
        let counted = self.services.iter().filter(|one| one.is_counted && one.is_countable());
        let onset = counted.flat_map(|one| &one.anomalies).map(|one| one.since).min();
        self.time
            .end
            .min(next_minute + 60 * u64::from(onset == Some(next_minute)))
    }

    /// `None` if the seconds cannot be scanned, or would not show the harm.
    async fn boundary(
        &self,
        side: Side,
        searched: Range<u64>,
        whole: Vec<RequestCount>,
        known: Option<Boundary>,
    ) -> Option<Boundary> {
        if let Some(known) = known.filter(|known| known.searched == searched && known.whole == whole) {
            return Some(known);
        }
        let mut plan = by_second(self.store, &searched).filter(|_| self.services[0].is_countable())?;
        if let [only] = &self.services[..] {
            plan.service = Some(only.lead().scope.service.clone());
        }
        let table = self.store.counts(plan).await.ok()?;
        let length = (searched.end - searched.start) as usize;
        let line = |anomaly: &Anomaly| line_by_second(&table, &anomaly.scope, anomaly.limit, length);

        // The harm begins and ends where the likelihood ratio of the seconds on its side is highest.
        let mut ratios = vec![0.0; length];
        let counted = self.services.iter().filter(|service| service.is_counted);
        for anomaly in counted.flat_map(|service| &service.anomalies) {
            for (ratio, cell) in ratios.iter_mut().zip(line(anomaly)) {
                *ratio += cell.likelihood(anomaly.unusual) - cell.likelihood(anomaly.usual);
            }
        }
        let part = |seconds: usize| match side {
            Side::First => length - seconds..length,
            Side::Last => 0..seconds,
        };
        let evidence = |seconds: &usize| ratios[part(*seconds)].iter().sum::<f64>();
        let seconds = (0..=length).rev().max_by(|a, b| evidence(a).total_cmp(&evidence(b)))?;
        let harmed = part(seconds);

        let count = |service: &Suffering<'_>, anomaly: &Anomaly| {
            let cell = MinuteTotals::sum(&line(anomaly)[harmed.clone()]);
            let requests = cell.requests * service.part_of(anomaly);
            RequestCount::rounded(requests, requests * cell.share())
        };
        let parts = self
            .services
            .iter()
            .map(|service| service.anomalies.iter().map(|one| count(service, one)).sum());
        Some(Boundary {
            time: searched.start + harmed.start as u64..searched.start + harmed.end as u64,
            parts: parts.collect(),
            searched,
            whole,
        })
    }
}

/// The plan for the operations in each of these seconds; `None` if they have too many spans.
pub(crate) fn by_second(store: &impl Store, seconds: &Range<u64>) -> Option<Plan> {
    let is_cheap = store.step(seconds_between(seconds.clone()), BOUNDARY_SPANS_MAX) == 1;
    is_cheap.then(|| Plan {
        exact: Some(ExactSteps {
            start_unix_nanos: seconds.start * SECOND,
            end_unix_nanos: seconds.end * SECOND,
            step_nanos: SECOND,
        }),
        ..plan(seconds.start / 60, (seconds.end - seconds.start).div_ceil(60).max(1), 1)
    })
}

fn line_by_second(table: &Table, scope: &Scope, limit: Option<f64>, length: usize) -> Vec<MinuteTotals> {
    let mut line = vec![MinuteTotals::default(); length];
    for series in table.series_where(|key| scope.has_unfolded(key)) {
        for (second, tally) in series.points() {
            line[second as usize].add(&MinuteTotals::of(&tally, limit));
        }
    }
    line
}
