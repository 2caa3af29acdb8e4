//! Tests the rules on the traces of `testdata/traces.txt`, whose header explains their notation.

use proptest::prelude::*;

use super::*;
use crate::libraries::{NAMES, SCOPES, is_listed};

const TRACES: &str = include_str!("../testdata/traces.txt");
const KINDS: [&str; 6] = ["unspecified", "internal", "server", "client", "producer", "consumer"];

fn cases() -> impl Iterator<Item = Vec<&'static str>> {
    TRACES
        .split("\n\n")
        .map(|case| case.lines().filter(|line| !line.starts_with('#')).collect())
}

/// The values that a line gives for a key.
fn values_in(line: &str, wanted: &str) -> Vec<String> {
    let words = line.split(" => ").next().unwrap().split('\'').nth(2).unwrap();
    let pairs = words
        .split_whitespace()
        .map(|word| word.split_once('=').unwrap_or((word, "")));
    pairs
        .filter(|(key, _)| *key == wanted)
        .map(|(_, value)| value.replace('+', " "))
        .collect()
}

fn nanos_in(line: &str, key: &str, default_millis: u64) -> u64 {
    let millis = values_in(line, key).first().map(|millis| millis.parse().unwrap());
    millis.unwrap_or(default_millis) * 1_000_000
}

fn texts_in(line: &str, attribute: Attribute) -> Vec<String> {
    match attribute.source {
        Source::Span(key) | Source::Event(key) => values_in(line, key),
        Source::StatusMessage => values_in(line, "ERROR"),
        Source::EventName => values_in(line, "event"),
        Source::EventTime => vec![nanos_in(line, "at", 0).to_string()],
    }
}

/// `attributes` gives the order in which values are passed.
fn span_of(classifier: &mut Classifier, line: &str, attributes: &[Attribute]) -> Span {
    let parts = Vec::from_iter(line.split('\''));
    let (service, kind) = parts[0].trim().split_once(' ').unwrap();
    let values = |key| values_in(line, key);
    let has = |word| !values(word).is_empty();
    let mut span = Span {
        parent: NO_PARENT,
        service: classifier.service(&[Some(ValueRef::String(service.as_bytes()))]),
        name: classifier.name(parts[1].as_bytes()),
        library: classifier.library(values("scope").concat().as_bytes()),
        start_unix_nanos: nanos_in(line, "start", 0),
        duration_nanos: nanos_in(line, "lasts", 100),
        kind: KINDS.iter().position(|known| *known == kind).unwrap() as u8,
        status: if has("ERROR") { ERROR } else { has("OK").into() },
        is_root: !line.starts_with(' ') && !has("ORPHAN"),
        has_links: has("LINKS"),
        facts: Facts::default(),
    };
    for attribute in attributes {
        for text in texts_in(line, *attribute) {
            classifier.value(&mut span, *attribute, ValueRef::String(text.as_bytes()));
        }
    }
    span
}

fn describe(classifier: &Classifier, span: &Span, verdict: &Verdict) -> String {
    let mut parts = vec![verdict.role.word().to_owned()];
    parts.extend(verdict.entry.map(|entry| entry.word().to_owned()));
    parts.extend((verdict.operation != span.name).then(|| format!("as {}", classifier.text(verdict.operation.text))));
    parts.extend(
        verdict
            .call
            .map(|call| match call.other.filter(|_| call.peer != Peer::Consumed) {
                Some(callee) => format!("to {}", classifier.service_name(callee)),
                None => {
                    let peer = peer_label(call.peer, classifier.text(call.name), classifier.text(call.detail));
                    format!("{} {peer}", call.peer.word()).trim().to_owned()
                }
            }),
    );
    let caller = verdict.caller.filter(|_| verdict.stands_for_call);
    parts.extend(caller.map(|caller| format!("from {}", classifier.service_name(caller))));
    parts.extend(verdict.failure.map(|failure| failure.to_string()));
    parts.join(", ")
}

fn verdicts(lines: &[&str], rules: Rules, attributes: &[Attribute]) -> Vec<String> {
    let mut classifier = Classifier::new(rules.into());
    let depth = |line: &str| line.len() - line.trim_start().len();
    let spans = Vec::from_iter(lines.iter().enumerate().map(|(at, line)| {
        Span {
            parent: lines[..at]
                .iter()
                .rposition(|above| depth(above) < depth(line))
                .map_or(NO_PARENT, |parent| parent as u32),
            ..span_of(&mut classifier, line, attributes)
        }
    }));
    let verdicts = classifier.classify(&spans);
    spans
        .iter()
        .zip(&verdicts)
        .map(|(span, verdict)| describe(&classifier, span, verdict))
        .collect()
}

fn expected<'a>(lines: &[&'a str]) -> Vec<&'a str> {
    lines
        .iter()
        .map(|line| line.split_once(" => ").map_or("detail", |(_, verdict)| verdict))
        .collect()
}

#[test]
fn traces_get_their_verdicts() {
    for lines in cases() {
        assert_eq!(
            verdicts(&lines, Rules::default(), &Attribute::all(Extent::All)),
            expected(&lines),
            "{lines:#?}"
        );
    }
}

