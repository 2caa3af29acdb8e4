//! Erasure: hidden at once, gone from all bytes afterwards, and never reported as done before.

use std::sync::Arc;

use lifecycle::{Host as _, Scanner};
use model::{Scope, TenantId};
use object_store::ObjectStoreExt as _;
use opentelemetry_proto::tonic::trace::v1::Span;
use proptest::prelude::*;
use query::budget::Budget;
use query::source::{Chunk, TimeRange};
use query::tags::{TagFilter, TagNames, TagValues, collect_tag_names, collect_tag_values};
use shard::fsck::absence::{SecretSearch, objects_holding};

use crate::fixture::{Fixture, span, text, trace_id};
use crate::node::{DAY, HOUR, MINUTE, Node, first_hours};

const ERASE: &str = "erase: ['{ span.db.password != nil }']";
const SECRET: &str = "hunter2-hunter2-hunter2-hunter2";

fn leaking(trace: u8, number: u8) -> Span {
    let mut span = span(trace, number, 0, 5, 1);
    span.name = format!("login {SECRET}");
    span.attributes.push(text("db.password", SECRET.to_owned()));
    span
}

fn harmless(traces: std::ops::Range<u8>) -> Vec<Span> {
    traces
        .flat_map(|trace| (0..3).map(move |number| span(trace, number, 0, trace.into(), trace + number)))
        .collect()
}

/// Trace 0 leaks in a block that shares its object with another tenant. Other parts of it lie in the next block and a day later.
async fn leaked() -> Node {
    let mut node = Node::new("");
    node.host.world.tenant = TenantId::new("zoo").unwrap();
    node.host.world.send(&harmless(0..3));
    node.host.world.tenant = TenantId::single();
    node.flush(&[harmless(0..20), vec![leaking(0, 3)]].concat()).await;
    node.flush(
        &[
            harmless(20..30),
            (4..12).map(|number| span(0, number, 0, 9, 1)).collect(),
        ]
        .concat(),
    )
    .await;
    node.flush(&[span(0, 12, 0, 80_000, 1)]).await;
    node
}

async fn is_in_bucket(node: &Node) -> bool {
    let secrets = [SECRET.as_bytes(), b"db.password"];
    !objects_holding(&node.host.world.flusher.store, &secrets)
        .await
        .unwrap()
        .1
        .is_empty()
}

async fn run_until_erased(node: &mut Node) {
    let end = node.elapsed() + 4 * HOUR;
    while let Some(why) = node.pending() {
        assert!(node.elapsed() < end, "{why}");
        node.run_until(node.elapsed() + 10 * MINUTE).await;
    }
    assert!(!is_in_bucket(node).await);
}

/// Searches, metrics, traces, names and values, as one text each.
async fn answers(world: &Fixture) -> Vec<String> {
    let mut all = Vec::new();
    for query in [
        "{ span.db.password != nil }",
        "{ nestedSetParent < 0 } > { kind = internal } | select(name)",
    ] {
        all.push(format!("{:?}", world.find(query).await));
    }
    for query in [
        "{ } | rate() by (name)",
        "{ } | compare({ status = error })",
        "{ } >> { } | rate() by (rootName)",
    ] {
        all.push(format!("{:?}", world.measure(query, first_hours(HOUR)).await.0));
    }
    for trace in 0..42 {
        all.push(format!("{:?}", world.trace(trace).await));
    }
    let tags = |chunk: &dyn Chunk, (names, values): &mut (TagNames, TagValues), budget: &Budget| {
        let wanted = TagFilter::new(TimeRange::ALWAYS, None)?;
        collect_tag_names(&wanted, &[Scope::Span], chunk, names, budget)?;
        ["name", "span.db.password"]
            .iter()
            .try_for_each(|field| collect_tag_values(&wanted, &query::parse_field(field)?, chunk, values, budget))
    };
    let (snapshot, context) = (world.snapshot().await, world.context(Budget::default()));
    let mut words = std::collections::BTreeSet::new();
    for (names, mut values) in search::scan::scan(&snapshot, TimeRange::ALWAYS, &context, None, tags)
        .await
        .unwrap()
        .parts
    {
        words.extend(
            names
                .names(Scope::Span)
                .map(String::from)
                .chain(values.values().map(|value| value.text)),
        );
    }
    all.extend(words);
    all
}

