//! Log records that become events of spans.

use compat::logs::from_protobuf;
use compat::{Error, fuzzing};
use model::proto::{write_bytes, write_fixed64};
use proptest::prelude::*;
use prost::Message as _;
use wire::tempopb::Trace;
use wire::tempopb::trace::v1::Span;

use crate::corpus::example;

const BYTES_MAX: usize = 1 << 20;

fn spans(request: &[u8]) -> Vec<Span> {
    let resources = Trace::decode(request).unwrap().resource_spans.into_iter();
    let scopes = resources.flat_map(|resource| resource.scope_spans);
    scopes.flat_map(|scope| scope.spans).collect()
}

fn records() -> Vec<u8> {
    wire::json::logs_request(&example("otlp_logs/records.json")).unwrap()
}

#[test]
fn events_and_exceptions_of_a_span_are_kept_and_other_records_counted() {
    let converted = from_protobuf(&records(), BYTES_MAX, 7).unwrap();
    assert_eq!(converted.skipped, [("no_event", 1), ("no_span", 1), ("not_sampled", 1)]);
    let described = spans(&converted.request).into_iter().map(|span| {
        let [event] = &span.events[..] else { panic!("{span:?}") };
        assert_eq!(span.start_time_unix_nano, event.time_unix_nano);
        let keys = Vec::from_iter(event.attributes.iter().map(|attribute| &*attribute.key));
        format!("{} {} {keys:?}", event.time_unix_nano, event.name)
    });
    assert_eq!(
        Vec::from_iter(described),
        [
            r#"7 exception ["exception.type", "log.record.body", "log.record.severity"]"#,
            "8 cart.emptied []",
            r#"9 click ["event.name"]"#
        ]
    );
    assert_eq!(from_protobuf(&records(), 100, 7), Err(Error::TooLarge { limit: 100 }));
}

#[test]
fn mutated_requests_yield_only_additions() {
    crate::replay::replay("otlp_logs", fuzzing::otlp_logs, 2_000, || vec![records()]);
}

proptest! {
    #[test]
    fn every_record_is_an_event_of_its_span_or_is_counted(
        scopes in prop::collection::vec(prop::collection::vec((0..3_u8, 0..3_u8, "[ab]{0,2}", any::<u64>()), 0..5), 0..4),
    ) {
        let (mut request, mut wanted, mut dropped) = (Vec::new(), Vec::new(), 0);
        for records in scopes {
            let (mut scope, mut resource) = (Vec::new(), Vec::new());
            for (trace, span, name, time) in records {
                let mut record = Vec::new();
                write_fixed64(&mut record, 1, time);
                write_bytes(&mut record, 9, &[trace; 16]);
                write_bytes(&mut record, 10, &[span; 8]);
                write_bytes(&mut record, 12, name.as_bytes());
                write_bytes(&mut scope, 2, &record);
                match trace != 0 && span != 0 && !name.is_empty() {
                    true => wanted.push((trace, span, name, time)),
                    false => dropped += 1,
                }
            }
            write_bytes(&mut resource, 2, &scope);
            write_bytes(&mut request, 1, &resource);
        }
        let converted = from_protobuf(&request, BYTES_MAX, 7).unwrap();
        let found = spans(&converted.request).into_iter().map(|span| {
            (span.trace_id[0], span.span_id[0], span.events[0].name.clone(), span.events[0].time_unix_nano)
        });
        prop_assert_eq!(Vec::from_iter(found), wanted);
        prop_assert_eq!(converted.skipped.iter().map(|(_, count)| count).sum::<u64>(), dropped);
    }
}