#[test]
fn a_span_that_may_fail_has_an_error_status_or_a_sign() {
    let overrides = Overrides {
        failure_codes: &["404".to_owned(), "NOT_FOUND".to_owned()],
        ..Overrides::default()
    };
    let all = Attribute::all(Extent::All);
    for rules in [Rules::default(), Rules::new(overrides)] {
        let mut classifier = Classifier::new(rules.into());
        for line in cases().flatten() {
            let span = span_of(&mut classifier, &line.replace(" ERROR", " IGNORED"), &all);
            let has_sign = all.iter().filter(|one| one.has_failure_signs()).any(|attribute| {
                let is_sign = |text: &String| classifier.is_sign(*attribute, ValueRef::String(text.as_bytes()));
                texts_in(line, *attribute).iter().any(is_sign)
            });
            assert!(has_sign || !span.may_fail(classifier.rules()), "{line}");
        }
    }
}

#[test]
fn only_the_rows_with_a_failing_code_are_signs() {
    use model::column::{ColumnView, Rows, Values};

    let is_status = |attribute: &Attribute| attribute.key() == Some("http.status_code");
    let status = Attribute::all(Extent::Requests).into_iter().find(is_status).unwrap();
    let column = ColumnView {
        rows: Rows::Sparse(&[1, 4, 6, 9]),
        values: Values::Int(&[200, 503, 404, 500]),
    };
    assert_eq!(Classifier::new(Arc::default()).failure_signs(status, column), [4, 9]);
}

#[test]
fn each_pattern_of_a_library_has_a_trace() {
    let names = Vec::from_iter(cases().flatten().filter_map(|line| line.split('\'').nth(1)));
    let scopes = Vec::from_iter(TRACES.split_whitespace().filter_map(|word| word.strip_prefix("scope=")));
    let rows = NAMES
        .iter()
        .map(|(_, patterns)| (patterns, &names))
        .chain(SCOPES.iter().map(|(_, patterns)| (patterns, &scopes)));
    for (patterns, texts) in rows {
        for pattern in *patterns {
            assert!(texts.iter().any(|text| is_listed(&[pattern], text)), "{pattern}");
        }
    }
}

#[test]
fn a_tenant_overrides_health_checks_and_codes() {
    let overrides = Overrides {
        health_checks: &["GET /status*".to_owned()],
        not_health_checks: &["GET /ping".to_owned(), "* /status/orders".to_owned()],
        failure_codes: &["429".to_owned(), "NOT_FOUND".to_owned()],
        success_codes: &["501".to_owned()],
    };
    let lines = [
        "a server 'GET /status' => health_check",
        "a server 'GET /status/orders' => request, root",
        "a server 'GET /ping' user_agent.original=kube-probe/1.31 => request, root",
        "a server 'GET /a' http.status_code=429 => request, root, HTTP 429",
        "a server 'A/Get' rpc.grpc.status_code=5 => request, root, gRPC NOT_FOUND",
        "a client 'GET' ERROR http.status_code=501 => call, to b",
        "  b server 'GET /a' ERROR http.status_code=501 => request, root",
    ];
    assert_eq!(
        verdicts(&lines, Rules::new(overrides), &Attribute::all(Extent::All)),
        expected(&lines)
    );
    assert_ne!(Rules::new(overrides).id(), Rules::default().id());
}

/// The spans of the test data in random trees.
fn any_trace() -> impl Strategy<Value = Vec<String>> {
    let line = (0..4_usize, prop::sample::select(Vec::from_iter(cases().flatten())));
    prop::collection::vec(line.prop_map(|(depth, line)| " ".repeat(depth) + line.trim()), 1..12)
}

proptest! {
    #[test]
    fn the_order_of_attributes_does_not_matter(lines in any_trace(), shuffled in Just(Attribute::all(Extent::All)).prop_shuffle()) {
        let lines = Vec::from_iter(lines.iter().map(String::as_str));
        let all = Attribute::all(Extent::All);
        let is_of_span = |attribute: &&Attribute| matches!(attribute.source, Source::Span(_));
        let reordered = Vec::from_iter(shuffled.iter().filter(is_of_span).chain(all.iter().skip_while(is_of_span)).copied());
        prop_assert_eq!(verdicts(&lines, Rules::default(), &reordered), verdicts(&lines, Rules::default(), &all));
    }

    #[test]
    fn requests_do_not_depend_on_the_attributes_of_peers(lines in any_trace()) {
        let lines = Vec::from_iter(lines.iter().map(String::as_str));
        let requests = |extent| {
            let is_peer = |part: &&str| part.starts_with("consumes") || part.starts_with("from ");
            let without_peer = |verdict: &str| String::from_iter(verdict.split(", ").filter(|part| !is_peer(part)));
            let all = verdicts(&lines, Rules::default(), &Attribute::all(extent));
            Vec::from_iter(all.iter().map(|verdict| verdict.starts_with("request").then(|| without_peer(verdict))))
        };
        prop_assert_eq!(requests(Extent::Requests), requests(Extent::All));
    }
}
