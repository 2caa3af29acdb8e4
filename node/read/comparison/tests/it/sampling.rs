//! Tests of the level at which the sample of a large store begins.

use std::sync::Arc;

use comparison::differences::Thresholds;
use comparison::scan::{Sample, Scan};
use comparison::store::Store;
use futures::FutureExt as _;
use model::SpanTable;
use parking_lot::Mutex;
use query::metrics::{MetricsPartial, MetricsPlan};
use query::source::TimeRange;
use root_causes::Watch;

use crate::fixture::{Tables, each_second, question};

const SECONDS: u64 = 1_200;

/// Records the level and the size of each sample.
struct Recording<'a> {
    tables: Tables<'a>,
    levels: Mutex<Vec<u32>>,
    sizes: Mutex<Vec<usize>>,
}

impl Store for Recording<'_> {
    type Error = query::Error;

    fn step(&self, window: TimeRange, spans: u64) -> usize {
        self.tables.step(window, spans)
    }

    async fn sample_from(&self, level: u32, scans: &[Scan]) -> query::Result<Sample> {
        let sample = self.tables.sample_from(level, scans).await?;
        self.levels.lock().push(level);
        self.sizes.lock().push(sample.requests.rows.len());
        Ok(sample)
    }

    async fn collect(&self, plan: Arc<MetricsPlan>) -> query::Result<MetricsPartial> {
        self.tables.collect(plan).await
    }

    async fn counts_among(&self, _: Option<Arc<query::SearchPlan>>, _: counts::Plan) -> query::Result<counts::Table> {
        Ok(counts::Table::default())
    }

    fn chunk_of(spans: &SpanTable) -> impl query::source::Chunk {
        Tables::chunk_of(spans)
    }

    async fn compute<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> query::Result<T> {
        Ok(work())
    }
}

/// The levels of an answer's samples. Checks that the last is as large as one that begins with all traces.
fn levels_for(requests_per_second: u32) -> Vec<u32> {
    let lines = Vec::from_iter((1..=requests_per_second).map(|id| format!("{id} 0 web{id} server Buy 0 10")));
    let spans = each_second(0..SECONDS, |_| lines.join("\n"));
    let store = Recording {
        tables: Tables {
            tables: &[&spans],
            is_large: true,
        },
        levels: Mutex::default(),
        sizes: Mutex::default(),
    };
    let asked = question(Some(SECONDS / 2), SECONDS);
    asked
        .answer(&store, &Thresholds::default(), &Watch::default())
        .now_or_never()
        .unwrap()
        .unwrap();
    let from_all = store.tables.sample(&asked.scans()).now_or_never().unwrap().unwrap();
    assert_eq!(store.sizes.lock().last(), Some(&from_all.requests.rows.len()));
    store.levels.into_inner()
}

#[test]
fn many_requests_are_sampled_in_one_pass_over_a_part_of_the_traces() {
    assert_eq!(levels_for(90), [2]);
}

#[test]
fn too_few_requests_are_sampled_again_from_all_traces() {
    assert_eq!(levels_for(15), [2, 0]);
}
