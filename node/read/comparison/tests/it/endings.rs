//! Tests of the rules that could hide an outage from detection: seasonality, grouping, the end of an incident, and late spans.

use std::ops::Range;

use comparison::answer::{ComparisonVerdict, Kind, Outcome};
use comparison::differences::Thresholds;
use futures::FutureExt as _;
use model::SpanTable;
use root_causes::{Ending, Question, Removal, Watch};

use crate::fixture::{NOW, SECOND, Tables, changes, each_second, question, search, table, trace_at};
use crate::situations::chance;

const ONSET: u64 = 1_800;
const DAY: u64 = 86_400;

fn buy(millis: u64, fails: bool) -> String {
    format!("1 0 web server Buy 0 {millis} {}", if fails { "broken" } else { "" })
}

/// One trace in each `step` seconds.
fn sparse(seconds: Range<u64>, step: usize, lines: impl Fn(u64) -> String) -> SpanTable {
    table(
        seconds
            .step_by(step)
            .flat_map(|at| Vec::from_iter(trace_at(u128::from(at) + 1, at, &lines(at)))),
    )
}

/// The watch after a run in each of these seconds, which has been stored between them.
fn watched(spans: &SpanTable, mut watch: Watch, seconds: impl IntoIterator<Item = u64>) -> Watch {
    let store = Tables {
        tables: &[spans],
        is_large: false,
    };
    for at in seconds {
        let run = watch.advance(&store, &store, NOW + at * SECOND).now_or_never();
        watch = serde_json::from_value(serde_json::to_value(run.unwrap().unwrap().watch).unwrap()).unwrap();
    }
    watch
}

fn kinds(watch: &Watch) -> Vec<Kind> {
    watch
        .open_incidents()
        .iter()
        .map(|incident| incident.cause.kind)
        .collect()
}

/// The result of a question that is asked at its end.
fn asked(spans: &SpanTable, watch: &Watch, start: Option<u64>, end: u64) -> Outcome {
    let store = Tables {
        tables: &[spans],
        is_large: false,
    };
    let question = Question {
        now_unix_nanos: NOW + end * SECOND,
        ..question(start, end)
    };
    let answer = question.answer(&store, &Thresholds::default(), watch).now_or_never();
    answer.unwrap().unwrap().result
}

#[test]
fn only_outages_on_a_schedule_are_seasonal() {
    let end = 8_400;
    for (minutes_ago, is_seasonal) in [
        (&[3, 77, 112][..], false),
        (&[3, 63], false),
        (&[3, 40, 77], false),
        (&[3, 25, 63, 100, 123], false),
        (&[3, 63, 123], true),
        (&[3, 33, 63, 93, 123], true),
    ] {
        let is_down = |at: u64| {
            minutes_ago
                .iter()
                .any(|ago| (0..180).contains(&(at + 60 * ago).wrapping_sub(end)))
        };
        let spans = sparse(0..end, 2, |at| buy(10, is_down(at)));
        let watch = watched(&spans, Watch::default(), [end]);
        assert_eq!(kinds(&watch).is_empty(), is_seasonal, "{minutes_ago:?}");
        let result = asked(&spans, &watch, None, end);
        let is_quiet = result.verdict == ComparisonVerdict::Same;
        assert!(
            !is_quiet || (is_seasonal && result.message.ends_with("(seasonal)")),
            "{result:?}"
        );
    }
}

#[test]
fn errors_get_an_incident_beside_one_of_latency() {
    for (delay, failing) in [(60, "web"), (60, "pay"), (150, "pay")] {
        let lines = |fails: bool| {
            move |at: u64| {
                let own = if at >= ONSET { 400 } else { 10 };
                let error = |service: &str| {
                    let is_hit = fails && at >= ONSET + delay && at.is_multiple_of(5);
                    if is_hit && (service == "web" || failing == "pay") {
                        "broken"
                    } else {
                        ""
                    }
                };
                let (web, pay) = (error("web"), error("pay"));
                format!(
                    "1 0 web server Buy 0 {} {web}\n2 1 web client POST 0 {own} {pay}\n3 2 pay server Charge 1 6 {pay}",
                    2 * own
                )
            }
        };
        let [before, after] = [false, true].map(|fails| each_second(0..2_400, lines(fails)));
        let watch = watched(&after, watched(&before, Watch::default(), [ONSET + 120]), [2_400]);
        assert_eq!(kinds(&watch), [Kind::Time, Kind::Errors], "{delay} {failing}");
        let at_once = watched(&after, Watch::default(), [2_400]);
        assert!(kinds(&at_once).contains(&Kind::Errors), "{delay} {failing}");
    }
}

