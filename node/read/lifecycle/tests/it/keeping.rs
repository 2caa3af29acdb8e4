//! Tests of thinning: which traces are kept, when the others are dropped, and that rates and percentiles do not change.

use std::collections::BTreeMap;

use catalog::RingTime;
use futures::future::BoxFuture;
use lifecycle::Host as _;
use lifecycle::RuleJobs;
use model::ManualClock;
use object_store::ObjectStoreExt as _;
use opentelemetry_proto::tonic::trace::v1::span::Link;
use query::source::TimeRange;
use search::queries::select::is_sampled;
use settings::retention_rules::RetentionRules;
use shard::jobs::{JobOutput, JobRunner, JobSpec};

use crate::fixture::{NOW, SECOND, metrics_plan, text};
use crate::node::{DAY, HOUR, MINUTE, Node, first_hours, id, span_of};

const RULES: &str =
    "retention: 400d, thin_after: 48h, keep: ['{ status = error }', '{ traceDuration > 2s }'], keep_percent: 1";
const ERRORS: &str = "retention: 400d, thin_after: 48h, keep: ['{ status = error }']";

/// 10,000 traces in one hour, whose roots and children are in different blocks; 0 to 99 have errors, 90 to 139 are slow.
async fn shop(limits: &str) -> Node {
    let mut node = Node::new(limits);
    let second = |trace: u32| u64::from(trace) * 3_500 / 10_000;
    let child = |trace: u32| {
        let delay = if (90..140).contains(&trace) { 3 } else { 0 };
        let mut child = span_of(
            trace,
            1,
            second(trace) + delay,
            if trace < 100 { 4 } else { 2 + 4 * (trace % 50) as u8 },
        );
        child
            .attributes
            .extend((trace < 100).then(|| text("stack", "at".repeat(500))));
        child
    };
    for half in [0..5_000, 5_000..10_000] {
        let roots = half.clone().map(|trace| span_of(trace, 0, second(trace), 1));
        node.flush(&Vec::from_iter(roots)).await;
        node.flush(&Vec::from_iter(half.map(child))).await;
    }
    node
}

fn sampled_others() -> impl Iterator<Item = u32> {
    (140..10_000).filter(|trace| is_sampled(&id(*trace), 0.01))
}

