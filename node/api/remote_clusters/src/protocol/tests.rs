//! Tests that the encoding of the route never changes, and that no reply can harm the node that reads it.

use std::collections::BTreeMap;
use std::path::Path;

use bytes::Bytes;
use counts::{Breakdown, Key, Service, SpanTally, Table};
use model::weight::ONE;
use model::{Scope, SpanId, TraceId};
use proptest::prelude::*;
use prost::Message as _;
use query::answer::{Root, ServiceStats, SpanMatch, SpansetMatch, TraceMatch};
use query::budget::{Budget, Limits};
use query::metrics::attributes::AttributeCounts;
use query::metrics::partial::{Bucket, Exemplar, GroupKey, LegPartial, Log2Bucket, MeasuredValues};
use query::metrics::sketch::Sketch;
use query::metrics::{Intervals, MetricsPartial};
use query::reason::Code;
use query::tags::TagValue;
use query::value::{SpanKind, Static, Status};
use wire::tempopb::trace::v1::{ResourceSpans, ScopeSpans, Span};

use super::question::{self, Cursor, Request, Steps, ViewGrant, Window};
use super::{Flaw, decode_reply, encode_reply};
use crate::fuzzing::{TRACE_ID, exchange, questions};
use crate::{Question, Reply};
use backend::querier::HeldMemory;

const NAMES: [&str; 8] = [
    "probe",
    "trace",
    "search",
    "metrics",
    "counts",
    "names",
    "values",
    "incidents",
];

fn values_of_every_type() -> Vec<Static> {
    let scalars = vec![
        Static::Nil,
        Static::Int(-3),
        Static::Float(0.5),
        Static::str("é"),
        Static::Bool(true),
        Static::Duration(9),
        Static::Status(Status::Error),
        Static::Kind(SpanKind::Client),
    ];
    [scalars.clone(), vec![Static::List(scalars[1..].into())]].concat()
}

fn found_trace() -> TraceMatch {
    let attributes = Vec::from_iter(
        values_of_every_type()
            .into_iter()
            .map(|value| ("key".to_owned(), value)),
    );
    let span = SpanMatch {
        span_id: SpanId([1, 2, 3, 4, 5, 6, 7, 8]),
        name: "pay".to_owned(),
        start_unix_nanos: 11,
        duration_nanos: 12,
        attributes: attributes.clone(),
    };
    let stats = ServiceStats {
        span_count: 3,
        error_count: 1,
    };
    TraceMatch {
        trace_id: TraceId(TRACE_ID),
        start_unix_nanos: 10,
        duration_nanos: 20,
        root: Some(Root {
            service: "shop".to_owned(),
            name: "GET".to_owned(),
        }),
        spansets: vec![SpansetMatch {
            matched: 2,
            spans: vec![span],
            attributes,
        }],
        services: BTreeMap::from([("shop".to_owned(), stats)]),
    }
}

fn pipeline(count: u64) -> LegPartial {
    let power = Log2Bucket {
        is_duration: true,
        exponent: Some(20),
    };
    let measured = MeasuredValues {
        min: 0.0,
        max: 0.25,
        sum_ints: -5,
        sum_nanos: 1 << 70,
        sum_floats: 1.5,
        sketch: Some(Sketch::of_codes(ONE, vec![(-49_000, ONE), (49_100, 2 * ONE)])),
        powers: BTreeMap::from([(power, count)]),
        distinct: None,
    };
    let exemplar = Exemplar {
        hash: 5,
        trace_id: TraceId(TRACE_ID),
        span_id: SpanId::default(),
        unix_nanos: 1_500,
        value: Some(0.25),
    };
    let bucket = Bucket {
        count,
        measured: Some(Box::new(measured)),
        exemplar: Some(Box::new(exemplar)),
    };
    let mut leg = LegPartial {
        groups: BTreeMap::from([(GroupKey(vec![Static::str("pay")]), [(1, bucket)].into_iter().collect())]),
        cut: Some(GroupKey(vec![Static::str("z")])),
        ..LegPartial::default()
    };
    leg.chosen.hashes.insert(5);
    leg.chosen.most = 9;
    let sides = [BTreeMap::from([(0, ONE)]), BTreeMap::from([(1, 2 * ONE)])];
    let compared = AttributeCounts {
        values: BTreeMap::from([(GroupKey(vec![Static::Int(500)]), sides.clone())]),
        totals: sides,
        too_many: true,
        ..AttributeCounts::default()
    };
    let field = query::field::Field::attribute(Some(Scope::Span), "http status \"code\"");
    leg.comparison.attributes.insert(field, compared);
    leg
}

