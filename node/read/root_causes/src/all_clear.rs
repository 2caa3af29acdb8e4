//! Checks "nothing changed" and "resolved" against the counts of all requests to a service ([`comparison::all_clear`]).
//!
//! The counts are those of the reader's store, so a view is judged by its own requests. A search that selects by more than services
//! is judged by the requests in its traces. All times are unix seconds.

use std::ops::Range;
use std::sync::Arc;

use query::SearchPlan;
use serde::{Deserialize, Serialize};

use crate::anomaly::{Anomaly, Harm};
use crate::answer::{Changes, Note, NoteKind};
use crate::constants::{AGES, BASELINE};
use crate::detection::{detect, dispersion};
use crate::history::{History, KNOWN_MINUTES, MinuteTotals, RECENT, Scope};
use crate::question::Question;
use crate::search_filter::matches;
use crate::seasonality::{EarlierDays, SEASONAL};
use comparison::SECOND;
use comparison::all_clear::AllClear;
use comparison::answer::{ComparisonVerdict, Outcome};
use comparison::differences::Thresholds;
use comparison::findings::number;
use comparison::statistics::Count;
use comparison::store::Store;

/// The significance level of all services of an answer together, and of each service of an incident.
const LEVEL: f64 = 0.001;
/// Failures go on if these last minutes have them.
const PRESENT: usize = 5;
/// Few requests show nothing in those minutes, so up to this many minutes are added up.
const SUMMED_MAX: usize = 30;
/// A minute with this many failures, and a share this far above that of the median minute, is no baseline. A new service has no
/// baseline, so it has to reach both.
const OUTAGE_HITS: f64 = 10.0;
const OUTAGE_SHARE: f64 = 0.3;

/// The failures of a service in a healthy time. An incident outlasts the history, so the watch stores them.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Baseline {
    pub(crate) scope: Scope,
    pub(crate) end: u64,
    /// See [`MinuteTotals`]. 0 if the reader may not know them, and for a service that had no requests.
    spans: f64,
    hits: f64,
    dispersion: f64,
}

/// More failures than in a baseline.
struct Excess {
    baseline: Baseline,
    present: MinuteTotals,
    since: u64,
}

impl Baseline {
    /// From the whole minutes of `time` that neither an earlier incident nor an outage has disturbed; `None` if they have no
    /// request.
    fn of(history: &History, scope: &Scope, line: &[MinuteTotals], time: Range<u64>) -> Option<Self> {
        let is_undisturbed = history.undisturbed_minutes(&history.disturbed(&scope.environment, Some(&scope.service)));
        let minutes = history.whole_minutes(&time).filter(|at| is_undisturbed[*at]);
        let mut cells = Vec::from_iter(minutes.map(|at| line[at]).filter(|cell| cell.spans > 0.0));
        cells.sort_by(|a, b| a.share().total_cmp(&b.share()));
        let median = cells.get(cells.len() / 2)?.share();
        cells.retain(|cell| cell.hits < OUTAGE_HITS || cell.share() <= median + OUTAGE_SHARE);
        let MinuteTotals { spans, hits, .. } = MinuteTotals::sum(&cells);
        Some(Self {
            scope: scope.clone(),
            end: time.end,
            spans,
            hits,
            dispersion: dispersion(&cells),
        })
    }

    /// [`Baseline::of`] for a time that may lie before the `recent` history. `None` also if that time cannot be read.
    pub(crate) async fn read<S: Store>(store: &S, recent: &History, scope: &Scope, time: Range<u64>) -> Option<Self> {
        let known = Self::of(recent, scope, &recent.service_line(scope), time.clone());
        if known.is_some() || !recent.services.iter().any(|service| scope.is_of(service)) {
            return known;
        }
        let service = std::slice::from_ref(&scope.service);
        let earlier = History::earlier(store, time.clone(), service).await.ok()?;
        Self::of(&earlier, scope, &earlier.service_line(scope), time)
    }

    /// Only its service and its time, for a reader who sees a part of its requests.
    pub(crate) fn without_counts(self) -> Self {
        Self {
            scope: self.scope,
            end: self.end,
            ..Self::default()
        }
    }

    /// The same time of its service, among the requests that the reader sees and the search selects.
    async fn recounted<S: Store>(&self, store: &S, search: Option<&SearchPlan>) -> Result<Option<Self>, S::Error> {
        let time = self.end.saturating_sub(BASELINE / SECOND)..self.end;
        let history = read_earlier(store, search, time.clone(), std::slice::from_ref(&self.scope.service)).await?;
        Ok(Self::of(
            &history,
            &self.scope,
            &history.service_line(&self.scope),
            time,
        ))
    }

    fn share(&self) -> f64 {
        self.hits / self.spans.max(1.0)
    }

    /// Where failures usually come in bursts, each of them is less evidence.
    fn is_exceeded_by(&self, present: &MinuteTotals, all_clear: AllClear) -> bool {
        let count = |hits: f64, spans: f64| {
            let [hits, spans] = [hits.min(spans), spans].map(|all| (all / self.dispersion.max(1.0)).round() as usize);
            Count::unweighted(hits, spans)
        };
        all_clear.is_refuted(count(self.hits, self.spans), count(present.hits, present.spans))
    }