#[tokio::test(flavor = "multi_thread")]
async fn rules_keep_complete_traces_and_metrics_are_unchanged_until_retention_ends() {
    let mut node = shop(RULES).await;
    let p99 = "{ } | quantile_over_time(duration, .99) by (resource.service.name)";
    let before = node.summarised(p99).await;
    node.run_until(47 * HOUR).await;
    assert_eq!((node.stored().await.len(), node.counted().await), (10_000, 20_000));
    assert!((70..130).contains(&sampled_others().count()) && !is_sampled(&id(7_000), 0.01));
    node.configure(&RULES.replace('[', &format!("['{{ trace:id = \"{}\" }}', ", id(7_000))));
    let expected: BTreeMap<_, _> = (0..140)
        .chain([7_000])
        .chain(sampled_others())
        .map(|trace| (id(trace), 2))
        .collect();
    node.run_until(3 * DAY).await;
    for day in [3, 399] {
        node.jump_to(day * DAY);
        node.round().await;
        assert_eq!((node.stored().await, node.counted().await), (expected.clone(), 20_000));
        assert_eq!(node.summarised(p99).await, before);
        let fixture = &node.host.fixture;
        let (_, scanned) = fixture
            .measure("{ span.flavour != nil } | rate()", first_hours(MINUTE))
            .await;
        assert_eq!(
            scanned.stats.missing,
            ["before 2023-11-14T23:11:40Z only kept traces are counted"]
        );
        let (snapshot, context) = (fixture.snapshot().await, node.host.background_context());
        let compared = search::execute::whole_traces::scan(
            &snapshot,
            TimeRange::ALWAYS,
            &context,
            Box::new(|_, _, _| Ok(Vec::new())),
        );
        assert_eq!(compared.await.unwrap().missing, scanned.stats.missing);
        let (widened, stats) = fixture
            .summarised(&metrics_plan(p99, first_hours(MINUTE)))
            .await
            .unwrap();
        assert_eq!(
            widened, before,
            "summaries serve queries of any size, in steps of five minutes"
        );
        assert!(stats.missing[0].ends_with("each value covers 5 minutes"));
        assert_eq!(
            fixture.merge().await,
            day == 3,
            "thinned blocks are merged into one per day"
        );
    }
    node.run_until(402 * DAY).await;
    assert!(node.stored().await.is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn rules_that_keep_nothing_leave_only_the_summary() {
    let mut node = shop("retention: 400d, thin_after: 48h, keep: [], keep_percent: 0").await;
    node.jump_to(2 * DAY - HOUR);
    assert!(node.host.fixture.merge().await);
    node.run_until(3 * DAY).await;
    assert_eq!((node.stored().await.len(), node.counted().await), (0, 20_000));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_late_error_keeps_the_spans_that_are_not_thinned_yet() {
    for (late, spans) in [(5 * HOUR, 3), (60 * HOUR, 1)] {
        let mut node = Node::new(ERRORS);
        // A minute before a full hour, and a minute after it.
        node.flush(&[span_of(0, 0, 2_740, 1), span_of(1, 0, 2_740, 4)]).await;
        node.flush(&[span_of(0, 1, 2_860, 1), span_of(2, 0, 2_860, 4)]).await;
        node.run_until(late).await;
        node.flush(&[span_of(0, 2, 2_861, 4)]).await;
        node.run_until(4 * DAY).await;
        assert_eq!((node.stored().await[&id(0)], node.counted().await), (spans, 5));
    }
}

/// One of four traces has an error.
async fn four_traces(limits: &str) -> Node {
    let mut node = Node::new(limits);
    node.flush(&[1, 2, 3, 4].map(|flavour| span_of(flavour.into(), 0, 0, flavour)))
        .await;
    node
}

#[tokio::test(flavor = "multi_thread")]
async fn enabling_thinning_on_old_blocks_waits_a_day_and_reports_the_kept_share() {
    let mut node = four_traces("retention: 400d").await;
    node.run_until(5 * DAY).await;
    node.configure(ERRORS);
    let notice = node.round().await.unwrap();
    assert!(
        notice.contains("large_drop_wait") && notice.contains("25.0 % of the traces would stay"),
        "{notice}"
    );
    node.run_until(6 * DAY - SECOND).await;
    assert_eq!(node.stored().await.len(), 4);
    node.run_until(6 * DAY).await;
    assert_eq!((node.stored().await.len(), node.round().await), (1, None));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stop_pauses_the_wait() {
    let mut node = four_traces("retention: 400d").await;
    node.run_until(5 * DAY).await;
    node.configure(ERRORS);
    for _ in 0..3 {
        node = node.after_a_stop(16 * HOUR);
        node.round().await;
        assert_eq!(node.stored().await.len(), 4);
        node.run_until(node.elapsed() + 8 * HOUR).await;
    }
    assert_eq!(node.stored().await.len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn new_blocks_do_not_end_the_announced_wait() {
    let mut node = four_traces("retention: 400d").await;
    node.run_until(5 * DAY).await;
    node.configure(ERRORS);
    node.round().await.unwrap();
    // Each block is in a window of its own, so that no merge joins them.
    for trace in 5..=10 {
        node.flush(&[span_of(trace, 0, (98 + 2 * u64::from(trace)) * 3_600, 2)])
            .await;
    }
    node.run_until(5 * DAY + HOUR).await;
    assert_eq!(node.stored().await.len(), 10);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_wrong_clock_or_a_removed_rule_thins_nothing() {
    let mut node = four_traces(ERRORS).await;
    let due = 49 * HOUR + SECOND;
    node.host.fixture.catalog.set_now(RingTime {
        unix_nanos: NOW + due,
        is_trusted: true,
    });
    node.round().await;
    node.jump_to(due);
    node.thinner.plan(&node.host).await;
    node.configure("retention: 400d");
    assert!(node.step().await);
    assert_eq!(node.stored().await.len(), 4);
}

#[tokio::test(flavor = "multi_thread")]
async fn no_block_is_thinned_while_other_spans_of_its_traces_are_unreadable() {
    let mut node = four_traces(ERRORS).await;
    node.flush(&[span_of(1, 1, 1, 4)]).await;
    let (snapshot, store) = (node.host.fixture.snapshot().await, &node.host.fixture.flusher.store);
    let object = snapshot.view.object(snapshot.blocks().last().unwrap().object).unwrap();
    store.inner().delete(&store.path(&object.path)).await.unwrap();
    node.run_until(49 * HOUR + MINUTE).await;
    assert!(node.round().await.unwrap().contains("stays as it is"));
    assert_eq!(node.stored().await.len(), 4);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dry_run_reports_the_share_of_each_rule_and_changes_nothing() {
    let node = shop("").await;
    let rules =
        "{keep: ['{ status = error }', '{ traceDuration > 2s }'], keep_percent: 1, erase: ['{ span.nowhere != nil }']}";
    let rules = RetentionRules::parse(rules, "").unwrap();
    let snapshot = node.host.fixture.snapshot().await;
    let trial = lifecycle::trial::run(&node.host, &snapshot.tenant, &rules)
        .await
        .unwrap();
    let others = sampled_others().count() as u64;
    let traces: Vec<u64> = trial.rows.iter().map(|row| row.traces).collect();
    assert_eq!(
        (trial.traces, traces),
        (10_000, vec![100, 50, others, 140 + others, 0, 0])
    );
    assert!(
        (6.0..9.0).contains(&trial.rows[0].bytes_percent),
        "errors are some seven times as large: {trial}"
    );
    assert_eq!(node.host.catalog().view(), snapshot.view);
}

/// A worker that finishes its job just after the leader's clock has jumped.
struct JumpsMeanwhile<'a>(RuleJobs<'a>, &'a ManualClock);

impl JobRunner for JumpsMeanwhile<'_> {
    fn run(&self, job: JobSpec) -> BoxFuture<'_, shard::Result<JobOutput>> {
        Box::pin(async {
            let output = self.0.run(job).await;
            assert!(matches!(output, Ok(JobOutput::Thinned { .. })), "{output:?}");
            self.1.jump_to(NOW + 400 * DAY);
            output
        })
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_workers_result_is_not_committed_once_a_safeguard_of_the_leader_is_on() {
    let node = four_traces(ERRORS).await;
    node.jump_to(49 * HOUR + 10 * MINUTE);
    node.thinner.plan(&node.host).await;
    let (host, compactor) = (&node.host, node.host.fixture.compactor());
    let merger = compactor.merger();
    assert!(
        node.step_on(&JumpsMeanwhile(RuleJobs { host, merger }, &host.clock))
            .await
    );
    assert_eq!(node.stored().await.len(), 4);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_kept_trace_keeps_the_chain_of_traces_that_it_links_to() {
    let mut node = Node::new(ERRORS);
    // Two chains, each through three blocks: 2 → 1 → 0, where 2 has failed, and 12 → 11 → 10.
    for hop in 0..3 {
        let spans = [hop, hop + 10].map(|trace| {
            let mut span = span_of(trace, 0, 600 * u64::from(hop), if trace == 2 { 4 } else { 2 });
            span.links.extend((hop > 0).then(|| Link {
                trace_id: id(trace - 1).0.into(),
                span_id: span.span_id.clone(),
                ..Link::default()
            }));
            span
        });
        node.flush(&spans).await;
    }
    node.run_until(4 * DAY).await;
    assert_eq!(node.stored().await, (0..3).map(|trace| (id(trace), 1)).collect());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_link_keeps_its_target_although_its_block_is_merged_during_the_verdict() {
    let mut node = Node::new(ERRORS);
    node.flush(&[span_of(0, 0, 0, 2), span_of(10, 0, 0, 2)]).await;
    let mut failed = span_of(1, 0, 3_000, 4);
    failed.links.push(Link {
        trace_id: id(0).0.into(),
        span_id: failed.span_id.clone(),
        ..Link::default()
    });
    node.flush(&[failed]).await;
    let view = node.host.catalog().view();
    let linking = view.blocks_of(&node.host.fixture.tenant).find(|block| block.spans == 1);
    node.host.replaced_when_asked = linking.map(|block| block.id);
    node.run_until(4 * DAY).await;
    assert_eq!(node.stored().await, (0..2).map(|trace| (id(trace), 1)).collect());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_running_trace_is_not_judged_until_it_is_given_up() {
    for (thin_after, kept) in [("2h", vec![id(1), id(2)]), ("30h", vec![id(1)])] {
        let mut node = Node::new(&ERRORS.replace("48h", thin_after));
        let running = |trace| opentelemetry_proto::tonic::trace::v1::Span {
            end_time_unix_nano: 0,
            ..span_of(trace, 0, 5, 1)
        };
        node.flush(&[span_of(1, 0, 5, 4), running(2), running(3)]).await;
        node.flush(&[span_of(3, 0, 5, 1), span_of(1, 1, 5, 4)]).await;
        node.run_until(if thin_after == "2h" { 20 * HOUR } else { 3 * DAY })
            .await;
        assert_eq!(Vec::from_iter(node.stored().await.into_keys()), kept, "{thin_after}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_paused_query_stops_thinning_until_it_is_written_anew() {
    let mut node = shop(&ERRORS.replace('}', crate::node::PAUSED)).await;
    node.run_until(3 * DAY).await;
    assert_eq!(node.stored().await.len(), 10_000);
    node.configure(ERRORS);
    // All blocks are due at once, so they wait for a day.
    node.run_until(5 * DAY).await;
    assert_eq!(node.stored().await.len(), 100);
}
