//! Tests that verdicts wait for whole traces, and outlive the spans that they were made on.

use lifecycle::Host as _;
use model::TenantId;
use opentelemetry_proto::tonic::trace::v1::Span;
use shard::recovery::fsck::absence::objects_holding;

use crate::fixture::{NOW, SECOND, metrics_plan, text};
use crate::node::{DAY, HOUR, MINUTE, Node, first_hours, id, span_of};

/// A root of flavour 1 is named `op-1`.
const UNLESS_EXEMPT: &str = r#"erase: ['{ span.email != nil && rootName != "op-1" }']"#;
const ERASE: &str = "erase: ['{ span.email != nil }']";

fn with_email(trace: u32, number: u8, start_seconds: u64) -> Span {
    let mut span = span_of(trace, number, start_seconds, 2);
    span.attributes.push(text("email", "someone@example.org".to_owned()));
    span
}

/// Enough harmless traces that no erasure counts as large.
async fn node_with(limits: &str) -> Node {
    let mut node = Node::new(limits);
    node.flush(&Vec::from_iter((100..150).map(|trace| span_of(trace, 0, 0, 1))))
        .await;
    node
}

async fn is_in_bucket(node: &Node, secret: &str) -> bool {
    let found = objects_holding(&node.host.fixture.flusher.store, &[secret.as_bytes()]).await;
    !found.unwrap().1.is_empty()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_trace_is_hidden_until_its_root_exempts_it_and_erased_only_when_settled() {
    let mut node = node_with(UNLESS_EXEMPT).await;
    node.flush(&[with_email(0, 1, 0), with_email(1, 1, 0)]).await;
    for minutes in 0..20 {
        node.jump_to(minutes * MINUTE);
        node.round().await;
    }
    assert_eq!(node.host.fixture.hidden.len(), 2);
    assert!(node.pending().unwrap().contains("an hour after their last span"));
    node.host.fixture.send(&[span_of(0, 0, 0, 1)]);
    node.run_until(59 * MINUTE).await;
    assert_eq!(*node.host.fixture.hidden, [id(1)]);
    assert_eq!(node.stored().await.len(), 52);
    node.run_until(5 * HOUR).await;
    let stored = node.stored().await;
    assert_eq!(
        (stored.get(&id(0)), stored.get(&id(1)), node.pending()),
        (Some(&2), None, None)
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_root_that_lies_hours_from_the_match_exempts_the_trace_from_deletion() {
    let mut node = node_with("").await;
    node.flush(&[span_of(0, 0, 0, 1)]).await;
    node.jump_to(5 * HOUR);
    node.flush(&[with_email(0, 1, 5 * 3_600), with_email(1, 1, 5 * 3_600)])
        .await;
    node.jump_to(9 * HOUR);
    node.configure(UNLESS_EXEMPT);
    node.run_until(14 * HOUR).await;
    let stored = node.stored().await;
    assert_eq!(
        (stored.get(&id(0)), stored.get(&id(1)), node.pending()),
        (Some(&2), None, None)
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn late_spans_of_an_erased_trace_are_erased_after_a_restart_while_the_rule_holds() {
    let mut node = node_with(ERASE).await;
    node.flush(&[with_email(0, 1, 0)]).await;
    node.run_until(4 * HOUR).await;
    assert_eq!((node.stored().await.len(), node.counted().await), (50, 50));
    node.flush(&[span_of(0, 0, 0, 1)]).await;

    let (mut node, tenant) = (Node::restarted(node.host), TenantId::single());
    assert!(node.erasures.withholds(&tenant, &node.host.limits(), NOW + DAY));
    node.scan().await;
    assert!(!node.erasures.withholds(&tenant, &node.host.limits(), 0));
    assert_eq!(*node.host.fixture.hidden, [id(0)]);
    node.run_until(8 * HOUR).await;
    assert_eq!((node.stored().await.len(), node.counted().await), (50, 50));
    node.configure("");
    node.round().await;
    assert!(node.host.catalog().view().tombstones().is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn the_name_of_an_erased_service_leaves_summaries() {
    let mut node = node_with("").await;
    node.flush(&[span_of(0, 0, 0, 2)]).await;
    node.configure(r#"erase: ['{ resource.service.name = "service-0" }']"#);
    assert!(is_in_bucket(&node, "service-0").await);
    let mut snapshot = node.host.everything(&TenantId::single());
    node.scan().await;
    node.erasures.hide(&mut snapshot, &node.host.limits());
    let plan = metrics_plan("{ } | rate() by (resource.service.name)", first_hours(HOUR)).into_long_range();
    let snapshots = [snapshot.into()];
    let answer = search::queries::summary::answer(&snapshots, &plan, &node.host.background_context()).await;
    let groups = format!("{:?}", answer.unwrap().unwrap().1.partial.legs[0].groups);
    assert!(
        groups.contains("service-1") && !groups.contains("service-0"),
        "{groups}"
    );
    node.run_until(4 * HOUR).await;
    assert!(!is_in_bucket(&node, "service-0").await);
    assert_eq!(node.counted().await, 50);
}

#[tokio::test(flavor = "multi_thread")]
async fn expired_spans_leave_an_object_that_a_tenant_with_a_longer_retention_shares() {
    let mut node = Node::new("retention: 1h");
    node.host.fixture.tenant = TenantId::new("quiet").unwrap();
    node.host.fixture.send(&[span_of(0, 0, 0, 1)]);
    node.host.fixture.tenant = TenantId::single();
    node.flush(&[with_email(1, 0, 0)]).await;
    assert!(is_in_bucket(&node, "someone@").await);
    node.run_until(3 * HOUR + 30 * MINUTE).await;
    assert!(!is_in_bucket(&node, "someone@").await);
    node.host.fixture.tenant = TenantId::new("quiet").unwrap();
    assert_eq!(node.stored().await.len(), 1);
}

/// Two blocks, each with a part of the traces 0 and 1 and with an error of its own. They lie too far apart to be merged first.
async fn two_parts(node: &mut Node) {
    node.flush(&[span_of(0, 0, 0, 1), span_of(1, 0, 0, 8), span_of(2, 0, 0, 8)])
        .await;
    node.jump_to(4 * HOUR);
    let late = 4 * HOUR / SECOND;
    node.flush(&[span_of(0, 1, late, 4), span_of(1, 1, late, 1), span_of(3, 0, late, 8)])
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_later_blocks_of_a_trace_follow_the_verdict_of_the_first_even_under_other_rules() {
    let rules = |keep: &str| format!("thin_after: 48h, keep: ['{keep}']");
    let mut node = Node::new(&rules(r#"{ status = error && rootName != "op-1" }"#));
    two_parts(&mut node).await;
    node.run_until(51 * HOUR).await;
    assert_eq!(node.stored().await[&id(0)], 1, "the first block is thinned");
    node.configure(&rules(r#"{ status = error && name = "op-1" }"#));
    let mut node = Node::restarted(node.host);
    node.run_until(3 * DAY).await;
    assert_eq!(node.stored().await, [(id(1), 2), (id(2), 1)].into());
    assert!(node.host.catalog().view().tombstones().is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn history_waits_a_day_unless_the_rules_were_there_first_and_match() {
    const ERRORS: &str = "thin_after: 48h, keep: ['{ status = error }']";
    const MISSPELT: &str = "thin_after: 48h, keep: ['{ status = error }', '{ span.falvour != nil }']";
    for (before, after, hours) in [(ERRORS, ERRORS, 1), ("", ERRORS, 24), (MISSPELT, MISSPELT, 24)] {
        let mut node = Node::new(before);
        // With ten recent blocks no share of the history is large.
        node.run_until(5 * DAY).await;
        for trace in 100..110 {
            node.flush(&[span_of(trace, 0, 5 * DAY / SECOND, 1)]).await;
        }
        node = Node::restarted(node.host);
        node.flush(&[span_of(0, 0, 0, 1), span_of(1, 0, 0, 4)]).await;
        node.jump_to(5 * DAY + 2 * SECOND);
        node.configure(after);
        let notice = node.round().await.unwrap();
        assert!(notice.contains("arrived late") && notice.contains("50.0 %"), "{notice}");
        assert_eq!(notice.contains("keep[1] matches none"), after == MISSPELT);
        node.run_until(5 * DAY + hours * HOUR - 2 * SECOND).await;
        assert_eq!(node.stored().await.len(), 12, "{after}");
        node.run_until(5 * DAY + hours * HOUR + MINUTE).await;
        assert_eq!(node.stored().await.len(), 11, "{after}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stop_does_not_end_the_wait_of_history() {
    let mut node = Node::new("retention: 400d, thin_after: 10d, keep: ['{ span.falvour != nil }']");
    node.jump_to(20 * DAY);
    for trace in 100..110 {
        node.flush(&[span_of(trace, 0, 20 * DAY / SECOND, 1)]).await;
    }
    node.flush(&[span_of(0, 0, 0, 1)]).await;
    node = node.after_a_stop(3 * DAY);
    node.run_until(24 * DAY).await;
    assert_eq!(node.stored().await.len(), 11);
    node.run_until(24 * DAY + HOUR).await;
    assert_eq!(node.stored().await.len(), 10);
}

/// Traces 0 and 1 have a root, and a child four hours later. Only the root of trace 0 is named `op-1`, and only its child fails.
async fn with_long_traces(limits: &str) -> Node {
    let mut node = node_with(limits).await;
    node.flush(&[span_of(0, 0, 0, 1), span_of(1, 0, 0, 2)]).await;
    node.jump_to(4 * HOUR);
    let late = 4 * HOUR / SECOND;
    node.flush(&[span_of(0, 1, late, 8), span_of(1, 1, late, 2)]).await;
    node
}

#[tokio::test(flavor = "multi_thread")]
async fn a_long_trace_is_erased_by_its_structure() {
    let mut node = with_long_traces(r#"erase: ['{ name = "op-1" } >> { }']"#).await;
    node.scan().await;
    assert!(node.pending().unwrap().contains("being joined"));
    node.run_until(12 * HOUR).await;
    let stored = node.stored().await;
    assert_eq!(
        (stored.get(&id(0)), stored.get(&id(1)), node.pending()),
        (None, Some(&2), None)
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_long_trace_is_kept_or_thinned_whole() {
    let mut node = with_long_traces("thin_after: 6h, keep: ['{ status = error }', '{ } | count() = 1']").await;
    node.run_until(DAY).await;
    let stored = node.stored().await;
    assert_eq!((stored.get(&id(0)), stored.get(&id(1))), (Some(&2), None));
}
