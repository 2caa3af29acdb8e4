//! Tests that merges make the traces whole that cross windows, without keeping any span much longer.

use futures::future::BoxFuture;

use super::*;
use crate::jobs::{JobOutput, JobRunner, JobSpec};

/// Flushes a block with a large whole trace and a span of each trace of `shared`, and lets an hour pass.
async fn flush_hour(fixture: &Fixture, hour: u8, shared: Vec<u8>) {
    let mut spans: Vec<Span> = (1..=250).map(|span| (200 + hour, span, fixture.now())).collect();
    spans.extend(shared.into_iter().map(|trace| (trace, hour + 1, fixture.now())));
    fixture.flush(&[(&tenant("a"), &spans)]).await;
    fixture.advance(HOUR);
}

async fn hours(count: u8, shared: impl Fn(u8) -> Vec<u8>) -> Fixture {
    let fixture = Fixture::new();
    for hour in 0..count {
        flush_hour(&fixture, hour, shared(hour)).await;
    }
    fixture.advance(HOUR);
    fixture
}

/// Returns the traces that are still listed.
async fn settle(fixture: &Fixture) -> Vec<model::TraceId> {
    let before = fixture.traces(&tenant("a")).await;
    merge_all(&fixture.compactor(CompactionSettings::default(), "scratch")).await;
    assert_eq!(fixture.traces(&tenant("a")).await, before);
    check_splits(fixture, &tenant("a")).await;
    let view = fixture.view();
    assert_eq!(
        catalog::Catalog::decode(&catalog::Catalog::of((*view).clone()).encode())
            .unwrap()
            .view(),
        &view
    );
    view.blocks().flat_map(|record| listed(fixture, record.id)).collect()
}

#[tokio::test]
async fn traces_that_cross_windows_become_whole() {
    let fixture = Fixture::new();
    for hour in 0..10 {
        flush_hour(&fixture, hour, vec![hour, hour + 1]).await;
        settle(&fixture).await;
    }
    fixture.advance(HOUR);
    assert_eq!(settle(&fixture).await, []);
    assert_eq!(fixture.view().blocks().map(|record| record.traces).sum::<u64>(), 21);
}

#[tokio::test]
async fn each_block_of_a_backlog_gives_up_its_split_traces() {
    let fixture = hours(20, |hour| vec![hour, hour + 1]).await;
    let compactor = fixture.compactor(CompactionSettings::default(), "first");
    let mut withheld = Vec::new();
    for reservation in std::iter::from_fn(|| compactor.next()).take(200) {
        // A block that is really large would not be merged with a small one.
        let inputs = &reservation.job().inputs;
        if inputs.len() > 1 && inputs.iter().any(|input| input.spans >= 250) {
            withheld.push(reservation);
            continue;
        }
        compactor.merge(reservation, compactor.merger()).await.unwrap();
        for record in fixture.view().blocks().filter(|record| record.level == 1) {
            assert!(record.is_seam() || !record.lists_traces(), "{record:?}");
        }
    }
    assert!(withheld.len() < 10 && compactor.next().is_none());
    check_splits(&fixture, &tenant("a")).await;
}

#[tokio::test]
async fn a_block_without_a_list_is_settled_too() {
    let fixture = hours(2, |_| vec![1]).await;
    let ids: Vec<_> = fixture.view().blocks().map(|record| record.id).collect();
    set_split(&fixture, ids[0], SplitTraces::All);
    set_split(&fixture, ids[1], SplitTraces::default());
    assert_eq!(settle(&fixture).await, []);
    assert_eq!(fixture.view().blocks().map(|record| record.traces).sum::<u64>(), 3);
}

#[tokio::test]
async fn an_endless_trace_does_not_carry_its_old_spans_along() {
    let fixture = hours(12, |_| vec![1]).await;
    assert!(settle(&fixture).await.contains(&trace(1)));
    for record in fixture.view().blocks() {
        assert!(
            record.ages_from_unix_nanos() - record.min_unix_nanos < 5 * HOUR,
            "{record:?}"
        );
    }
}

#[tokio::test]
async fn a_seam_finds_a_holder_that_was_merged_meanwhile() {
    let fixture = hours(2, |_| vec![1]).await;
    let compactor = fixture.compactor(CompactionSettings::default(), "first");
    compactor
        .merge(compactor.next().unwrap(), compactor.merger())
        .await
        .unwrap();
    assert!(fixture.view().blocks().any(|record| record.is_seam()));
    let holder = fixture.view().blocks().find(|record| record.level == 0).unwrap().id;
    set_split(&fixture, holder, SplitTraces::default());
    assert_eq!(settle(&fixture).await, []);
}