    /// Whether the service has failed more often since this time, and still does.
    pub(crate) fn is_still_exceeded(&self, history: &History, since: u64) -> bool {
        let all_clear = AllClear {
            errors: Thresholds::default().errors,
            level: LEVEL,
        };
        let line = history.service_line(&self.scope);
        let last = |minutes: usize| {
            MinuteTotals::sum(&line[history.minute_of(since).max(line.len().saturating_sub(minutes))..])
        };
        let present = last(PRESENT);
        self.is_exceeded_by(&present, all_clear)
            || (present.share() > self.share() && self.is_exceeded_by(&last(SUMMED_MAX), all_clear))
    }
}

impl Excess {
    fn note(&self, history: &History) -> Note {
        let Scope {
            service, environment, ..
        } = &self.baseline.scope;
        let [old, new] = [self.baseline.share(), self.present.share()].map(|share| number(100.0 * share));
        let mut message = match self.baseline.spans > 0.0 {
            true => format!("{service} fails in {new} % of its requests instead of {old} %"),
            false => format!("{service} has only begun to get requests, and fails in {new} % of them"),
        };
        if history.has_other_environments(environment) && !environment.is_empty() {
            message += &format!(" in {environment}");
        }
        Note {
            kind: NoteKind::Calls,
            service: service.clone(),
            message,
            since: self.since,
        }
    }
}

impl Question {
    /// Withdraws the verdict "same" if a service fails more often than before, unless that is seasonal. `stored` has the baselines
    /// of open incidents, which may have begun before any time that the answer has compared.
    pub(crate) async fn check_all_clear<S: Store>(
        &self,
        store: &S,
        history: Arc<History>,
        stored: Vec<Baseline>,
        thresholds: &Thresholds,
        changes: &mut Changes,
    ) -> Result<(), S::Error> {
        let detailed = self.search.as_deref().filter(|_| !self.is_by_service());
        let counted = match detailed {
            None => Arc::clone(&history),
            Some(search) => {
                if !self
                    .may_fail_in_window(store, search, &history, thresholds.errors)
                    .await?
                {
                    return Ok(());
                }
                let mut counted = History::of_traces(store, history.start..history.end, search).await?;
                counted.disturbances.clone_from(&history.disturbances);
                Arc::new(counted)
            }
        };
        let mut earlier = Arc::clone(&counted);
        if let Some(old) = self.windows().map(|windows| windows.old)
            && old.start_unix_nanos / SECOND < counted.start
        {
            let end = old.end_unix_nanos / SECOND;
            let time = (old.start_unix_nanos / SECOND).max(end.saturating_sub(RECENT))..end;
            earlier = Arc::new(read_earlier(store, detailed, time, &[]).await?);
        }
        let mut before_incidents = Vec::new();
        for baseline in stored.into_iter().filter(|_| self.ago.is_none()) {
            if detailed.is_none() && baseline.spans > 0.0 {
                before_incidents.push(baseline);
            } else if MinuteTotals::sum(&counted.service_line(&baseline.scope)).hits > 0.0 {
                before_incidents.extend(baseline.recounted(store, detailed).await?);
            }
        }
        let (question, errors) = (self.clone(), thresholds.errors);
        let checking = store.compute(move || question.excesses(&earlier, &counted, &before_incidents, errors));
        let mut excesses = checking.await?;
        if let Some(search) = self.search.as_ref().filter(|_| detailed.is_none()) {
            excesses.retain(|excess| {
                let mut own = history.services.iter().filter(|one| excess.baseline.scope.is_of(one));
                own.any(|service| matches::<S>(search, service))
            });
        }
        if excesses.is_empty() {
            return Ok(());
        }
        let seasonal = seasonal_services(store, &history, &excesses).await?;
        let is_seasonal = |excess: &Excess| seasonal.contains(&excess.baseline.scope);
        excesses.sort_by_key(|excess| (is_seasonal(excess), std::cmp::Reverse(excess.present.share().to_bits())));
        let message = excesses[0].note(&history).message;
        changes.result = match is_seasonal(&excesses[0]) {
            true => Outcome {
                verdict: ComparisonVerdict::Same,
                message: format!("nothing unusual changed; {message}{SEASONAL}"),
            },
            false => Outcome {
                verdict: ComparisonVerdict::Inconclusive,
                message: format!("{message}, but the traces show no lasting cause; see the service's errors"),
            },
        };
        changes.add_notes(excesses[1..].iter().map(|excess| {
            let mut note = excess.note(&history);
            note.message += if is_seasonal(excess) { SEASONAL } else { "" };
            note
        }));
        Ok(())
    }

