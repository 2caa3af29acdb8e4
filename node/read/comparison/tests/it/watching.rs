//! Tests of the incidents behind alerts, polled as by Prometheus. `ROUNDS=12` makes the healthy traffic last a day.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use comparison::differences::Thresholds;
use comparison::scan::{Sample, Scan};
use comparison::store::Store;
use futures::FutureExt as _;
use model::SpanTable;
use query::metrics::{MetricsPartial, MetricsPlan};
use query::source::TimeRange;
use root_causes::{Changes, Incident, Removal, Watch};
use traffic::incidents::named;
use traffic::rollout::{BASELINE_NANOS, Rollout};

use crate::fixture::{NOW, SECOND, Tables, each_second, question, table};
use crate::ground_truth::rounds;

const DAY: u64 = 86_400;
/// The onset of most faults here.
const ONSET: u64 = 1_800;

/// The trace of a second.
type Lines = fn(u64) -> String;
/// An incident as it was last seen, and the seconds of its first and last poll in a row.
type Alert = (Incident, Range<u64>);

/// Polls every minute. `spans` are those that have arrived by a second.
fn polled<'a>(seconds: Range<u64>, spans: impl Fn(u64) -> Vec<&'a SpanTable>) -> (Vec<Alert>, Watch) {
    let (mut watch, mut alerts) = (Watch::default(), Vec::<Alert>::new());
    for at in seconds.step_by(60) {
        let store = Tables {
            tables: &spans(at),
            is_large: false,
        };
        watch = watch
            .advance(&store, &store, NOW + at * SECOND)
            .now_or_never()
            .unwrap()
            .unwrap()
            .watch;
        watch = serde_json::from_value(serde_json::to_value(&watch).unwrap()).unwrap();
        for open in watch.open_incidents() {
            let is_same = |(known, polls): &&mut Alert| {
                (&known.cause.message, known.cause.since, polls.end + 60) == (&open.cause.message, open.cause.since, at)
            };
            match alerts.iter_mut().find(is_same) {
                Some((known, polls)) => (*known, polls.end) = (open, at),
                None => alerts.push((open, at..at)),
            }
        }
    }
    (alerts, watch)
}

/// The alerts for one trace a second, from just before [`ONSET`] until `end`.
fn alerts(end: u64, lines: impl Fn(u64) -> String) -> Vec<Alert> {
    let spans = each_second(0..end, lines);
    polled(ONSET - 60..end, |_| vec![&spans]).0
}

fn messages(alerts: &[Alert]) -> Vec<&str> {
    alerts.iter().map(|(incident, _)| &*incident.cause.message).collect()
}

fn buy(millis: u64, error: &str) -> String {
    format!("1 0 web server Buy 0 {millis} {error}")
}

fn slow_if(is_slow: bool) -> String {
    buy(if is_slow { 900 } else { 10 }, "")
}

fn failing_if(fails: bool) -> String {
    buy(10, if fails { "broken" } else { "" })
}

#[test]
fn an_incident_of_three_hours_is_open_once_stays_in_answers_and_ends() {
    let spans = each_second(0..13_200, |at| slow_if((ONSET..12_600).contains(&at)));
    let (all, _) = polled(ONSET..13_200, |_| vec![&spans]);
    assert_eq!(
        Vec::from_iter(all.into_iter().map(|(_, polls)| polls)),
        vec![ONSET + 120..12_780; 1]
    );

    let store = Tables {
        tables: &[&spans],
        is_large: false,
    };
    let watch = polled(ONSET..ONSET + 180, |_| vec![&spans]).1;
    let watch = watch
        .advance(&store, &store, NOW + 12_000 * SECOND)
        .now_or_never()
        .unwrap()
        .unwrap()
        .watch;
    let answer = question(None, 12_000)
        .answer(&store, &Thresholds::default(), &watch)
        .now_or_never();
    let cause = answer.unwrap().unwrap().causes.remove(0);
    assert_eq!(
        (&*cause.message, cause.since),
        ("web takes 900 ms instead of 10 for Buy", NOW / SECOND + ONSET)
    );
    assert!(!cause.traces.new.is_empty());
    assert!(
        cause.effects[0]
            .message
            .starts_with("now 100 % of these requests to web take"),
        "{cause:?}"
    );
}

