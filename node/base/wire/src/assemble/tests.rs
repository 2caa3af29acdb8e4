//! Tests of trace assembly: grouping, deduplication and the size limit.

use prost::Message;

use super::*;
use crate::synthetic;
use crate::tempopb::{Trace, TraceByIdResponse};
use opentelemetry_proto::tonic::trace::v1::span::Link;
use opentelemetry_proto::tonic::trace::v1::{Span, TracesData};
use test_spans::otlp::encoded_span;

fn blob<'a>(message: Option<&'a [u8]>, schema_url: &'a str) -> Blob<'a> {
    Blob {
        message,
        schema_url: schema_url.as_bytes(),
    }
}

fn names(trace: &AssembledTrace) -> Vec<Vec<Vec<String>>> {
    let data = TracesData::decode(&trace.bytes[..]).unwrap();
    let of_scope = |scope: &opentelemetry_proto::tonic::trace::v1::ScopeSpans| {
        scope.spans.iter().map(|s| s.name.clone()).collect()
    };
    data.resource_spans
        .iter()
        .map(|resource| resource.scope_spans.iter().map(of_scope).collect())
        .collect()
}

#[test]
fn a_trace_round_trips_through_the_assembler() {
    let sent = synthetic::request(1, 200);
    let mut assembler = TraceAssembler::new(usize::MAX);
    for resource in &sent.resource_spans {
        let message = resource.resource.as_ref().unwrap().encode_to_vec();
        for scope in &resource.scope_spans {
            let scope_message = scope.scope.as_ref().unwrap().encode_to_vec();
            for span in &scope.spans {
                let owner = blob(Some(&message), &resource.schema_url);
                assembler
                    .push(
                        owner,
                        blob(Some(&scope_message), &scope.schema_url),
                        &span.encode_to_vec(),
                    )
                    .unwrap();
            }
        }
    }
    let estimate = assembler.bytes();
    let trace = assembler.finish();
    assert_eq!(
        (trace.span_count, trace.duplicate_count, trace.truncated),
        (200, 0, false)
    );
    assert_eq!(trace.bytes, sent.encode_to_vec());
    assert!(trace.bytes.len() <= estimate && estimate < trace.bytes.len() + 40 * sent.resource_spans.len());
}

#[test]
fn equal_resources_and_scopes_are_grouped_in_arrival_order() {
    let mut assembler = TraceAssembler::new(usize::MAX);
    let (a, b) = (b"\x10\x01".as_slice(), b"\x10\x02".as_slice());
    let pushes = [
        (Some(a), "", "s1", 1, "one"),
        (Some(b), "", "s1", 2, "two"),
        (Some(a), "", "s2", 3, "three"),
        (Some(a), "", "s1", 4, "four"),
        (None, "", "s1", 5, "absent"),
        (Some(&[][..]), "", "s1", 6, "empty"),
        (Some(a), "url", "s1", 7, "other url"),
    ];
    for (resource, url, scope, id, name) in pushes {
        assembler
            .push(blob(resource, url), blob(Some(b""), scope), &encoded_span(id, name))
            .unwrap();
    }
    let trace = assembler.finish();
    let expected: &[&[&[&str]]] = &[
        &[&["one", "four"], &["three"]],
        &[&["two"]],
        &[&["absent"]],
        &[&["empty"]],
        &[&["other url"]],
    ];
    assert_eq!(names(&trace), expected);
    let data = TracesData::decode(&trace.bytes[..]).unwrap();
    assert!(data.resource_spans[2].resource.is_none() && data.resource_spans[3].resource.is_some());
    assert!(data.resource_spans[0].scope_spans[0].scope.is_some());
}