    /// False if no service fails often enough in the traces of a given window, which spares the longer scan of the baselines.
    async fn may_fail_in_window<S: Store>(
        &self,
        store: &S,
        search: &SearchPlan,
        recent: &History,
        errors: f64,
    ) -> Result<bool, S::Error> {
        let Some(windows) = self.windows() else { return Ok(true) };
        let time = recent.start.max(windows.new.start_unix_nanos / SECOND)..recent.end;
        let counted = History::of_traces(store, time.clone(), search).await?;
        let checking = store.compute(move || {
            let share =
                |scope: &Scope| MinuteTotals::sum(&counted.service_line(scope)[counted.whole_minutes(&time)]).share();
            counted
                .last_minutes_of_services()
                .keys()
                .any(|scope| share(scope) >= errors.min(OUTAGE_SHARE))
        });
        checking.await
    }

    /// At most one for each service. `earlier` has the baseline of a given window.
    fn excesses(&self, earlier: &History, history: &History, stored: &[Baseline], errors: f64) -> Vec<Excess> {
        // Pairs of a baseline's time and the minutes that are compared with it.
        let periods = match self.windows() {
            Some(windows) => {
                let [old, new] = [windows.old, windows.new]
                    .map(|side| side.start_unix_nanos / SECOND..(side.end_unix_nanos + 1) / SECOND);
                vec![(old, history.whole_minutes(&new))]
            }
            None => Vec::from_iter([AGES[1], AGES[2], crate::constants::SEARCHED].map(|age| {
                let onset = history.minute_of(history.end.saturating_sub(age / SECOND));
                (history.start..history.time_of(onset), onset..history.minutes())
            })),
        };
        let scopes = Vec::from_iter(history.last_minutes_of_services().into_keys());
        let all_clear = AllClear {
            errors,
            level: LEVEL / (scopes.len() * (periods.len() + 1)).max(1) as f64,
        };
        let of_service = |scope: &Scope| {
            let line = history.service_line(scope);
            if MinuteTotals::sum(&line).hits == 0.0 {
                return None;
            }
            let earlier_line = earlier.service_line(scope);
            let own = periods.iter().filter_map(|(time, minutes)| {
                Some((Baseline::of(earlier, scope, &earlier_line, time.clone())?, minutes))
            });
            // Failures that have risen slowly, or before the baseline, have become a part of it.
            let latest = &periods[0].1;
            let first = line.iter().position(|cell| cell.spans > 0.0)?;
            let start = history.time_of(first);
            let oldest = start..history.time_of(latest.start).min(start + BASELINE / SECOND);
            let oldest = Baseline::of(history, scope, &line, oldest).filter(|_| self.ago.is_none());
            let before_incident = stored.iter().filter(|one| one.scope == *scope).cloned();
            let older = before_incident.chain(oldest).map(|baseline| (baseline, latest));
            let excess = |baseline: Baseline, minutes: &Range<usize>| Excess {
                baseline,
                present: MinuteTotals::sum(&line[minutes.clone()]),
                since: history.time_of(minutes.start),
            };
            let mut excesses = own.chain(older).map(|(baseline, minutes)| excess(baseline, minutes));
            let exceeded = excesses.find(|one| one.baseline.is_exceeded_by(&one.present, all_clear));
            exceeded.or_else(|| {
                let without_baseline = Baseline {
                    scope: scope.clone(),
                    ..Baseline::default()
                };
                let is_new = history.active(0..first) >= KNOWN_MINUTES;
                let is_outage = |one: &Excess| one.present.hits >= OUTAGE_HITS && one.present.share() >= OUTAGE_SHARE;
                Some(excess(without_baseline, latest)).filter(|one| is_new && is_outage(one))
            })
        };
        scopes.iter().filter_map(of_service).collect()
    }
}

/// The counts of a baseline's time, in the traces of a search that selects by more than services.
async fn read_earlier<S: Store>(
    store: &S,
    search: Option<&SearchPlan>,
    time: Range<u64>,
    services: &[String],
) -> Result<History, S::Error> {
    match search {
        Some(search) => History::of_traces(store, time, search).await,
        None => History::earlier(store, time, services).await,
    }
}

/// Those services of the excesses whose rises in errors are all seasonal.
async fn seasonal_services<S: Store>(
    store: &S,
    history: &Arc<History>,
    excesses: &[Excess],
) -> Result<Vec<Scope>, S::Error> {
    let mut scopes = Vec::from_iter(excesses.iter().map(|excess| excess.baseline.scope.clone()));
    let today = Arc::clone(history);
    let mut rises = store.compute(move || detect(&today)).await?;
    rises.retain(|one| one.harm == Harm::Failure && scopes.contains(&one.scope.whole_service()));
    let Some(since) = rises.iter().map(|one| one.since).min() else {
        return Ok(Vec::new());
    };
    let mut names = Vec::from_iter(scopes.iter().map(|scope| scope.service.clone()));
    names.sort();
    names.dedup();
    let days = EarlierDays::read(store, since..history.end, &names, false).await;
    let today = Arc::clone(history);
    let judging = store.compute(move || {
        scopes.retain(|scope| {
            let own: Vec<&Anomaly> = rises.iter().filter(|one| one.scope.whole_service() == *scope).collect();
            !own.is_empty() && own.iter().all(|one| days.is_seasonal(one, &today))
        });
        scopes
    });
    judging.await
}