#[test]
fn an_answer_states_no_present_harm_after_the_traffic_has_ended() {
    for every in [1, 5, 15] {
        let spans = each_second(0..2_400, |at| {
            let millis = if at >= ONSET { 900 } else { 10 };
            match at % every {
                0 => format!("1 0 web server Buy 0 {millis}\n2 1 pay server Charge 0 {millis}"),
                _ => "1 0 web server Browse 0 10".to_owned(),
            }
        });
        let store = Tables {
            tables: &[&spans],
            is_large: false,
        };
        for asked_at in [2_640, 2_700, 2_760] {
            let watch = polled(ONSET..asked_at + 1, |_| vec![&spans]).1;
            let answer = question(None, asked_at)
                .answer(&store, &Thresholds::default(), &watch)
                .now_or_never();
            let causes = format!("{:?}", answer.unwrap().unwrap().causes);
            assert!(!causes.contains("now 0 %"), "{every} {asked_at}: {causes}");
        }
    }
}

#[test]
fn a_silence_is_open_until_requests_return() {
    let all = alerts(12_600, |at| {
        if (ONSET..12_000).contains(&at) {
            String::new()
        } else {
            slow_if(false)
        }
    });
    let [(incident, polls)] = &all[..] else {
        panic!("{all:?}")
    };
    assert!(
        incident
            .cause
            .message
            .starts_with("web gets no requests: traffic dropped"),
        "{incident:?}"
    );
    assert_eq!(*polls, ONSET + 240..12_180);
}

#[test]
fn changes_without_lasting_harm_open_nothing() {
    let changes: [(&str, Lines); 8] = [
        ("pods that fail while they start", |age| {
            failing_if(age % 100 < 5).replace("web", &format!("web/1/pod-{}", age / 100))
        }),
        ("half a minute of failures", |age| failing_if((45..75).contains(&age))),
        ("a minute of slowness", |age| slow_if(age < 60)),
        ("a new name", |_| slow_if(false).replace("web", "edge")),
        (
            "lost spans",
            |age| if age < 180 { String::new() } else { slow_if(false) },
        ),
        ("less sampling", |age| {
            if age % 10 == 0 {
                buy(10, "weight=10")
            } else {
                String::new()
            }
        }),
        ("404s", |_| buy(10, "\n2 1 web client GET 1 5 http.status_code=404 !")),
        ("cold starts", |age| {
            slow_if(age % 120 < 40).replace("web", &format!("web/1/pod-{}", age / 120))
        }),
    ];
    for (name, lines) in changes {
        let all = alerts(ONSET + 600, |at| at.checked_sub(ONSET).map_or(slow_if(false), lines));
        assert!(all.is_empty(), "{name}: {all:?}");
    }
}

#[test]
fn spans_that_are_always_late_open_nothing() {
    let minutes = Vec::from_iter((0..45).map(|at| each_second(at * 60..(at + 1) * 60, |_| slow_if(false))));
    assert_eq!(
        polled(ONSET..2_700, |at| minutes[..at as usize / 60 - 6].iter().collect()).0,
        []
    );
}

#[test]
fn a_precedent_excuses_only_its_like() {
    for age in [3_600, DAY, 7 * DAY] {
        for (seconds, millis, expected) in [(300, 900, 0), (900, 900, 1), (300, 9_000, 1)] {
            let then = each_second(0..3_600, |at| slow_if((ONSET..ONSET + 300).contains(&at)));
            let now = each_second(age..age + 3_000, |at| {
                buy(
                    if (ONSET..ONSET + seconds).contains(&(at - age)) {
                        millis
                    } else {
                        10
                    },
                    "",
                )
            });
            let (all, _) = polled(age + ONSET..age + 3_000, |_| vec![&then, &now]);
            assert_eq!(all.len(), expected, "{age} {seconds} {millis}: {all:?}");
        }
    }
}

#[test]
fn a_long_lull_of_an_earlier_day_excuses_a_silence_and_a_short_outage_does_not() {
    for (age, seconds, expected) in [(DAY, 600, 1), (DAY, 7_200, 0), (7 * DAY, 7_200, 0)] {
        let tables = [0..ONSET, ONSET + seconds..9_600, age..age + ONSET]
            .map(|seconds| each_second(seconds, |_| slow_if(false)));
        let (all, _) = polled(age + ONSET..age + ONSET + 360, |_| tables.iter().collect());
        assert_eq!(all.len(), expected, "{age} {seconds}: {all:?}");
    }
}

