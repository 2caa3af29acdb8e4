//! Tests of erasure: matched traces are hidden at once, later removed from every object, and only then reported as
//! erased.

use std::sync::Arc;

use lifecycle::{Host as _, Scanner};
use model::{Scope, TenantId};
use object_store::ObjectStoreExt as _;
use opentelemetry_proto::tonic::trace::v1::Span;
use proptest::prelude::*;
use query::budget::Budget;
use query::source::{Chunk, TimeRange};
use query::tags::{TagFilter, TagNames, TagValues, collect_tag_names, collect_tag_values};
use shard::jobs::{JobOutput, JobRunner as _, JobSpec};
use shard::recovery::backup::Registration;
use shard::recovery::fsck::absence::{SecretSearch, objects_holding};

use crate::fixture::{Fixture, span, text, trace_id};
use crate::node::{DAY, HOUR, MINUTE, Node, PAUSED, first_hours};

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

/// Trace 0 leaks in a block that shares its object with another tenant. Its other spans are in the next block and a day
/// later.
async fn node_with_leak() -> Node {
    let mut node = Node::new("");
    node.host.fixture.tenant = TenantId::new("zoo").unwrap();
    node.host.fixture.send(&harmless(0..3));
    node.host.fixture.tenant = TenantId::single();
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
    !objects_holding(&node.host.fixture.flusher.store, &secrets)
        .await
        .unwrap()
        .1
        .is_empty()
}

async fn run_until_erased(node: &mut Node) {
    let end = node.elapsed() + 4 * HOUR;
    while let Some(reason) = node.pending() {
        assert!(node.elapsed() < end, "{reason}");
        node.run_until(node.elapsed() + 10 * MINUTE).await;
    }
    assert!(!is_in_bucket(node).await);
}

