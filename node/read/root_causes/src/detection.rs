//! Change-point detection on counts: the operations whose errors or latency rise or whose traffic drops, and since when.
//!
//! Each minute of the last hour is tried as the onset, by a likelihood-ratio test against the time before it. The evidence is
//! divided by the baseline's overdispersion, so that an operation whose minutes always differ needs more, and the bar rises with
//! the number of operations (Bonferroni). A change also has to be large: busy operations make any difference significant.

use std::ops::Range;

use counts::{Series, Service, SpanTally, Table};

use crate::anomaly::{Anomaly, Harm};
use crate::causes::felt_millis;
use crate::constants::{BASELINE_MIN, SEARCHED, SPANS_MIN, TOGETHER};
use crate::drops::{has_moved, traffic_drop};
use crate::history::{History, MinuteTotals, Scope};
use crate::silence;
use comparison::MINUTE;

/// The log-likelihood ratio for a single operation. With independent requests, chance reaches it about once in two months.
const EVIDENCE_MIN: f64 = 9.0;
const HITS_MIN: f64 = 5.0;
/// The share of failures has to grow by this much, and the odds of any hit by this factor.
const FAILURES_MIN: f64 = 0.01;
const ODDS_MIN: f64 = 3.0;
/// The median has to double, or to grow by both this factor and [`MEDIAN_ADDED_MILLIS`].
const MEDIAN_FACTOR: f64 = 1.4;
const MEDIAN_ADDED_MILLIS: f64 = 250.0;
/// Queues exist to absorb a wait of this many milliseconds.
const LAG_MIN: f64 = 10_000.0;
const SHORT_BASELINE: usize = 15;
const YOUNG: usize = 8;
/// Episodes with this many healthy minutes between them are not one anomaly.
const APART: usize = 8;
/// Latency only drifts while its hits take less than this many times their limit. Hits that then become that many times as slow are
/// a change of their own.
const DRIFT_FACTOR: f64 = 3.0;
const STEP_FACTOR: f64 = 2.0;
pub(crate) const ANOMALIES_MAX: usize = 200;

#[derive(Clone, Copy)]
enum Percentile {
    Median,
    P95,
    P98,
}

/// A duration that a percentile must not reach.
struct LatencyLimit {
    percentile: Percentile,
    millis: f64,
}

/// A minute at which a change may have begun.
struct ChangePoint {
    /// The minutes with which the later ones are compared. Its end is the onset.
    baseline: Range<usize>,
    log_likelihood_ratio: f64,
}

struct Detector<'a> {
    history: &'a History,
    evidence_min: f64,
    /// By minute: whether it may be part of a baseline.
    is_undisturbed: Vec<bool>,
}

/// The anomalies of the last hour: those that last, and then the serious ones that are over; the most certain first.
pub(crate) fn detect(history: &History) -> Vec<Anomaly> {
    let all = Vec::from_iter(history.operations.series());
    let evidence_min = EVIDENCE_MIN + (all.len().max(1) as f64).ln();
    let detector_of = |service: &Service| Detector {
        history,
        evidence_min,
        is_undisturbed: history.undisturbed_minutes(&history.disturbed(service.environment(), Some(service.name()))),
    };
    let mut found = Vec::new();
    for of_service in all.chunk_by(|one, next| one.key.service == next.key.service) {
        found.extend(detector_of(&of_service[0].key.service).in_service(of_service));
    }
    for series in history.lags.iter().flat_map(Table::series) {
        let detector = detector_of(&series.key.service);
        let tallies = detector.undisturbed(history.tallies(&series));
        found.extend(detector.latency_rise(&Scope::of(series.key), Harm::Lag, &tallies));
    }
    found.sort_by(|a, b| b.evidence.total_cmp(&a.evidence));
    silence::align_onsets(history, &mut found);
    found.truncate(ANOMALIES_MAX);
    found.retain_mut(|anomaly| {
        anomaly.follow(history);
        match anomaly.harm {
            Harm::Absence => !anomaly.is_over && !has_moved(history, anomaly),
            _ => anomaly.is_serious || anomaly.lasts(history.end),
        }
    });
    found.sort_by_key(|anomaly| !anomaly.lasts(history.end));
    found
}

