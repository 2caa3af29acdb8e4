//! Tests of requests that no longer come, counted from a sample and from counts.

use root_causes::{Changes, NoteKind};

use crate::fixture::{NOW, SECOND, Tables, question, table, trace_at};

const DAY: u64 = 86_400;

/// The answer at second 2,400 of the second day. `lines` has the traces of a day, 0 or 1, and a second.
fn answer(lines: impl Fn(u64, u64) -> Vec<&'static str>) -> Changes {
    let seconds = (0..2).flat_map(|day| (0..2_400 + 1_800 * (1 - day)).map(move |at| (day, at)));
    let traces = seconds.flat_map(|(day, at)| lines(day, at).into_iter().map(move |lines| (day * DAY + at, lines)));
    let spans = table((1..).zip(traces).flat_map(|(id, (at, lines))| trace_at(id, at, lines)));
    let [sampled, counted] = [false, true].map(|is_large| {
        Tables {
            tables: &[&spans],
            is_large,
        }
        .changes(&question(None, DAY + 2_400))
    });
    assert_eq!(sampled.result.verdict, counted.result.verdict, "{counted:?}");
    sampled
}

const BUY: &str = "1 0 web server Buy 0 5";
const LIST: &str = "1 0 web server List 0 5";

fn before(end: u64, at: u64, trace: &'static str) -> Vec<&'static str> {
    if at < end { vec![LIST, trace] } else { vec![LIST] }
}

#[test]
fn an_endpoint_that_stops_is_a_cause_unless_it_did_so_a_day_ago() {
    let cause = answer(|day, at| before(2_000, at * day, BUY)).causes.remove(0);
    assert_eq!(
        cause.message,
        "web gets no requests for Buy: traffic dropped from 1 per second to 0"
    );
    assert!(cause.since.abs_diff(NOW / SECOND + DAY + 2_000) <= 5);
    let daily = answer(|day, at| before(2_300 - 300 * day, at, BUY));
    assert_eq!((daily.causes, daily.notes[0].kind), (vec![], NoteKind::Traffic));
}

#[test]
fn a_day_ago_explains_nothing_if_requests_only_began_or_went_on_much_longer() {
    for (yesterday, today) in [(1_900..4_200, 0..2_000), (1_980..2_580, 1_980..2_220)] {
        let is_busy = |day, at| [&yesterday, &today][day as usize].contains(&at);
        let found = answer(|day, at| vec![LIST; 5 * usize::from(is_busy(day, at))]);
        assert_eq!(found.causes.len(), 1, "{yesterday:?}: {found:?}");
    }
}

#[test]
fn requests_that_fall_to_a_tenth_are_a_cause_and_to_a_half_are_none() {
    for (every, causes) in [(10, 1), (2, 0)] {
        let found = answer(|day, at| vec![LIST; 2 * usize::from(at * day < 2_000 || at % every == 0)]);
        assert_eq!(found.causes.len(), causes, "{found:?}");
    }
}

#[test]
fn late_spans_jobs_and_new_names_are_no_absence() {
    let late = answer(|day, at| vec![LIST; 5 * usize::from(at * day < 2_360)]);
    let job = answer(|day, at| before(300, if day == 1 { at % 900 } else { 900 }, BUY));
    let renamed = answer(|day, at| {
        vec![
            LIST,
            if at * day < 2_000 {
                BUY
            } else {
                "1 0 web server Purchase 0 5"
            },
        ]
    });
    assert_eq!([late.causes, job.causes, renamed.causes], [[], [], []]);
}

#[test]
fn a_consumer_is_a_cause_only_while_messages_are_sent() {
    const SENT: &str = "1 0 web server Buy 0 5\n2 1 web producer send 1 2 messaging.destination=mails";
    const TAKEN: &str = "1 0 mail consumer run 0 5 messaging.destination=mails";
    for (after, service) in [(&[LIST, SENT][..], "mail"), (&[LIST], "web")] {
        let found = answer(|day, at| {
            if at * day < 2_000 {
                vec![LIST, SENT, TAKEN]
            } else {
                after.to_vec()
            }
        });
        assert_eq!(
            Vec::from_iter(found.causes.iter().map(|cause| &cause.service)),
            [service]
        );
    }
}

#[test]
fn a_callee_whose_last_export_is_missing_does_not_go_on_answering() {
    const CALL: &str = "1 0 web server Buy 0 5\n2 1 web client POST 1 4 server.address=pay";
    const ANSWERED: &str =
        "1 0 web server Buy 0 5\n2 1 web client POST 1 4 server.address=pay\n3 2 pay server Charge 2 3";
    let found = answer(|day, at| match at * day {
        1_000..2_000 => vec![ANSWERED],
        2_000..2_012 => vec![CALL],
        _ => vec![],
    });
    assert!(found.notes.iter().all(|note| note.kind != NoteKind::Spans), "{found:?}");
}
