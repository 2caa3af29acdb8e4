//! Tests the origins of errors. After `=>` a line has its origin, and the name of another span that describes its error.

use fingerprint::{ErrorTexts, Source as Place};

use super::*;
use crate::origins::{Outcome, Reason, attribute_errors};

fn reason_in(line: &str) -> Option<Reason> {
    let texts = ErrorTexts::sources().map(|places| {
        let values = places.into_iter().flat_map(|place| match place {
            Place::Span(key) | Place::Event(key) => values_in(line, key),
            Place::StatusMessage => values_in(line, "ERROR"),
        });
        values.into_iter().next().unwrap_or_default()
    });
    let texts = ErrorTexts::new(texts.each_ref().map(String::as_str));
    texts.tells_reason().then(|| Reason {
        id: fingerprint::id(&texts.fingerprint()),
        is_thrown: texts.is_thrown(),
    })
}

#[track_caller]
fn check(lines: &[&str]) {
    let Classified {
        classifier,
        spans,
        verdicts,
    } = Setup::default().classify(lines);
    let outcomes = Vec::from_iter(spans.iter().zip(verdicts).zip(lines).map(|((span, verdict), line)| {
        let parent = spans.get(span.parent as usize);
        Outcome {
            parent: parent.map(|_| span.parent),
            has_local_parent: parent.is_some_and(|parent| parent.service == span.service),
            role: verdict.role,
            failure: verdict.failure,
            outer_layer: verdict.outer_layer,
            reason: verdict.failure.and(reason_in(line)),
        }
    }));
    for ((at, found), line) in (0..).zip(attribute_errors(&outcomes)).zip(lines) {
        let describer = classifier.text(spans[found.described_by as usize].name.text);
        let parts = [
            found.origin.map(|origin| format!("{origin:?}")),
            (found.described_by != at).then(|| format!("by {describer}")),
        ];
        let shown = Vec::from_iter(parts.into_iter().flatten()).join(", ");
        assert_eq!(shown, line.split_once(" => ").unwrap_or_default().1, "{line}");
    }
}

#[test]
fn a_request_shows_the_exception_of_its_handler_and_not_a_handled_one() {
    check(&[
        "a server 'POST /a' ERROR=internal_error http.status_code=500 => by handler",
        "  a internal 'handler' ERROR exception.type=TypeError => Trace",
        "    a client 'INSERT' ERROR=duplicate+key db.system=pg => Trace",
    ]);
}

#[test]
fn an_exception_that_is_passed_on_has_one_origin() {
    check(&[
        "a server 'handler' ERROR exception.type=ValueError => by process",
        "  a consumer 'process' ERROR exception.type=ValueError => Trace",
    ]);
}

#[test]
fn a_step_that_repeats_the_response_is_no_origin() {
    check(&[
        "a server 'GET /a' ERROR http.status_code=500 exception.type=ZeroDivisionError => Trace",
        "  a internal 'http send' ERROR http.status_code=500",
    ]);
}

#[test]
fn twins_have_one_origin_and_the_inner_one_takes_the_reason_of_the_outer() {
    check(&[
        "a server 'GET /a'",
        "  a client 'orm' scope=orm ERROR=deadlock db.system=pg",
        "  a client 'driver' scope=driver start=1 lasts=9 db.system=pg => Trace, by orm",
    ]);
}

#[test]
fn no_reason_comes_from_another_service_or_request() {
    check(&[
        "a server 'GET /a' ERROR",
        "  a client 'GET' => Service",
        "    b server 'GET /b' ERROR",
        "      b producer 'send' messaging.destination=jobs",
        "        b consumer 'process' ERROR exception.type=KeyError => Trace",
    ]);
}
