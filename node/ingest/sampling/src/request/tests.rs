//! Tests of both passes against prost's decoder.

use model::weight::{ONE, of_trace_state};
use opentelemetry_proto::tonic::trace::v1::{Span, TracesData};
use proptest::prelude::*;
use prost::Message as _;
use test_spans::otlp::{self, of_service, text};

use super::*;
use crate::adaptive::Operation;

fn root_of(trace: u128, start: u64, trace_state: &str) -> Span {
    Span {
        trace_id: trace.to_be_bytes().to_vec(),
        name: "GET".to_owned(),
        start_time_unix_nano: start,
        trace_state: trace_state.to_owned(),
        ..otlp::span(0, 1)
    }
}

/// One resource for each list of spans.
fn request(lists: &[Vec<Span>]) -> Vec<u8> {
    let resource_spans = lists.iter().map(|spans| of_service("cart", spans.clone()));
    let resource_spans = resource_spans.collect();
    TracesData { resource_spans }.encode_to_vec()
}

fn sampling(steps: &[(u64, f64)]) -> RequestRates {
    RequestRates {
        at_ingest: Some(Arc::new(steps.to_vec().try_into().unwrap())),
        strategies: None,
    }
}

/// The stored spans of each resource, and the number of dropped ones.
fn ingest(rates: &RequestRates, lists: &[Vec<Span>]) -> (Vec<Vec<Span>>, u64) {
    let sent = request(lists);
    let (kept, dropped) = rates.sample(&sent).unwrap().unwrap_or((sent, 0));
    let stored = rates.record(&kept, &[]).unwrap().unwrap_or(kept);
    let resources = TracesData::decode(&*stored).unwrap().resource_spans.into_iter();
    let spans = resources.map(|mut resource| resource.scope_spans.remove(0).spans);
    (spans.collect(), dropped)
}

proptest! {
    #[test]
    fn a_span_is_kept_by_its_trace_and_time_and_changes_only_in_its_weight(
        lists in prop::collection::vec(prop::collection::vec(
            (1..40_u128, 1..40_u64, prop::sample::select(vec![("", 1), ("a=b", 1), ("ot=th:c;rv:d0000000000000", 4)])), 1..6), 0..6),
    ) {
        let rate_at = |start| [1.0, 0.5, 0.25, 1.0][start as usize / 10];
        let sent = Vec::from_iter(lists.iter().map(|list| Vec::from_iter(list.iter().map(|(trace, start, (state, _))| root_of(*trace, *start, state)))));
        let (stored, dropped) = ingest(&sampling(&[(10, 0.5), (20, 0.25), (30, 1.0)]), &sent);
        prop_assert!(stored.iter().all(|spans| !spans.is_empty()));
        let kept = Vec::from_iter(lists.iter().flatten().filter(|(trace, start, _)| position(&TraceId(trace.to_be_bytes())) < rate_at(*start)));
        prop_assert_eq!((stored.concat().len(), dropped as usize), (kept.len(), sent.concat().len() - kept.len()));
        for (stored, (trace, start, (state, of_sender))) in stored.concat().into_iter().zip(kept) {
            let weight = of_trace_state(stored.trace_state.as_bytes()).unwrap_or(ONE);
            prop_assert_eq!(weight, of_sender * ONE * (1.0 / rate_at(*start)) as u64);
            prop_assert!(stored.trace_state.ends_with(state));
            prop_assert_eq!(&stored, &root_of(*trace, *start, &stored.trace_state));
        }
    }

    #[test]
    fn a_damaged_request_that_can_be_sampled_can_be_weighted(at in 0..200_usize, byte: u8) {
        let rates = sampling(&[(0, 0.5)]);
        let mut sent = request(&[Vec::from_iter((1..5).map(|trace| root_of(trace, 5, "a=b")))]);
        let at = at % sent.len();
        sent[at] = byte;
        if let Ok(Some((kept, _))) = rates.sample(&sent) {
            let has_resources = members(&kept, RESOURCE_SPANS).flatten().all(|one| members(one, RESOURCE).all(|resource| resource.is_ok()));
            prop_assert_eq!(rates.record(&kept, &[]).is_ok(), has_resources);
        }
    }
}

