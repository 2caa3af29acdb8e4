//! Tests of `query::codec`.

use model::SpanId;
use model::TraceId;
use proptest::prelude::*;
use query::Marks;
use query::SearchPlan;
use query::SearchRequest;
use query::SplitCandidate;
use query::answer::Order;
use query::answer::Place;
use query::answer::Root;
use query::answer::ServiceStats;
use query::answer::SpanMatch;
use query::answer::SpansetMatch;
use query::answer::TraceMatch;
use query::codec::{Codec, Malformed};
use query::field::Field;
use query::field::Intrinsic;
use query::metrics::Intervals;
use query::metrics::MetricsPartial;
use query::metrics::MetricsPlan;
use query::metrics::MetricsRequest;
use query::metrics::partial::Bucket;
use query::metrics::partial::Exemplar;
use query::metrics::partial::GroupKey;
use query::metrics::partial::LegPartial;
use query::metrics::partial::Log2Bucket;
use query::metrics::partial::MeasuredValues;
use query::metrics::sketch::Sketch;
use query::source::TimeRange;
use query::value::SpanKind;
use query::value::Static;
use query::value::Status;
use std::collections::BTreeMap;

fn check<T: Codec + PartialEq + std::fmt::Debug>(value: &T) {
    let mut out = Vec::new();
    value.write(&mut out);
    let mut rest = &out[..];
    assert_eq!(T::read(&mut rest).as_ref(), Ok(value));
    assert!(rest.is_empty());
    for length in 0..out.len() {
        assert!(T::read(&mut &out[..length]).is_err(), "{length} of {} bytes", out.len());
    }
}

fn values() -> impl Strategy<Value = Static> {
    let one = prop_oneof![
        Just(Static::Nil),
        any::<i64>().prop_map(Static::Int),
        (-1e300..1e300f64).prop_map(Static::Float),
        ".{0,5}".prop_map(|text| Static::str(&text)),
        any::<bool>().prop_map(Static::Bool),
        any::<i64>().prop_map(Static::Duration),
        (0..3i64).prop_map(|code| Static::Status(Status::from_code(code))),
        (0..6i64).prop_map(|code| Static::Kind(SpanKind::from_code(code))),
    ];
    prop_oneof![
        4 => one.clone(),
        1 => proptest::collection::vec(one, 0..3).prop_map(|items| Static::List(items.into())),
    ]
}

fn attributes() -> impl Strategy<Value = Vec<(String, Static)>> {
    proptest::collection::vec((".{0,5}", values()), 0..3)
}

prop_compose! {
    fn trace_matches()(
        ids in any::<([u8; 16], [u8; 8])>(),
        numbers in any::<(u64, u64, u32)>(),
        root in proptest::option::of((".{0,3}", ".{0,3}")),
        shown in attributes(),
        groups in attributes(),
    ) -> TraceMatch {
        let (start_unix_nanos, duration_nanos, count) = numbers;
        let name = "a span".to_owned();
        let span = SpanMatch { span_id: SpanId(ids.1), name, start_unix_nanos, duration_nanos, attributes: shown };
        let stats = ServiceStats { span_count: count, error_count: count / 2 };
        TraceMatch {
            trace_id: TraceId(ids.0),
            start_unix_nanos,
            duration_nanos,
            root: root.map(|(service, name)| Root { service, name }),
            spansets: vec![SpansetMatch { matched: count, spans: vec![span], attributes: groups }],
            services: BTreeMap::from([("shop".to_owned(), stats)]),
        }
    }
}

