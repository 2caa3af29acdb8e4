//! Tests that a change of the rate at ingestion opens no incident, and hides no outage.

use std::collections::BTreeSet;
use std::sync::Arc;

use comparison::scan::{Sample, Scan};
use comparison::store::Store;
use futures::FutureExt as _;
use model::weight::Schedule;
use model::{SpanTable, TenantId, TraceId};
use query::metrics::{MetricsPartial, MetricsPlan};
use query::source::TimeRange;
use root_causes::Watch;

use crate::fixture::{NOW, SECOND, Tables, table, trace_at};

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
    let (mut watch, mut alarms) = (Watch::default(), BTreeSet::new());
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
