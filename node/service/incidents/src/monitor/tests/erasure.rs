//! Tests that retention and erasure remove the text of spans from the records of incidents.

use super::*;

/// A rule whose only match has started at this time.
fn erasure_of(time: u64) -> Policy {
    Policy {
        has_blocks: true,
        erase: vec!["{ true }".to_owned()],
        matched: vec![time..time + 1; 1],
        is_searched: true,
        ..Policy::default()
    }
}

#[test]
fn an_erasure_waits_only_a_day_for_an_open_incident() {
    for (age, is_quoted) in [(3_600, true), (24 * 3_600, false)] {
        let incident =
            json!({"service": "pay", "message": SECRET, "since": START, "seen": START + age, "isOpen": true});
        let mut journal = Journal::default();
        let now = START + age;
        let known_rule = Policy {
            matched: Vec::new(),
            ..erasure_of(START)
        };
        journal.enforce(&known_rule, now);
        let watch = serde_json::from_value(json!({"advanced": now, "incidents": [incident]}));
        journal.record(&tenant(0), watch.unwrap(), now);
        journal.enforce(&erasure_of(START), now);
        assert_eq!(journal.watch.open_incidents().len(), 1);
        assert_eq!(json!(journal).to_string().contains(SECRET), is_quoted);
        assert_eq!(journal.may_quote_erased_spans(), is_quoted);
    }
}

#[tokio::test]
async fn retention_and_erasure_remove_span_text_also_without_detection() {
    let expired = Policy {
        expired_before: START + 1,
        has_blocks: true,
        ..Policy::default()
    };
    let erasing = erasure_of(START);
    for policy in [expired, erasing] {
        for stays_open in [true, false] {
            let mut cluster = Cluster::new(Some(true));
            cluster.rounds(&cluster.monitor(), 3).await;
            cluster.is_open = Some(stays_open);
            cluster.rounds(&cluster.monitor(), 1).await;
            assert!(cluster.stores_secret().await);
            cluster.policy = policy.clone();
            let shown = cluster.records().await;
            assert_eq!(shown.len(), usize::from(stays_open || policy.expired_before == 0));
            assert!(!json!(shown).to_string().contains(SECRET));
            cluster.settings.incidents.enabled = false;
            cluster.rounds(&cluster.monitor(), 1).await;
            assert!(!cluster.stores_secret().await, "{policy:?} {stays_open}");
        }
    }
}

#[tokio::test]
async fn an_erasure_changes_only_the_records_of_its_time() {
    let mut cluster = Cluster::new(None);
    let monitor = cluster.monitor();
    cluster.incident(&monitor).await;
    cluster.clock.advance(Duration::from_secs(3 * 3_600));
    cluster.term += 1;
    cluster.incident(&monitor).await;
    let quotes = async |cluster: &Cluster| {
        let records = cluster.records().await;
        Vec::from_iter(records.iter().map(|record| record.cause.message == SECRET))
    };
    cluster.policy = Policy {
        is_searched: false,
        matched: Vec::new(),
        ..erasure_of(START)
    };
    cluster.rounds(&monitor, 1).await;
    assert_eq!(quotes(&cluster).await, [false, false], "hidden while the rule searches");
    cluster.policy = erasure_of(START);
    cluster.rounds(&monitor, 1).await;
    cluster.policy = Policy::default();
    assert_eq!(quotes(&cluster).await, [true, false]);
}

#[tokio::test]
async fn a_message_that_quotes_an_erased_span_goes_with_its_incident_also_after_a_restart() {
    let mut cluster = Cluster::new(Some(true));
    let without_matches = Policy {
        matched: Vec::new(),
        ..erasure_of(START)
    };
    for policy in [without_matches.clone(), erasure_of(START), without_matches] {
        cluster.policy = policy;
        cluster.term += 1;
        cluster.rounds(&cluster.monitor(), 3).await;
        assert!(cluster.stores_secret().await);
    }
    let monitor = cluster.monitor();
    let tenant = TenantId::new("team(0)").unwrap();
    assert!(monitor.files.may_quote_erased_spans(&tenant).await.unwrap());
    cluster.is_open = Some(false);
    cluster.rounds(&monitor, 2).await;
    assert!(!cluster.stores_secret().await && !monitor.files.may_quote_erased_spans(&tenant).await.unwrap());
}
