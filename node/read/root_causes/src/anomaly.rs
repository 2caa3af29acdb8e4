//! An anomaly is the harm to one operation, as counts show it. It keeps the limit and the usual share with which it was found, so
//! it can be followed for a day without becoming its own baseline. All times are unix seconds.

use std::ops::Range;

use counts::LONG_NANOS;
use serde::{Deserialize, Serialize};

use crate::constants::{BASELINE, STEADY, TOGETHER};
use crate::history::{History, MinuteTotals, Scope};
use comparison::SECOND;
use comparison::answer::Kind;

/// The log-likelihood ratios at which an episode begins and ends.
const RELAPSED: f64 = 7.0;
const RECOVERED: f64 = 7.0;
/// As with burn rates, great harm counts sooner: when it amounts to this many seconds in which every request fails, or is slow.
const OUTAGE_SECONDS: [f64; 2] = [40.0, 90.0];
/// Any other harm has to last this long. Cold starts, failovers and pauses are over sooner.
const LASTED: u64 = 210;
/// Spans that have not come for this long are no longer taken for late.
pub(crate) const SILENT: u64 = 240;
/// The newest minute lacks the requests that are still running, so a recovery is believed only after this time.
const SETTLED: u64 = 90;
/// An operation without requests for this long is no longer harmed.
const UNUSED: u64 = 30 * 60;
/// A slow one is no longer slow after this time, if so many of its requests have stayed away.
const SLOW_UNUSED: u64 = 10 * 60;
const UNUSED_SPANS: f64 = 10.0;
/// The present harm is that of this many minutes.
const PRESENT: usize = 5;

/// The way in which requests are affected.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Harm {
    #[default]
    Failure,
    Slowness,
    /// Messages wait for their consumer.
    Lag,
    /// Requests stay away.
    Absence,
}

impl Harm {
    pub fn kind(self) -> Kind {
        match self {
            Self::Failure => Kind::Errors,
            Self::Slowness | Self::Lag => Kind::Time,
            Self::Absence => Kind::Calls,
        }
    }

    pub fn title(self, service: &str) -> String {
        match self {
            Self::Failure => format!("Errors in {service}"),
            Self::Slowness => format!("High latency in {service}"),
            Self::Lag => format!("Backlog at {service}"),
            Self::Absence => format!("Traffic drop at {service}"),
        }
    }
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Anomaly {
    pub(crate) scope: Scope,
    pub(crate) harm: Harm,
    /// The milliseconds from which a request or a wait is a hit.
    pub(crate) limit: Option<f64>,
    /// The expected shares of hits before and after the onset, which are never 0 or 1. For an absence `usual` is in requests per
    /// second.
    pub(crate) usual: f64,
    pub(crate) unusual: f64,
    pub(crate) measured: Shares,
    pub(crate) dispersion: f64,
    pub(crate) evidence: f64,
    /// The time whose traces are the usual ones.
    pub(crate) baseline: Range<u64>,
    pub(crate) since: u64,
    /// The end of the last harmed minute.
    pub(crate) seen: u64,
    pub(crate) is_over: bool,
    /// Whether it has done enough harm to be a cause.
    pub(crate) is_serious: bool,
    /// Whether it is a far worse stage of another anomaly.
    pub(crate) is_escalation: bool,
    /// The share of its requests that other anomalies of its incident count too.
    pub(crate) repeated: f64,
    /// When its traces were read for an alert.
    pub(crate) diagnosed: u64,
    /// Per second, at present: the additional hits, all requests, and their spans.
    pub(crate) hit_rate: f64,
    pub(crate) request_rate: f64,
    pub(crate) span_rate: f64,
    /// The mean duration of the present hits.
    pub(crate) hit_millis: f64,
}

/// The shares of hits as they were counted. Messages quote only these.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Shares {
    /// `None` if the baseline has no request.
    pub(crate) before: Option<f64>,
    /// Without the first and the last minute, which are partly healthy.
    pub(crate) during: f64,
    pub(crate) present: f64,
}

/// The runs of minutes that have an anomaly.
pub(crate) struct Episodes {
    pub(crate) minutes: Vec<Range<usize>>,
    /// Whether the last run has ended.
    pub(crate) is_over: bool,
}

impl Anomaly {
    pub(crate) fn new(scope: &Scope, harm: Harm, since: u64) -> Self {
        // The minute before the onset may hold its first seconds.
        let end = since.saturating_sub(60);
        Self {
            scope: scope.clone(),
            harm,
            dispersion: 1.0,
            baseline: end.saturating_sub(BASELINE / SECOND)..end,
            since,
            seen: since,
            ..Self::default()
        }
    }

