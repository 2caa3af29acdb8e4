//! Property tests that every filter which is built from a span finds it, whatever its names, keys and values.

use comparison::answer::{Answer, Sides};
use comparison::conditions::{SERVICE, all_of, is_unnamed, may_be, name_is, operation_is, service_is};
use comparison::differences::Thresholds;
use comparison::scan::{NEW, Scan};
use comparison::selection::{Roots, Selection, TRACES_MAX};
use conventions::{OTHER, name_pattern};
use model::otlp::{SpanParts, write_span};
use model::proto::write_bytes;
use model::value::key_value;
use model::{SpanTable, Value};
use proptest::prelude::*;
use proptest::sample::{Index, select};
use query::budget::Budget;
use query::source::TimeRange;
use query::trace_reader::TraceReader;
use rollouts::verdict::{Checkpoint, judge};
use search::chunk::TableChunk;
use traffic::template::Batch;

use crate::any_text::{any_text, short_text};
use crate::fixture::{NOW, SECOND, changes, collect, each_second, pod, question, search, table};

/// One trace in each second. With an id in its names, an operation has enough variants to be folded.
const TRACES: u64 = 420;
const ONSET: u64 = 300;
const MILLISECOND: u64 = 1_000_000;
const SERVER: u8 = 2;
const CLIENT: u8 = 3;
/// [`SpanParts::status`] of an error.
const FAILED: u8 = 3;

#[derive(Debug, Clone, Copy, PartialEq)]
enum Harm {
    RootFails,
    CallFails,
    CalleeFails,
    SlowCallee,
    SlowNetwork,
    NoRequests,
}

/// A request that calls another service, and suffers from [`ONSET`] on.
#[derive(Debug, Clone)]
struct Case {
    caller: Option<String>,
    callee: Option<String>,
    root_name: String,
    call_name: String,
    callee_name: String,
    has_ids: bool,
    /// The attribute of the affected roots.
    key: String,
    value: Value,
    message: String,
    harm: Harm,
}

fn any_value() -> impl Strategy<Value = Value> {
    prop_oneof![
        4 => any_text().prop_map(Value::String),
        1 => select(vec![0, -1, i64::MIN, i64::MAX]).prop_map(Value::Int),
        1 => select(vec![f64::NAN, f64::INFINITY, 1e300, -0.0]).prop_map(Value::Double),
        1 => any::<bool>().prop_map(Value::Bool),
        1 => any::<[u8; 2]>().prop_map(|bytes| Value::Bytes(bytes.into())),
        1 => short_text().prop_map(|text| Value::Array(vec![Value::String(text), Value::Int(7)])),
        1 => short_text().prop_map(|text| Value::KvList(vec![(text.clone(), Value::String(text))])),
    ]
}

prop_compose! {
    fn any_case()(
        caller in prop::option::weighted(0.9, any_text()),
        callee in prop::option::weighted(0.9, any_text()),
        root_name in any_text(),
        call_name in any_text(),
        callee_name in any_text(),
        has_ids in any::<bool>(),
        key in short_text(),
        value in any_value(),
        message in any_text(),
        harm in select(vec![
            Harm::RootFails, Harm::CallFails, Harm::CalleeFails, Harm::SlowCallee, Harm::SlowNetwork, Harm::NoRequests,
        ]),
    ) -> Case {
        Case { caller, callee, root_name, call_name, callee_name, has_ids, key, value, message, harm }
    }
}

fn batch(service: Option<&str>, pod: &str, parts: &SpanParts<'_>, attribute: Option<Vec<u8>>) -> Batch {
    let mut resource = Vec::new();
    let mut span = Vec::new();
    for (key, text) in [("service.name", service), ("k8s.pod.name", Some(pod))] {
        if let Some(text) = text {
            write_bytes(
                &mut resource,
                1,
                &key_value(key.as_bytes(), &Value::String(text.to_owned())),
            );
        }
    }
    write_span(&mut span, parts, |out| {
        attribute.iter().for_each(|pair| write_bytes(out, 9, pair))
    });
    Batch {
        resource,
        spans: vec![span],
    }
}

