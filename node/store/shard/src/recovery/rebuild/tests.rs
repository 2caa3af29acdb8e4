//! Tests that, after any history, a rebuild from the bucket alone yields all flushed spans.

use std::collections::BTreeMap;
use std::time::Duration;

use catalog::{Command, DeleteReason};
use proptest::prelude::*;
use settings::CompactionSettings;

use super::*;
use crate::cataloging::catalog_checkpoint::tests::dropped;
use crate::cataloging::catalog_client::CatalogClient as _;
use crate::deletion::retention::Retention;
use crate::fixture::{DAY, Fixture, HOUR, START, Span, tenant};

#[derive(Debug, Clone)]
enum Step {
    /// Flushes spans of two tenants, optionally after an orphaned upload of the same range.
    Flush {
        twice: bool,
        both: bool,
    },
    /// Advances the watermark over a range without spans.
    Empty,
    Merge,
    Checkpoint,
    /// Advances the clocks by this many hours and runs retention.
    Wait(u64),
    /// Deletes the oldest block of the first tenant.
    Drop,
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        5 => (any::<bool>(), any::<bool>()).prop_map(|(twice, both)| Step::Flush { twice, both }),
        1 => Just(Step::Empty),
        2 => Just(Step::Merge),
        3 => Just(Step::Checkpoint),
        3 => (1u64..40).prop_map(Step::Wait),
        1 => Just(Step::Drop),
    ]
}

type Traces = BTreeMap<model::TraceId, Vec<Vec<u8>>>;

async fn traces(fixture: &Fixture) -> [Traces; 2] {
    [fixture.traces(&tenant("a")).await, fixture.traces(&tenant("b")).await]
}

fn spans(view: &CatalogView) -> u64 {
    view.blocks().map(|record| record.spans).sum()
}

