//! Change-point detection on counts: the operations whose requests fail, wait or stay away, and since when.
//!
//! Each minute of the last hour is tried as the onset, by a likelihood-ratio test against the time before it. The evidence is
//! divided by the baseline's overdispersion, so that an operation whose minutes always differ needs more, and the bar rises with
//! the number of operations (Bonferroni). A change also has to be large: busy operations make any difference significant.

use std::ops::Range;

use counts::{Series, Table, Tally};

use super::absence::NONE;
use super::anomaly::{Anomaly, Harm};
use super::causes::felt_millis;
use super::history::{Cell, History, Scope};
use super::traffic::{STEADY, Traffic};
use super::{BASELINE, SEARCHED, seconds_between};
use crate::{MINUTE, SECOND};

/// The log-likelihood ratio for a single operation. With independent requests, chance reaches it about once in two months.
const EVIDENCE_MIN: f64 = 9.0;
const HITS_MIN: f64 = 5.0;
/// The share of failures has to grow by this much, and the odds of any hit by this factor.
const FAILURES_MIN: f64 = 0.01;
const ODDS_MIN: f64 = 3.0;
/// The median has to double, or to grow by this factor and these milliseconds.
const SLOWER: (f64, f64) = (1.4, 250.0);
/// Quantiles that have to double, and to grow by these milliseconds.
const TAILS: [(f64, f64); 2] = [(0.95, 100.0), (0.98, 500.0)];
/// Queues exist to absorb a wait of this many milliseconds.
const LAG_MIN: f64 = 10_000.0;
/// In minutes. A young change is also tested against a short baseline, so that an earlier incident does not hide it.
const BASELINE_MIN: usize = 5;
const SHORT_BASELINE: usize = 15;
const YOUNG: usize = 8;
/// Episodes with this many healthy minutes between them are not one anomaly.
const APART: usize = 8;
/// A baseline needs this many spans.
const SPANS_MIN: f64 = 10.0;
/// An operation that has paused for this many minutes in all is a job.
const PAUSES_MAX: usize = 15;
/// A fall is abrupt if the minutes before it still had this share of the usual requests.
const ABRUPT: f64 = 0.75;
/// The spans of this many seconds may still be on their way.
const LATE: u64 = 30;
pub(super) const ANOMALIES_MAX: usize = 200;

struct Detector<'a> {
    history: &'a History,
    evidence_min: f64,
}

