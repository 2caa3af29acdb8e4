//! Tests that a change of the rate at ingestion opens no incident and fails no rollout, and that it hides no real fault.

use std::collections::BTreeSet;
use std::sync::Arc;

use comparison::answer::{ComparisonVerdict, Outcome};
use comparison::scan::{Sample, Scan};
use comparison::store::Store;
use futures::FutureExt as _;
use model::weight::Schedule;
use model::{SpanTable, TenantId, TraceId};
use query::metrics::{MetricsPartial, MetricsPlan};
use query::source::TimeRange;
use root_causes::Watch;

use crate::fixture::{NOW, SECOND, Tables, table, trace_at, verdict};
use crate::ground_truth::rounds;
use crate::situations::chance;

/// The second at which the rate changes, in the middle of a minute.
const CHANGE: u64 = 1_825;
const END: u64 = CHANGE + 900;

struct Sampled<'a> {
    tables: Tables<'a>,
    rates: Arc<Schedule>,
}

impl Store for Sampled<'_> {
    type Error = query::Error;

    fn step(&self, window: TimeRange, spans: u64) -> usize {
        self.tables.step(window, spans)
    }

    async fn sample_from(&self, level: u32, scans: &[Scan]) -> query::Result<Sample> {
        self.tables.sample_from(level, scans).await
    }

    async fn collect(&self, plan: Arc<MetricsPlan>) -> query::Result<MetricsPartial> {
        self.tables.collect(plan).await
    }

    async fn counts_among(
        &self,
        filter: Option<Arc<query::SearchPlan>>,
        plan: counts::Plan,
    ) -> query::Result<counts::Table> {
        self.tables.counts_among(filter, plan).await
    }

    fn ingest_rates(&self) -> Arc<Schedule> {
        Arc::clone(&self.rates)
    }

    fn chunk_of(spans: &SpanTable) -> impl query::source::Chunk {
        search::chunk::TableChunk::new(spans)
    }

    async fn compute<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> query::Result<T> {
        Ok(work())
    }
}

/// The incidents and the unexpected silences when one trace in `weights[0]` is kept at first, and one in `weights[1]` later. The
/// services get 4, 1, 1/2 and 1/4 requests a second, of which 2 % fail. `line` may replace a request to the busiest one.
fn alarms(seed: u64, weights: [u64; 2], line: impl Fn(u64) -> Option<&'static str>) -> BTreeSet<String> {
    let steps = [(0, weights[0]), (NOW + CHANGE * SECOND, weights[1])].map(|(at, weight)| (at, 1.0 / weight as f64));
    let services = [
        ("web", 1),
        ("web", 1),
        ("web", 1),
        ("web", 1),
        ("cart", 1),
        ("mail", 2),
        ("admin", 4),
    ];
    let mut batches = Vec::new();
    for (second, (place, (service, every))) in (0..END).flat_map(|at| (0..).zip(services).map(move |one| (at, one))) {
        let id = u128::from(seed << 40 | second << 8 | place) + 1;
        let hash = TenantId::single().placement_hash(&TraceId(id.to_be_bytes()));
        let weight = weights[usize::from(second >= CHANGE)];
        let usual = if (hash >> 32).is_multiple_of(50) { "broken" } else { "" };
        let outcome = line(second).filter(|_| service == "web").unwrap_or(usual);
        if second.is_multiple_of(every) && (hash & 0xffff_ffff).is_multiple_of(weight) && outcome != "absent" {
            let text = format!("1 0 {service} server Get 0 10 weight={weight} {outcome}");
            batches.extend(trace_at(id, second, &text));
        }
    }
    let spans = table(batches);
    let store = Sampled {
        tables: Tables {
            tables: &[&spans],
            is_large: false,
        },
        rates: Arc::new(steps.to_vec().try_into().unwrap()),
    };
    let mut watch = Watch::default();
    let mut alarms = BTreeSet::new();
    for at in (CHANGE..END).step_by(60) {
        let advancing = watch.advance(&store, &store, NOW + at * SECOND);
        watch = advancing.now_or_never().unwrap().unwrap().watch;
        alarms.extend(watch.open_incidents().into_iter().map(|open| open.cause.message));
        alarms.extend(
            watch
                .silent_services()
                .map(|one| format!("{:?} is silent", one.service)),
        );
    }
    alarms
}

