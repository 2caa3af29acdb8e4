//! Detects drops in traffic from counts, and tells them from jobs that end, from evenings and from renamed services.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;

use counts::Series;

use crate::absence::NONE;
use crate::anomaly::{Anomaly, Harm};
use crate::constants::{BASELINE, BASELINE_MIN, SEARCHED, SPANS_MIN, STEADY};
use crate::history::{History, MinuteTotals, Scope};
use crate::question::seconds_between;
use crate::traffic::Traffic;
use comparison::{MINUTE, SECOND};

/// An operation that has paused for this many minutes in all is a job.
const PAUSES_MAX: usize = 15;
/// A fall is abrupt if the minutes before it still had this share of the usual requests.
const ABRUPT: f64 = 0.75;
/// The spans of this many seconds may still be on their way.
const LATE: u64 = 30;

struct Candidate<'a> {
    history: &'a History,
    line: &'a [MinuteTotals],
    /// From the onset to the last minute that is judged.
    minutes: Range<usize>,
    /// Requests per second.
    rate_before: f64,
    rate_after: f64,
    /// The requests that one span stands for.
    weight: f64,
}

/// An abrupt drop of steady traffic in the last hour. The caller judges its evidence.
pub(crate) fn traffic_drop(history: &History, scope: &Scope, line: &[MinuteTotals]) -> Option<Anomaly> {
    let found = Candidate::find(history, scope, line).filter(|found| {
        let per_minute = 60.0 * found.rate_before;
        was_steady(history, scope, &line[..found.minutes.start], per_minute, found.weight) && found.is_abrupt()
    })?;
    Some(Anomaly {
        usual: found.rate_before,
        evidence: found.evidence(),
        ..Anomaly::new(scope, Harm::Absence, found.onset_second())
    })
}

/// Whether requests ran through the first minutes of `history`, which `line` has. Jobs, bots and load tests begin and pause while
/// other requests go on, and their end is no outage. A span stands for `weight` requests.
pub(crate) fn was_steady(
    history: &History,
    scope: &Scope,
    line: &[MinuteTotals],
    per_minute: f64,
    weight: f64,
) -> bool {
    let is_undisturbed = history.undisturbed_minutes(&history.disturbed(&scope.environment, None));
    let before = Vec::from_iter((0..line.len()).filter(|at| is_undisturbed[*at]).map(|at| line[at]));
    let length = ((2.0 * SPANS_MIN * weight / per_minute).ceil() as usize).max(3);
    let is_pause =
        |cells: &&[MinuteTotals]| MinuteTotals::sum(cells).requests < STEADY * STEADY * per_minute * length as f64;
    let ran_from_start = before
        .chunks_exact(length)
        .next()
        .is_some_and(|first| !is_pause(&first));
    let paused_minutes = before.chunks_exact(length).filter(is_pause).count() * length;
    before.len() >= BASELINE_MIN && ran_from_start && paused_minutes < PAUSES_MAX
}

impl<'a> Candidate<'a> {
    fn find(history: &'a History, scope: &Scope, line: &'a [MinuteTotals]) -> Option<Self> {
        let first = history.is_active.iter().position(|is_active| *is_active)?;
        let searched = history.end.saturating_sub(SEARCHED / SECOND)..history.arrived_until(scope).saturating_sub(LATE);
        let disturbed = history.disturbed(&scope.environment, None);
        let rates = Arc::clone(&history.ingest_rates);
        let traffic = Traffic::of_minutes(history.time_of(first) * SECOND, &line[first..], rates).without(&disturbed);
        let fall = traffic.fall(&[&Default::default()], 0, seconds_between(searched))?;
        let [_, fallen] = fall.sides;
        let [rate_before, rate_after] = fall.rates;
        let minutes = history.minute_of(fallen.start_unix_nanos / SECOND)
            ..history.minute_of((fallen.end_unix_nanos + 1) / SECOND);
        let before =
            MinuteTotals::sum(&line[minutes.start.saturating_sub((BASELINE / MINUTE) as usize)..minutes.start]);
        let after = MinuteTotals::sum(&line[minutes.clone()]);
        let heaviest = history.heaviest_since(history.time_of(minutes.start - 1), before.requests / before.spans);
        let weight = heaviest.max(after.requests / after.spans.max(1.0));
        Some(Self {
            history,
            line,
            minutes,
            rate_before,
            rate_after,
            weight,
        })
    }

    /// The log-likelihood ratio of two Poisson rates.
    fn evidence(&self) -> f64 {
        let expected = self.rate_before * self.history.seconds(self.minutes.clone()) / self.weight;
        let observed = MinuteTotals::sum(&self.line[self.minutes.clone()]).requests / self.weight;
        expected - observed + observed * (observed.max(1e-9) / expected).ln()
    }

    /// Evenings come gradually, and leave some requests.
    fn is_abrupt(&self) -> bool {
        let last = self.minutes.start.saturating_sub(BASELINE_MIN)..self.minutes.start - 1;
        let steady_spans = ABRUPT * 60.0 * self.rate_before * last.len() as f64 / self.weight;
        let was_busy = MinuteTotals::sum(&self.line[last]).requests / self.weight >= steady_spans - steady_spans.sqrt();
        was_busy || self.rate_after <= NONE * self.rate_before
    }

    /// In unix seconds, by the requests of the two minutes around the onset.
    fn onset_second(&self) -> u64 {
        let onset = self.minutes.start;
        let rate_left = self.rate_after.min(STEADY * self.rate_before);
        let seconds = (MinuteTotals::sum(&self.line[onset - 1..=onset]).requests - 120.0 * rate_left)
            / (self.rate_before - rate_left);
        let latest = if self.line[onset].spans > 0.0 { 120.0 } else { 60.0 };
        self.history.time_of(onset - 1) + seconds.clamp(0.0, latest) as u64
    }
}

/// Whether operations of the same names have gained the missing requests: the service, its namespace or its environment has a new
/// name, or another one has taken over.
pub(crate) fn has_moved(history: &History, absence: &Anomaly) -> bool {
    let names = BTreeSet::from_iter(
        history
            .operations
            .keys()
            .iter()
            .filter(|key| absence.scope.has(key))
            .map(|key| &key.name),
    );
    let baseline = history.minute_of(absence.baseline.start)..history.minute_of(absence.baseline.end);
    let after = history.minute_of(absence.since)..history.minutes();
    let seconds = history.seconds(after.clone());
    let gain = |series: &Series<'_>| {
        let expected = requests_in(series, &baseline) * seconds / (60 * history.active(baseline.clone()).max(1)) as f64;
        let observed = requests_in(series, &after);
        if observed >= 1.5 * expected + SPANS_MIN {
            observed - expected
        } else {
            0.0
        }
    };
    let namesakes = history
        .operations
        .series_where(|key| names.contains(&key.name) && !absence.scope.has(key))
        .filter(|other| {
            let (_, last_minute) = other.seen();
            last_minute as usize > after.start
        });
    namesakes.map(|series| gain(&series)).sum::<f64>() >= absence.usual * seconds / 3.0
}

fn requests_in(series: &Series<'_>, minutes: &Range<usize>) -> f64 {
    series
        .points()
        .filter(|(at, _)| minutes.contains(&(*at as usize)))
        .map(|(_, tally)| tally.weighted())
        .sum()
}
