//! Tests of spans that are steadily late, in any part of a system, and of real stops among them.

use comparison::answer::{ComparisonVerdict, Outcome};
use comparison::differences::Thresholds;
use futures::FutureExt as _;
use model::SpanTable;
use root_causes::{Question, Watch};

use crate::fixture::{NOW, SECOND, Tables, question, table, trace_at};

/// The first run of detection.
const FIRST_RUN: u64 = 1_510;

/// Each second has these two traces. `web` calls `pay`, and sends a message that `mail` takes in a trace of its own.
const BUY: &str = "1 0 web server Buy 0 20\n2 1 web client POST 1 9 server.address=pay\n3 2 pay server Charge 2 8\n\
                   4 1 web producer send 10 11 messaging.destination=mails";
const OTHERS: [&str; 2] = [
    "1 0 mail consumer run 0 5 messaging.destination=mails",
    "1 0 web server List 0 5",
];

struct System<'a> {
    /// The spans whose lines have one of these words arrive `delay` seconds late.
    late: &'a [&'a str],
    delay: u64,
    /// From this second on, the spans whose lines have this word do not exist.
    stop: Option<(u64, &'a str)>,
}

impl System<'_> {
    fn arrived(&self, now: u64) -> SpanTable {
        let traces = (0..now).flat_map(|at| (0..).zip([BUY].iter().chain(&OTHERS)).map(move |trace| (at, trace)));
        table(traces.flat_map(|(at, (number, lines))| {
            let has_arrived = |line: &&str| {
                let is_late = self.late.iter().any(|word| line.contains(word));
                let has_stopped = self
                    .stop
                    .is_some_and(|(since, word)| at >= since && line.contains(word));
                !has_stopped && at + if is_late { self.delay } else { 0 } < now
            };
            let lines = Vec::from_iter(lines.lines().filter(has_arrived)).join("\n");
            Vec::from_iter(trace_at(u128::from(3 * at + number + 1), at, &lines))
        }))
    }

    /// Runs detection every 30 seconds, for `seconds`. Returns the answers with and without a start, ten seconds after the last run.
    fn watch(&self, seconds: u64, mut inspect: impl FnMut(&Watch)) -> [Outcome; 2] {
        let mut watch = Watch::default();
        for now in (FIRST_RUN..=FIRST_RUN + seconds).step_by(30) {
            let spans = self.arrived(now);
            let tables = [&spans];
            let store = store(&tables);
            let run = watch.advance(&store, &store, NOW + now * SECOND).now_or_never();
            watch = serde_json::from_value(serde_json::to_value(run.unwrap().unwrap().watch).unwrap()).unwrap();
            inspect(&watch);
        }
        self.answers(&watch, FIRST_RUN + seconds + 10)
    }

    fn answers(&self, watch: &Watch, now: u64) -> [Outcome; 2] {
        let spans = self.arrived(now);
        [Some(self.stop.map_or(now - 300, |(since, _)| since - 60)), None].map(|start| {
            let asked = Question {
                now_unix_nanos: NOW + now * SECOND,
                ..question(start, now)
            };
            let answer = asked
                .answer(&store(&[&spans]), &Thresholds::default(), watch)
                .now_or_never();
            answer.unwrap().unwrap().result
        })
    }
}

fn store<'a>(tables: &'a [&'a SpanTable]) -> Tables<'a> {
    Tables {
        tables,
        is_large: false,
    }
}

const PARTS: [&[&str]; 4] = [&[" web "], &[" pay "], &[" mail "], &[" web ", " pay ", " mail "]];

#[test]
fn spans_that_are_steadily_late_change_nothing() {
    for (late, delay) in PARTS
        .into_iter()
        .flat_map(|late| [30, 90, 240].map(|delay| (late, delay)))
    {
        let system = System {
            late,
            delay,
            stop: None,
        };
        let is_quiet = |watch: &Watch| watch.incidents().is_empty() && watch.pending().is_empty();
        for result in system.watch(60, |watch| assert!(is_quiet(watch), "{late:?} {delay}: {watch:?}")) {
            let is_mentioned = result.message.contains("seconds late");
            assert_eq!(
                (result.verdict, is_mentioned),
                (ComparisonVerdict::Same, delay > 30),
                "{late:?} {delay}: {result:?}"
            );
        }
    }
}

#[test]
fn a_late_consumer_is_no_cause_before_detection_has_run() {
    let system = System {
        late: &[" mail "],
        delay: 90,
        stop: None,
    };
    let [result, _] = system.answers(&Watch::default(), FIRST_RUN);
    assert!(result.message.contains("may only be late"), "{result:?}");
}

#[test]
fn late_spans_hide_no_stop() {
    // The last case has a prompt service that stops, beside a late one.
    for (late, stopped, service) in [
        (" mail ", " mail ", "mail"),
        (" web ", "List", "web"),
        (" pay ", " mail ", "mail"),
    ] {
        for delay in [90, 240] {
            let last_arrival = FIRST_RUN + 30;
            let since = last_arrival - if late == " pay " { 0 } else { delay };
            let system = System {
                late: &[late],
                delay,
                stop: Some((since, stopped)),
            };
            let case = format!("{late} {stopped} {delay}");
            let [soon, _] = system.watch(150, |_| ());
            assert_ne!(soon.verdict, ComparisonVerdict::Same, "{case}: {soon:?}");
            let mut causes = Vec::new();
            let results = system.watch(300, |watch| {
                causes = Vec::from_iter(watch.open_incidents().into_iter().map(|one| one.cause.service));
            });
            assert_eq!(causes, [service], "{case}");
            assert_eq!(
                results.map(|result| result.verdict),
                [ComparisonVerdict::Changed; 2],
                "{case}"
            );
        }
    }
}
