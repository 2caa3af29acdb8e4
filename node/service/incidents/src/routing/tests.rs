//! Tests of who is told of what, for a database that breaks the services of three namespaces.

use serde_json::{Value, json};

use super::*;

fn affected(namespace: &str, service: &str) -> Value {
    json!({"namespace": namespace, "service": service, "harm": "failure", "isCounted": true, "requests": 10, "affected": 5})
}

/// A stored entry.
fn entry(services: &[Value]) -> Entry {
    let cause = json!({
        "service": "db", "namespace": "billing", "environment": "prod", "kind": "errors",
        "message": "db refuses billing-api", "title": "Errors in db",
    });
    let record = json!({"id": "1-a", "cause": cause, "impact": {"requests": 40, "affected": 20}, "services": services});
    serde_json::from_value(json!({"record": record, "delivered": {}})).unwrap()
}

fn outage() -> Entry {
    entry(&[
        affected("billing", "billing-api"),
        affected("orders", "orders-api"),
        affected("orders", "orders-worker"),
        affected("catalog", "catalog-api"),
    ])
}

fn receiver(mut fields: Value) -> NotificationReceiver {
    fields["name"] = json!("one");
    serde_json::from_value(fields).unwrap()
}

fn told(entry: &mut Entry, receiver: &NotificationReceiver) -> Vec<String> {
    entry.route(&[receiver], 0);
    let subjects = entry.subjects(receiver);
    assert_eq!(entry.delivery("one").is_some(), !subjects.is_empty());
    let line = |one: Subject| {
        format!(
            "{}/{} {}/{}: {}",
            one.namespace, one.service, one.affected, one.requests, one.message
        )
    };
    subjects.into_iter().map(line).collect()
}

#[test]
fn each_receiver_is_told_of_its_own_services() {
    let cause = "billing/db 20/40: db refuses billing-api";
    let catalog = "catalog/catalog-api 5/10: Errors in catalog-api, as part of a wider incident";
    let orders =
        "orders/orders-api 10/20: Errors in orders-api, as part of a wider incident that also affects orders-worker";
    let worker = "orders/orders-worker 5/10: Errors in orders-worker, as part of a wider incident";
    for (fields, expected) in [
        (json!({}), &[cause][..]),
        (json!({"type": "slack"}), &[cause]),
        (json!({"namespaces": ["billing", "orders"]}), &[cause]),
        (json!({"services": ["db"]}), &[cause]),
        (json!({"namespaces": ["ord*"]}), &[orders]),
        (json!({"services": ["*-worker"]}), &[worker]),
        (json!({"namespaces": ["catalog"], "services": ["*-worker"]}), &[]),
        (json!({"namespaces": ["orders"], "environments": ["test"]}), &[]),
        (json!({"namespaces": ["healthy"]}), &[]),
        (json!({"type": "alertmanager"}), &[cause, catalog, orders]),
        (
            json!({"type": "alertmanager", "namespaces": ["orders", "catalog"]}),
            &[catalog, orders],
        ),
    ] {
        assert_eq!(told(&mut outage(), &receiver(fields.clone())), expected, "{fields}");
    }
}

#[test]
fn a_databases_message_that_names_one_team_is_kept_from_another() {
    for (message, fields, is_whole) in [
        ("db refuses orders-api", json!({"namespaces": ["billing"]}), false),
        ("db refuses orders-api", json!({"type": "alertmanager"}), false),
        (
            "db refuses orders-api",
            json!({"namespaces": ["billing", "orders"]}),
            true,
        ),
        ("db refuses orders-api", json!({"services": ["db"]}), true),
        ("db refuses orders-api", json!({}), true),
        ("db refuses old-orders-api", json!({"namespaces": ["billing"]}), true),
    ] {
        let mut stored = outage();
        stored.record.cause.message = message.to_owned();
        let expected = if is_whole { message } else { "Errors in db" };
        let lines = told(&mut stored, &receiver(fields.clone()));
        assert_eq!(lines[0], format!("billing/db 20/40: {expected}"), "{fields}");
    }
}

#[test]
fn an_alert_keeps_its_service_and_kind_when_the_record_changes() {
    let receiver = receiver(json!({"type": "alertmanager", "namespaces": ["orders"]}));
    let mut stored = entry(&[affected("orders", "orders-worker")]);
    stored.route(&[&receiver], 0);
    stored.record = outage().record;
    stored.record.services[2].harm = Harm::Slowness;
    let mut reloaded: Entry = serde_json::from_value(json!(stored)).unwrap();
    reloaded.route(&[&receiver], 0);
    let subject = reloaded.subjects(&receiver).remove(0);
    assert_eq!(
        (subject.service.as_str(), subject.kind),
        ("orders-worker", Kind::Errors)
    );
}

#[test]
fn a_delivery_of_version_0_4_is_not_repeated() {
    let mut stored = entry(&[]);
    stored.delivered.insert("one".to_owned(), Some(Status::Firing));
    assert_eq!(
        told(&mut stored, &receiver(json!({"namespaces": ["billing"]}))).len(),
        1
    );
    assert_eq!(stored.due("one"), None);
}

#[test]
fn a_record_says_once_that_no_receiver_matches() {
    let mut stored = outage();
    for now in [1, 2] {
        stored.route(&[&receiver(json!({"namespaces": ["healthy"]}))], now);
    }
    assert_eq!(stored.record.timeline.events(), [Event::new(1, EventKind::NoReceiver)]);
}

#[test]
fn a_record_keeps_its_states_and_all_of_a_hundred_receivers_although_they_flap() {
    let mut stored = outage();
    let failure = Failure::of_file("url_file", "is missing");
    stored.record.enter(crate::State::Open, 0);
    for now in 1..=30 {
        for number in 0..100 {
            let outcome = (now % 2 == 1).then_some(&failure);
            stored.note_attempt(&number.to_string(), Status::Firing, outcome, now);
        }
        if now == 15 {
            stored.record.enter(crate::State::Resolved, now);
        }
    }
    let timeline = &stored.record.timeline;
    assert_eq!(timeline.last_change(), Some(&Event::new(15, EventKind::Resolved)));
    assert_eq!(timeline.events().iter().filter(|event| event.time == 30).count(), 100);
    assert_eq!(timeline.events().len(), 2 + 100 * 6);
}
