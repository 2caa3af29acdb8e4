//! The invariant of `comparison::all_clear`, on seeded nights that combine two or three situations. The truth is the plain count of
//! the generated requests. `ROUNDS=10` tries ten times as many seeds, and `--nocapture` prints the figures.

use std::ops::Range;

use comparison::answer::{ComparisonVerdict, Kind};
use comparison::differences::Thresholds;
use futures::FutureExt as _;
use model::SpanTable;
use root_causes::{Question, Watch};

use crate::fixture::{NOW, SECOND, Tables, question, table, trace_at, verdict};
use crate::ground_truth::rounds;

/// The second at which a rollout begins, and the last one of a night.
const ROLLOUT: u64 = 3_000;
const END: u64 = 3_840;
const STEP: u64 = 60;

/// A number from 0 to 1 for these inputs.
pub(crate) fn chance(inputs: [u64; 3]) -> f64 {
    let bytes = inputs.map(u64::to_le_bytes).concat();
    (twox_hash::XxHash3_64::oneshot(&bytes) >> 11) as f64 / (1_u64 << 53) as f64
}

#[derive(Debug, Clone, Copy, PartialEq)]
enum Flaw {
    None,
    LastOfTrace,
    NewEndpoint,
    OnePod,
    SomeRequests,
}

#[derive(Debug, Default)]
struct Night {
    seed: u64,
    /// The requests of a trace, one after the other.
    calls: u64,
    usual_failures: f64,
    /// In production, from [`ROLLOUT`] on.
    release: Option<Flaw>,
    slow_since: Option<u64>,
    /// The seconds in which a share of all requests to production fails.
    outages: Vec<(Range<u64>, f64)>,
    /// One in so many traces without a failure is kept.
    sampling: u64,
    delay: u64,
    /// Whether staging runs too, with a later and healthy rollout.
    has_staging: bool,
}

/// A generated request, as the truth counts it.
struct Served {
    second: u64,
    is_production: bool,
    is_new: bool,
    has_failed: bool,
    weight: u64,
}

impl Night {
    fn new(seed: u64) -> Self {
        let pick = |what: u64, count: u64| (chance([seed, what, 0]) * count as f64) as u64;
        let mut night = Self {
            seed,
            calls: 1 + pick(1, 3),
            usual_failures: [0.0, 0.002, 0.01][pick(2, 3) as usize],
            sampling: 1,
            ..Self::default()
        };
        let mut situations = Vec::from_iter(0..8);
        situations.sort_by_key(|situation| pick(100 + situation, 1 << 30));
        for situation in &situations[..2 + pick(3, 2) as usize] {
            let onset = ROLLOUT - 120 + pick(10 + situation, 360);
            let flaws = [Flaw::LastOfTrace, Flaw::NewEndpoint, Flaw::OnePod, Flaw::SomeRequests];
            match situation {
                0 => night.release = Some(flaws[pick(4, 4) as usize]),
                1 => night.release = night.release.or(Some(Flaw::None)),
                2 => night.slow_since = Some(onset),
                3 => {
                    let starts = [400 + pick(5, 500), 1_500 + pick(6, 500), onset];
                    night.outages.extend(starts.map(|start| (start..start + 190, 1.0)));
                }
                // An outage of which a part is left.
                4 => night.outages.extend([(onset..onset + 180, 1.0), (onset..END, 0.2)]),
                5 => night.sampling = 2,
                6 => night.delay = 60 + pick(7, 60),
                _ => night.has_staging = true,
            }
        }
        night
    }

    fn is_healthy(&self) -> bool {
        self.release.is_none_or(|flaw| flaw == Flaw::None) && self.slow_since.is_none() && self.outages.is_empty()
    }