#[test]
fn a_leak_a_flapping_fault_a_backlog_and_rare_failures_are_one_alert_each() {
    let faults: [(&str, Lines); 5] = [
        ("web takes", |age| buy(100 + age / 2, "")),
        ("web fails", |age| failing_if(age > 0 && age % 300 < 120)),
        ("web fails", |age| failing_if(age % 40 == 1)),
        ("messages wait", |age| {
            format!(
                "1 0 web producer send 0 1\n2 1 mail consumer run {0} {0}",
                5 + age * 200
            )
        }),
        ("calls from web to pay", |age| {
            if age > 0 {
                buy(9, "!\n2 1 web client GET 1 5 server.address=pay refused")
            } else {
                buy(9, "")
            }
        }),
    ];
    for (words, lines) in faults {
        let all = alerts(3_600, |at| lines(at.saturating_sub(ONSET)));
        assert!(
            all.len() == 1 && messages(&all)[0].starts_with(words) && all[0].1.end == 3_540,
            "{words}: {all:?}"
        );
    }
}

#[test]
fn a_new_or_far_worse_cause_in_the_same_service_is_a_new_alert() {
    let stages: [(Lines, String, &str); 3] = [
        (|_| slow_if(true), buy(900, "down"), "web fails in 100 %"),
        (|_| slow_if(true), buy(9_000, ""), "web takes 9000 ms"),
        (|at| failing_if(at % 10 == 0), failing_if(true), "web fails in 100 %"),
    ];
    for (first, second, words) in stages {
        let all = alerts(3_300, |at| match at {
            ..ONSET => slow_if(false),
            ONSET..2_400 => first(at),
            _ => second.clone(),
        });
        assert!(
            all.len() == 2 && messages(&all)[1].starts_with(words) && all[1].1.start <= 2_580,
            "{all:?}"
        );
    }
}

#[test]
fn a_bad_machine_is_one_alert() {
    let all = alerts(2_400, |at| {
        slow_if(at >= ONSET && at % 2 == 0).replace("web", &format!("app-{}/1/pod-{}/m{}", at % 3, at % 6, at % 2))
    });
    assert!(
        all.len() == 1 && messages(&all)[0].starts_with("the node m0 affects several services"),
        "{all:?}"
    );
}

#[test]
fn a_slow_network_is_blamed_on_the_machine_of_the_callees() {
    let all = alerts(2_400, |at| {
        let (end, callee) = (
            if at >= ONSET && at % 2 == 0 { 500 } else { 9 },
            format!("app-{}/1/pod-{}/m{}", at % 3, at % 6, at % 2),
        );
        format!(
            "{}\n2 1 web client GET 0 {end}\n3 2 {callee} server Get 1 8",
            buy(end, "")
        )
    });
    assert!(all.len() == 1 && messages(&all)[0].contains("node m0"), "{all:?}");
}

#[test]
fn an_earlier_episode_neither_hides_nor_dates_an_outage() {
    let all = alerts(2_100, |at| failing_if((600..900).contains(&at) || at >= ONSET));
    assert_eq!(
        Vec::from_iter(all.iter().map(|(incident, _)| incident.cause.since)),
        [NOW / SECOND + ONSET]
    );
}

#[test]
fn environments_are_judged_apart_and_an_incident_has_its_harm() {
    let all = alerts(2_400, |at| {
        failing_if(at >= ONSET && at % 4 == 0).replace("web", ["web/1/a/m/staging", "web"][at as usize % 2])
    });
    assert_eq!(
        messages(&all),
        ["web fails in 50 % of requests instead of 0 % for Buy: broken; in staging"]
    );
    let incident = &all[0].0;
    let root_causes::PresentImpact {
        per_second: rate,
        share,
    } = incident.present_impact();
    assert_eq!(
        format!("{} {rate:.2} {share:.2}", incident.cause.environment),
        "staging 0.25 0.50"
    );
}

#[test]
fn incidents_and_their_messages_are_bounded() {
    let long = "é".repeat(120);
    let all = alerts(2_400, |at| {
        format!(
            "1 0 {}{long} server {long} 0 5 {}",
            at % 12,
            if at < ONSET { "" } else { &long }
        )
    });
    assert_eq!(all.len(), 10);
    assert!(
        messages(&all)
            .iter()
            .all(|message| (499..=500).contains(&message.len()))
    );
}