/// Some exporters write an absent id as zeros, or as a value of the wrong length.
#[test]
fn a_response_has_no_invalid_ids() {
    let link = |trace: &[u8], span: &[u8]| Link {
        trace_id: trace.to_vec(),
        span_id: span.to_vec(),
        trace_state: "kept".into(),
        ..Link::default()
    };
    let sent = |parent: &[u8]| Span {
        trace_id: vec![1; 16],
        span_id: vec![2; 8],
        parent_span_id: parent.to_vec(),
        links: vec![link(&[0; 16], &[0; 8]), link(&[3; 16], &[4; 8]), link(&[3; 8], &[])],
        name: "GET /".into(),
        ..Span::default()
    };
    let assembled = |mut assembler: TraceAssembler, parent: &[u8]| {
        let owner = blob(Some(b""), "");
        assembler.push(owner, owner, &sent(parent).encode_to_vec()).unwrap();
        let trace = TracesData::decode(&assembler.finish().bytes[..]).unwrap();
        trace.resource_spans[0].scope_spans[0].spans[0].clone()
    };
    for invalid_id in [&[0; 8][..], &[], &[7; 4], &[7; 16]] {
        let span = assembled(TraceAssembler::for_answer(usize::MAX), invalid_id);
        assert_eq!(
            (&span.parent_span_id[..], &*span.name),
            (&[][..], "GET /"),
            "{invalid_id:?}"
        );
        assert_eq!(span.links, [link(&[], &[]), link(&[3; 16], &[4; 8]), link(&[], &[])]);
        // The span is stored as it was sent.
        assert_eq!(assembled(TraceAssembler::new(usize::MAX), invalid_id), sent(invalid_id));
    }
    let child = assembled(TraceAssembler::for_answer(usize::MAX), &[5; 8]);
    assert_eq!(child.parent_span_id, [5; 8]);
}

#[test]
fn the_same_span_counts_once_however_its_fields_are_ordered() {
    let mut assembler = TraceAssembler::new(usize::MAX);
    let owner = blob(Some(b"\x10\x01"), "");
    let original = encoded_span(1, "op");
    let mut fields = Vec::new();
    let mut reader = Fields::new(&original);
    while let Some(entry) = reader.next_field().unwrap() {
        fields.push(entry.raw.to_vec());
    }
    fields.reverse();
    let mut reordered = fields.concat();
    proto::write_varint_field(&mut reordered, span_field::KIND, 0);
    write_bytes(&mut reordered, span_field::TRACE_STATE, b"");
    assembler.push(owner, owner, &original).unwrap();
    assembler.push(owner, owner, &original).unwrap();
    assembler.push(owner, owner, &reordered).unwrap();
    // These differ: another name, a status where there was none, another resource.
    assembler.push(owner, owner, &encoded_span(1, "other")).unwrap();
    let mut with_status = original.clone();
    write_bytes(&mut with_status, span_field::STATUS, b"");
    assembler.push(owner, owner, &with_status).unwrap();
    assembler.push(blob(None, ""), owner, &original).unwrap();
    let trace = assembler.finish();
    assert_eq!((trace.span_count, trace.duplicate_count), (4, 2));
}