/// The results of searches, metrics queries, trace lookups and tag queries, each as a string.
async fn query_results(fixture: &Fixture) -> Vec<String> {
    let mut all = Vec::new();
    for query in [
        "{ span.db.password != nil }",
        "{ nestedSetParent < 0 } > { kind = internal } | select(name)",
    ] {
        all.push(format!("{:?}", fixture.find(query).await));
    }
    for query in [
        "{ } | rate() by (name)",
        "{ } | compare({ status = error })",
        "{ } >> { } | rate() by (rootName)",
    ] {
        all.push(format!("{:?}", fixture.measure(query, first_hours(HOUR)).await.0));
    }
    for trace in 0..42 {
        all.push(format!("{:?}", fixture.trace(trace).await));
    }
    let tags = |chunk: &dyn Chunk, (names, values): &mut (TagNames, TagValues), budget: &Budget| {
        let wanted = TagFilter::new(TimeRange::ALWAYS, None)?;
        collect_tag_names(&wanted, &[Scope::Span], chunk, names, budget)?;
        ["name", "span.db.password"]
            .iter()
            .try_for_each(|field| collect_tag_values(&wanted, &query::parse_field(field)?, chunk, values, budget))
    };
    let (snapshot, context) = (fixture.snapshot().await, fixture.context(Budget::default()));
    let mut words = std::collections::BTreeSet::new();
    for (names, mut values) in search::execute::scan::scan(&snapshot, TimeRange::ALWAYS, &context, None, tags)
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
async fn erased_traces_are_hidden_from_all_queries_after_the_first_scan() {
    let mut clean = Fixture::new();
    clean.send(&harmless(1..41));
    let expected = query_results(&clean).await;
    let mut node = node_with_leak().await;
    node.host
        .fixture
        .send(&[harmless(30..42), vec![leaking(41, 3)]].concat());
    assert!(query_results(&node.host.fixture).await.contains(&SECRET.to_owned()) && is_in_bucket(&node).await);

    node.configure(ERASE);
    let mut early = node.host.everything(&TenantId::single());
    node.erasures.hide(&mut early, &node.host.limits());
    assert!(early.missing[0].contains("may be shown"));
    node.scan().await;
    assert_eq!(query_results(&node.host.fixture).await, expected);

    node.host.fixture.flush().await;
    node.round().await;
    assert_eq!(node.stored().await[&trace_id(0)], 13, "the first run only counts");
    run_until_erased(&mut node).await;
    node.configure("");
    node.scan().await;
    assert_eq!(
        (query_results(&node.host.fixture).await, node.counted().await),
        (expected, harmless(1..41).len())
    );
    node.host.fixture.tenant = TenantId::new("zoo").unwrap();
    assert_eq!(
        node.host.fixture.trace(0).await,
        harmless(0..1),
        "the same id in another tenant"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn an_object_still_used_by_another_tenant_after_a_merge_is_deleted() {
    let mut node = node_with_leak().await;
    node.jump_to(8 * DAY);
    while node.host.fixture.merge().await {}
    node.configure(ERASE);
    run_until_erased(&mut node).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_late_match_makes_erased_false_until_it_is_deleted() {
    let mut node = node_with_leak().await;
    node.configure(ERASE);
    run_until_erased(&mut node).await;
    node.host.fixture.send(&[leaking(0, 3)]);
    node.scan().await;
    assert!(node.pending().is_some());
    node.run_until(node.elapsed() + 3 * HOUR).await;
    assert!(node.pending().is_some(), "the span is in the log until it is flushed");
    node.host.fixture.flush().await;
    run_until_erased(&mut node).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn erasure_completes_after_a_catalog_rebuild_in_any_round() {
    for rounds in [0, 2, 5, 9] {
        let mut node = node_with_leak().await;
        node.configure(ERASE);
        let checkpointer = shard::cataloging::catalog_checkpoint::CatalogCheckpointer {
            store: node.host.fixture.flusher.store.clone(),
            catalog: Arc::clone(&node.host.fixture.catalog) as _,
            cluster: 7,
            metrics: Arc::default(),
            copy: Arc::default(),
        };
        for _ in 0..rounds {
            node.run_until(node.elapsed() + 10 * MINUTE).await;
        }
        checkpointer.run().await.unwrap();
        let (fixture, options) = (
            &node.host.fixture,
            shard::recovery::rebuild::RebuildOptions { without_root: false },
        );
        let rebuilt =
            shard::recovery::rebuild::rebuild(&fixture.flusher.store, 7, options, &*fixture.flusher.new_block_id)
                .await
                .unwrap();
        fixture.catalog.edit(|catalog| *catalog = rebuilt.catalog);
        node = Node::restarted(node.host);
        run_until_erased(&mut node).await;
        let stored = node.stored().await;
        assert!(
            (1..30).all(|trace| stored[&trace_id(trace)] == 3),
            "after {rounds} rounds"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn erasing_everything_waits_a_day_and_can_be_cancelled() {
    let mut node = node_with_leak().await;
    let before = query_results(&node.host.fixture).await;
    node.configure("erase: ['{ }']");
    node.run_until(DAY).await;
    let reason = node.pending().unwrap();
    assert!(
        reason.contains("100 %") && reason.contains("large_drop_wait"),
        "{reason}"
    );
    node.jump_to(DAY + HOUR);
    node.plan_erasure().await;
    node.configure("");
    assert!(node.step().await);
    node.round().await;
    assert_eq!(query_results(&node.host.fixture).await, before);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stop_pauses_the_wait_of_a_large_erasure() {
    let mut node = node_with_leak().await;
    node.configure("erase: ['{ }']");
    for _ in 0..3 {
        node = node.after_a_stop(15 * HOUR);
        node.round().await;
        assert!(node.pending().unwrap().contains("large_drop_wait"));
        node.run_until(node.elapsed() + 9 * HOUR).await;
    }
    assert!(node.stored().await.is_empty());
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
    assert_eq!(node.host.fixture.hidden.len(), 2);
    assert!(node.pending().unwrap().contains("the others follow"));
    node.run_until(3 * HOUR).await;
    run_until_erased(&mut node).await;
    assert_eq!(node.stored().await.len(), 54);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unreadable_block_is_reported_and_keeps_erased_false() {
    let mut node = node_with_leak().await;
    let (snapshot, store) = (node.host.fixture.snapshot().await, &node.host.fixture.flusher.store);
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
        "the unreadable block does not delay the other blocks"
    );
}

proptest! {
    #[test]
    fn a_secret_is_found_in_compressed_bytes_at_any_chunk_size(noise: Vec<u8>, piece in 1..200_usize, is_present: bool) {
        let plain = [&[7; 131_060][..], if is_present { SECRET.as_bytes() } else { b"" }].concat();
        let frame = zstd::bulk::compress(&plain, 1).unwrap();
        let bytes = [&frame[..4], &noise, &frame, &noise].concat();
        let secrets = [SECRET.as_bytes()];
        let mut search = SecretSearch::new(&secrets);
        prop_assert_eq!(bytes.chunks(piece).any(|piece| search.finds_in_next(piece)), is_present);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn another_node_uses_the_findings_once_all_blocks_are_searched() {
    let (mut node, tenant) = (node_with_leak().await, TenantId::single());
    node.configure(ERASE);
    let rules = node.host.limits().erase_rules(tenant.as_str());
    node.erasures
        .hide(&mut node.host.everything(&tenant), &node.host.limits());
    assert!(
        node.erasures.found_by(&tenant, &rules).is_none(),
        "nothing was searched yet"
    );
    node.scan().await;
    let hiding = node.erasures.found_by(&tenant, &rules).unwrap();
    assert_eq!((&*hiding.traces, hiding.gap), (&[trace_id(0)][..], None));
    let newer = [rules[0].clone(), "{ status = error }".to_owned()];
    assert!(
        node.erasures.found_by(&tenant, &newer).is_none(),
        "this node lacks a rule"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn erasure_removes_words_from_indexes_also_from_one_that_is_committed_late() {
    let mut node = node_with_leak().await;
    let fixture = &node.host.fixture;
    fixture.index_words().await;
    let (_, holding) = objects_holding(&fixture.flusher.store, &[SECRET.as_bytes()])
        .await
        .unwrap();
    assert!(
        holding.iter().any(|key| key.starts_with(catalog::WORD_INDEX_PREFIX)),
        "{holding:?}"
    );
    let (tenant, view) = (TenantId::single(), node.host.catalog().view());
    let blocks = view.blocks_of(&tenant).map(|record| record.id).collect();
    let late = fixture
        .run(JobSpec::IndexWords {
            tenant,
            old: Vec::new(),
            blocks,
        })
        .await;
    let Ok(JobOutput::Change { command, .. }) = late else {
        panic!("{late:?}")
    };
    // The tenant keeps an indexed block throughout.
    node.flush(&harmless(30..40)).await;
    node.host.fixture.index_words().await;
    node.configure(&format!("erase: ['{{ span.db.password = `{SECRET}` }}']"));
    node.run_until(HOUR).await;
    node.host.catalog().change(*command).await.unwrap();
    run_until_erased(&mut node).await;
    assert_eq!(
        node.host.catalog().view().word_indexes_of(&TenantId::single()).count(),
        1
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn erasure_drops_the_rollups_with_erased_names() {
    let mut node = node_with_leak().await;
    let fixture = &node.host.fixture;
    fixture.roll_up(24).await;
    let (_, holding) = objects_holding(&fixture.flusher.store, &[SECRET.as_bytes()])
        .await
        .unwrap();
    assert!(holding.iter().any(|key| key.starts_with(catalog::ROLLUP_PREFIX)));
    node.flush(&harmless(30..40)).await;
    node.configure(ERASE);
    node.run_until(HOUR).await;
    run_until_erased(&mut node).await;
}

#[tokio::test]
async fn an_erasure_waits_until_a_backup_has_no_older_snapshot() {
    let mut node = node_with_leak().await;
    let store = node.host.fixture.flusher.store.clone();
    let record = async |node: &Node| {
        let oldest_revision = lifecycle::Host::catalog(&node.host).view().revision();
        Registration {
            oldest_revision,
            ..Registration::new("elsewhere")
        }
        .write(&store)
        .await
        .unwrap();
    };
    record(&node).await;
    node.configure(ERASE);
    node.run_until(node.elapsed() + 4 * HOUR).await;
    assert!(!is_in_bucket(&node).await);
    assert!(node.pending().unwrap().contains("a backup has older snapshots"));
    record(&node).await;
    run_until_erased(&mut node).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_paused_query_hides_and_deletes_nothing_while_the_others_go_on() {
    let mut node = node_with_leak().await;
    let paused = format!("'{{ span.db.password != nil {PAUSED}'");
    let other = format!("'{{ trace:id = \"{}\" }}'", trace_id(1));
    for (rules, has_other) in [(paused.clone(), true), (format!("{paused}, {other}"), false)] {
        node.configure(&format!("erase: [{rules}]"));
        node.run_until(node.elapsed() + 4 * HOUR).await;
        let stored = node.stored().await;
        assert_eq!(
            (stored[&trace_id(0)], stored.contains_key(&trace_id(1))),
            (13, has_other)
        );
        assert!(node.host.fixture.hidden.contains(&trace_id(0)));
        assert!(node.pending().unwrap().contains("paused"));
    }
    node.configure(ERASE);
    run_until_erased(&mut node).await;
}