/// Every 20 minutes all pods are new ones, and half way through one service restarts or is released.
#[test]
fn healthy_traffic_with_a_daily_curve_restarts_and_releases_opens_nothing() {
    let length = 2 * BASELINE_NANOS;
    let part = |part: u64| {
        let mut scenario = named(["catalog=restart", "catalog=release", "storefront=none"][part as usize % 3]).unwrap();
        scenario.requests_per_second = 1.2 - (part as f64 / 72.0 * std::f64::consts::TAU).cos();
        let mut rollout = Rollout::new(scenario, part, None);
        let visits = rollout.visits(0..length);
        let templates = rollout.record(&visits, NOW + part * length);
        table(templates.batches(0, templates.base_in_the_past(0, 0).unwrap()))
    };
    let spans = Vec::from_iter((0..6 * rounds()).map(part));
    let (open, _) = polled(600..spans.len() as u64 * length / SECOND, |at| {
        let newest = (at * SECOND / length) as usize;
        spans[newest.saturating_sub(5)..=newest].iter().collect()
    });
    assert!(open.is_empty(), "{open:?}");
}

fn answer(spans: &SpanTable, is_large: bool, watch: &Watch, start: Option<u64>, end: u64) -> Changes {
    let store = Tables {
        tables: &[spans],
        is_large,
    };
    let answer = question(start, end)
        .answer(&store, &Thresholds::default(), watch)
        .now_or_never();
    answer.unwrap().unwrap()
}

#[test]
fn an_incident_of_version_0_2_keeps_its_labels_and_ends_with_its_fault() {
    let file = r#"{"baselineEnd":1800001785,"closedAt":null,"incidents":[
        {"service":"web","kind":"time","message":"as 0.2 said it","since":1800001801,"isOpen":true,"misses":0},
        {"service":"pending","kind":"errors","message":"never open","since":1800002000,"isOpen":false,"misses":0}]}"#;
    let mut watch: Watch = serde_json::from_str(file).unwrap();
    let spans = each_second(0..3_400, |at| slow_if((ONSET..3_000).contains(&at)));
    let store = Tables {
        tables: &[&spans],
        is_large: false,
    };
    for (at, open) in [(2_100, 1), (2_520, 1), (3_000, 1), (3_360, 0)] {
        watch = watch
            .advance(&store, &store, NOW + at * SECOND)
            .now_or_never()
            .unwrap()
            .unwrap()
            .watch;
        let labels = Vec::from_iter(
            watch
                .open_incidents()
                .into_iter()
                .map(|open| (open.cause.message, open.cause.since)),
        );
        assert_eq!(labels, vec![("as 0.2 said it".to_owned(), 1_800_001_801); open], "{at}");
    }
}

/// A store that counts its samples, which fail unless the flag is set.
struct Unreliable<'a>(Tables<'a>, bool, AtomicUsize);

impl Store for Unreliable<'_> {
    type Error = query::Error;

    fn step(&self, _: TimeRange, _: u64) -> usize {
        1
    }

    async fn sample_from(&self, level: u32, scans: &[Scan]) -> query::Result<Sample> {
        self.2.fetch_add(1, Ordering::Relaxed);
        if self.1 {
            self.0.sample_from(level, scans).await
        } else {
            Err(query::Error::Cancelled)
        }
    }

    async fn collect(&self, plan: Arc<MetricsPlan>) -> query::Result<MetricsPartial> {
        self.0.collect(plan).await
    }

    async fn counts_among(
        &self,
        filter: Option<Arc<query::SearchPlan>>,
        plan: counts::Plan,
    ) -> query::Result<counts::Table> {
        self.0.counts_among(filter, plan).await
    }

    fn chunk_of(spans: &SpanTable) -> impl query::source::Chunk {
        search::chunk::TableChunk::new(spans)
    }

    async fn compute<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> query::Result<T> {
        Ok(work())
    }
}

#[test]
fn wait_times_of_a_new_and_busy_tenant_are_not_sampled_in_every_run() {
    let samples = [1, 120].map(|per_second| {
        let lines = Vec::from_iter((1..=per_second).map(|id| format!("{id} 0 mail consumer run 0 10"))).join("\n");
        let spans = each_second(0..240, |_| lines.clone());
        let tables = Tables {
            tables: &[&spans],
            is_large: false,
        };
        let store = Unreliable(tables, true, AtomicUsize::new(0));
        for at in (60..=240).step_by(30) {
            let advancing = Watch::default().advance(&store, &store, NOW + at * SECOND);
            advancing.now_or_never().unwrap().unwrap();
        }
        store.2.into_inner()
    });
    assert_eq!(samples, [7, 1]);
}

