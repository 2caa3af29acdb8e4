//! Traces that mislead an analysis, each put to all three comparisons: a window, a selection and a rollout.

use comparison::answer::{Answer, ComparisonVerdict, Split};
use comparison::differences::Thresholds;
use comparison::scan::{NEW, Scan};
use comparison::selection::{Roots, Selection, TRACES_MAX};
use model::SpanTable;
use query::source::TimeRange;
use rollouts::verdict::{Checkpoint, judge};

use crate::fixture::{NOW, SECOND, changes, collect, each_second, pod, question, search, table, trace_at};

/// `web` calls `pay`, whose span has these times.
fn call(root: &str, total: u64, (start, end): (u64, u64)) -> String {
    format!(
        "1 0 web server {root} 0 {total}\n2 1 web client POST 1 {}\n3 2 pay server Charge {start} {end}",
        total - 1
    )
}

fn usual(_: u64) -> String {
    call("Buy", 10, (2, 8))
}

fn select(spans: &SpanTable, split: Option<Split>) -> Answer {
    let selection = Selection {
        search: search("{ }"),
        window: TimeRange {
            start_unix_nanos: NOW + 300 * SECOND,
            end_unix_nanos: NOW + 500 * SECOND,
        },
        split,
        now_unix_nanos: NOW + 500 * SECOND,
    };
    let roots = Roots::of(&collect(&selection.scan_for_roots(), [spans], TRACES_MAX)).unwrap();
    let sample = collect(&selection.scan_for_facts(&roots), [spans], TRACES_MAX);
    selection.explain(&roots, &sample, &Thresholds::default())
}

/// The first finding's service and message as a window, a selection and a rollout of `web`; empty where there is none.
fn answers(old: impl Fn(u64) -> String, new: impl Fn(u64) -> String) -> [String; 3] {
    let spans = each_second(0..500, |at| if at < 300 { old(at) } else { new(at) });
    let window = changes(&question(Some(300), 500), &spans);
    let selected = select(&spans, None);

    let of_new = (300..500).map(|at| (1_000 + at, at, new(at)));
    let all: Vec<_> = (0..500).map(|at| (1 + at, at, old(at))).chain(of_new).collect();
    let spans = table(
        all.iter()
            .flat_map(|(id, at, lines)| trace_at(u128::from(*id), *at, lines)),
    );
    let mut requests = collect(&Scan::of_service(pod("web"), TimeRange::ALWAYS), [&spans], 1_000).requests;
    requests.rows[500..]
        .iter_mut()
        .for_each(|request| request.stratum = NEW);
    let checkpoint = Checkpoint {
        start_unix_nanos: NOW + 300 * SECOND,
        minutes: 3,
    };
    let heading = Answer {
        service: "web".to_owned(),
        ..Answer::default()
    };
    let rollout = judge(heading, &requests, checkpoint, &Thresholds::default());

    let verdicts = [&window.result, &selected.result, &rollout.result].map(|result| result.verdict);
    let expected = match window.causes.is_empty() {
        true => [
            ComparisonVerdict::Same,
            ComparisonVerdict::Same,
            ComparisonVerdict::Pass,
        ],
        false => [
            ComparisonVerdict::Changed,
            ComparisonVerdict::Different,
            ComparisonVerdict::Fail,
        ],
    };
    assert_eq!(verdicts, expected, "{window:?}\n{selected:?}\n{rollout:?}");
    let first = |answer: &Answer| {
        answer
            .findings
            .first()
            .map(|one| format!("{} | {}", one.service, one.message))
    };
    let cause = window
        .causes
        .first()
        .map(|one| format!("{} | {}", one.service, one.message));
    [cause, first(&selected), first(&rollout)].map(Option::unwrap_or_default)
}

#[test]
fn time_between_two_services_names_the_link_and_the_callee() {
    assert_eq!(
        answers(usual, |_| call("Buy", 510, (502, 508))),
        [
            "pay | calls from web to pay spend 502 ms on the way instead of 2",
            "pay | Buy: 502 ms between web and pay for POST instead of 2",
            "pay | Buy: 502 ms between web and pay for POST instead of 2",
        ]
    );
}

#[test]
fn a_callees_clock_does_not_move_its_time_to_the_caller() {
    for ahead in [0, 2, 700] {
        let callee = |total: u64| move |_| call("Buy", total, (2 + ahead, total - 2 + ahead));
        assert_eq!(
            answers(callee(10), callee(510)),
            [
                "pay | pay takes 506 ms instead of 6 for Charge",
                "pay | Buy: waits 506 ms for Charge (pay) instead of 6",
                "web | Buy: waits 508 ms for POST to pay instead of 8",
            ]
        );
    }
}

#[test]
fn a_call_that_vanishes_is_a_finding() {
    for root in ["Buy", "/*"] {
        for answer in answers(|_| call(root, 10, (2, 8)), |_| format!("1 0 web server {root} 0 2")) {
            assert!(
                answer.starts_with("web | ") && answer.contains("no longer calls POST to pay"),
                "{answer}"
            );
        }
    }
}

#[test]
fn a_usual_slow_tail_is_explained_only_on_request() {
    let mixed = |at: u64| {
        if at.is_multiple_of(25) {
            call("Buy", 110, (2, 108))
        } else {
            usual(at)
        }
    };
    assert_eq!(answers(mixed, mixed), ["", "", ""]);
    let message = select(&each_second(0..500, mixed), Some(Split::Slowest)).result.message;
    assert!(
        message.starts_with("in the slowest 5 %, Buy: waits 106 ms for Charge"),
        "{message}"
    );
}

#[test]
fn a_changed_mix_under_a_generic_root_is_no_finding() {
    let of_other_callee = "1 0 web server /* 0 150\n2 1 web client POST 50 149\n3 2 report server Render 51 148";
    let of_same_callee = "1 0 web server /* 0 150\n2 1 web client POST 50 149\n3 2 pay server Refund 51 148";
    for rare in [of_other_callee, of_same_callee, "1 0 web server /* 0 90"] {
        let mix = |tenths: u64| {
            move |at: u64| {
                if at % 10 < tenths {
                    rare.to_owned()
                } else {
                    call("/*", 10, (2, 8))
                }
            }
        };
        assert_eq!(answers(mix(1), mix(8)), ["", "", ""], "{rare}");
    }
    let by_path = |tenths: u64| {
        move |at: u64| match at % 10 < tenths {
            true => format!("1 0 web server GET 0 90 url.path=/reports/{at}"),
            false => "1 0 web server GET 0 3 url.path=/".to_owned(),
        }
    };
    assert_eq!(answers(by_path(1), by_path(8)), ["", "", ""]);
    // A regression behind such a root is still found.
    assert!(answers(|_| call("/*", 10, (2, 8)), |_| call("/*", 510, (2, 508)))[0].starts_with("pay | "));
}

#[test]
fn former_conventions_name_the_peer_and_the_error() {
    let attributes = "net.peer.name=pay.shop.svc:80 grpc.error_message=UNAVAILABLE";
    let down = |_| format!("1 0 web server Buy 0 3 !\n2 1 web client POST 1 2 {attributes} !");
    let found = answers(usual, down);
    assert!(
        found[0].starts_with("pay | calls from web to pay fail in 100 %"),
        "{found:?}"
    );
    assert!(
        found.iter().all(|answer| answer.ends_with(": UNAVAILABLE")),
        "{found:?}"
    );
}