#[test]
fn only_latency_becomes_the_new_baseline() {
    for fails in [true, false] {
        let lines = |at: u64| buy(if at >= ONSET && !fails { 900 } else { 10 }, at >= ONSET && fails);
        let spans = sparse(0..DAY + 3_000, 10, lines);
        let watch = watched(&spans, Watch::default(), [ONSET + 300, DAY]);
        assert_eq!(kinds(&watch).len(), 1);
        let watch = watched(&spans, watch, [DAY + 2_400]);
        let [incident] = watch.incidents() else {
            panic!("{watch:?}")
        };
        assert_eq!(
            (incident.is_open, incident.ending),
            (fails, (!fails).then_some(Ending::NewBaseline))
        );

        // Neither the window nor a view has the time before the incident.
        let views = [true, false].map(|has_whole_services| (watch.clone().for_view(has_whole_services), None));
        for (watch, start) in views.into_iter().chain([(watch.clone(), Some(DAY + 2_100))]) {
            let result = asked(&spans, &watch, start, DAY + 2_400);
            assert_eq!(result.verdict == ComparisonVerdict::Same, !fails, "{result:?}");
        }
        let mut scrubbed = watched(&spans, watch, [DAY + 2_460]);
        scrubbed.scrub(|_| Some(Removal::All));
        assert_eq!(scrubbed.incidents().len(), usize::from(fails));
    }
}

#[test]
fn an_incident_stays_open_while_its_service_fails_in_another_way() {
    // The endpoint that has failed gets a new name, and a few of its requests still fail.
    let spans = each_second(0..4_200, |at| match at {
        ..2_100 => buy(10, at >= ONSET),
        _ if at % 2 == 0 => buy(10, false),
        _ => buy(10, at < 3_300 && at % 16 == 1).replace("Buy", "Order"),
    });
    let mut watch = watched(&spans, Watch::default(), [ONSET + 120]);
    for at in (2_100..3_300).step_by(120) {
        watch = watched(&spans, watch, [at]);
        assert!(kinds(&watch).contains(&Kind::Errors), "{at}");
    }
    assert_eq!(kinds(&watched(&spans, watch, [3_900])), []);
}

#[test]
fn a_latency_incident_ends_when_its_service_has_gone() {
    let spans = each_second(0..3_300, |at| {
        let own = (at < 2_400).then(|| buy(if at >= ONSET { 900 } else { 10 }, false));
        format!("2 0 other server Get 0 5\n{}", own.unwrap_or_default())
    });
    let watch = watched(&spans, Watch::default(), [ONSET + 120, 2_400, 2_880]);
    assert!(watch.incidents()[0].is_open);
    let watch = watched(&spans, watch, [3_060]);
    assert_eq!(watch.incidents()[0].ending, Some(Ending::NoRequests));
}

#[test]
fn failures_without_a_cause_are_no_all_clear() {
    // A new endpoint has no baseline, and the failures are too few for detection beside the usual ones.
    let spans = each_second(0..3_600, |at| match at % 8 {
        0 if at >= 2_400 => buy(10, true).replace("Buy", "Order"),
        eighth => buy(10, eighth == 1),
    });
    for start in [None, Some(2_400)] {
        let result = asked(&spans, &Watch::default(), start, 3_600);
        let expected = "web fails in 25 % of its requests instead of 1";
        assert!(
            result.verdict == ComparisonVerdict::Inconclusive && result.message.starts_with(expected),
            "{result:?}"
        );
    }
}

#[test]
fn a_detailed_search_is_judged_by_the_requests_in_its_traces() {
    // The new endpoint has no baseline, and fails only behind `web`, for one plan.
    let spans = each_second(0..3_600, |at| {
        let plan = ["free", "paid"][at as usize % 2];
        let (name, error) = match at >= 2_400 && at % 8 == 0 {
            true => ("Refund", "broken"),
            false => ("Charge", ""),
        };
        format!("1 0 web server Buy 0 10 plan={plan}\n2 1 pay server {name} 1 5 {error}")
    });
    for (start, plan) in [None, Some(2_400)]
        .into_iter()
        .flat_map(|start| [(start, "free"), (start, "paid")])
    {
        let asked = Question {
            search: Some(search(&format!("{{ span.plan = \"{plan}\" }}"))),
            ..question(start, 3_600)
        };
        let result = changes(&asked, &spans).result;
        assert_eq!(
            result.verdict == ComparisonVerdict::Same,
            plan == "paid",
            "{start:?}: {result:?}"
        );
    }
}

#[test]
fn an_incident_that_was_stored_without_baselines_gets_them() {
    let spans = sparse(0..14_400, 10, |at| buy(10, at >= ONSET));
    let mut stored = serde_json::to_value(watched(&spans, Watch::default(), [ONSET + 300])).unwrap();
    stored.as_object_mut().unwrap().remove("baselines").unwrap();
    let watch = watched(&spans, serde_json::from_value(stored).unwrap(), [14_400]);
    let result = asked(&spans, &watch, Some(14_100), 14_400);
    assert!(result.message.starts_with("web fails in 100 %"), "{result:?}");
}