#[test]
fn a_silence_of_many_services_is_read_once_and_says_once_that_nothing_arrives() {
    let lines = Vec::from_iter((1..=30).map(|at| format!("{at} 0 web{at} server Buy 0 10"))).join("\n");
    let spans = each_second(0..ONSET, |_| lines.clone());
    let tables = Tables {
        tables: &[&spans],
        is_large: false,
    };
    let (store, mut watch) = (Unreliable(tables, true, AtomicUsize::new(0)), Watch::default());
    for at in [ONSET + 120, ONSET + 270, ONSET + 300] {
        let advancing = watch.advance(&store, &store, NOW + at * SECOND);
        watch = advancing.now_or_never().unwrap().unwrap().watch;
    }
    let [Incident { cause, .. }] = &watch.open_incidents()[..] else {
        panic!("{watch:?}")
    };
    assert!(cause.message.ends_with("its export has stopped"), "{cause:?}");
    assert!(cause.effects.iter().all(|effect| effect.message.ends_with("to 0")));
    assert_eq!(store.2.load(Ordering::Relaxed), 1);
}

#[test]
fn an_incident_opens_while_traces_cannot_be_read_and_gives_way_to_its_cause() {
    let (spans, mut watch) = (each_second(0..2_400, |at| failing_if(at >= ONSET)), Watch::default());
    let polls = [(1_920, false), (2_040, false), (2_160, true), (2_400, false)];
    let [first, second, third, fourth] = polls.map(|(at, has_traces)| {
        let store = Unreliable(
            Tables {
                tables: &[&spans],
                is_large: false,
            },
            has_traces,
            AtomicUsize::new(0),
        );
        watch = watch
            .clone()
            .advance(&store, &store, NOW + at * SECOND)
            .now_or_never()
            .unwrap()
            .unwrap()
            .watch;
        Vec::from_iter(watch.open_incidents().into_iter().map(|open| open.cause.message))
    });
    assert!(
        first.len() == 1 && first[0].starts_with("web fails") && first[0].contains("the cause is unknown"),
        "{first:?}"
    );
    assert_eq!(third, ["web fails in 100 % of requests instead of 0 % for Buy: broken"]);
    assert_eq!((second, fourth), (first, third));
}

#[test]
fn spans_that_come_ever_later_are_called_late() {
    let parts = Vec::from_iter((0..80).map(|at| each_second(at * 30..(at + 1) * 30, |_| slow_if(false))));
    let (all, watch) = polled(ONSET..2_701, |at| parts[..(ONSET + at) as usize / 60].iter().collect());
    let found = answer(&each_second(0..2_250, |_| slow_if(false)), false, &watch, None, 2_700);
    assert!(all.is_empty() && found.causes.is_empty(), "{all:?} {found:?}");
    assert!(found.result.message.ends_with("450 seconds late"), "{found:?}");
}

#[test]
fn requests_that_ebb_away_open_nothing() {
    let all = alerts(4_500, |at| {
        let percent = 100 - (at.saturating_sub(ONSET) / 18).min(92);
        if at * 61 % 100 < percent {
            slow_if(false)
        } else {
            String::new()
        }
    });
    assert_eq!(all, []);
}

#[test]
fn one_earlier_day_excuses_a_job_that_comes_later_but_no_stall() {
    for (onset, millis, expected) in [(600, 900, 0), (ONSET, 5_000, 1)] {
        let day = |start: u64, onset: u64| {
            each_second(start..start + 2_400, |at| {
                buy(
                    if (onset..onset + 270).contains(&(at - start)) {
                        millis
                    } else {
                        10
                    },
                    "",
                )
            })
        };
        let days = [day(0, onset), day(DAY, ONSET)];
        let (all, _) = polled(DAY + ONSET..DAY + 2_400, |_| days.iter().collect());
        assert_eq!(all.len(), expected, "{all:?}");
    }
}

#[test]
fn callers_that_notice_a_slow_database_one_after_another_share_an_alert() {
    let all = alerts(3_000, |at| {
        let (app, end) = (at % 2, if at >= ONSET + 600 * (at % 2) { 505 } else { 5 });
        format!(
            "1 0 app-{app} server Get 0 {end}\n2 1 app-{app} client SELECT 1 {end} server.address=db db.system=mysql"
        )
    });
    assert_eq!(all.len(), 1, "{all:?}");
}