impl Detector<'_> {
    /// Empties the minutes of the service's earlier incidents.
    fn undisturbed<T: Default>(&self, mut minutes: Vec<T>) -> Vec<T> {
        for (at, minute) in minutes.iter_mut().enumerate() {
            if self.history.is_active[at] && !self.is_undisturbed[at] {
                *minute = T::default();
            }
        }
        minutes
    }

    fn in_service(&self, operations: &[Series<'_>]) -> Vec<Anomaly> {
        let mut found = Vec::new();
        let mut drops = Vec::new();
        let mut total = vec![MinuteTotals::default(); self.history.minutes()];
        for series in operations {
            let scope = Scope::of(series.key);
            let tallies = self.history.tallies(series);
            let line = Vec::from_iter(tallies.iter().map(|tally| MinuteTotals::of(tally, None)));
            if series.key.is_incoming() {
                total.iter_mut().zip(&line).for_each(|(total, cell)| total.add(cell));
            }
            if series.key.name.is_empty() || MinuteTotals::sum(&line).spans < SPANS_MIN + HITS_MIN {
                continue;
            }
            found.extend(self.rise(&scope, Harm::Failure, &self.undisturbed(line.clone()), FAILURES_MIN));
            found.extend(self.latency_rise(&scope, Harm::Slowness, &self.undisturbed(tallies)));
            // Requests that match no route come and go with the bots that send them.
            if series.key.is_incoming() && !conventions::is_generic_name(&series.key.name) {
                drops.extend(self.significant_drop(&scope, &line));
            }
        }
        // Operations that are too rare to tell alone may tell together.
        let scope = Scope::of(operations[0].key).whole_service();
        if !found.iter().any(|anomaly| anomaly.harm == Harm::Failure) {
            found.extend(self.rise(&scope, Harm::Failure, &self.undisturbed(total.clone()), FAILURES_MIN));
        }
        found.extend(self.significant_drop(&scope, &total).map_or(drops, |whole| vec![whole]));
        found
    }

    fn significant_drop(&self, scope: &Scope, line: &[MinuteTotals]) -> Option<Anomaly> {
        let is_certain =
            |anomaly: &Anomaly| anomaly.evidence >= self.evidence_min && !self.history.lacks_latest_spans();
        traffic_drop(self.history, scope, line).filter(is_certain)
    }

    /// A percentile that has passed its limit. Limits come from the older half of the history, which a leak has not reached, and
    /// from the short baseline. A low limit would date a step to a drift before it, so the step is preferred.
    fn latency_rise(&self, scope: &Scope, harm: Harm, tallies: &[SpanTally]) -> Option<Anomaly> {
        let first = tallies.iter().position(|tally| tally.spans > 0)?;
        let end = tallies.len();
        let short = end.saturating_sub(YOUNG + SHORT_BASELINE)..end.saturating_sub(YOUNG);
        let limits = [first..first.midpoint(end), short]
            .into_iter()
            .flat_map(|baseline| latency_limits(harm, &tallies[baseline]));
        let rise = |limit: LatencyLimit| {
            let line = Vec::from_iter(tallies.iter().map(|tally| MinuteTotals::of(tally, Some(limit.millis))));
            let anomaly = self.rise(scope, harm, &line, 1.0 - limit.percentile.quantile())?;
            Some(Anomaly {
                limit: Some(limit.millis),
                ..anomaly
            })
        };
        let found = Vec::from_iter(limits.filter_map(rise));
        let mildest = found.iter().min_by_key(|one| one.limit.map(f64::to_bits))?;
        let beyond_drift = rise(LatencyLimit {
            percentile: Percentile::P98,
            millis: DRIFT_FACTOR * mildest.limit?,
        });
        let steps = found.iter().chain(&beyond_drift);
        let steps = steps.filter_map(|later| self.step_after(mildest, later, tallies));
        let by_evidence = |a: &Anomaly, b: &Anomaly| a.evidence.total_cmp(&b.evidence);
        let step = steps.max_by(by_evidence);
        step.or_else(|| found.into_iter().max_by(by_evidence))
    }

    /// `later` with the time of `drift` as its baseline; `None` unless it is a lasting step after a mere drift.
    fn step_after(&self, drift: &Anomaly, later: &Anomaly, tallies: &[SpanTally]) -> Option<Anomaly> {
        let line = |one: &Anomaly| Vec::from_iter(tallies.iter().map(|tally| MinuteTotals::of(tally, one.limit)));
        let [first, onset] = [drift.since, later.baseline.end].map(|time| self.history.minute_of(time));
        if drift.harm != Harm::Slowness || onset <= first {
            return None;
        }
        let (mild, own) = (line(drift), line(later));
        let (before, after) = (
            MinuteTotals::sum(&mild[first..onset]),
            MinuteTotals::sum(&mild[onset + 1..]),
        );
        let is_step = before.hits >= HITS_MIN
            && before.hit_millis() < DRIFT_FACTOR * drift.limit?
            && after.hit_millis() >= STEP_FACTOR * before.hit_millis();
        if !is_step || later.has_ended(self.history, &own) {
            return None;
        }
        let mut step = later.clone();
        step.usual = step.usual.max(MinuteTotals::sum(&own[first..onset]).share());
        if drift.since + TOGETHER <= step.baseline.end && before.spans >= 3.0 * SPANS_MIN {
            step.baseline.start = step.baseline.start.max(drift.since);
        }
        Some(step)
    }

    /// The likeliest onset since which the share of hits is far higher, and at least `share_min`.
    fn rise(&self, scope: &Scope, harm: Harm, line: &[MinuteTotals], share_min: f64) -> Option<Anomaly> {
        let against_all = self.change_point(harm, line, share_min, (SEARCHED / MINUTE) as usize, usize::MAX);
        let against_recent = self.change_point(harm, line, share_min, YOUNG, SHORT_BASELINE);
        let anomalies = against_all
            .into_iter()
            .chain(against_recent)
            .map(|point| self.anomaly_at(scope, harm, line, &point));
        // An earlier episode that is over must not stand in for one that lasts.
        let lasts = |anomaly: &Anomaly| !anomaly.has_ended(self.history, line);
        anomalies
            .filter(|anomaly| anomaly.evidence >= self.evidence_min)
            .max_by_key(|anomaly| (lasts(anomaly), anomaly.evidence.to_bits()))
    }

    /// The likeliest onset among the last `searched` minutes, each tested against up to `baseline_max` minutes before it.
    fn change_point(
        &self,
        harm: Harm,
        line: &[MinuteTotals],
        share_min: f64,
        searched: usize,
        baseline_max: usize,
    ) -> Option<ChangePoint> {
        let mut after = MinuteTotals::default();
        let mut best: Option<ChangePoint> = None;
        for onset in (line.len().saturating_sub(searched)..line.len()).rev() {
            after.add(&line[onset]);
            if line[onset].hits == 0.0 || after.hits < HITS_MIN || after.share() < share_min {
                continue;
            }
            let baseline = onset.saturating_sub(baseline_max)..onset;
            let before = MinuteTotals::sum(&line[baseline.clone()]);
            if !self.is_large_rise(harm, &baseline, &before, &after) {
                continue;
            }
            let both = MinuteTotals::sum(&[before, after]);
            let ratio =
                before.likelihood(before.share()) + after.likelihood(after.share()) - both.likelihood(both.share());
            if ratio
                >= best
                    .as_ref()
                    .map_or(self.evidence_min, |best| best.log_likelihood_ratio)
            {
                best = Some(ChangePoint {
                    baseline,
                    log_likelihood_ratio: ratio,
                });
            }
        }
        best
    }

    /// `before` is the sum of the baseline's minutes, and `after` that of all later ones.
    fn is_large_rise(&self, harm: Harm, baseline: &Range<usize>, before: &MinuteTotals, after: &MinuteTotals) -> bool {
        let minutes = self.is_undisturbed[baseline.clone()]
            .iter()
            .filter(|is_usable| **is_usable)
            .count();
        if minutes < BASELINE_MIN || before.spans < SPANS_MIN {
            return false;
        }
        // When a sampler silently drops healthy traces, or cheap requests end, the share of hits rises but not their rate.
        let hits_per_second = before.share() * before.requests / (60.0 * minutes as f64);
        let expected =
            hits_per_second * self.history.seconds(baseline.end..self.history.minutes()) * after.spans / after.requests;
        let has_more_hits = after.hits >= expected + (expected / 2.0).max(4.0 * expected.sqrt());
        let is_outage = harm == Harm::Failure && after.share() > 0.9;
        let odds = |cell: &MinuteTotals| cell.expected_share() / (1.0 - cell.expected_share());
        odds(after) >= ODDS_MIN * odds(before) && (has_more_hits || is_outage)
    }

    /// The anomaly after a change point. If it has paused for long, only its latest part counts.
    fn anomaly_at(&self, scope: &Scope, harm: Harm, line: &[MinuteTotals], point: &ChangePoint) -> Anomaly {
        let onset = point.baseline.end;
        let before = &line[point.baseline.clone()];
        let after = &line[onset..];
        let dispersion = dispersion(before);
        let beginning_at = |minute: usize, healthy_from: usize| {
            let mut anomaly = Anomaly {
                usual: MinuteTotals::sum(before).expected_share(),
                unusual: MinuteTotals::sum(&line[minute..]).expected_share(),
                dispersion,
                evidence: point.log_likelihood_ratio / dispersion,
                ..Anomaly::new(scope, harm, self.history.time_of(minute))
            };
            anomaly.baseline.start = anomaly.baseline.start.max(self.history.time_of(healthy_from));
            anomaly
        };
        let whole = beginning_at(onset, point.baseline.start);
        let episodes = whole.course(after).minutes;
        let last_pause = episodes
            .windows(2)
            .map(|pair| pair[0].end..pair[1].start)
            .rfind(|pause| pause.len() >= APART);
        last_pause.map_or(whole, |pause| beginning_at(onset + pause.end, onset + pause.start))
    }
}

