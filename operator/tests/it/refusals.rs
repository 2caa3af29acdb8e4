//! Tests that the status reports what the nodes report: refused spans, overdue deletions, the last probe.

use jiff::SignedDuration;
use vivace_operator::admin::{NodeStatus, Refusal, RefusalReason, RetentionView, ShortenedRetention};
use vivace_operator::status::by_type;

use crate::fixture::Operator;

fn nodes(operator: &mut Operator) -> impl Iterator<Item = &mut NodeStatus> {
    operator.observed.nodes.values_mut()
}

#[tokio::test]
async fn a_cluster_that_refuses_every_span_is_not_available() {
    use RefusalReason::{AllRefused, SomeRefused, VolumeFull};
    let mut operator = Operator::new().await;
    let all = operator.observed.nodes.len();
    // The reason, the nodes that report it, the copies, and whether the cluster is available.
    for (reason, refusing, copies, available) in [
        (VolumeFull, 1, 3, "True"),
        (VolumeFull, all / 2 + 1, 3, "False"),
        (VolumeFull, 1, 1, "False"),
        (SomeRefused, all, 3, "True"),
        (AllRefused, all, 3, "False"),
    ] {
        operator.cluster.replication_factor = copies;
        for (index, node) in nodes(&mut operator).enumerate() {
            let message = "why".to_owned();
            node.refusal = (index < refusing).then_some(Refusal { reason, message });
        }
        operator.reconcile().await;
        let accepted = operator.condition("WritesAccepted");
        assert_eq!((&*accepted.status, accepted.reason), ("False", format!("{reason:?}")));
        for kind in ["Available", "Ready"] {
            assert_eq!(
                operator.condition(kind).status,
                available,
                "{kind} {reason:?} {refusing}"
            );
        }
    }
    assert_eq!(operator.status().phase.as_deref(), Some("Degraded"));
    nodes(&mut operator).for_each(|node| node.refusal = None);
    operator.reconcile().await;
    assert!(!by_type(&operator.status().conditions).contains_key("WritesAccepted"));
}

#[tokio::test]
async fn a_tenant_is_told_of_its_own_refusals_and_overdue_spans_only() {
    for (tenant, is_told) in [("shop", true), ("other", false)] {
        let mut operator = Operator::new().await;
        operator.reconcile().await;
        let end = operator.observed.now;
        let node = nodes(&mut operator).next().unwrap();
        node.refused_tenants = [(tenant.to_owned(), "ingest_rate".to_owned())].into();
        node.retention = Some(RetentionView {
            overdue: [(tenant.to_owned(), end)].into(),
            cause: Some("blocks of tenant secret".to_owned()),
            ..RetentionView::default()
        });
        let (_, events) = operator.reconcile().await;
        assert_eq!(events, ["DeletionDelayed", "TenantRefused"]);
        assert_eq!(operator.condition("Ready").status, "True");
        let conditions = by_type(&operator.tenant_status().conditions);
        for kind in ["WritesAccepted", "RetentionMet"] {
            assert_eq!(conditions.contains_key(kind), is_told, "{kind}");
        }
        assert!(!format!("{conditions:?}").contains("secret"));
    }
}

#[tokio::test]
async fn retention_is_not_met_while_objects_are_overdue() {
    let mut operator = Operator::new().await;
    operator.reconcile().await;
    let report = RetentionView {
        objects_overdue_since: Some(operator.observed.now),
        objects_cause: Some("the bucket secret refuses".to_owned()),
        ..RetentionView::default()
    };
    nodes(&mut operator).next().unwrap().retention = Some(report);
    assert_eq!(operator.reconcile().await.1, ["ObjectsOverdue"]);
    assert!(operator.condition("RetentionMet").message.ends_with("refuses"));
    let of_tenant = by_type(&operator.tenant_status().conditions);
    assert!(of_tenant.contains_key("RetentionMet") && !format!("{of_tenant:?}").contains("secret"));
    nodes(&mut operator).next().unwrap().retention = Some(RetentionView::default());
    operator.reconcile().await;
    assert!(!by_type(&operator.status().conditions).contains_key("RetentionMet"));
}

#[tokio::test]
async fn probes_and_the_commit_index_cause_one_write_an_hour() {
    let mut operator = Operator::new().await;
    let (mut probed, mut writes) = (operator.observed.now, Vec::new());
    for index in 0..8 {
        for node in nodes(&mut operator) {
            node.storage_probed_at = Some(probed);
            node.view.as_mut().unwrap().commit_index = index;
        }
        if operator.reconcile().await.0 {
            let status = operator.status();
            assert_eq!(status.storage.clone().unwrap().last_probe.unwrap().0, probed);
            writes.push(status.raft.as_ref().unwrap().commit_index.unwrap());
        }
        probed += SignedDuration::from_mins(10);
    }
    assert_eq!(writes, [0, 6]);
}

#[tokio::test]
async fn a_shortened_retention_says_until_when_it_can_be_undone() {
    for (settled, is_told) in [(vec![], true), (vec!["shop".to_owned()], false)] {
        let mut operator = Operator::new().await;
        operator.reconcile().await;
        let until = operator.observed.now;
        let shortened = ShortenedRetention {
            tenant: None,
            former: settings::Period::days(30),
            current: settings::Period::days(3),
            until,
        };
        nodes(&mut operator).next().unwrap().retention = Some(RetentionView {
            overdue: [("other".to_owned(), until)].into(),
            shortened: vec![shortened],
            settled,
            ..RetentionView::default()
        });
        assert_eq!(operator.reconcile().await.1, ["DeletionDelayed", "RetentionShortened"]);
        let message = operator.condition("RetentionShortened").message;
        assert!(
            message.contains(&format!("until {until}")) && message.contains("default: 30d"),
            "{message}"
        );
        let of_tenant = by_type(&operator.tenant_status().conditions);
        assert_eq!(of_tenant.contains_key("RetentionShortened"), is_told);
    }
}