    /// The lines of one trace, and its requests; nothing if the sampler drops it.
    fn trace(&self, id: u64, second: u64, is_production: bool) -> (String, Vec<Served>) {
        let draw = |call: u64, what: u64| chance([self.seed, id, 10 * call + what]);
        let (environment, release, rollout) = match is_production {
            true => ("production", self.release, ROLLOUT),
            false => ("staging", Some(Flaw::None), ROLLOUT + 100),
        };
        let requests = Vec::from_iter((0..self.calls).map(|call| {
            let flaw = release.filter(|_| second >= rollout && draw(call, 0) < 0.5);
            let pod = u64::from(draw(call, 1) < 0.5);
            let is_new_endpoint = flaw == Some(Flaw::NewEndpoint) && draw(call, 2) < 0.3;
            let is_flawed = is_new_endpoint
                || (flaw == Some(Flaw::LastOfTrace) && call + 1 == self.calls)
                || (flaw == Some(Flaw::OnePod) && pod == 0)
                || (flaw == Some(Flaw::SomeRequests) && draw(call, 2) < 0.25);
            let mut outages = self.outages.iter().filter(|_| is_production);
            let is_down = outages.any(|(time, share)| time.contains(&second) && draw(call, 3) < *share);
            let error = match () {
                () if is_down => "down",
                () if is_flawed => "bug",
                () if draw(call, 4) < self.usual_failures => "hiccup",
                () => "",
            };
            (flaw.is_some(), pod, if is_new_endpoint { "Pay" } else { "Get" }, error)
        }));
        let has_failure = requests.iter().any(|(.., error)| !error.is_empty());
        let weight = if has_failure { 1 } else { self.sampling };
        if draw(0, 5) * weight as f64 >= 1.0 {
            return Default::default();
        }
        let is_slow = is_production && self.slow_since.is_some_and(|since| second >= since);
        let (mut lines, mut served) = (String::new(), Vec::new());
        for (call, (is_new, pod, name, error)) in (0..).zip(requests) {
            let version = 1 + u8::from(is_new);
            let end = call + if is_slow { 600 } else { 20 } + (10.0 * draw(call, 6)) as u64;
            let resource = format!("shop/{version}/shop-{version}-{pod}/node/{environment}");
            lines += &format!(
                "{} 99 {resource} server {name} {call} {end} weight={weight} {error}\n",
                call + 1
            );
            served.push(Served {
                second,
                is_production,
                is_new,
                has_failed: !error.is_empty(),
                weight,
            });
        }
        (lines, served)
    }

    /// A table for each minute, with one trace a second in each environment.
    fn generate(&self, seconds: Range<u64>) -> (Vec<SpanTable>, Vec<Served>) {
        let (mut tables, mut truth) = (Vec::new(), Vec::new());
        for minute in seconds.step_by(STEP as usize) {
            let mut batches = Vec::new();
            for second in minute..minute + STEP {
                for is_production in [true].into_iter().chain(self.has_staging.then_some(false)) {
                    let id = 2 * second + 1 + u64::from(is_production);
                    let (lines, served) = self.trace(id, second, is_production);
                    batches.extend(trace_at(id.into(), second, &lines));
                    truth.extend(served);
                }
            }
            tables.push(table(batches));
        }
        (tables, truth)
    }
}

/// The share of the chosen requests to production that have failed.
fn failed_share(truth: &[Served], seconds: Range<u64>, is_chosen: impl Fn(&Served) -> bool) -> f64 {
    let chosen = truth
        .iter()
        .filter(|one| one.is_production && seconds.contains(&one.second) && is_chosen(one));
    let (failed, all) = chosen.fold((0, 0), |(failed, all), one| {
        (failed + u64::from(one.has_failed) * one.weight, all + one.weight)
    });
    failed as f64 / all.max(1) as f64
}

/// Returns how many answers had to withhold the all-clear.
fn assert_invariant(night: &Night) -> usize {
    let (minutes, truth) = night.generate(0..END);
    let (mut watch, mut refuted) = (Watch::default(), 0);
    let first = night
        .outages
        .iter()
        .map(|(time, _)| time.start)
        .chain([ROLLOUT - 120])
        .min();
    // Half of the nights are first watched when their earlier outages are over.
    let first = first.filter(|_| night.seed.is_multiple_of(2)).unwrap_or(ROLLOUT) / STEP * STEP;
    for arrived in (first..=END).step_by(2 * STEP as usize) {
        let store = Tables {
            tables: &Vec::from_iter(&minutes[..(arrived / STEP) as usize]),
            is_large: night.seed.is_multiple_of(3),
        };
        let now = arrived + night.delay;
        let case = format!("at {now} of {night:?}");
        let failing = |seconds: u64| failed_share(&truth, arrived.saturating_sub(seconds)..arrived, |_| true);

        let was_open = watch.open_incidents().len();
        let run = watch.advance(&store, &store, NOW + now * SECOND).now_or_never();
        watch = run.unwrap().unwrap().watch;
        let open = watch.open_incidents();
        let names_errors = open.iter().any(|incident| incident.cause.kind == Kind::Errors);
        let has_failed_for_long = (0..5).all(|minute| {
            let end = arrived.saturating_sub(STEP * minute);
            failed_share(&truth, end.saturating_sub(STEP)..end, |_| true) >= 0.1
        });
        let is_outage = has_failed_for_long || (failing(180) > 0.9 && arrived > ROLLOUT - 120);
        assert!(names_errors || !is_outage, "no incident of errors {case}: {open:?}");
        let is_resolved = open.len() < was_open && !names_errors;
        assert!(!is_resolved || failing(180) < 0.08, "resolved {case}");
        assert!(open.is_empty() || !night.is_healthy(), "a false alarm {case}: {open:?}");
        if arrived < ROLLOUT + 180 || !(arrived - first).is_multiple_of(4 * STEP) {
            continue;
        }

        for start in [None, Some(now - 300)] {
            let asked = Question {
                now_unix_nanos: NOW + now * SECOND,
                ..question(start, now)
            };
            let answer = asked.answer(&store, &Thresholds::default(), &watch).now_or_never();
            let result = answer.unwrap().unwrap().result;
            let is_refuted = failing(120).min(failing(180)) >= 0.1;
            refuted += usize::from(is_refuted);
            assert!(
                !is_refuted || result.verdict != ComparisonVerdict::Same,
                "{start:?} {result:?} {case}"
            );
            assert!(
                !night.is_healthy() || result.verdict != ComparisonVerdict::Changed,
                "{result:?} {case}"
            );
        }

        let answer = verdict(&store, now, |_| ());
        let judged = ROLLOUT..ROLLOUT + STEP * answer.minutes.max(3);
        let [old, new] = [false, true].map(|is_new| failed_share(&truth, judged.clone(), |one| one.is_new == is_new));
        let is_refuted = new >= 1.6 * old + 0.15;
        refuted += usize::from(is_refuted);
        let result = answer.result;
        assert!(
            !is_refuted || result.verdict != ComparisonVerdict::Pass,
            "{result:?} {case}"
        );
        let is_innocent = night.release.is_none_or(|flaw| flaw == Flaw::None);
        assert!(
            !is_innocent || result.verdict != ComparisonVerdict::Fail,
            "{result:?} {case}"
        );
    }
    refuted
}