#[tokio::test]
async fn blocks_stop_waiting_for_late_spans_while_the_ring_is_idle() {
    let fixture = Fixture::new();
    fixture.advance(6 * HOUR);
    for flush in 1..=2 {
        let mut spans = filler(flush, START);
        spans.push((1, flush, START));
        fixture.flush(&[(&tenant("a"), &spans)]).await;
    }
    let settings = settings_with_large_blocks().await;
    let compactor = fixture.compactor(settings.clone(), "scratch");
    assert_eq!((compactor.plan(), compactor.has_planned()), (2, false));
    fixture.clock.advance(2 * settings.interval.duration());
    assert_eq!((compactor.plan(), compactor.has_planned()), (2, true));
}

#[derive(Debug, Clone)]
enum Event {
    /// Flushes a span of each shared trace, near the end of the first hour or the beginning of the second.
    Flush {
        is_late: bool,
        is_large: bool,
        shared: Vec<u8>,
    },
    /// Reserves the next job and writes its result.
    Write,
    /// Commits one of the written results.
    Commit(usize),
    /// The tenant stops counting as sending.
    Pause,
}

fn event() -> impl Strategy<Value = Event> {
    let flush = (any::<bool>(), any::<bool>(), prop::collection::vec(0..6u8, 0..3));
    prop_oneof![
        3 => flush.prop_map(|(is_late, is_large, shared)| Event::Flush { is_late, is_large, shared }),
        3 => Just(Event::Write),
        2 => any::<usize>().prop_map(Event::Commit),
        1 => Just(Event::Pause),
    ]
}

/// A job that has run already.
struct Written(JobOutput);

impl JobRunner for Written {
    fn run(&self, _: JobSpec) -> BoxFuture<'_, crate::Result<JobOutput>> {
        Box::pin(async { Ok(self.0.clone()) })
    }
}

/// Whole traces that make a block large under [`settings_with_large_blocks`].
fn filler(flush: u8, start: u64) -> Vec<Span> {
    let spans = (0..4).flat_map(|trace| (1..=250).map(move |span| (32 + 4 * flush + trace, span)));
    spans
        .map(|(trace, span)| (trace, span, start + u64::from(trace ^ span).pow(4)))
        .collect()
}

async fn settings_with_large_blocks() -> CompactionSettings {
    let (_, records) = Fixture::new().upload(&[(&tenant("a"), &filler(0, START))]).await;
    CompactionSettings {
        block_bytes_max: settings::ByteSize(records[0].bytes * 200),
        ..CompactionSettings::default()
    }
}

async fn settle_beside(events: Vec<Event>) {
    let fixture = Fixture::new();
    fixture.advance(6 * HOUR);
    let compactor = fixture.compactor(settings_with_large_blocks().await, "scratch");
    let mut written = Vec::new();
    for (n, event) in (1..).zip(events) {
        match event {
            Event::Flush {
                is_late,
                is_large,
                shared,
            } => {
                let start = START + HOUR * if is_late { 7 } else { 5 } / 6;
                let mut spans = if is_large {
                    filler(n, start)
                } else {
                    vec![(32 + 4 * n, 1, start)]
                };
                spans.extend(shared.into_iter().map(|trace| (trace, n, start)));
                fixture.flush(&[(&tenant("a"), &spans)]).await;
            }
            Event::Write => {
                if let Some(reservation) = compactor.next() {
                    let output = compactor.merger().run(reservation.job().spec()).await.unwrap();
                    written.push((reservation, Written(output)));
                }
            }
            Event::Commit(index) if !written.is_empty() => {
                let (reservation, output) = written.remove(index % written.len());
                compactor.merge(reservation, &output).await.unwrap();
            }
            Event::Commit(_) => {}
            Event::Pause => fixture.advance(HOUR / 12),
        }
    }
    for (reservation, output) in written {
        compactor.merge(reservation, &output).await.unwrap();
    }
    fixture.advance(HOUR / 12);
    merge_all(&compactor).await;
    check_splits(&fixture, &tenant("a")).await;
    let view = fixture.view();
    assert!(!view.blocks().any(|record| record.lists_traces()), "{view:?}");
}

#[tokio::test]
async fn a_new_seam_follows_a_seam_whose_merge_has_not_seen_it() {
    let flush = |is_first| Event::Flush {
        is_late: is_first,
        is_large: is_first,
        shared: vec![1],
    };
    let write = || Event::Write;
    let commit = || Event::Commit(0);
    let first_seams = [
        flush(true),
        flush(false),
        write(),
        commit(),
        Event::Pause,
        write(),
        commit(),
    ];
    let overlapping = [write(), flush(false), write()];
    settle_beside([&first_seams[..], &overlapping].concat()).await;

    // The new seams are merged with each other before that merge commits.
    let (late_flush, overtake) = (flush(true), [Event::Pause, write(), Event::Commit(1)]);
    let new_seam = [&[late_flush][..], &overtake].concat();
    settle_beside([&first_seams[..], &[write()], &new_seam, &new_seam, &overtake].concat()).await;
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(32))]

    #[test]
    fn traces_become_whole_however_flushes_and_merges_overlap(events in prop::collection::vec(event(), 1..24)) {
        tokio::runtime::Runtime::new().unwrap().block_on(settle_beside(events));
    }
}
