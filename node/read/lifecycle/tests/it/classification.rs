//! Tests that `keep` and `erase` follow the tenant's rules of classification, as a search does.

use futures::future::BoxFuture;
use opentelemetry_proto::tonic::common::v1::{AnyValue, KeyValue, any_value};
use opentelemetry_proto::tonic::trace::v1::Span;
use shard::jobs::{JobOutput, JobRunner, JobSpec};

use crate::node::{DAY, HOUR, Node, id, span_of};

const CODES: [u32; 4] = [200, 404, 429, 500];
const KEEP: &str = "thin_after: 2d, keep: ['{ span:failed = true }']";
const ERASE: &str = "erase: ['{ span:failed = true }']";
const OWN: &str = "classification: {failure_codes: [429], success_codes: [500]}";

/// A request with this HTTP status, and no status of its own.
pub(crate) fn answered(trace: u32, code: u32) -> Span {
    let status_code = KeyValue {
        key: "http.response.status_code".to_owned(),
        value: Some(AnyValue {
            value: Some(any_value::Value::IntValue(code.into())),
        }),
        ..KeyValue::default()
    };
    Span {
        kind: 2,
        status: None,
        attributes: vec![status_code],
        ..span_of(trace, 0, 5, 1)
    }
}

/// The number of each trace is its code. Many other traces keep an erasure from being large.
async fn node(limits: &str) -> Node {
    let mut node = Node::new(limits);
    for code in CODES {
        node.flush(&[answered(code, code)]).await;
    }
    node.flush(&Vec::from_iter((0..50).map(|trace| answered(trace, 200))))
        .await;
    node
}

async fn stored_codes(node: &Node) -> Vec<u32> {
    let stored = node.stored().await;
    CODES
        .into_iter()
        .filter(|code| stored.contains_key(&id(*code)))
        .collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn keep_keeps_what_either_classification_matches_and_erase_only_what_a_search_finds() {
    for (rules, classification, expected) in [
        (KEEP, "", &[500][..]),
        (KEEP, "classification: {failure_codes: [429]}", &[429, 500]),
        (KEEP, "classification: {failure_codes: [404, 429]}", &[404, 429, 500]),
        (KEEP, OWN, &[429, 500]),
        (
            "thin_after: 2d, keep: ['{ span:failed = true } | count() > 0']",
            OWN,
            &[429, 500],
        ),
        ("thin_after: 2d, keep: ['{ span:failure != nil }']", OWN, &[429, 500]),
        ("thin_after: 2d, keep: ['{ span:failed = false }']", OWN, &CODES),
        (ERASE, "", &[200, 404, 429]),
        (ERASE, "classification: {failure_codes: [429]}", &[200, 404]),
        (ERASE, OWN, &[200, 404, 500]),
    ] {
        let mut node = node(&format!("{rules}, {classification}")).await;
        node.run_until(3 * DAY).await;
        assert_eq!(stored_codes(&node).await, expected, "{rules}, {classification}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_changed_classification_applies_to_blocks_that_were_searched_before() {
    for (rules, expected) in [(KEEP, &[404, 500][..]), (ERASE, &[200, 429])] {
        let mut node = node(&format!("{rules}, classification: {{success_codes: [500]}}")).await;
        node.run_until(DAY).await;
        assert_eq!(stored_codes(&node).await, CODES);
        node.configure(&format!("{rules}, classification: {{failure_codes: [404]}}"));
        node.run_until(3 * DAY).await;
        assert_eq!(stored_codes(&node).await, expected, "{rules}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lost_classification_pauses_only_the_queries_that_read_it() {
    for (rules, expected) in [(KEEP, &[429, 500][..]), (ERASE, &[200, 404, 500])] {
        let mut node = node(rules).await;
        node.host.has_lost_classification = true;
        node.run_until(2 * DAY + HOUR + HOUR / 2).await;
        assert_eq!(stored_codes(&node).await, CODES, "{rules}");
        let notice = node.round().await.or_else(|| node.pending()).unwrap();
        assert!(notice.contains("section classification"), "{notice}");
        node.host.has_lost_classification = false;
        node.configure(&format!("{rules}, {OWN}"));
        node.run_until(3 * DAY).await;
        assert_eq!(stored_codes(&node).await, expected, "{rules}");
    }
    let mut node = node("thin_after: 2d, keep: ['{ .http.response.status_code = 404 }']").await;
    node.host.has_lost_classification = true;
    node.run_until(3 * DAY).await;
    assert_eq!(stored_codes(&node).await, [404]);
}

/// A worker whose classification differs from the one that each job names.
struct Differing<'a>(&'a Node);

impl JobRunner for Differing<'_> {
    fn run(&self, mut job: JobSpec) -> BoxFuture<'_, shard::Result<JobOutput>> {
        if let JobSpec::Thin { classification, .. } = &mut job {
            *classification = Some(!classification.unwrap());
        }
        self.0.host.run(job)
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_worker_with_another_classification_thins_nothing() {
    let mut node = node(&format!("{KEEP}, {OWN}")).await;
    node.run_until(2 * DAY + HOUR).await;
    node.jump_to(2 * DAY + HOUR + HOUR / 2);
    node.thinner.plan(&node.host).await;
    while node.step_on(&Differing(&node)).await {}
    assert_eq!(stored_codes(&node).await, CODES);
    assert!(node.round().await.unwrap().contains("another classification"));
}