#[test]
fn failures_that_fill_the_baseline_or_have_none_are_no_all_clear() {
    let end = 8_000;
    // The share of failures in a second; `None` while the service has no requests.
    let slow_rise: fn(u64) -> Option<f64> = |at| Some(0.1 + at as f64 / 40_000.0);
    let long_outage: fn(u64) -> Option<f64> = |at| Some(if at >= 3_000 { 0.5 } else { 0.0 });
    let broken_return: fn(u64) -> Option<f64> = |at| (!(3_000..7_700).contains(&at)).then_some((at / 7_700) as f64);
    let new_service: fn(u64) -> Option<f64> = |at| (at >= 4_000).then_some(1.0);
    let steady: fn(u64) -> Option<f64> = |_| Some(0.4);
    for (name, share, is_same) in [
        ("slow rise", slow_rise, false),
        ("long outage", long_outage, false),
        ("broken return", broken_return, false),
        ("new service", new_service, false),
        ("steady", steady, true),
    ] {
        let spans = each_second(0..end, |at| {
            let own = share(at).map(|share| buy(10, chance([at, 0, 0]) < share));
            format!("2 0 other server Get 0 5\n{}", own.unwrap_or_default())
        });
        for (start, filter) in [
            (None, None),
            (Some(end - 300), None),
            (Some(end - 300), Some("{ duration > 1ms }")),
        ] {
            let asked = Question {
                search: filter.map(search),
                ..question(start, end)
            };
            let result = changes(&asked, &spans).result;
            assert_eq!(
                result.verdict == ComparisonVerdict::Same,
                is_same,
                "{name} {start:?} {filter:?}: {result:?}"
            );
        }
    }
}

#[test]
fn an_outage_in_the_baseline_excuses_no_later_failures() {
    let spans = each_second(0..3_600, |at| {
        buy(10, (1_800..2_280).contains(&at) || (at >= 3_300 && at % 5 == 0))
    });
    assert_ne!(
        asked(&spans, &Watch::default(), Some(3_300), 3_600).verdict,
        ComparisonVerdict::Same
    );
}

#[test]
fn missing_spans_are_an_outage_only_once_they_cannot_be_late() {
    let spans = each_second(0..ONSET, |_| buy(10, false));
    let verdicts = [90, 270].map(|age| asked(&spans, &Watch::default(), Some(ONSET - 200), ONSET + age).verdict);
    assert_eq!(verdicts, [ComparisonVerdict::Inconclusive, ComparisonVerdict::Changed]);
}

#[test]
fn the_examples_differ_only_in_the_fault() {
    // Declined cards take the median time, and their callers succeed.
    let spans = each_second(0..600, |at| {
        let end = if at < 300 { 10 } else { 900 } + at % 5;
        let declined = if at % 5 == 2 { "declined" } else { "" };
        format!("1 0 web server Buy 0 {end}\n2 1 web client POST 1 3 server.address=bank {declined}")
    });
    let traces = changes(&question(Some(300), 600), &spans).causes.remove(0).traces;
    let is_declined = |trace: String| (u64::from_str_radix(&trace, 16).unwrap() - 1) % 5 == 2;
    assert_eq!([traces.old, traces.new].map(is_declined), [false; 2]);
}

#[test]
fn only_a_service_that_should_be_running_has_missing_spans() {
    let stop = DAY + 9_000;
    let job: fn(u64) -> bool = |at| at % DAY < 9_000;
    let bursts: fn(u64) -> bool = |at| (1_800..2_400).contains(&(at % 3_000));
    let changing_hours: fn(u64) -> bool = |at| (20_000..40_000).contains(&at) || at >= DAY - 9_000;
    let always: fn(u64) -> bool = |_| true;
    for (name, runs, is_called, expected) in [
        ("steady", always, false, true),
        ("called", bursts, true, true),
        ("job", job, false, false),
        ("bursts", bursts, false, false),
        ("changing hours", changing_hours, false, false),
    ] {
        let seconds = (0..DAY).step_by(120).chain((DAY..stop + 1_200).step_by(5));
        let spans = table(seconds.flat_map(|at| {
            let mut lines = buy(10, false);
            let exports = if at < stop { runs(at) } else { at >= stop + 600 };
            if is_called {
                lines += "\n2 1 web client POST 1 5 server.address=mail";
                lines += if exports { " callee=mail" } else { "" };
            }
            if exports {
                lines += &format!("\n3 {} mail server Send 2 4", 2 * u8::from(is_called));
            }
            Vec::from_iter(trace_at(u128::from(at) + 1, at, &lines))
        }));
        let mut watch = Watch::default();
        let silent = [stop + 240, stop + 420, stop + 720].map(|at| {
            watch = watched(&spans, std::mem::take(&mut watch), [at]);
            watch.silent_services().count()
        });
        assert_eq!(silent, [0, usize::from(expected), 0], "{name}");
    }
}