async fn run(steps: &[Step], checkpoints_at_end: bool) {
    let fixture = Fixture::new();
    let (a, b) = (tenant("a"), tenant("b"));
    let checkpointer = fixture.checkpointer();
    let retention = Retention {
        is_dropped: dropped(&checkpointer),
        ..fixture.retention()
    };
    let compactor = fixture.compactor(CompactionSettings::default(), "scratch");
    let mut span = 0u8;
    let mut dropped = 0;
    for step in steps.iter().chain(checkpoints_at_end.then_some(&Step::Checkpoint)) {
        match step {
            Step::Flush { twice, both } => {
                span += 1;
                let spans: [Span; 2] = [(span % 7, span, START), (span % 5, span, START + 1)];
                let tenants: &[(_, &[Span])] = &[(&a, &spans), (&b, &spans)];
                let tenants = if *both { tenants } else { &tenants[..1] };
                if *twice {
                    fixture.upload(tenants).await;
                }
                fixture.flush(tenants).await;
            }
            Step::Empty => {
                let from = fixture.view().watermark(crate::fixture::GROUP).unwrap();
                let command = Command::AddBlock {
                    group: crate::fixture::GROUP,
                    from,
                    to: model::LogIndex(from.0 + 3),
                    object: None,
                    records: Vec::new(),
                };
                fixture.catalog.inner.change(command).await.unwrap();
            }
            Step::Merge => {
                while let Some(reservation) = compactor.next() {
                    compactor.merge(reservation, compactor.merger()).await.unwrap();
                }
            }
            Step::Checkpoint => {
                checkpointer.run().await.unwrap();
            }
            Step::Wait(hours) => {
                fixture.advance(hours * HOUR);
                retention.run(&|_| Duration::MAX).await.unwrap();
            }
            Step::Drop => {
                let ids: Vec<_> = fixture.view().blocks_of(&a).map(|record| record.id).take(1).collect();
                dropped += ids.len();
                let reason = DeleteReason::Operator;
                fixture
                    .catalog
                    .inner
                    .change(Command::Delete { ids, reason })
                    .await
                    .unwrap();
            }
        }
    }
    let names = Arc::clone(&fixture.names);
    let rebuilt = rebuild(&fixture.store, 7, RebuildOptions::default(), &|| names.next()).await;
    let Rebuilt {
        catalog,
        next_generation,
        report,
    } = match rebuilt {
        Ok(rebuilt) => rebuilt,
        // The history merged blocks before its first checkpoint, so the rebuild is refused.
        Err(Error::Checkpoint { why, .. }) if why.starts_with("is empty") && !checkpoints_at_end => return,
        Err(error) => panic!("{error}"),
    };
    assert_eq!((&report.lost, &report.unreadable), (&Vec::new(), &Vec::new()));
    assert!(next_generation.0 >= 2 || span == 0);
    let (expected_spans, expected) = (spans(&fixture.view()), traces(&fixture).await);
    assert_eq!(report.spans, spans(catalog.view()));
    let recovered = Fixture::with(&fixture, catalog);
    let now = traces(&recovered).await;
    if checkpoints_at_end || dropped == 0 {
        assert_eq!((report.spans, now), (expected_spans, expected));
    } else {
        // Blocks dropped after the last checkpoint reappear; all other spans are unchanged.
        for (before, now) in expected.iter().zip(&now) {
            for (trace, spans) in before {
                assert!(spans.iter().all(|span| now[trace].contains(span)));
            }
        }
    }
    // Nothing is unknown: unreferenced objects will be collected.
    assert_eq!(recovered.collector().run().await.unwrap().unknown, 0);
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 48, ..ProptestConfig::default() })]

    #[test]
    fn a_rebuild_finds_everything_that_was_flushed(
        steps in prop::collection::vec(step(), 1..24),
        checkpoints_at_end in any::<bool>(),
    ) {
        let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
        runtime.block_on(run(&steps, checkpoints_at_end));
    }

    #[test]
    fn the_chosen_ranges_have_the_largest_weight(
        ranges in prop::collection::vec((0u64..12, 1u64..6, 0u64..9), 0..9)
    ) {
        let ranges: Vec<_> = ranges.into_iter().map(|(from, length, weight)| (from..from + length, weight)).collect();
        let weight = |chosen: &BTreeSet<usize>| chosen.iter().map(|n| ranges[*n].1).sum::<u64>();
        let is_disjoint = |chosen: &BTreeSet<usize>| {
            let pairs = chosen.iter().flat_map(|one| chosen.iter().map(move |other| (*one, *other)));
            pairs.filter(|(one, other)| one != other).all(|(one, other)| {
                let (one, other) = (&ranges[one].0, &ranges[other].0);
                one.end <= other.start || other.end <= one.start
            })
        };
        let every = (0u32..1 << ranges.len()).map(|bits| (0..ranges.len()).filter(|n| bits >> n & 1 == 1).collect());
        let best = every.filter(is_disjoint).map(|chosen: BTreeSet<usize>| weight(&chosen)).max();
        let chosen = heaviest_disjoint(&ranges);
        prop_assert!(is_disjoint(&chosen));
        prop_assert_eq!(Some(weight(&chosen)), best);
    }
}

#[tokio::test]
async fn an_unreadable_object_is_reported_and_kept() {
    let fixture = Fixture::new();
    let a = tenant("a");
    fixture.flush(&[(&a, &[(1, 1, START)])]).await;
    let corrupt = fixture.flush(&[(&a, &[(2, 1, START)])]).await[0];
    let view = fixture.view();
    let corrupt = &view.object(view.block(corrupt).unwrap().object).unwrap().path;
    fixture.store.upload(corrupt, "half a block".into()).await.unwrap();
    let names = Arc::clone(&fixture.names);
    let rebuilt = rebuild(&fixture.store, 7, RebuildOptions::default(), &|| names.next())
        .await
        .unwrap();
    assert_eq!(rebuilt.report.blocks_since, 1);
    let [(key, why)] = &rebuilt.report.unreadable[..] else {
        panic!("{:?}", rebuilt.report)
    };
    assert!(**key == **corrupt && why.contains("parquet footer"), "{key}: {why}");
    fixture.advance(2 * DAY);
    let recovered = Fixture::with(&fixture, rebuilt.catalog);
    let run = recovered.collector().run().await.unwrap();
    assert_eq!((run.unknown, run.orphans_deleted), (1, 0));
}