prop_compose! {
    fn partials()(
        keys in proptest::collection::vec(values(), 0..3),
        counts in proptest::collection::btree_map(any::<u32>(), any::<u64>(), 0..4),
        measured in proptest::collection::vec(1e-9..1e9f64, 0..4),
        sums in any::<(i128, i128)>(),
    ) -> MetricsPartial {
        let bucket = |count: u64| {
            let mut sketch = Sketch::default();
            measured.iter().for_each(|value| sketch.add(*value));
            let measured = MeasuredValues {
                min: -1.5, max: 2.5, sum_ints: sums.0, sum_nanos: sums.1, sum_floats: 0.25,
                sketch: Some(sketch),
                powers: BTreeMap::from([(Log2Bucket { is_duration: true, exponent: Some(-3) }, count)]),
                distinct: query::metrics::distinct::DistinctValues::from_parts(vec![count], &[], true).map(Box::new),
            };
            let exemplar = Exemplar {
                hash: count, trace_id: TraceId([3; 16]), span_id: SpanId([4; 8]), unix_nanos: 5, value: None,
            };
            Bucket { count, measured: Some(Box::new(measured)), exemplar: Some(Box::new(exemplar)) }
        };
        let key = GroupKey(keys);
        let buckets = counts.iter().map(|(at, count)| (*at, bucket(*count))).collect();
        let leg = LegPartial {
            groups: BTreeMap::from([(key.clone(), buckets)]),
            cut: Some(key),
            ..LegPartial::default()
        };
        MetricsPartial { legs: vec![leg, LegPartial::default()] }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 64, ..ProptestConfig::default() })]

    #[test]
    fn values_round_trip(
        numbers in any::<(u64, i64)>(),
        found in trace_matches(),
        partial in partials(),
        split in any::<([u8; 16], u64, u64)>(),
    ) {
        let (trace, start_unix_nanos, marks) = split;
        check(&numbers);
        check(&found);
        check(&partial);
        check(&SplitCandidate { trace_id: TraceId(trace), start_unix_nanos, marks: Marks(marks) });
    }

    #[test]
    fn random_bytes_never_panic(noise in proptest::collection::vec(any::<u8>(), 0..200)) {
        let _ = Vec::<TraceMatch>::read(&mut &noise[..]);
        let _ = MetricsPartial::read(&mut &noise[..]);
        let _ = SearchPlan::read(&mut &noise[..]);
        let _ = MetricsPlan::read(&mut &noise[..]);
    }
}

#[test]
fn plans_round_trip() {
    let query = query::parse("{ duration > 10ms && resource.service.name =~ \"a.*\" } | by(name) | count() > 2");
    let request = SearchRequest {
        window: TimeRange {
            start_unix_nanos: 5,
            end_unix_nanos: 9,
        },
        limit: 7,
        spans_per_spanset: 3,
        after: Some(Place::new(8, TraceId([1; 16]))),
    };
    let plan = SearchPlan::new(&query.unwrap(), request).unwrap();
    let mut out = Vec::new();
    plan.write(&mut out);
    let decoded = SearchPlan::read(&mut &out[..]).unwrap();
    assert_eq!((decoded.explain(), decoded.request()), (plan.explain(), plan.request()));

    let slowest = SearchPlan::new(&query::parse("{ } with(slowest=true)").unwrap(), request).unwrap();
    let mut out = Vec::new();
    slowest.write(&mut out);
    assert_eq!(SearchPlan::read(&mut &out[..]).unwrap().order(), Order::Slowest);

    let text = "{ } | quantile_over_time(duration, .9) by (name) with(exemplars=true)";
    let request = MetricsRequest {
        intervals: Intervals::range(1_000, 9_000, 500).unwrap(),
        exemplars: 3,
    };
    let plan = MetricsPlan::new(&query::parse(text).unwrap(), request).unwrap();
    let mut out = Vec::new();
    plan.write(&mut out);
    assert_eq!(MetricsPlan::read(&mut &out[..]).unwrap().explain(), plan.explain());

    let compares = query::parse("{ } | compare({ status = error })").unwrap();
    assert!(!MetricsPlan::new(&compares, request).unwrap().may_travel());
}

#[test]
fn fields_round_trip() {
    Intrinsic::ALL.iter().for_each(|which| check(&Field::intrinsic(*which)));
    let scopes = query::field::PRECEDENCE.into_iter().map(Some).chain([None]);
    scopes.for_each(|scope| check(&Field::attribute(scope, "a b")));
}

#[test]
fn a_list_in_a_list_is_refused() {
    let mut out = [8, 1].repeat(100_000);
    out.push(0);
    assert_eq!(Static::read(&mut &out[..]), Err(Malformed));
}
