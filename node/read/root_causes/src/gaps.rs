//! Tells spans that are steadily late from requests that have stopped.
//!
//! Both leave a *gap* between the last requests of a service and the present, so one look at the counts cannot tell them apart.
//! The watch therefore remembers where each gap begins. If that time moves on from run to run, the spans are late.
//!
//! Invariant: a late service is judged as any other, but only up to the beginning of its gap. A gap that stays in place is judged in
//! full. All times are unix seconds.

use counts::Series;

use crate::anomaly::{Anomaly, Harm};
use crate::constants::{BASELINE, MISSING_MIN, SEARCHED, STALE, STEADY};
use crate::history::{Gap, History, MinuteTotals, Scope};
use comparison::{MINUTE, SECOND};

/// A shorter gap is never taken for a drop in traffic.
const GAP_MIN: u64 = 40;
/// The beginning of a gap is estimated from counts by minute. It may be wrong by this time, or by that of so many requests.
const ERROR_SECONDS: f64 = 20.0;
const ERROR_SPANS: f64 = 10.0;
/// Late spans may come in batches, so a gap may stand still for this long beyond that error.
const BATCHED: u64 = 45;
/// A drop in traffic belongs to a gap that begins at most this long after it.
const SAME_ONSET: u64 = 120;
/// Requests have stopped once their gap has stayed in place for this long.
pub(crate) const CONFIRMED: u64 = 120;

/// The beginning of a gap, as one history shows it.
struct Estimate {
    since: u64,
    error: u64,
}

impl Estimate {
    /// `None` if the requests of `line` have no gap, or were not steady before it.
    fn of(history: &History, line: &[MinuteTotals]) -> Option<Self> {
        let first = line.iter().position(|cell| cell.spans > 0.0)?;
        let last = line.iter().rposition(|cell| cell.spans > 0.0)?;
        let mut recent = line[first.max(last.saturating_sub((BASELINE / MINUTE) as usize))..=last].to_vec();
        recent.sort_by(|a, b| a.requests.total_cmp(&b.requests));
        let median = recent[recent.len() / 2];
        let busy = line.iter().rposition(|cell| cell.requests > STEADY * median.requests)?;
        let before = &line[first.max(busy.saturating_sub(3))..busy];
        let per_minute = (MinuteTotals::sum(before).requests / before.len().max(1) as f64).max(line[busy].requests);
        let arrived = MinuteTotals::sum(&line[busy..line.len().min(busy + 2)]).requests;
        let since = history.time_of(busy) + (60.0 * arrived / per_minute) as u64;
        let seconds = history.end.saturating_sub(since);
        let weight = history.heaviest_since(history.time_of(busy), median.requests / median.spans.max(1.0));
        let spans_per_second = median.requests / weight / 60.0;
        let is_gap =
            (GAP_MIN..SEARCHED / SECOND).contains(&seconds) && spans_per_second * seconds as f64 >= MISSING_MIN;
        is_gap.then(|| Self {
            since,
            error: ERROR_SECONDS.max(ERROR_SPANS / spans_per_second) as u64,
        })
    }
}

/// The gap of a service, or else those of its operations, which other pods may serve.
fn estimates(history: &History, operations: &[Series<'_>]) -> Vec<(Scope, Estimate)> {
    let (mut found, mut total) = (Vec::new(), vec![MinuteTotals::default(); history.minutes()]);
    for series in operations.iter().filter(|series| series.key.is_incoming()) {
        let mut line = vec![MinuteTotals::default(); history.minutes()];
        for (at, tally) in series.points() {
            line[at as usize] = MinuteTotals::of(&tally, None);
            total[at as usize].add(&line[at as usize]);
        }
        found.extend(Estimate::of(history, &line).map(|gap| (Scope::of(series.key), gap)));
    }
    let whole = |gap| vec![(Scope::of(operations[0].key).whole_service(), gap)];
    Estimate::of(history, &total).map_or(found, whole)
}

impl Gap {
    /// The same gap at a later time. `None` if it was last seen too long ago to tell anything.
    fn followed(&self, estimate: &Estimate, now: u64) -> Option<Self> {
        let slack = estimate.error + BATCHED;
        if estimate.since < self.since + estimate.error {
            return Some(Self {
                is_late: self.is_late && now <= self.noted + slack,
                ..self.clone()
            });
        }
        (now < self.noted + STALE).then(|| Self {
            scope: self.scope.clone(),
            since: estimate.since,
            noted: now,
            is_late: now.saturating_sub(estimate.since) <= self.delay() + slack,
        })
    }

    /// Its length when it was noted.
    pub(crate) fn delay(&self) -> u64 {
        self.noted.saturating_sub(self.since)
    }

    /// Whether requests that are missing since `onset` lie in it, and it has not yet stayed in place for `seconds`.
    pub(crate) fn may_still_fill(&self, onset: u64, seconds: u64, now: u64) -> bool {
        onset + SAME_ONSET >= self.since && now < self.noted + seconds
    }

    fn has(&self, scope: &Scope) -> bool {
        self.scope == *scope || self.scope == scope.whole_service()
    }

    /// The same for an operation of a sample, which has no namespace and no kind.
    pub(crate) fn has_sampled(&self, service: &str, operation: &str) -> bool {
        let is_named = |(_, name): &(u8, String)| crate::history::is_counted_as(name, operation);
        self.scope.service == service && self.scope.operation.as_ref().is_none_or(is_named)
    }
}

impl History {
    /// Brings the `known` gaps up to its end. Only a run of detection `adds_new` ones, because an answer is not remembered.
    pub(crate) fn follow_gaps(&mut self, known: &[Gap], adds_new: bool) {
        if self.lacks_latest_spans() {
            return known.clone_into(&mut self.gaps);
        }
        let all = Vec::from_iter(self.operations.series());
        let mut gaps = Vec::new();
        for operations in all.chunk_by(|one, next| one.key.service == next.key.service) {
            let own = Vec::from_iter(known.iter().filter(|gap| gap.scope.is_of(&operations[0].key.service)));
            if own.is_empty() && !adds_new {
                continue;
            }
            gaps.extend(estimates(self, operations).into_iter().filter_map(|(scope, estimate)| {
                let former = own.iter().find(|gap| gap.scope == scope);
                former.and_then(|gap| gap.followed(&estimate, self.end)).or_else(|| {
                    adds_new.then_some(Gap {
                        scope,
                        since: estimate.since,
                        noted: self.end,
                        is_late: false,
                    })
                })
            }));
        }
        self.gaps = gaps;
    }

    pub(crate) fn late_gaps(&self) -> impl Iterator<Item = &Gap> {
        self.gaps.iter().filter(|gap| gap.is_late)
    }

    /// The time up to which the spans of an operation or a service have arrived, apart from the usual delay of an export.
    pub(crate) fn arrived_until(&self, scope: &Scope) -> u64 {
        let late = self.late_gaps().find(|gap| gap.has(scope));
        late.map_or(self.end, |gap| gap.since.min(self.end))
    }

    /// Whether the anomaly is a drop in traffic whose gap has not yet stayed in place for `seconds`.
    pub(crate) fn may_be_late(&self, anomaly: &Anomaly, seconds: u64) -> bool {
        let mut own = self.gaps.iter().filter(|gap| gap.has(&anomaly.scope));
        anomaly.harm == Harm::Absence && own.any(|gap| gap.may_still_fill(anomaly.since, seconds, self.end))
    }
}