fn table(series: usize) -> Table {
    Table::from_iter((0..series).map(|at| {
        let key = Key {
            service: Service::new("prod", "shop", "cart"),
            name: format!("GET /{at}").into(),
            ..Key::default()
        };
        (key, 3, SpanTally::of(1_000_000, true, 2 * ONE))
    }))
}

/// The reply of a kind, with every field set.
fn sample(name: &str) -> Reply {
    let mut reply = Reply {
        origin: 77,
        is_truncated: true,
        is_picked: true,
        needs_whole_traces: true,
        quick_scan_from: Some(40),
        has_few_spans: true,
        ..Reply::default()
    };
    // The stored messages have the codes up to `provisional`.
    let codes = Code::ALL.into_iter().filter(|code| *code <= Code::Provisional);
    reply.stats.missing = codes.map(|code| code.because("why")).collect();
    reply.stats.bytes = 1;
    reply.stats.inspected.spans = 2;
    reply.stats.blocks = 3;
    reply.stats.jobs = 5;
    reply.stats.jobs_done = 4;
    match name {
        "trace" => {
            let span = Span {
                trace_id: TRACE_ID.to_vec(),
                span_id: vec![1; 8],
                ..Span::default()
            };
            let scope = ScopeSpans {
                spans: vec![span],
                ..ScopeSpans::default()
            };
            let resource_spans = vec![ResourceSpans {
                scope_spans: vec![scope],
                ..ResourceSpans::default()
            }];
            reply.trace = wire::tempopb::Trace { resource_spans }.encode_to_vec().into();
        }
        "search" => reply.matches = vec![found_trace()],
        "metrics" => {
            reply.intervals = Intervals::range(1_000, 3_000, 1_000).ok();
            reply.partial.legs = vec![pipeline(4 * ONE), pipeline(ONE)];
        }
        "counts" => {
            reply.counts[Breakdown::Operations] = table(2);
            reply.counts.complete_from_unix_nanos = 60;
        }
        "names" => reply.names = vec![(Scope::Resource, vec!["service.name".to_owned()])],
        "values" => {
            reply.values = vec![TagValue {
                kind: "int",
                text: "500".to_owned(),
            }];
        }
        "incidents" => {
            let listing = r#"{"recordedSince": 5, "detection": {"lastRun": 9}, "incidents": [{"id": "7-ab", "start": 7,
                "chart": {"step": 60, "requests": [3]}, "examples": [{"spans": [{"offsetMicros": 1}]}]}]}"#;
            reply.incidents = serde_json::from_str(listing).unwrap();
        }
        _ => {}
    }
    reply
}

fn sample_request(question: Question) -> Request {
    let window = Some(Window {
        start_unix_nanos: 1,
        end_unix_nanos: 2,
    });
    let text = || Some("{ true }".to_owned());
    let tags = || question::Tags {
        subject: "span".to_owned(),
        filter: text(),
        window,
        count_max: 3,
    };
    let question = match question {
        Question::Probe(()) => question,
        Question::Trace(trace) => Question::Trace(question::Trace {
            window,
            sources: 2,
            bytes_max: 3,
            filter: text(),
            levels_above: Some(4),
            levels_below: Some(5),
            ..trace
        }),
        Question::Search(_) => Question::Search(question::Search {
            query: "{ }".to_owned(),
            window,
            limit: 3,
            spans_per_spanset: 4,
            after: Some(Cursor {
                key: 5,
                trace_id: TRACE_ID.to_vec(),
            }),
            stops_within_millis: Some(6),
            only_traces: vec![TRACE_ID.to_vec()],
        }),
        Question::Metrics(_) => Question::Metrics(question::Metrics {
            query: "{ } | rate()".to_owned(),
            steps: Intervals::instant(1, 3).ok().map(Steps::from),
            exemplars: 4,
            series_max: 5,
            is_long_range: true,
            prefers_estimate: true,
        }),
        Question::Counts(counts) => Question::Counts(question::Counts {
            start_minute: 2,
            exact_range: window,
            exact_step_nanos: 3,
            service: Some("cart".to_owned()),
            selects_peers: true,
            peers: vec!["db".to_owned()],
            environment: Some("prod".to_owned()),
            needs_same_rules: true,
            merges_error_sites: true,
            scanning: 2,
            filter: text(),
            ..counts
        }),
        Question::TagNames(_) => Question::TagNames(tags()),
        Question::TagValues(_) => Question::TagValues(tags()),
        Question::Incidents(_) => Question::Incidents(question::Incidents {
            id: Some("7-ab".to_owned()),
            start: 1,
            end: 2,
            environment: Some("prod".to_owned()),
            service: Some("cart".to_owned()),
            namespace: Some("shop".to_owned()),
            with_pending: true,
        }),
    };
    Request {
        view: vec![ViewGrant {
            spans: "{ }".to_owned(),
            hide: vec!["user.*".to_owned()],
        }],
        consistency: 1,
        question: Some(question),
    }
}