impl Percentile {
    fn quantile(self) -> f64 {
        match self {
            Self::Median => 0.5,
            Self::P95 => 0.95,
            Self::P98 => 0.98,
        }
    }

    /// The milliseconds at which it is too slow, after a baseline of `usual`.
    fn limit(self, harm: Harm, usual: f64) -> f64 {
        let doubled = |added_min: f64| usual + usual.max(added_min);
        match self {
            _ if harm == Harm::Lag => doubled(LAG_MIN),
            Self::Median => doubled(felt_millis(usual)).min((usual * MEDIAN_FACTOR).max(usual + MEDIAN_ADDED_MILLIS)),
            Self::P95 => doubled(100.0),
            Self::P98 => doubled(500.0),
        }
    }
}

fn latency_limits(harm: Harm, baseline: &[SpanTally]) -> Vec<LatencyLimit> {
    let all = durations_of(baseline);
    let limit = |percentile: Percentile| {
        let is_measurable = all.spans as f64 * (1.0 - percentile.quantile()) >= 2.0;
        let usual_nanos = all.quantile_nanos(percentile.quantile()).filter(|_| is_measurable)?;
        Some(LatencyLimit {
            percentile,
            millis: percentile.limit(harm, usual_nanos / 1e6),
        })
    };
    [Percentile::Median, Percentile::P95, Percentile::P98]
        .into_iter()
        .filter_map(limit)
        .collect()
}