/// The anomalies of the last hour: those that last, and then the serious ones that are over; the most certain first.
pub(super) fn detect(history: &History) -> Vec<Anomaly> {
    let all = Vec::from_iter(history.operations.series());
    let detector = Detector {
        history,
        evidence_min: EVIDENCE_MIN + (all.len().max(1) as f64).ln(),
    };
    let mut found = Vec::new();
    for of_service in all.chunk_by(|one, next| one.key.service == next.key.service) {
        found.extend(detector.in_service(of_service));
    }
    for series in history.lags.iter().flat_map(Table::series) {
        found.extend(detector.wait(&Scope::of(series.key), Harm::Lag, &history.tallies(&series)));
    }
    found.sort_by(|a, b| b.evidence.total_cmp(&a.evidence));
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
    fn in_service(&self, operations: &[Series<'_>]) -> Vec<Anomaly> {
        let (mut found, mut falls) = (Vec::new(), Vec::new());
        let mut total = vec![Cell::default(); self.history.minutes()];
        for series in operations {
            let (scope, tallies) = (Scope::of(series.key), self.history.tallies(series));
            let line = Vec::from_iter(tallies.iter().map(|tally| Cell::of(tally, None)));
            if series.key.is_incoming() {
                total.iter_mut().zip(&line).for_each(|(total, cell)| total.add(cell));
            }
            if series.key.name.is_empty() || Cell::sum(&line).spans < SPANS_MIN + HITS_MIN {
                continue;
            }
            found.extend(self.rise(&scope, Harm::Failure, &line, FAILURES_MIN));
            found.extend(self.wait(&scope, Harm::Slowness, &tallies));
            // Requests that match no route come and go with the bots that send them.
            if series.key.is_incoming() && !conventions::is_generic_name(&series.key.name) {
                falls.extend(self.fall(&scope, &line));
            }
        }
        // Operations that are too rare to tell alone may tell together.
        let scope = Scope::of(operations[0].key).whole_service();
        if !found.iter().any(|anomaly| anomaly.harm == Harm::Failure) {
            found.extend(self.rise(&scope, Harm::Failure, &total, FAILURES_MIN));
        }
        found.extend(self.fall(&scope, &total).map_or(falls, |whole| vec![whole]));
        found
    }

    /// A quantile that has passed its limit. Limits come from the older half of the history, which a leak has not reached, and
    /// from the short baseline.
    fn wait(&self, scope: &Scope, harm: Harm, tallies: &[Tally]) -> Option<Anomaly> {
        let (first, end) = (tallies.iter().position(|tally| tally.spans > 0)?, tallies.len());
        let short = end.saturating_sub(YOUNG + SHORT_BASELINE)..end.saturating_sub(YOUNG);
        let limits = [first..first.midpoint(end), short]
            .into_iter()
            .flat_map(|usual| limits(harm, &tallies[usual]));
        let rise = |(quantile, limit): (f64, f64)| {
            let line = Vec::from_iter(tallies.iter().map(|tally| Cell::of(tally, Some(limit))));
            let anomaly = self.rise(scope, harm, &line, 1.0 - quantile)?;
            Some(Anomaly {
                limit: Some(limit),
                ..anomaly
            })
        };
        limits.filter_map(rise).max_by(|a, b| a.evidence.total_cmp(&b.evidence))
    }

    /// The likeliest onset since which the share of hits is far higher, and at least `share_min`.
    fn rise(&self, scope: &Scope, harm: Harm, line: &[Cell], share_min: f64) -> Option<Anomaly> {
        let (history, end) = (self.history, line.len());
        let (mut new, mut best) = (Cell::default(), [None::<(f64, Range<usize>)>, None]);
        for onset in (end.saturating_sub((SEARCHED / MINUTE) as usize)..end).rev() {
            new.add(&line[onset]);
            if line[onset].hits == 0.0 || new.hits < HITS_MIN || new.share() < share_min {
                continue;
            }
            let starts = [0, onset.saturating_sub(SHORT_BASELINE)];
            for (from, best) in starts
                .into_iter()
                .zip(&mut best)
                .take(1 + usize::from(end - onset <= YOUNG))
            {
                let (old, minutes) = (Cell::sum(&line[from..onset]), history.active(from..onset));
                let odds = |cell: &Cell| cell.expected_share() / (1.0 - cell.expected_share());
                // When a sampler silently drops healthy traces, or cheap requests end, the share of hits rises but not their rate.
                let usual = old.share() * old.requests / (60.0 * minutes as f64) * history.seconds(onset..end);
                let usual = usual * new.spans / new.requests;
                let is_more = new.hits >= usual + (usual / 2.0).max(4.0 * usual.sqrt());
                let is_large =
                    odds(&new) >= ODDS_MIN * odds(&old) && (is_more || (harm == Harm::Failure && new.share() > 0.9));
                if is_large && minutes >= BASELINE_MIN && old.spans >= SPANS_MIN {
                    let both = Cell::sum(&[old, new]);
                    let ratio =
                        old.likelihood(old.share()) + new.likelihood(new.share()) - both.likelihood(both.share());
                    if ratio >= best.as_ref().map_or(self.evidence_min, |(known, _)| *known) {
                        *best = Some((ratio, from..onset));
                    }
                }
            }
        }
        let anomalies = best.into_iter().flatten().map(|(ratio, baseline)| {
            let (old, dispersion) = (Cell::sum(&line[baseline.clone()]), dispersion(&line[baseline.clone()]));
            let mut anomaly = Anomaly {
                usual: old.expected_share(),
                unusual: Cell::sum(&line[baseline.end..]).expected_share(),
                dispersion,
                evidence: ratio / dispersion,
                ..Anomaly::new(scope, harm, history.time_of(baseline.end))
            };
            let (mut usual_from, since) = (baseline.start, &line[baseline.end..]);
            let episodes = anomaly.episodes(since, true).0;
            if let Some(pair) = episodes.windows(2).rfind(|pair| pair[1].start >= pair[0].end + APART) {
                let latest = Anomaly::new(scope, harm, history.time_of(baseline.end + pair[1].start));
                (anomaly.since, anomaly.baseline) = (latest.since, latest.baseline);
                anomaly.unusual = Cell::sum(&since[pair[1].start..]).expected_share();
                usual_from = baseline.end + pair[0].end;
            }
            anomaly.baseline.start = anomaly.baseline.start.max(history.time_of(usual_from));
            anomaly
        });
        // An earlier episode that is over must not stand in for one that lasts.
        let certain = anomalies.filter(|anomaly| anomaly.evidence >= self.evidence_min);
        certain.max_by_key(|anomaly| {
            (
                !anomaly.episodes(&line[history.minute_of(anomaly.since)..], true).1,
                anomaly.evidence.to_bits(),
            )
        })
    }

    fn fall(&self, scope: &Scope, line: &[Cell]) -> Option<Anomaly> {
        let history = self.history;
        let traffic = Traffic::of_minutes(history.start * SECOND, line);
        let first = history.is_active.iter().position(|is_active| *is_active)?;
        let [from, to] = [SEARCHED / SECOND, LATE].map(|age| history.end.saturating_sub(age));
        let fall = traffic.fall(&[&Default::default()], first, seconds_between(from..to))?;
        let [onset, end] = [fall.sides[1].start_unix_nanos, fall.sides[1].end_unix_nanos + 1]
            .map(|time| history.minute_of(time / SECOND));
        let (old, new) = (
            Cell::sum(&line[onset.saturating_sub((BASELINE / MINUTE) as usize)..onset]),
            Cell::sum(&line[onset..end]),
        );
        let weight = (old.requests / old.spans).max(new.requests / new.spans.max(1.0));
        let [expected, come] =
            [fall.rates[0] * history.seconds(onset..end), new.requests].map(|requests| requests / weight);
        let evidence = expected - come + come * (come.max(1e-9) / expected).ln();

        // Jobs, bots and load tests begin and pause while other requests go on, and their end is no outage.
        let per_minute = 60.0 * fall.rates[0];
        let before = Vec::from_iter((0..onset).filter(|at| history.is_active[*at]).map(|at| line[at]));
        let length = ((2.0 * SPANS_MIN * weight / per_minute).ceil() as usize).max(3);
        let is_pause = |cells: &[Cell]| Cell::sum(cells).requests < STEADY * STEADY * per_minute * length as f64;
        let pauses = Vec::from_iter(before.chunks_exact(length).map(is_pause));
        let is_job = *pauses.first()? || pauses.iter().filter(|is_pause| **is_pause).count() * length >= PAUSES_MAX;

        // Evenings come gradually, and leave some requests.
        let last = onset.saturating_sub(BASELINE_MIN)..onset - 1;
        let steady = ABRUPT * per_minute * last.len() as f64 / weight;
        let is_abrupt =
            Cell::sum(&line[last]).requests / weight >= steady - steady.sqrt() || fall.rates[1] <= NONE * fall.rates[0];

        // The requests of the two minutes around the onset tell its second.
        let left = fall.rates[1].min(STEADY * fall.rates[0]);
        let seconds = (Cell::sum(&line[onset - 1..=onset]).requests - 120.0 * left) / (fall.rates[0] - left);
        let since =
            history.time_of(onset - 1) + seconds.clamp(0.0, if line[onset].spans > 0.0 { 120.0 } else { 60.0 }) as u64;
        (evidence >= self.evidence_min && before.len() >= BASELINE_MIN && is_abrupt && !is_job).then(|| Anomaly {
            usual: fall.rates[0],
            evidence,
            ..Anomaly::new(scope, Harm::Absence, since)
        })
    }
}

/// Quantiles, each with the milliseconds that it must not reach.
fn limits(harm: Harm, usual: &[Tally]) -> Vec<(f64, f64)> {
    // One slot for each bucket is several times quicker than merging the minutes.
    let (mut all, mut weights) = (Tally::default(), Vec::new());
    for tally in usual {
        (all.spans, all.weight) = (
            all.spans.saturating_add(tally.spans),
            all.weight.saturating_add(tally.weight),
        );
        for &(bucket, weight) in &tally.histogram {
            let bucket = usize::from(bucket);
            if weights.len() <= bucket {
                weights.resize(bucket + 1, 0);
            }
            weights[bucket] = weight.saturating_add(weights[bucket]);
        }
    }
    all.histogram = (0..).zip(weights).filter(|(_, weight)| *weight > 0).collect();
    let limit = |(quantile, added): (f64, f64)| {
        // Too few requests say nothing about a tail.
        let millis = all
            .quantile_nanos(quantile)
            .filter(|_| all.spans as f64 * (1.0 - quantile) >= 2.0)?
            / 1e6;
        let limit = match harm {
            Harm::Lag => millis + millis.max(LAG_MIN),
            _ if added > 0.0 => millis + millis.max(added),
            _ => (millis + millis.max(felt_millis(millis))).min((millis * SLOWER.0).max(millis + SLOWER.1)),
        };
        Some((quantile, limit))
    };
    [(0.5, 0.0)].into_iter().chain(TAILS).filter_map(limit).collect()
}

/// Pearson's factor by which the hits of these minutes vary more than independent ones; at least 1. The worst tenth of the minutes
/// is left out, so that a blip does not hide the outage that follows it.
fn dispersion(line: &[Cell]) -> f64 {
    let mut cells = Vec::from_iter(line.iter().copied().filter(|cell| cell.spans > 0.0));
    cells.sort_by(|a, b| a.share().total_cmp(&b.share()));
    cells.truncate(cells.len() * 9 / 10);
    let share = Cell::sum(&cells).expected_share();
    let squares = cells
        .iter()
        .map(|cell| (cell.hits - cell.spans * share).powi(2) / (cell.spans * share * (1.0 - share)));
    (squares.sum::<f64>() / cells.len().max(1) as f64).max(1.0)
}

/// Whether operations of the same names have gained the missing requests: the service, its namespace or its environment has a new
/// name, or another one has taken over.
fn has_moved(history: &History, absence: &Anomaly) -> bool {
    let (own, others): (Vec<_>, Vec<_>) = history
        .operations
        .series()
        .partition(|series| absence.scope.has(series.key));
    let [from, to, onset] =
        [absence.baseline.start, absence.baseline.end, absence.since].map(|time| history.minute_of(time));
    let seconds = history.seconds(onset..history.minutes());
    let gain = |series: &Series<'_>| {
        let (mut old, mut new) = (0.0, 0.0);
        for (at, tally) in series.points() {
            old += if (from..to).contains(&(at as usize)) {
                tally.weighted()
            } else {
                0.0
            };
            new += if at as usize >= onset { tally.weighted() } else { 0.0 };
        }
        let expected = old * seconds / (60 * history.active(from..to).max(1)) as f64;
        if new >= 1.5 * expected + SPANS_MIN {
            new - expected
        } else {
            0.0
        }
    };
    let namesakes = others
        .iter()
        .filter(|other| other.seen().1 as usize > onset)
        .filter(|other| own.iter().any(|series| series.key.name == other.key.name));
    namesakes.map(gain).sum::<f64>() >= absence.usual * seconds / 3.0
}
