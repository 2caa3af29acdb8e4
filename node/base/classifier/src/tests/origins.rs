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
    Reason::of(&ErrorTexts::new(texts.each_ref().map(String::as_str)))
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
            reason: reason_in(line).filter(|_| verdict.may_tell_error()),
            ..Outcome::of(&verdict)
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

#[test]
fn a_request_shows_the_exception_of_its_last_step_without_a_status() {
    check(&[
        "a server 'GET /a' ERROR http.status_code=500 => Trace, by router",
        "  a internal 'catch'",
        "    a internal 'auth' exception.type=TypeError",
        "      a internal 'router' exception.type=TypeError",
        "    a client 'INSERT' start=5 db.system=pg",
    ]);
    check(&[
        "a server 'GET /a' ERROR http.status_code=500 => Trace",
        "  a internal 'cache' exception.type=Miss",
        "  a internal 'render' start=5",
    ]);
}

#[test]
fn the_socket_of_a_failed_call_is_no_origin() {
    let call = "  a client 'POST' start=10 lasts=5 ERROR=refused exception.type=ECONNREFUSED server.address=b => Trace";
    let request = "a server 'GET /a' lasts=9999999999";
    check(&[
        request,
        call,
        "  a internal 'tcp.connect' start=10 lasts=4 ERROR=refused",
    ]);
    check(&[
        request,
        "  a internal 'tcp.connect' start=10 lasts=4 ERROR=refused",
        call,
    ]);
    check(&[
        request,
        call,
        "    a internal 'tls.connect' start=10 ERROR=unknown+host",
        "      a internal 'dns.lookup' start=10 ERROR=unknown+host",
        "  a internal 'tcp.connect' start=900000000 ERROR=refused => Trace",
    ]);
}