#[test]
fn a_change_of_the_rate_raises_no_alarm() {
    for seed in 0..4 {
        for weights in [[1, 10], [1, 100], [1, 1_000], [100, 1]] {
            assert_eq!(
                alarms(seed, weights, |_| None),
                BTreeSet::new(),
                "seed {seed}, {weights:?}"
            );
        }
    }
}

#[test]
fn one_heavy_failure_just_after_the_change_is_no_incident() {
    let failing = |second| (CHANGE..CHANGE + 12).contains(&second).then_some("broken");
    for seed in 0..8 {
        assert_eq!(alarms(seed, [1, 100], failing), BTreeSet::new(), "seed {seed}");
    }
}

#[test]
fn failures_and_an_outage_after_the_change_are_still_found() {
    for fault in ["broken", "absent"] {
        let found = alarms(0, [1, 10], |second| (second > CHANGE + 120).then_some(fault));
        assert!(found.iter().any(|alarm| alarm.contains("web")), "{fault}: {found:?}");
    }
}

/// The second from which the new pods get every other request.
const ROLLOUT: u64 = 600;

/// The verdicts at the first five checkpoints of a rollout, whose service gets 20 requests a second. One trace in `weights[0]` is
/// kept before the second `change`, and one in `weights[1]` from then on. A request's last call starts a second late, so the change
/// cuts traces. Of the requests, 2 % are slow and 2 % fail, or `new_failures` of those to the new pods.
fn rollout_verdicts(seed: u64, weights: [u64; 2], change: u64, new_failures: f64) -> [Outcome; 5] {
    let mut batches = Vec::new();
    for number in 0..20 * (ROLLOUT + 620) {
        let second = number / 20;
        let random = |purpose| chance([seed, number, purpose]);
        let version = 1 + u64::from(second >= ROLLOUT && number % 2 == 1);
        let pod = format!("shop/{version}/shop-{version}-{}", number / 2 % 2);
        let failures = if version == 2 { new_failures } else { 0.02 };
        let outcome = if random(0) < failures { "broken" } else { "" };
        let millis = 10 + (20.0 * random(1)) as u64 + if random(2) < 0.02 { 500 } else { 0 };
        for (start, line) in [
            (second, format!("1 0 {pod} server Get 0 {millis} {outcome}")),
            (second, format!("2 1 {pod} client SELECT 1 {}", millis - 1)),
            (second + 1, format!("3 1 {pod} client Audit 0 2")),
        ] {
            let weight = weights[usize::from(start >= change)];
            if random(3) * (weight as f64) < 1.0 {
                batches.extend(trace_at(
                    u128::from(number + 1),
                    start,
                    &format!("{line} weight={weight}"),
                ));
            }
        }
    }
    let spans = table(batches);
    let store = Tables {
        tables: &[&spans],
        is_large: false,
    };
    [1, 2, 3, 5, 10].map(|minutes| verdict(&store, ROLLOUT + 60 * minutes + 20, |_| ()).result)
}

#[test]
fn a_change_of_the_rate_fails_no_rollout() {
    for seed in 0..rounds() {
        for weights in [[1, 10], [1, 100], [10, 1], [100, 1]] {
            for change in [ROLLOUT - 30, ROLLOUT + 45] {
                let outcomes = rollout_verdicts(seed, weights, change, 0.02);
                let case = format!("seed {seed}, {weights:?} at {change}: {outcomes:?}");
                assert!(
                    outcomes
                        .iter()
                        .all(|outcome| outcome.verdict != ComparisonVerdict::Fail),
                    "{case}"
                );
                // At 1 %, ten minutes may have too few requests for a pass.
                assert!(
                    weights[1] == 100 || outcomes[4].verdict == ComparisonVerdict::Pass,
                    "{case}"
                );
            }
        }
    }
}

#[test]
fn a_bad_release_still_fails_when_the_rate_changes() {
    for weights in [[1, 10], [10, 1]] {
        let [.., last] = rollout_verdicts(0, weights, ROLLOUT + 45, 0.2);
        assert_eq!(last.verdict, ComparisonVerdict::Fail, "{weights:?}: {last:?}");
    }
}