    /// The part of an amount of its requests that only it counts.
    pub(crate) fn distinct(&self, amount: f64) -> f64 {
        amount * (1.0 - self.repeated)
    }

    /// Whether `other` tells nothing new beside this one.
    pub(crate) fn includes(&self, other: &Self) -> bool {
        let is_part = self.harm == Harm::Absence && self.scope == other.scope.whole_service();
        let is_sum = self.harm == Harm::Failure && self.scope.whole_service() == other.scope;
        self.harm == other.harm && (self.scope == other.scope || is_part || is_sum)
    }

    /// Whether both are the same harm to one service from about the same time on. They would share an incident whatever their traces show.
    pub(crate) fn goes_with(&self, other: &Self) -> bool {
        self.harm == other.harm
            && self.harm != Harm::Absence
            && !self.is_escalation
            && !other.is_over
            && self.since.abs_diff(other.since) <= TOGETHER
            && self.scope.whole_service() == other.scope.whole_service()
    }

    pub(crate) fn lasts(&self, now: u64) -> bool {
        !self.is_over || (self.harm != Harm::Absence && now < self.seen + SETTLED)
    }

    /// Its hits by minute; `None` for a lag if the history has none.
    pub(crate) fn line(&self, history: &History) -> Option<Vec<MinuteTotals>> {
        self.line_at(history, self.limit)
    }

    /// The same for another limit.
    pub(crate) fn line_at(&self, history: &History, limit: Option<f64>) -> Option<Vec<MinuteTotals>> {
        let table = if self.harm == Harm::Lag {
            history.lags.as_ref()?
        } else {
            &history.operations
        };
        Some(history.scope_line(table, &self.scope, limit))
    }

    /// The episodes in minutes that begin with its onset.
    pub(crate) fn course(&self, line: &[MinuteTotals]) -> Episodes {
        self.episodes(line, true)
    }

    /// Whether its last episode is over. Minutes whose hits are still running cannot show that.
    pub(crate) fn has_ended(&self, history: &History, line: &[MinuteTotals]) -> bool {
        let onset = history.minute_of(self.since);
        [self.finished_minutes(history, line), history.minutes()]
            .into_iter()
            .all(|end| self.course(&line[onset..end]).is_over)
    }

    /// The minutes of `line` whose hits have had the time to end. Waits are counted when they end, and missing requests never do.
    fn finished_minutes(&self, history: &History, line: &[MinuteTotals]) -> usize {
        let onset = history.minute_of(self.since);
        let seconds = (MinuteTotals::sum(&line[onset..]).hit_millis() / 1e3) as u64;
        match matches!(self.harm, Harm::Failure | Harm::Slowness) && seconds >= LONG_NANOS / SECOND {
            true => history.minute_of(history.end.saturating_sub(seconds).max(self.since + 60)),
            false => history.minutes(),
        }
    }

    /// Whether it has had a hit in the latest minutes that can have one.
    pub(crate) fn is_present(&self, now: u64) -> bool {
        let running_seconds = if self.harm == Harm::Lag {
            0
        } else {
            (self.hit_millis / 1e3) as u64
        };
        !self.is_over && now < self.seen + running_seconds + SETTLED
    }

    /// The episodes in minutes that begin healthy.
    pub(crate) fn later_episodes(&self, line: &[MinuteTotals]) -> Vec<Range<usize>> {
        self.episodes(line, false).minutes
    }

    /// Uses a cumulative sum (CUSUM) in each direction. Minutes without requests change nothing.
    fn episodes(&self, line: &[MinuteTotals], begins_harmed: bool) -> Episodes {
        let harmed = self.usual + 0.75 * (self.unusual - self.usual);
        let ratio =
            |cell: &MinuteTotals, share| (cell.likelihood(share) - cell.likelihood(self.usual)) / self.dispersion;
        let mut episodes = Vec::from_iter(begins_harmed.then_some(0..0));
        let (mut is_harmed, mut sum, mut from) = (begins_harmed, 0.0, 0);
        for (at, cell) in line.iter().enumerate().filter(|(_, cell)| cell.spans > 0.0) {
            from = if sum == 0.0 { at } else { from };
            // An outage of which a tenth is left has not ended.
            let milder = ratio(cell, harmed.min(3.0 * self.usual + 0.03));
            sum += if milder > RELAPSED { milder } else { ratio(cell, harmed) };
            match episodes.last_mut().filter(|_| is_harmed) {
                Some(episode) if sum >= 0.0 => (episode.end, sum) = (at + 1, 0.0),
                Some(_) if sum < -RECOVERED => (is_harmed, sum) = (false, 0.0),
                Some(_) => {}
                None if sum > RELAPSED => {
                    episodes.push(from..at + 1);
                    (is_harmed, sum) = (true, 0.0);
                }
                None => sum = sum.max(0.0),
            }
        }
        Episodes {
            minutes: episodes,
            is_over: !is_harmed,
        }
    }