#[test]
fn a_new_operation_that_fails_is_named_with_its_error() {
    let all = alerts(2_100, |at| {
        if at < ONSET || at % 2 == 0 {
            failing_if(false)
        } else {
            failing_if(true).replace("Buy", "Order")
        }
    });
    assert!(
        all.len() == 1 && messages(&all)[0].ends_with("in Order of web: broken"),
        "{all:?}"
    );
}

#[test]
fn one_sampled_error_names_no_cause_where_requests_have_always_failed() {
    let counted = each_second(0..2_400, |at| failing_if(at % if at < ONSET { 50 } else { 5 } == 0));
    let sampled = each_second(0..2_400, |at| match at {
        2_300 => failing_if(true) + "\n2 1 stock server Get 0 5 timeout",
        _ => failing_if(false),
    });
    let tables = [[&counted], [&sampled]];
    let [store, traces] = tables.each_ref().map(|tables| Tables {
        tables,
        is_large: false,
    });
    let advancing = Watch::default().advance(&store, &traces, NOW + 2_400 * SECOND);
    let open = advancing.now_or_never().unwrap().unwrap().watch.open_incidents();
    assert_eq!(Vec::from_iter(open.iter().map(|open| &*open.cause.service)), ["web"]);
}

#[test]
fn a_large_store_finds_a_past_incident_from_its_counts() {
    let spans = each_second(0..3_600, |at| failing_if((ONSET..2_100).contains(&at)));
    let cause = answer(&spans, true, &Watch::default(), None, 3_600).causes.remove(0);
    assert_eq!(
        (cause.since, cause.until),
        (NOW / SECOND + ONSET, Some(NOW / SECOND + 2_099))
    );
}

#[test]
fn the_link_of_an_alert_finds_a_cause_that_is_too_small_for_the_survey() {
    let spans = each_second(0..2_400, |at| slow_if(at >= ONSET && at % 30 == 0));
    let causes = [false, true].map(|is_large| {
        answer(&spans, is_large, &Watch::default(), Some(ONSET), 2_400)
            .causes
            .len()
    });
    assert_eq!(causes, [1, 1]);
}

#[test]
fn an_answer_for_a_service_or_an_environment_has_the_incidents_that_concern_it() {
    let spans = each_second(0..2_100, |at| {
        failing_if(at >= ONSET && at % 3 == 0).replace(
            "web",
            ["web/1/a/m/staging", "web/1/b/m/live", "cart/1/c/m/staging"][at as usize % 3],
        )
    });
    let store = Tables {
        tables: &[&spans],
        is_large: false,
    };
    for (key, value, causes) in [
        ("service", "web", 1),
        ("service", "cart", 0),
        ("deployment.environment", "staging", 1),
        ("deployment.environment", "live", 0),
    ] {
        let mut asked = question(None, 2_100);
        asked.search = Some(crate::fixture::search(&format!(
            "{{ resource.{key}.name = {value:?} }}"
        )));
        assert_eq!(store.changes(&asked).causes.len(), causes, "{value}");
    }
}

#[test]
fn an_erasure_leaves_only_the_message_of_an_open_incident() {
    let spans = each_second(0..3_000, |at| {
        if (ONSET..2_400).contains(&at) && at % 2 == 0 {
            buy(10, "user=ann broken")
        } else {
            buy(10, "user=bob")
        }
    });
    let without_details = |mut watch: Watch| {
        watch.scrub(|_| Some(Removal::Details));
        watch
    };
    let [open, closed] = [2_400, 3_000].map(|end| polled(ONSET..end, |_| vec![&spans]).1);
    let [before, after] =
        [open.clone(), without_details(open)].map(|watch| answer(&spans, false, &watch, None, 2_340).causes.remove(0));
    assert!(!before.inputs.is_empty() && !before.traces.new.is_empty(), "{before:?}");
    assert!(after.inputs.is_empty() && after.traces.new.is_empty(), "{after:?}");
    assert_eq!(after.message, before.message);
    let quotes = [closed.clone(), without_details(closed)]
        .map(|watch| serde_json::to_string(&watch).unwrap().contains("user=ann"));
    assert_eq!(quotes, [true, false]);
}

#[test]
fn a_failure_without_a_response_is_not_called_ok() {
    let all = alerts(2_100, |at| {
        buy(10, if at < ONSET { "" } else { "http.status_code=0 !" })
    });
    assert_eq!(
        messages(&all),
        ["web fails in 100 % of requests instead of 0 % for Buy"]
    );
}