#[tokio::test]
async fn merged_blocks_without_a_root_need_an_explicit_option() {
    let fixture = Fixture::new();
    let a = tenant("a");
    fixture.flush(&[(&a, &[(1, 1, START)])]).await;
    fixture.flush(&[(&a, &[(2, 1, START)])]).await;
    fixture.advance(2 * HOUR);
    let compactor = fixture.compactor(CompactionSettings::default(), "scratch");
    compactor
        .merge(compactor.next().unwrap(), compactor.merger())
        .await
        .unwrap();
    let names = Arc::clone(&fixture.names);
    let refused = rebuild(&fixture.store, 7, RebuildOptions::default(), &|| names.next()).await;
    assert!(refused.unwrap_err().to_string().contains("merged blocks"));
    let options = RebuildOptions { without_root: true };
    let rebuilt = rebuild(&fixture.store, 7, options, &|| names.next()).await.unwrap();
    assert_eq!(
        (rebuilt.report.blocks_since, rebuilt.report.spans),
        (3, 4),
        "the merged block and its inputs are all kept, so spans count twice"
    );
    let recovered = Fixture::with(&fixture, rebuilt.catalog);
    assert_eq!(fixture.traces(&a).await, recovered.traces(&a).await);
}

#[tokio::test]
async fn an_import_since_the_root_is_recovered_once_and_an_old_failed_one_is_not() {
    let fixture = Fixture::new();
    let a = tenant("a");
    let import = async |trace: u8| {
        let (object, _) = fixture.upload(&[(&a, &[(trace, 1, START)])]).await;
        let bytes = fixture.store.get(&object.path).await.unwrap();
        fixture.store.delete(&object.path).await.unwrap();
        fixture
            .store
            .upload(&Store::imported_key(&a, object.id), bytes)
            .await
            .unwrap();
    };
    import(1).await;
    fixture.advance(2 * HOUR);
    fixture.checkpointer().run().await.unwrap();
    import(2).await;
    import(2).await;

    let rebuilt = rebuild(&fixture.store, 7, RebuildOptions::default(), &|| fixture.names.next())
        .await
        .unwrap();
    assert_eq!(rebuilt.report.spans, 1);
    let traces = Fixture::with(&fixture, rebuilt.catalog).traces(&a).await;
    assert_eq!(Vec::from_iter(traces.into_keys()), [model::TraceId([2; 16])]);
}

#[tokio::test]
async fn more_indexes_than_announcements_leave_no_unknown_object() {
    let fixture = Fixture::new();
    let a = tenant("a");
    fixture.flush(&[(&a, &[(1, 1, START)])]).await;
    fixture.checkpointer().run().await.unwrap();
    for _ in 0..=catalog::ANNOUNCED_MAX {
        let key = Store::rollup_key(&a, fixture.names.next());
        fixture.store.upload(&key, "index".into()).await.unwrap();
    }
    let new_id = || fixture.names.next();
    let rebuilt = rebuild(&fixture.store, 7, RebuildOptions::default(), &new_id).await;
    let stored = rebuilt.unwrap().catalog.encode();
    let next = Fixture::with(&fixture, Catalog::decode(&stored).unwrap());
    assert_eq!(next.collector().run().await.unwrap().unknown, 0);
    next.advance(HOUR);
    let run = next.retention().run(&|_| Duration::MAX).await.unwrap();
    assert_eq!(run.objects_deleted, catalog::ANNOUNCED_MAX + 1);
}