    /// Brings its course and its present harm up to the end of `history`.
    pub(crate) fn follow(&mut self, history: &History) {
        let Some(line) = self.line(history) else { return };
        let onset = history.minute_of(self.since);
        let end = self.finished_minutes(history, &line);
        let present = end.saturating_sub(PRESENT).max(onset + usize::from(onset + 2 < end))..end;
        let seconds = history.seconds(present.clone());
        let counted = history.scope_line(&history.operations, &self.scope, None);
        let MinuteTotals { requests, spans, .. } = MinuteTotals::sum(&counted[present.clone()]);
        if self.harm == Harm::Absence {
            let has_returned = |from: usize| {
                let come = MinuteTotals::sum(&line[from..]);
                come.spans >= 10.0 && come.requests >= 1.5 * STEADY * self.usual * history.seconds(from..end)
            };
            if !self.is_over {
                self.is_over = (onset + 1..end).any(has_returned);
                self.seen = match self.is_over {
                    true => self.time_of_return(history, &line),
                    false => history.end,
                };
            }
            self.is_serious = self.seen >= self.since + SILENT;
            (self.hit_rate, self.request_rate) = ((self.usual - requests / seconds).max(0.0), self.usual);
            self.span_rate = self
                .span_rate
                .max(MinuteTotals::sum(&line[..onset]).spans / history.seconds(0..onset));
            return;
        }
        (self.request_rate, self.span_rate) = (requests / seconds, spans / seconds);
        let present = MinuteTotals::sum(&line[present]);
        self.hit_millis = present.hit_millis();
        self.hit_rate = (present.share() - self.usual).max(0.0) * self.request_rate;
        let course = self.course(&line[onset..]);
        let harmed = &line[onset..onset + course.minutes.last().map_or(0, |episode| episode.end)];
        // After a long stop or a restore, the history may begin after its last harm.
        if !harmed.is_empty() {
            self.seen = history.time_of(onset + harmed.len());
        }
        let unharmed = history.time_of(end).saturating_sub(self.seen);
        let missing = MinuteTotals::sum(harmed).spans * unharmed as f64 / history.seconds(onset..onset + harmed.len());
        let has_left = self.harm == Harm::Slowness && unharmed >= SLOW_UNUSED && missing >= UNUSED_SPANS;
        self.is_over = self.has_ended(history, &line) || unharmed >= UNUSED || (has_left && self.is_unused(history));
        let inner = harmed.get(1..harmed.len().saturating_sub(usize::from(self.is_over)));
        let inner = inner.map(MinuteTotals::sum).filter(|inner| inner.spans > 0.0);
        self.measured = Shares {
            before: self.share_in_baseline(history, &line),
            during: inner.unwrap_or_else(|| MinuteTotals::sum(harmed)).share(),
            present: present.share(),
        };

        let excess = |cells: &[MinuteTotals]| (MinuteTotals::sum(cells).share() - self.usual).max(0.0);
        let outage = |at: usize| excess(&line[at..=at]) * history.seconds(at..at + 1);
        // Small excesses must not add up to an outage, since chance gives every other minute one.
        let outage: f64 = (onset..onset + harmed.len()).rev().take(PRESENT).map(outage).sum();
        let is_severe = self.harm != Harm::Lag && outage >= OUTAGE_SECONDS[usize::from(self.harm != Harm::Failure)];
        let third = |part: usize| &harmed[(harmed.len() * part).div_ceil(3)..(harmed.len() * (part + 1)).div_ceil(3)];
        let is_lasting =
            self.seen >= self.since + LASTED && (0..3).all(|part| excess(third(part)) > excess(harmed) / 4.0);
        self.is_serious |= (is_severe && self.seen >= self.since + SETTLED) || is_lasting;
    }

