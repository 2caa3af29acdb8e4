//! Tests that a dry run predicts the traces that really stay.

use model::TenantId;
use opentelemetry_proto::tonic::trace::v1::Span;
use opentelemetry_proto::tonic::trace::v1::span::Link;
use settings::retention_rules::RetentionRules;

use crate::classification::answered;
use crate::node::{DAY, Node, id, span_of};

/// 200 traces in two blocks. Traces 0 to 9 fail in the second block, 10 to 19 have the status 429, 0 links to 20 and that one to 21,
/// and 22 is running.
async fn node(limits: &str) -> Node {
    let mut node = Node::new(limits);
    let root = |trace| {
        let mut span = answered(trace, if (10..20).contains(&trace) { 429 } else { 200 });
        let linked = [(0, 20), (20, 21)].into_iter().find(|(from, _)| *from == trace);
        span.links.extend(linked.map(|(_, to)| Link {
            trace_id: id(to).0.into(),
            span_id: span.span_id.clone(),
            ..Link::default()
        }));
        Span {
            end_time_unix_nano: if trace == 22 { 0 } else { span.end_time_unix_nano },
            ..span
        }
    };
    node.flush(&Vec::from_iter((0..200).map(root))).await;
    node.flush(&Vec::from_iter((0..10).map(|trace| span_of(trace, 1, 5, 4))))
        .await;
    node
}

#[tokio::test(flavor = "multi_thread")]
async fn the_prediction_is_the_outcome() {
    let pin = format!("keep: ['{{ trace:id = \"{}\" }}']", id(20));
    for (limits, expected) in [
        (format!("thin_after: 2d, {pin}"), Some(200)),
        (format!("thin_after: 2d, keep_percent: 0, {pin}"), Some(2)),
        (format!("keep_percent: 0, {pin}"), Some(200)),
        ("thin_after: 2d".to_owned(), Some(200)),
        ("thin_after: 2d, keep: []".to_owned(), Some(200)),
        ("thin_after: 2d, keep_percent: 0".to_owned(), Some(0)),
        ("thin_after: 2d, keep_percent: 30".to_owned(), None),
        ("thin_after: 2d, keep: ['{ status = error }']".to_owned(), Some(12)),
        ("thin_after: 2h, keep: ['{ status = error }']".to_owned(), Some(13)),
        ("thin_after: 14d, keep: ['{ status = error }']".to_owned(), Some(200)),
        (
            "thin_after: 2d, keep: ['{ } | count() > 1'], keep_percent: 5".to_owned(),
            None,
        ),
        (
            "thin_after: 2d, keep: ['{ span:failed = true }'], classification: {failure_codes: [429]}".to_owned(),
            Some(22),
        ),
        (
            format!(
                "thin_after: 2d, keep: ['{{ status = error }}'], erase: ['{{ trace:id = \"{}\" }}']",
                id(3)
            ),
            Some(11),
        ),
        (
            format!("thin_after: 2d, erase: ['{{ trace:id = \"{}\" }}']", id(3)),
            Some(199),
        ),
    ] {
        let mut node = node(&limits).await;
        let rules = RetentionRules::parse(&format!("limits: {{defaults: {{{limits}}}}}"), TenantId::SINGLE).unwrap();
        let trial = lifecycle::trial::run(&node.host, &TenantId::single(), &rules)
            .await
            .unwrap();
        node.run_until(3 * DAY).await;
        let outcome = node.stored().await.len() as u64;
        assert_eq!(trial.prediction.as_ref().unwrap().traces, outcome, "{limits}\n{trial}");
        assert!(
            expected.is_none_or(|expected| expected == outcome),
            "{limits}: {outcome}"
        );
        assert_eq!(
            trial.to_string().contains("thins nothing"),
            outcome >= 199,
            "{limits}\n{trial}"
        );
        let together = trial.rows.iter().find(|row| row.rule == "keep, all together").unwrap();
        assert_eq!(together.traces, outcome + rules.erase.len() as u64, "{limits}\n{trial}");
    }
}