/// The sum of the minutes' histograms. One slot for each bucket is several times quicker than merging the minutes.
fn durations_of(minutes: &[SpanTally]) -> SpanTally {
    let mut all = SpanTally::default();
    let mut weights = Vec::new();
    for tally in minutes {
        all.spans = all.spans.saturating_add(tally.spans);
        all.weight = all.weight.saturating_add(tally.weight);
        for &(bucket, weight) in &tally.histogram {
            let bucket = usize::from(bucket);
            if weights.len() <= bucket {
                weights.resize(bucket + 1, 0);
            }
            weights[bucket] = weight.saturating_add(weights[bucket]);
        }
    }
    all.histogram = (0..).zip(weights).filter(|(_, weight)| *weight > 0).collect();
    all
}

/// Pearson's factor by which the hits of these minutes vary more than independent ones; at least 1. The worst tenth of the minutes
/// is left out, so that a blip does not hide the outage that follows it.
pub(crate) fn dispersion(line: &[MinuteTotals]) -> f64 {
    let mut cells = Vec::from_iter(line.iter().copied().filter(|cell| cell.spans > 0.0));
    cells.sort_by(|a, b| a.share().total_cmp(&b.share()));
    cells.truncate(cells.len() * 9 / 10);
    let share = MinuteTotals::sum(&cells).expected_share();
    let squares = cells
        .iter()
        .map(|cell| (cell.hits - cell.spans * share).powi(2) / (cell.spans * share * (1.0 - share)));
    (squares.sum::<f64>() / cells.len().max(1) as f64).max(1.0)
}