    /// Whether its operation has had no requests for a while, and none that would show a recovery.
    pub(crate) fn is_unused(&self, history: &History) -> bool {
        let counted = history.scope_line(&history.operations, &self.scope, None);
        // The minute after the last harm may have a few healthy requests by chance.
        self.harm != Harm::Absence
            && history.end >= self.seen + SLOW_UNUSED
            && MinuteTotals::sum(&counted[history.minute_of(self.seen + 60)..]).spans == 0.0
    }

    fn share_in_baseline(&self, history: &History, line: &[MinuteTotals]) -> Option<f64> {
        let disturbed = history.disturbed(&self.scope.environment, Some(&self.scope.service));
        let is_undisturbed = history.undisturbed_minutes(&disturbed);
        let minutes = history.minute_of(self.baseline.start)..history.minute_of(self.baseline.end);
        let cells = minutes.filter(|at| is_undisturbed[*at]).map(|at| line[at]);
        let baseline = MinuteTotals::sum(&Vec::from_iter(cells));
        (baseline.spans > 0.0).then(|| baseline.share())
    }

    /// The second at which the requests of an absence came back, by those of the two minutes around it.
    fn time_of_return(&self, history: &History, line: &[MinuteTotals]) -> u64 {
        let onset = history.minute_of(self.since);
        let served_seconds =
            |minute: usize| (line[minute].requests / self.usual).min(history.seconds(minute..minute + 1));
        let mut lack = 0.0;
        let lacks = (onset + 1..history.minutes()).map(|minute| {
            let before = lack;
            lack += history.seconds(minute..minute + 1) / 2.0 - served_seconds(minute);
            (minute, before)
        });
        match lacks.max_by(|a, b| a.1.total_cmp(&b.1)) {
            Some((minute, _)) => {
                let served = served_seconds(minute - 1) + served_seconds(minute);
                history
                    .time_of(minute + 1)
                    .saturating_sub(served as u64)
                    .max(self.since)
            }
            None => self.seen,
        }
    }

    /// The same harm, if it has come back since `after`.
    pub(crate) fn relapse(&self, history: &History, after: u64) -> Option<Self> {
        let (line, from) = (
            self.line(history).filter(|_| self.harm != Harm::Absence)?,
            history.minute_of(after),
        );
        let episode = self.later_episodes(&line[from..]).pop()?;
        let mut relapse = Self {
            since: history.time_of(from + episode.start),
            is_serious: false,
            is_escalation: false,
            ..self.clone()
        };
        relapse.follow(history);
        (relapse.lasts(history.end) && MinuteTotals::sum(&line[from..][episode]).hits >= 5.0).then_some(relapse)
    }

    /// A sudden step to far more hits than in its worst minute so far, or to hits three times as slow. A leak has no such step.
    pub(crate) fn escalation(&self, history: &History) -> Option<Self> {
        let line = self
            .line(history)
            .filter(|_| matches!(self.harm, Harm::Failure | Harm::Slowness))?;
        let (first, end) = (history.minute_of(self.since), history.minutes());
        let earliest = (history.minute_of(self.diagnosed) + 1)
            .max(first + 3)
            .max(end.saturating_sub(PRESENT + 1));
        (earliest..end - 1).find_map(|onset| {
            // The minute of the step belongs to neither side.
            let before = first..onset - 1;
            let worst = |line: &[MinuteTotals], of: fn(&MinuteTotals) -> f64| {
                line[before.clone()].iter().map(of).fold(0.0, f64::max)
            };
            let slower = self
                .limit
                .map(|limit| Some(3.0 * worst(&line, MinuteTotals::hit_millis).max(limit)));
            [self.limit].into_iter().chain(slower).find_map(|limit| {
                let mut worse = Self {
                    limit,
                    is_escalation: true,
                    ..Self::new(&self.scope, self.harm, history.time_of(onset))
                };
                let line = worse.line(history)?;
                let (peak, new) = (worst(&line, MinuteTotals::share), MinuteTotals::sum(&line[onset..]));
                let bar = peak + (3.0 * peak).clamp(0.15, 0.4);
                (new.hits >= 15.0 && line[onset].share().min(new.share()) >= bar).then(|| {
                    (worse.usual, worse.unusual) = (
                        MinuteTotals::sum(&line[before.clone()]).expected_share(),
                        new.expected_share(),
                    );
                    worse.evidence = new.likelihood(worse.unusual) - new.likelihood(worse.usual);
                    worse.follow(history);
                    worse
                })
            })
        })
    }
}