#[test]
fn no_all_clear_is_given_while_the_plain_counts_show_more_failures() {
    let nights = Vec::from_iter((0..16 * rounds()).map(Night::new));
    let refuted: usize = nights.iter().map(assert_invariant).sum();
    let healthy = nights.iter().filter(|night| night.is_healthy()).count();
    println!(
        "{} nights, {healthy} healthy; the counts refute {refuted} all-clears",
        nights.len()
    );
    assert!(healthy > 0 && refuted >= nights.len());
}

/// The requests of a trace share their fate in half of the rollouts, as those of one customer do.
#[test]
fn healthy_rollouts_with_many_requests_in_each_trace_do_not_fail() {
    let (count, mut verdicts) = (12 * rounds(), [0; 3]);
    for seed in 0..count {
        let calls_max = [5.0, 20.0, 50.0][seed as usize % 3];
        let failures = [0.002, 0.02, 0.1][seed as usize / 3 % 3];
        let (is_shared, new_share) = (seed % 2 == 0, [0.25, 0.5, 0.8][seed as usize / 9 % 3]);
        let trace = |second: u64| {
            let draw = |call: u64, what: u64| chance([seed, second, 10 * call + what]);
            let lines = (0..=(calls_max * draw(0, 0).powi(2)) as u64).map(|call| {
                let fate = if is_shared { 0 } else { call };
                let version = 1 + u8::from(second >= 600 && draw(call, 1) < new_share);
                let error = if draw(fate, 2) < failures { "hiccup" } else { "" };
                // A Pareto tail, in which 1 % take over 200 ms.
                let end = call + (10.0 / draw(fate, 3).max(1e-4).powf(0.65)) as u64;
                let pod = u8::from(draw(call, 4) < 0.5);
                format!(
                    "{} 99 shop/{version}/shop-{version}-{pod} server Get {call} {end} {error}\n",
                    call + 1
                )
            });
            Vec::from_iter(trace_at(
                u128::from(seed << 32 | (second + 1)),
                second,
                &String::from_iter(lines),
            ))
        };
        let spans = table((0..920).flat_map(trace));
        let store = Tables {
            tables: &[&spans],
            is_large: false,
        };
        let results = [80, 140, 200, 320].map(|age| verdict(&store, 600 + age, |_| ()).result);
        let failed = results.iter().find(|result| result.verdict == ComparisonVerdict::Fail);
        let has_passed = results.iter().any(|result| result.verdict == ComparisonVerdict::Pass);
        verdicts[failed.map_or(1 + usize::from(has_passed), |_| 0)] += 1;
        if failed.is_some() || !has_passed {
            println!("seed {seed}: {:?}", failed.unwrap_or(&results[3]));
        }
    }
    let [failed, inconclusive, passed] = verdicts;
    println!(
        "of {count} healthy rollouts, {failed} fail, {inconclusive} are inconclusive and {passed} pass by minute 5"
    );
    assert!(100 * failed <= count && 10 * passed >= 9 * count);
}
