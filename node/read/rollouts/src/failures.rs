//! Checks a rollout's all-clear against the failures of all its requests ([`comparison::all_clear`]). Pure.
//!
//! The tests of single facts need the same operation on both sides, and a difference on several pods. This check needs neither. It
//! judges each operation and the whole service, and compares an operation that the old pods lack with all their requests.

use std::collections::{BTreeMap, BTreeSet};

use comparison::all_clear::{AllClear, chance};
use comparison::answer::{Finding, Kind, Sides, rounded};
use comparison::conditions::{all_of, operation_is, service_is};
use comparison::differences::{CONCURRENT_LEVEL, NEW_MIN, OLD_MIN, Rules, SLICE, SLICES_MIN};
use comparison::facts::{Fact, Measure, Operation, Request, Requests};
use comparison::findings::{number, short};
use comparison::statistics::Count;
use comparison::table::Period;

/// The tests of single facts have spent the significance level. So an excess that reaches it withholds the pass, and only one that is
/// this many times less likely to be chance fails the rollout.
const FAILING_ODDS: f64 = 50.0;

/// The failures of both sides.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Failures {
    /// Of the old pods, before the rollout and during it.
    pub(crate) before: Count,
    pub(crate) concurrent: Count,
    pub(crate) new: Count,
}

impl Failures {
    /// The old requests against which the new ones refute the all-clear, if they do. Old pods that have recovered are no excuse,
    /// and those that have begun to fail are the baseline.
    pub(crate) fn refuting_baseline(self, all_clear: AllClear) -> Option<Count> {
        if all_clear.is_refuted(self.concurrent, self.new) {
            return Some(self.concurrent);
        }
        let old = self.before.merged(self.concurrent);
        (!self.has_drifted() && all_clear.is_refuted(old, self.new)).then_some(old)
    }

    fn has_drifted(self) -> bool {
        chance(self.before, self.concurrent) <= CONCURRENT_LEVEL
    }

    /// All old requests, or only the concurrent ones if the old pods have become worse too.
    pub(crate) fn baseline(self) -> Count {
        match self.has_drifted() {
            true => self.concurrent,
            false => self.before.merged(self.concurrent),
        }
    }
}

/// More failed or slow requests on the new pods than on the old ones.
pub(crate) struct Excess {
    /// It does not fail the rollout if a changed mix of operations explains it, if it is ignored, or if there is a doubt.
    pub(crate) finding: Finding,
    /// Why the release may not be the reason. The rollout then neither passes nor fails.
    pub(crate) doubt: Option<&'static str>,
}

#[derive(Clone, Copy)]
pub(crate) struct Row<'a> {
    pub(crate) request: &'a Request,
    pub(crate) period: Period,
    /// Whether it has a failure that the user has not ignored. For [`crate::tails`], whether it is slow.
    pub(crate) is_hit: bool,
}

impl Row<'_> {
    pub(crate) fn is_new(&self) -> bool {
        matches!(self.period, Period::NewEarly | Period::NewLate)
    }
}

/// A sample, with the findings that the tests of single facts have made in it.
pub(crate) struct Check<'a> {
    pub(crate) requests: &'a Requests,
    pub(crate) findings: &'a [Finding],
    pub(crate) rules: &'a Rules<'a>,
    pub(crate) service: &'a str,
}