#[test]
fn invalid_ids_are_passed_on_and_a_span_without_a_time_has_the_latest_rate() {
    let short = Span {
        trace_id: vec![1; 5],
        ..root_of(1, 20, "")
    };
    let (stored, dropped) = ingest(
        &sampling(&[(10, 1e-5)]),
        &[vec![short, root_of(0, 20, ""), root_of(1, 0, "")]],
    );
    assert_eq!((stored[0].len(), dropped), (2, 1));
}

#[test]
fn a_later_rate_changes_only_the_spans_that_start_after_it() {
    const NOW: u64 = 1_800_000_000_000_000_000;
    const YEAR: u64 = 365 * 24 * 3_600 * 1_000_000_000;
    let before = sampling(&[(NOW - YEAR, 0.5)]);
    let after = sampling(&[(NOW - YEAR, 0.5), (NOW, 0.1)]);
    for (start, expected) in [
        (1, [1.0, 1.0]),
        (NOW - YEAR - 1, [1.0, 1.0]),
        (NOW - YEAR, [0.5, 0.5]),
        (NOW - 1, [0.5, 0.5]),
        // A span from the future has the latest rate, so that it stays with the other spans of its trace.
        (NOW + YEAR, [0.5, 0.1]),
        (u64::MAX, [0.5, 0.1]),
    ] {
        let sent = Vec::from_iter((1..200).map(|trace| root_of(trace, start, "")));
        for (rates, rate) in [&before, &after].into_iter().zip(expected) {
            let state = if rate < 1.0 {
                format!("vivace=ingest:{rate}")
            } else {
                String::new()
            };
            let kept = (1..200_u128).filter(|trace| position(&TraceId(trace.to_be_bytes())) < rate);
            let kept = Vec::from_iter(kept.map(|trace| root_of(trace, start, &state)));
            assert_eq!(
                ingest(rates, std::slice::from_ref(&sent)).0,
                [kept],
                "{start} at {rate}"
            );
        }
    }
}

#[test]
fn a_rate_is_assumed_only_for_a_silent_root_that_its_sampler_would_have_kept() {
    let operation = Operation {
        assumed: Schedule::default().with(10, 0.01, 1),
        ..Operation::default()
    };
    let service = Service {
        operations: [("GET".to_owned(), operation)].into(),
        ..Service::default()
    };
    let rates = RequestRates {
        at_ingest: None,
        strategies: Some(Arc::new([("cart".to_owned(), Arc::new(service))].into())),
    };
    let root = root_of(1, 20, "");
    let edited = |edit: fn(&mut Span)| {
        let mut span = root.clone();
        edit(&mut span);
        span
    };
    let stating = |span: &mut Span| {
        span.attributes = vec![
            text("jaeger.sampler.type", "probabilistic"),
            text("jaeger.sampler.param", "0.5"),
        ];
    };
    for (sent, trace_state, is_marked) in [
        (root.clone(), "vivace=trace:0.01", true),
        (root_of(1, 9, ""), "", false),
        (root_of(1 << 62, 20, ""), "", false),
        (root_of(1, 20, "ot=th:8"), "ot=th:8", false),
        (edited(|span| span.parent_span_id = vec![2; 8]), "", false),
        (edited(|span| span.name = "POST".to_owned()), "", false),
        (edited(stating), "vivace=trace:0.5", false),
    ] {
        let stored = ingest(&rates, &[vec![sent]]).0.concat().remove(0);
        let has_mark = stored.attributes.iter().any(|pair| pair.key == ASSUMED_RATE_KEY);
        assert_eq!((&*stored.trace_state, has_mark), (trace_state, is_marked), "{stored:?}");
    }
}