impl Case {
    fn trace(&self, second: u64) -> Vec<Batch> {
        let harm = (second >= ONSET).then_some(self.harm);
        if harm == Some(Harm::NoRequests) {
            return Vec::new();
        }
        let named = |name: &str| match self.has_ids {
            true => format!("GET /{second}/{name}"),
            false => name.to_owned(),
        };
        let callee_millis = if harm == Some(Harm::SlowCallee) { 900 } else { 10 };
        let call_millis = callee_millis + if harm == Some(Harm::SlowNetwork) { 900 } else { 2 };
        // An error is passed on to the root.
        let failed_spans = match harm {
            Some(Harm::RootFails) => 1,
            Some(Harm::CallFails) => 2,
            Some(Harm::CalleeFails) => 3,
            _ => 0,
        };
        let span = |depth: u8, kind, millis: u64| SpanParts {
            trace_id: u128::from(second + 1).to_be_bytes(),
            span_id: [depth + 1; 8],
            parent_span_id: [depth; 8],
            kind,
            start_unix_nanos: NOW + second * SECOND + u64::from(depth) * MILLISECOND,
            duration_nanos: (millis * MILLISECOND).cast_signed(),
            status: if depth < failed_spans { FAILED } else { 0 },
            status_message: if depth < failed_spans {
                self.message.as_bytes()
            } else {
                b""
            },
            ..SpanParts::default()
        };
        let [root_name, call_name, callee_name] =
            [&self.root_name, &self.call_name, &self.callee_name].map(|name| named(name));
        let root = SpanParts {
            name: root_name.as_bytes(),
            ..span(0, SERVER, call_millis + 2)
        };
        let call = SpanParts {
            name: call_name.as_bytes(),
            ..span(1, CLIENT, call_millis)
        };
        let answer = SpanParts {
            name: callee_name.as_bytes(),
            ..span(2, SERVER, callee_millis)
        };
        let attribute = harm.map(|_| key_value(self.key.as_bytes(), &self.value));
        vec![
            batch(self.caller.as_deref(), "front", &root, attribute),
            batch(self.caller.as_deref(), "front", &call, None),
            batch(self.callee.as_deref(), "back", &answer, None),
        ]
    }

    fn rollout(&self, spans: &SpanTable) -> Answer {
        let service = cut(self.caller.as_deref().unwrap_or_default());
        let mut requests = collect(&Scan::of_service(pod(service), TimeRange::ALWAYS), [spans], 10_000).requests;
        let start_unix_nanos = NOW + ONSET * SECOND;
        for request in &mut requests.rows {
            if request.start_unix_nanos >= start_unix_nanos {
                request.stratum = NEW;
            }
        }
        let heading = Answer {
            service: service.to_owned(),
            ..Answer::default()
        };
        let checkpoint = Checkpoint {
            start_unix_nanos,
            minutes: 2,
        };
        judge(heading, &requests, checkpoint, &Thresholds::default())
    }
}

