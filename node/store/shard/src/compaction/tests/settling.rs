//! Tests that merges make the traces whole that cross windows, without keeping any span much longer.

use super::*;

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
    for claim in std::iter::from_fn(|| compactor.next()).take(200) {
        // A block that is really large would not be merged with a small one.
        let inputs = &claim.job().inputs;
        if inputs.len() > 1 && inputs.iter().any(|input| input.spans >= 250) {
            withheld.push(claim);
            continue;
        }
        compactor.merge(claim, compactor.merger()).await.unwrap();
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