#[tokio::test(flavor = "multi_thread")]
async fn every_answer_is_as_if_the_trace_had_never_come_from_the_first_search_on() {
    let mut clean = Fixture::new();
    clean.send(&harmless(1..41));
    let expected = answers(&clean).await;
    let mut node = leaked().await;
    node.host.world.send(&[harmless(30..42), vec![leaking(41, 3)]].concat());
    assert!(answers(&node.host.world).await.contains(&SECRET.to_owned()) && is_in_bucket(&node).await);
    let counted = node.counted().await;

    node.configure(ERASE);
    let mut early = node.host.unfiltered_snapshot(&TenantId::single()).await.unwrap();
    node.erasures.hide(&mut early, &node.host.limits());
    assert!(early.missing[0].contains("may be shown"));
    node.scan().await;
    assert_eq!(answers(&node.host.world).await, expected);

    node.host.world.flush().await;
    node.round().await;
    assert_eq!(node.stored().await[&trace_id(0)], 13, "the first run only counts");
    run_until_erased(&mut node).await;
    node.configure("");
    node.scan().await;
    assert_eq!(
        (answers(&node.host.world).await, node.counted().await),
        (expected, counted)
    );
    node.host.world.tenant = TenantId::new("zoo").unwrap();
    assert_eq!(
        node.host.world.trace(0).await,
        harmless(0..1),
        "the same id in another tenant"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn an_object_that_a_merge_left_to_another_tenant_goes_too() {
    let mut node = leaked().await;
    node.jump_to(8 * DAY);
    while node.host.world.merge().await {}
    node.configure(ERASE);
    run_until_erased(&mut node).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_match_that_comes_later_makes_erased_false_until_it_is_gone() {
    let mut node = leaked().await;
    node.configure(ERASE);
    run_until_erased(&mut node).await;
    node.host.world.send(&[leaking(0, 3)]);
    node.scan().await;
    assert!(node.pending().is_some());
    node.run_until(node.elapsed() + 3 * HOUR).await;
    assert!(node.pending().is_some(), "it is in the log until it is flushed");
    node.host.world.flush().await;
    run_until_erased(&mut node).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_catalog_rebuilt_from_the_bucket_after_any_round_comes_to_the_same_end() {
    for rounds in [0, 2, 5, 9] {
        let mut node = leaked().await;
        node.configure(ERASE);
        let checkpointer = shard::catalog_checkpoint::CatalogCheckpointer {
            store: node.host.world.flusher.store.clone(),
            catalog: Arc::clone(&node.host.world.catalog) as _,
            cluster: 7,
            metrics: Arc::default(),
            copy: Arc::default(),
        };
        for _ in 0..rounds {
            node.run_until(node.elapsed() + 10 * MINUTE).await;
        }
        checkpointer.run().await.unwrap();
        let (world, options) = (&node.host.world, shard::rebuild::RebuildOptions { without_root: false });
        let rebuilt = shard::rebuild::rebuild(&world.flusher.store, 7, options, &*world.flusher.new_block_id)
            .await
            .unwrap();
        world.catalog.edit(|catalog| *catalog = rebuilt.catalog);
        node = Node::on(node.host);
        run_until_erased(&mut node).await;
        let stored = node.stored().await;
        assert!(
            (1..30).all(|trace| stored[&trace_id(trace)] == 3),
            "after {rounds} rounds"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn erasing_everything_waits_a_day_in_which_it_can_be_taken_back() {
    let mut node = leaked().await;
    let before = answers(&node.host.world).await;
    node.configure("erase: ['{ }']");
    node.run_until(DAY).await;
    let why = node.pending().unwrap();
    assert!(why.contains("100 %") && why.contains("large_drop_wait"), "{why}");
    node.jump_to(DAY + HOUR);
    node.eraser.plan(&node.host).await;
    node.configure("");
    assert!(node.eraser.step(&node.host, &node.host.world.compactor()).await);
    node.round().await;
    assert_eq!(answers(&node.host.world).await, before);
}

#[tokio::test(flavor = "multi_thread")]
async fn more_matches_than_fit_are_erased_in_several_rounds() {
    let mut node = Node::new(ERASE);
    node.scanner = Scanner::new(Arc::clone(&node.erasures), 2);
    for first in [0, 20, 40] {
        node.flush(
            &[
                harmless(first..first + 20),
                vec![leaking(first, 3), leaking(first + 1, 3)],
            ]
            .concat(),
        )
        .await;
    }
    node.scan().await;
    assert_eq!(node.host.world.hidden.len(), 2);
    assert!(node.pending().unwrap().contains("the others follow"));
    node.run_until(3 * HOUR).await;
    run_until_erased(&mut node).await;
    assert_eq!(node.stored().await.len(), 54);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_block_that_cannot_be_read_is_named_and_keeps_erased_false() {
    let mut node = leaked().await;
    let (snapshot, store) = (node.host.world.snapshot().await, &node.host.world.flusher.store);
    let lost = snapshot.blocks().last().unwrap();
    store
        .inner()
        .delete(&store.path(&snapshot.view.object(lost.object).unwrap().path))
        .await
        .unwrap();
    node.configure(ERASE);
    node.run_until(6 * HOUR).await;
    assert!(node.pending().unwrap().contains(&lost.id.to_string()));
    assert!(
        !node.stored().await.contains_key(&trace_id(0)),
        "the other blocks do not wait for it"
    );
}

proptest! {
    #[test]
    fn a_secret_is_found_in_compressed_bytes_however_they_are_cut(noise: Vec<u8>, piece in 1..200_usize, is_there: bool) {
        let plain = [&[7; 131_060][..], if is_there { SECRET.as_bytes() } else { b"" }].concat();
        let frame = zstd::bulk::compress(&plain, 1).unwrap();
        let bytes = [&frame[..4], &noise, &frame, &noise].concat();
        let secrets = [SECRET.as_bytes()];
        let mut search = SecretSearch::new(&secrets);
        prop_assert_eq!(bytes.chunks(piece).any(|piece| search.finds_in_next(piece)), is_there);
    }
}