fn selection(spans: &SpanTable) -> Option<Answer> {
    let window = TimeRange {
        start_unix_nanos: NOW,
        end_unix_nanos: NOW + TRACES * SECOND,
    };
    let affected = Vec::from_iter((ONSET..TRACES).map(|second| format!("{:032x}", second + 1)));
    let selection = Selection {
        search: search(&format!(r#"{{ trace:id =~ "{}" }}"#, affected.join("|"))),
        window,
        split: None,
        now_unix_nanos: window.end_unix_nanos,
    };
    let roots = Roots::of(&collect(&selection.scan_for_roots(), [spans], TRACES_MAX))?;
    let sample = collect(&selection.scan_for_facts(&roots), [spans], TRACES_MAX);
    Some(selection.explain(&roots, &sample, &Thresholds::default()))
}

/// A text as facts have it.
fn cut(text: &str) -> &str {
    &text[..text.floor_char_boundary(256)]
}

pub(crate) fn count(spans: &SpanTable, condition: &str) -> usize {
    let chunk = TableChunk::new(spans);
    let budget = Budget::default();
    let matches = TraceReader::new(&chunk, &budget).matches(&search(&format!("{{ {condition} }}")));
    matches.unwrap().into_iter().filter(|is_match| *is_match).count()
}

/// Requests that no longer come have only a trace of the time before.
fn finds_example(spans: &SpanTable, filter: &str, traces: &Sides<String>) -> bool {
    let example = if traces.new.is_empty() {
        &traces.old
    } else {
        &traces.new
    };
    match example.as_str() {
        "" => count(spans, filter) > 0,
        id => count(spans, &format!(r#"{filter} && trace:id = "{id}""#)) > 0,
    }
}

#[test]
fn a_route_with_a_version_and_a_parameter_is_found() {
    let spans = each_second(0..1, |_| "1 0 app server /api/v1.0/users/{id} 0 5".to_owned());
    let route = "/api/v1.0/users/{id}";
    assert_eq!(count(&spans, &operation_is(route).unwrap()), 1);
    assert_eq!(count(&spans, &name_is(route)), 1);
    assert_eq!(count(&spans, &operation_is("/api/v2.0/users/{id}").unwrap()), 0);
}

#[test]
fn one_query_can_select_many_patterns() {
    let spans = each_second(0..3, |at| format!("1 0 app server /v{}/7/cart 0 5", 23 + at));
    let names = (0..24).flat_map(|number| [format!("/v{number}/{{id}}/cart"), format!("job{number} {OTHER}")]);
    let conditions = Vec::from_iter(names.map(|name| format!("({})", may_be("name", &name))));
    assert_eq!(count(&spans, &conditions.join(" || ")), 1);
}

#[test]
fn a_scrubbed_cause_in_a_database_keeps_a_filter_for_its_callers() {
    let spans = each_second(0..TRACES, |at| {
        let end = if at < ONSET { 6 } else { 900 };
        format!(
            "1 0 web server Get 0 {}\n2 1 web client SELECT 1 {end} db.system=mysql server.address=db",
            end + 1
        )
    });
    let mut cause = changes(&question(Some(ONSET), TRACES), &spans).causes.remove(0);
    cause.service = "db".to_owned();
    cause.scrub();
    assert!(
        count(&spans, &cause.filter) > 0 && !cause.filter.contains("SELECT"),
        "{cause:?}"
    );
}

#[test]
fn a_slow_link_from_a_caller_without_a_name_is_a_cause() {
    let case = Case {
        caller: None,
        callee: Some("pay".to_owned()),
        root_name: "Buy".to_owned(),
        call_name: "Charge".to_owned(),
        callee_name: "Charge".to_owned(),
        has_ids: false,
        key: String::new(),
        value: Value::Empty,
        message: String::new(),
        harm: Harm::SlowNetwork,
    };
    let spans = table((0..TRACES).flat_map(|second| case.trace(second)));
    let cause = &changes(&question(Some(ONSET), TRACES), &spans).causes[0];
    assert_eq!(cause.service, "pay");
    assert!(finds_example(&spans, &cause.filter, &cause.traces), "{cause:?}");
}

proptest! {
    #[test]
    fn a_span_is_found_by_each_form_of_its_names(
        service in prop::option::of(any_text()),
        name in any_text(),
        prefix_end in any::<Index>(),
    ) {
        let parts = SpanParts {
            trace_id: [1; 16],
            span_id: [1; 8],
            name: name.as_bytes(),
            kind: SERVER,
            start_unix_nanos: NOW,
            ..SpanParts::default()
        };
        let spans = table([batch(service.as_deref(), "front", &parts, None)]);
        let service = service.unwrap_or_default();
        let mut conditions = vec![all_of([service_is(&service), service_is(cut(&service)), operation_is(&name)])];
        conditions.push(match service.len() {
            1..=256 => may_be(SERVICE, &service),
            _ => is_unnamed(SERVICE),
        });

        // Sums of counts fold names that are patterns already.
        let mut forms = Vec::from_iter([cut(&name).to_owned()].into_iter().chain(name_pattern(cut(&name))));
        for form in forms.clone() {
            let prefix = &form[..form.floor_char_boundary(prefix_end.index(form.len() + 1))];
            let prefix = prefix.trim_end_matches(|character| !matches!(character, '/' | ' ' | '.' | ':'));
            forms.push(format!("{prefix}{OTHER}"));
        }
        for form in &forms {
            conditions.extend([name_is(form), may_be("name", form)]);
            conditions.extend(operation_is(form).filter(|_| name.len() <= 256));
        }
        for condition in conditions {
            prop_assert_eq!(count(&spans, &condition), 1, "{}", condition);
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { max_shrink_iters: 50, ..ProptestConfig::with_cases(64) })]

    #[test]
    fn the_filters_of_causes_and_findings_find_their_examples(case in any_case()) {
        let spans = table((0..TRACES).flat_map(|second| case.trace(second)));
        let causes = changes(&question(Some(ONSET), TRACES), &spans).causes;
        let mut findings = case.rollout(&spans).findings;
        findings.extend(selection(&spans).into_iter().flat_map(|answer| answer.findings));
        for finding in findings {
            prop_assert!(finds_example(&spans, &finding.filter, &finding.traces), "{finding:?}");
        }
        for mut cause in causes {
            let traces = cause.traces.clone();
            prop_assert!(finds_example(&spans, &cause.filter, &traces), "{cause:?}");
            cause.scrub();
            prop_assert!(finds_example(&spans, &cause.filter, &traces), "{cause:?}");
        }
    }
}