/// A missing file is written, so that a new kind gets one. An existing file is never regenerated.
fn golden(name: &str, present: &[u8]) -> Bytes {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("testdata/v1").join(name);
    if std::env::var_os("UPDATE_EXPECT").is_some() && !path.exists() {
        std::fs::write(&path, present).unwrap();
    }
    std::fs::read(path).unwrap().into()
}

fn decoded(bytes: impl Into<Bytes>, name: &str) -> Result<Reply, Flaw> {
    let question = &questions()[NAMES.iter().position(|known| *known == name).unwrap()];
    decode_reply(&bytes.into(), question, HeldMemory::default())
}

fn described(reply: Reply) -> String {
    let held = HeldMemory::default();
    format!("{:#?}", Reply { held, ..reply })
}

#[test]
fn the_messages_of_version_1_keep_their_meaning() {
    for (name, question) in NAMES.into_iter().zip(questions()) {
        let request = sample_request(question);
        let stored = golden(&format!("{name}.request"), &request.encode_to_vec());
        assert_eq!(Request::decode(stored).unwrap(), request, "{name}");
        let present = encode_reply(sample(name));
        let stored = golden(&format!("{name}.reply"), &present);
        for bytes in [stored, present.into()] {
            assert_eq!(
                described(decoded(bytes, name).unwrap()),
                described(sample(name)),
                "{name}"
            );
        }
    }
}

#[test]
fn a_reply_that_is_cut_short_is_invalid() {
    for name in NAMES {
        let whole = encode_reply(sample(name));
        for length in 0..whole.len() {
            assert!(decoded(whole[..length].to_vec(), name).is_err(), "{name} {length}");
        }
    }
}

#[test]
fn a_record_of_a_later_release_is_skipped() {
    let mut bytes = Vec::new();
    model::proto::write_bytes(&mut bytes, 99, b"news");
    bytes.extend(encode_reply(sample("search")));
    assert_eq!(decoded(bytes, "search").unwrap().matches, [found_trace()]);
}

#[test]
fn a_large_table_arrives_whole() {
    let mut reply = Reply::default();
    reply.counts[Breakdown::Operations] = table(10_000);
    let counts = decoded(encode_reply(reply), "counts").unwrap().counts;
    assert_eq!(counts[Breakdown::Operations], table(10_000));
}

#[test]
fn counts_whose_sum_could_overflow_are_refused() {
    let mut reply = sample("metrics");
    reply.partial = MetricsPartial {
        legs: vec![pipeline(u64::MAX / 2)],
    };
    assert!(matches!(
        decoded(encode_reply(reply), "metrics"),
        Err(Flaw::Invalid("count"))
    ));
}

#[test]
fn a_reply_that_grows_when_it_is_decoded_is_charged_for_that() {
    let mut many_spansets = sample("search");
    let empty = SpansetMatch {
        matched: 0,
        spans: Vec::new(),
        attributes: Vec::new(),
    };
    many_spansets.matches[0].spansets = vec![empty; 100_000];
    let mut many_attributes = sample("search");
    many_attributes.matches[0].spansets[0].attributes = vec![(String::new(), Static::Nil); 100_000];
    for reply in [many_spansets, many_attributes] {
        let bytes = Bytes::from(encode_reply(reply));
        let budget = Budget::new(Limits {
            memory_max: 4 * bytes.len() as u64,
            ..Limits::default()
        });
        let outcome = decode_reply(&bytes, &questions()[2], budget.into());
        assert!(matches!(outcome, Err(Flaw::TooLarge(_))));
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(2_000))]

    #[test]
    fn no_damaged_message_causes_a_panic(
        kind in 0..NAMES.len(),
        is_request: bool,
        edits in prop::collection::vec((any::<prop::sample::Index>(), prop_oneof![any::<u8>(), Just(0xff)], 1..10_usize), 1..4),
    ) {
        let mut bytes = match is_request {
            true => sample_request(questions().remove(kind)).encode_to_vec(),
            false => encode_reply(sample(NAMES[kind])),
        };
        for (at, byte, length) in edits {
            let at = at.index(bytes.len());
            bytes[at..].iter_mut().take(length / 2 + 1).for_each(|damaged| *damaged = byte);
        }
        exchange(&bytes);
    }
}