#[test]
fn responses_have_a_resource_scope_and_status() {
    let sent = |status: Option<&[u8]>| {
        let mut sent = encoded_span(1, "op");
        if let Some(status) = status {
            write_bytes(&mut sent, span_field::STATUS, status);
        }
        sent
    };
    let mut assembler = TraceAssembler::for_answer(usize::MAX);
    let (absent, empty) = (blob(None, ""), blob(Some(b""), ""));
    let failed = b"\x18\x02";
    for (resource, scope, status) in [
        (absent, absent, None),
        (empty, absent, Some(&failed[..])),
        // Sent again with an explicit empty value: another span, as in a stored trace.
        (absent, absent, Some(b"")),
        (absent, absent, None),
        (blob(Some(b"\x10\x01"), ""), empty, None),
    ] {
        assembler.push(resource, scope, &sent(status)).unwrap();
    }
    let estimate = assembler.bytes();
    let trace = assembler.finish();
    assert_eq!((trace.span_count, trace.duplicate_count), (4, 1));
    assert!(trace.bytes.len() <= estimate);
    let data = TracesData::decode(&trace.bytes[..]).unwrap();
    let statuses = data.resource_spans.iter().map(|resource| {
        let scope = &resource.scope_spans[0];
        assert!(resource.resource.is_some() && scope.scope.is_some());
        let codes = scope
            .spans
            .iter()
            .map(|span| span.status.as_ref().map(|status| status.code));
        codes.collect::<Vec<_>>()
    });
    let expected = [vec![Some(0), Some(2), Some(0)], vec![Some(0)]];
    assert_eq!(statuses.collect::<Vec<_>>(), expected);
    let json = String::from_utf8(trace_v1_json(&trace.bytes).unwrap()).unwrap();
    for message in ["resource", "scope", "status"] {
        assert!(json.contains(&format!(r#""{message}":{{}}"#)), "{json}");
    }
}

#[test]
fn the_size_of_a_trace_is_limited() {
    let fill = |bytes_max: usize| {
        let mut assembler = TraceAssembler::new(bytes_max);
        for id in 1..=10 {
            assembler
                .push(
                    blob(Some(b"\x10\x01"), "u"),
                    blob(None, ""),
                    &encoded_span(id, "operation"),
                )
                .unwrap();
        }
        (assembler.bytes(), assembler.finish())
    };
    let (needed, complete) = fill(usize::MAX);
    assert!(!complete.truncated && complete.bytes.len() <= needed);
    for (bytes_max, kept, truncated) in [
        (needed - 1, 9, true),
        (needed, 10, false),
        (needed + 1, 10, false),
        (0, 0, true),
    ] {
        let trace = fill(bytes_max).1;
        assert_eq!((trace.span_count, trace.truncated), (kept, truncated));
        assert!(trace.bytes.len() <= bytes_max);
        assert_eq!(names(&trace).concat().concat().len(), kept);
    }
    // Once a span was left out none is added: the result is a prefix, not a selection.
    let mut assembler = TraceAssembler::new(200);
    for (id, length) in [(1, 10), (2, 500), (3, 10)] {
        assembler
            .push(blob(None, ""), blob(None, ""), &encoded_span(id, &"n".repeat(length)))
            .unwrap();
    }
    assert_eq!(assembler.finish().span_count, 1);
}

#[test]
fn v1_and_v2_trace_apis_encode_the_same_trace() {
    let resource = crate::tempopb::common::v1::Resource::default();
    let mut assembler = TraceAssembler::new(usize::MAX);
    assembler
        .push(
            blob(Some(&resource.encode_to_vec()), ""),
            blob(None, ""),
            &encoded_span(2, "op"),
        )
        .unwrap();
    let trace = assembler.finish();
    let groups = r#"[{"resource":{},"scopeSpans":[{"spans":[{"traceId":"AQEBAQEBAQEBAQEBAQEBAQ==","spanId":"AgICAgICAgI=","name":"op","startTimeUnixNano":"5"}]}]}]"#;
    let text = |json: Vec<u8>| String::from_utf8(json).unwrap();
    assert_eq!(
        text(trace_v1_json(&trace.bytes).unwrap()),
        format!(r#"{{"batches":{groups}}}"#)
    );
    assert_eq!(text(trace_v1_json(&[]).unwrap()), "{}");

    let response = TraceAnswer {
        trace: &trace.bytes,
        metrics: TraceByIdMetrics {
            inspected_bytes: 77,
            ..TraceByIdMetrics::default()
        },
        status: PartialStatus::Partial,
        message: "trace exceeds max size",
    };
    let expected = format!(
        r#"{{"trace":{{"resourceSpans":{groups}}},"metrics":{{"inspectedBytes":"77"}},"status":"PARTIAL","message":"trace exceeds max size"}}"#
    );
    assert_eq!(text(response.to_json().unwrap()), expected);
    let decoded = TraceByIdResponse::decode(&response.to_protobuf()[..]).unwrap();
    assert_eq!(decoded.trace, Some(Trace::decode(&trace.bytes[..]).unwrap()));
    let missing = TraceAnswer {
        trace: &[],
        status: PartialStatus::Complete,
        message: "",
        ..response
    };
    assert_eq!(
        text(missing.to_json().unwrap()),
        r#"{"trace":{},"metrics":{"inspectedBytes":"77"}}"#
    );
}