impl<'a> Check<'a> {
    /// The most serious excess; `None` if the all-clear holds.
    pub(crate) fn run(&self, period: impl Fn(&Request) -> Option<Period>) -> Option<Excess> {
        let row = |request: &'a Request| {
            Some(Row {
                request,
                period: period(request)?,
                is_hit: self.requests.value_of(request, Measure::Failed).is_some() && !self.is_ignored(request),
            })
        };
        let all = Vec::from_iter(self.requests.rows.iter().filter_map(row));
        let mut operations = BTreeMap::<&Operation, Vec<Row<'_>>>::new();
        let mut names = BTreeMap::<&str, Vec<Row<'_>>>::new();
        for row in &all {
            let operation = self.requests.operation_of(row.request);
            operations.entry(operation).or_default().push(*row);
            names.entry(&operation.name).or_default().push(*row);
        }
        let tests = 1 + operations.values().filter(|rows| rows.len() >= NEW_MIN).count();
        let all_clear = AllClear {
            errors: self.rules.thresholds.errors,
            level: self.rules.level / tests as f64,
        };
        let whole = failures(&all);
        let (mut found, mut expected) = (Vec::new(), 0.0);
        for (operation, rows) in &operations {
            let own = failures(rows);
            let is_known = rows.iter().filter(|row| !row.is_new()).count() >= OLD_MIN;
            let mut compared = Failures {
                new: own.new,
                ..if is_known { own } else { whole }
            };
            let mut old_rows = if is_known { rows } else { &all };
            if !is_known && own.new.hits > 0 && may_have_always_failed(failures(&names[&*operation.name]), own.new) {
                old_rows = &names[&*operation.name];
                compared = Failures {
                    new: own.new,
                    ..failures(old_rows)
                };
            }
            expected += compared.baseline().share() * own.new.weight();
            // Brief trouble of one operation counts only if it shows in the whole service.
            if let Some(baseline) = compared
                .refuting_baseline(all_clear)
                .filter(|baseline| is_lasting(rows, *baseline))
            {
                found.push(self.excess(Some(operation), [old_rows, rows], compared, baseline, all_clear));
            }
        }
        if let Some(baseline) = whole.refuting_baseline(all_clear) {
            let mut excess = self.excess(None, [&all, &all], whole, baseline, all_clear);
            // The failures that the old pods would have with the new pods' mix of operations.
            let standardised = (expected / whole.new.weight() * baseline.of as f64).round() as usize;
            let is_mix = expected / whole.new.weight() > baseline.share() + all_clear.errors / 2.0;
            if is_mix && !all_clear.is_refuted(Count::unweighted(standardised.min(baseline.of), baseline.of), whole.new)
            {
                excess.finding.message +=
                    ", because the new pods get more of the requests that also fail on the old ones";
                (excess.finding.fails, excess.doubt) = (false, None);
            }
            found.push(excess);
        }
        found.into_iter().min_by_key(|excess| {
            let Finding { fails, operation, .. } = &excess.finding;
            (!fails, excess.doubt.is_none(), operation.is_empty())
        })
    }

    /// Whether `ignore` names the operation of a failed request, or each of its errors.
    fn is_ignored(&self, request: &Request) -> bool {
        let thresholds = self.rules.thresholds;
        if thresholds.ignore.is_empty() {
            return false;
        }
        let operation = self.requests.operation_of(request);
        let has_ignored_finding = |fact: &Fact| {
            self.findings.iter().any(|finding| {
                (finding.kind, finding.fails) == (Kind::Errors, false)
                    && finding.operation == operation.name
                    && [&finding.what, &finding.detail] == [fact.name(), fact.detail()]
            })
        };
        let errors = Vec::from_iter(self.requests.facts_of(request, Measure::Error));
        let is_named = |fact: &Fact| thresholds.ignores(&[fact.name(), fact.detail()]) || has_ignored_finding(fact);
        thresholds.ignores(&[&operation.name])
            || has_ignored_finding(&Fact::Failed)
            || (!errors.is_empty() && errors.iter().all(|(fact, _)| is_named(fact)))
    }

    /// `operation` is `None` for the whole service. The old requests are taken from `old_rows`, and the new ones from `rows`.
    fn excess(
        &self,
        operation: Option<&Operation>,
        [old_rows, rows]: [&[Row<'_>]; 2],
        compared: Failures,
        baseline: Count,
        all_clear: AllClear,
    ) -> Excess {
        let new = Vec::from_iter(rows.iter().copied().filter(Row::is_new));
        let is_concurrent = baseline == compared.concurrent;
        let is_baseline = |row: &Row<'_>| !row.is_new() && !(is_concurrent && matches!(row.period, Period::Before));
        let old = Vec::from_iter(old_rows.iter().copied().filter(is_baseline));
        let (error, example) = self.commonest_error(&new);
        let name = operation.map_or("", |operation| &operation.name);
        let [old_share, new_share] = [baseline, compared.new].map(Count::share);
        let [old_percent, new_percent] = [old_share, new_share].map(|share| number(100.0 * share));
        let is_of_others = old
            .iter()
            .any(|row| self.requests.operation_of(row.request).name != name);
        let mut message = match operation {
            None => format!("{new_percent} % of all requests fail instead of {old_percent} %"),
            Some(_) if is_of_others => format!(
                "{}: fails in {new_percent} % of requests, against {old_percent} % of all requests to the old pods",
                short(name)
            ),
            Some(_) => format!(
                "{}: fails in {new_percent} % of requests instead of {old_percent} %",
                short(name)
            ),
        };
        if !error.is_empty() {
            message += &format!(": {error}");
        }
        let may_fail_too = self.rules.together
            && compared.concurrent.of > 0
            && chance(compared.concurrent, compared.new) > CONCURRENT_LEVEL;
        // A burst and a few of the usual failures must not add up to a lasting excess.
        let may_be_chance = chance(baseline, compared.new) * FAILING_ODDS > all_clear.level
            || chance(baseline, failures(&outside_worst_slices(&new)).new) > all_clear.level;
        let doubts = [
            (may_fail_too, crate::verdict::OLD_PODS_MAY_TOO),
            (
                !is_lasting(&new, baseline),
                "they failed within a few seconds; wait for more requests, or name the error in ignore",
            ),
            (
                is_on_one_pod(&new, old_share + self.rules.thresholds.errors / 2.0),
                "only one of the new pods fails; check that pod and its machine",
            ),
            (may_be_chance, crate::verdict::MAY_BE_CHANCE),
        ];
        let is_ignored = self.rules.thresholds.ignores(&[&message]);
        let doubt = doubts.into_iter().find(|(applies, _)| *applies && !is_ignored);
        let usual = old.iter().filter(|row| !row.is_hit).map(|row| row.request.trace).min();
        let finding = Finding {
            kind: Kind::Errors,
            fails: doubt.is_none() && !is_ignored,
            message,
            operation: name.to_owned(),
            caller: operation.map(|operation| operation.caller.clone()).unwrap_or_default(),
            service: self.service.to_owned(),
            what: String::new(),
            detail: error.to_owned(),
            old: rounded(old_share),
            new: rounded(new_share),
            times: (old_share > 0.0).then(|| rounded(new_share / old_share)),
            confidence: rounded((1.0 - chance(baseline, compared.new) * 0.01 / self.rules.level).min(0.9999)),
            filter: all_of([
                service_is(self.service),
                operation_is(name),
                Some("span:failed = true".to_owned()),
            ]),
            requests: Sides {
                old: self.stored(&old),
                new: self.stored(&new),
            },
            traces: Sides {
                old: usual.map(|trace| trace.to_string()).unwrap_or_default(),
                new: example,
            },
            effects: Vec::new(),
            clue: None,
        };
        Excess {
            finding,
            doubt: doubt.map(|(_, reason)| reason),
        }
    }

    /// The error's text, and a trace that has it.
    fn commonest_error(&self, rows: &[Row<'_>]) -> (&'a str, String) {
        let mut traces = BTreeMap::<&str, BTreeSet<_>>::new();
        for row in rows.iter().filter(|row| row.is_hit) {
            let errors = self.requests.values_of(row.request).iter();
            let facts = errors.map(|(fact, _)| &self.requests.facts[*fact]);
            let error = facts.filter(|fact| fact.measure() == Measure::Error).min();
            traces
                .entry(error.map_or("", Fact::detail))
                .or_default()
                .insert(row.request.trace);
        }
        let commonest = traces.into_iter().max_by_key(|(_, traces)| traces.len());
        commonest
            .and_then(|(error, traces)| Some((error, traces.first()?.to_string())))
            .unwrap_or_default()
    }

    /// The stored requests that have failed, and all of them.
    pub(crate) fn stored(&self, rows: &[Row<'_>]) -> [usize; 2] {
        let count = |row: &Row<'_>| self.requests.value_of(row.request, Measure::Weight).unwrap_or(1.0) as usize;
        [
            rows.iter().filter(|row| row.is_hit).map(count).sum(),
            rows.iter().map(count).sum(),
        ]
    }
}

/// The requests of one trace often fail together, so its failures are added as one, and so are its other requests.
pub(crate) fn failures(rows: &[Row<'_>]) -> Failures {
    let mut counts = [Count::default(); 3];
    for trace in rows.chunk_by(|one, next| one.request.trace == next.request.trace) {
        let mut weights = [[0.0; 2]; 3];
        for row in trace {
            let part = match row.period {
                Period::Before => 0,
                Period::OldEarly | Period::OldLate => 1,
                Period::NewEarly | Period::NewLate => 2,
            };
            weights[part][usize::from(row.is_hit)] += row.request.sampling_weight;
        }
        for (count, [succeeded, failed]) in counts.iter_mut().zip(weights) {
            for (is_hit, weight) in [(false, succeeded), (true, failed)] {
                if weight > 0.0 {
                    count.add_weighted(is_hit, weight);
                }
            }
        }
    }
    let [before, concurrent, new] = counts;
    Failures {
        before,
        concurrent,
        new,
    }
}

/// Whether the old pods' few requests to an operation of this name leave it open that they fail as often.
fn may_have_always_failed(namesakes: Failures, new: Count) -> bool {
    let old = namesakes.before.merged(namesakes.concurrent);
    let lenient = AllClear {
        errors: 0.0,
        level: CONCURRENT_LEVEL,
    };
    old.hits > 0 && Failures { new, ..namesakes }.refuting_baseline(lenient).is_none()
}

/// The new requests outside the few slices of time with the most hits, which one client's brief trouble may fill.
fn outside_worst_slices<'a>(rows: &[Row<'a>]) -> Vec<Row<'a>> {
    let slice_of = |row: &Row<'_>| row.request.start_unix_nanos / SLICE;
    let mut new = Vec::from_iter(rows.iter().copied().filter(Row::is_new));
    let mut hits = BTreeMap::<u64, f32>::new();
    for row in new.iter().filter(|row| row.is_hit) {
        *hits.entry(slice_of(row)).or_default() += row.request.sampling_weight;
    }
    let mut worst = Vec::from_iter(hits);
    worst.sort_by(|a, b| b.1.total_cmp(&a.1));
    worst.truncate(SLICES_MIN - 1);
    new.retain(|row| worst.iter().all(|(slice, _)| *slice != slice_of(row)));
    new
}

/// Whether a third of the additional share of hits is left without the worst slices of time.
pub(crate) fn is_lasting(rows: &[Row<'_>], baseline: Count) -> bool {
    let [all, rest] = [rows, &outside_worst_slices(rows)].map(|rows| failures(rows).new.share() - baseline.share());
    3.0 * rest >= all
}

/// Whether several pods have enough of these requests, and only one of them fails `share` of its own.
pub(crate) fn is_on_one_pod(rows: &[Row<'_>], share: f64) -> bool {
    let mut pods = BTreeMap::<u64, Count>::new();
    for row in rows {
        let count = pods.entry(row.request.pod).or_default();
        count.add_weighted(row.is_hit, row.request.sampling_weight);
    }
    let affected = pods.values().filter(|count| count.share() >= share).count();
    affected < 2 && pods.values().filter(|count| count.of >= NEW_MIN).count() >= 2
}
