//! Tests of the rules by which an index changes, and of its stored form.

use settings::{ByteSize, Period};

use super::*;

const DAY: u64 = 86_400;

fn editor(view: Option<&ViewLabel>, now: u64) -> Editor<'_> {
    Editor { view, name: "ada", now }
}

fn view(id: &str) -> ViewLabel {
    ViewLabel {
        id: id.to_owned(),
        grants: Vec::new(),
    }
}

fn draft(name: &str) -> QueryDraft {
    serde_json::from_value(serde_json::json!({"name": name, "query": "{ }", "since": "1h"})).unwrap()
}

fn trace(id: &str, bytes: u64) -> ArchivedTrace {
    ArchivedTrace {
        id: id.to_owned(),
        trace_id: id.to_owned(),
        bytes,
        ..ArchivedTrace::default()
    }
}

fn kind(outcome: Result<ChangedRecord, ApiError>) -> Option<Kind> {
    outcome.err().map(|error| error.kind)
}

#[test]
fn only_a_reader_who_has_seen_the_last_change_may_make_the_next() {
    let mut index = Index::default();
    let ada = editor(None, 1);
    let first = index.create_query("q".into(), draft("a"), ada).unwrap();
    let second = index.update_query(&first, draft("b"), ada).unwrap();
    assert_eq!(kind(index.update_query(&first, draft("c"), ada)), Some(Kind::Conflict));
    assert_eq!(kind(index.delete_query(&first, ada)), Some(Kind::Conflict));
    assert_eq!(
        kind(index.create_query("r".into(), draft("b"), ada)),
        Some(Kind::Conflict)
    );
    assert_eq!(kind(index.delete_query(&second, ada)), None);

    let first = index.add_trace(trace("t", 1), &Limits::default(), ada).unwrap();
    index.update_note(&first, "why".into(), ada).unwrap();
    assert_eq!(
        kind(index.update_note(&first, "other".into(), ada)),
        Some(Kind::Conflict)
    );
    assert_eq!(kind(index.delete_trace(&first, ada)), Some(Kind::Conflict));
    assert_eq!(index.traces[0].note, "why");
}

#[test]
fn a_view_neither_changes_nor_collides_with_the_records_of_others() {
    let mut index = Index::default();
    let views = [view("shop"), view("bank")];
    let [shop, bank] = [&views[0], &views[1]].map(|view| editor(Some(view), 1));
    let query = index.create_query("q".into(), draft("a"), shop).unwrap();
    let copy = index.add_trace(trace("t", 1), &Limits::default(), shop).unwrap();
    assert_eq!(kind(index.delete_query(&query, bank)), Some(Kind::NotFound));
    assert_eq!(
        kind(index.update_note(&copy, String::new(), bank)),
        Some(Kind::NotFound)
    );
    assert_eq!(kind(index.create_query("r".into(), draft("a"), bank)), None);
    assert_eq!(kind(index.add_trace(trace("t", 1), &Limits::default(), bank)), None);
    assert_eq!(
        kind(index.add_trace(trace("t", 1), &Limits::default(), bank)),
        Some(Kind::Conflict)
    );
    assert_eq!(kind(index.delete_query(&query, editor(None, 1))), None);
}

#[test]
fn the_limits_count_the_traces_that_have_not_expired() {
    let limits = Limits {
        archive_traces_max: 2,
        archive_bytes_max: ByteSize(100),
        ..Limits::default()
    };
    let mut index = Index::default();
    for (id, bytes, day, expected) in [
        ("a", 60, 0, None),
        ("b", 41, 0, Some(Kind::Forbidden)),
        ("b", 39, 0, None),
        ("c", 1, 364, Some(Kind::Forbidden)),
        ("c", 100, 365, None),
    ] {
        let outcome = index.add_trace(trace(id, bytes), &limits, editor(None, day * DAY));
        assert_eq!(kind(outcome), expected, "{id} {bytes} {day}");
    }
}

#[test]
fn a_lost_maximum_age_deletes_nothing_and_a_shorter_one_can_be_undone() {
    let with_age = |days| Limits {
        archive_age_max: Some(Period::days(days)),
        ..Limits::default()
    };
    let mut index = Index::default();
    index
        .add_trace(trace("t", 1), &with_age(1_000), editor(None, 0))
        .unwrap();
    for (limits, day, copies) in [
        (Limits::default(), 400, 1),
        (Limits::default(), 500, 1),
        (with_age(1), 500, 1),
        (with_age(1_000), 501, 1),
        (with_age(9_000), 1_000, 1),
        (with_age(9_000), 1_001, 0),
    ] {
        index.drop_expired(&limits, day * DAY, Duration::from_secs(DAY));
        assert_eq!(index.traces.len(), copies, "{day}");
    }
}

#[test]
fn the_first_format_still_opens() {
    let stored = r#"{"format":1,"lastArchived":3,
        "queries":[{"id":"1","revision":2,"name":"a","query":"{ }","since":"1h","layout":{"sort":"took"},
            "view":{"id":"v","grants":["shop"]},"author":"ada","created":3,"updated":4}],
        "traces":[{"id":"2","revision":1,"traceId":"ab","note":"n","author":"ada","created":3,"expires":9,"bytes":5,"spans":1,
            "service":"s","name":"GET","expiredSince":9,"clearedBy":"c"}]}"#;
    let index: Index = serde_json::from_str(stored).unwrap();
    let as_stored: serde_json::Value = serde_json::from_str(stored).unwrap();
    assert_eq!(serde_json::to_value(&index).unwrap(), as_stored);
}
