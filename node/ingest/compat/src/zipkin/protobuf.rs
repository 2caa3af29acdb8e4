//! Decodes `zipkin.proto3`, which is sent over HTTP and gRPC.

use model::proto::Fields;

use super::{Endpoint, Span, address_text};
use crate::otlp::{RequestBuilder, SpanKind, span_id_of, trace_id_of};
use crate::protobuf::{bytes, fixed64, for_each, varint};
use crate::{ConvertedRequest, ItemCount, Result};

/// Converts a `ListOfSpans`.
pub fn from_protobuf(body: &[u8], bytes_max: usize) -> Result<ConvertedRequest> {
    let mut builder = RequestBuilder::new(bytes_max);
    for_each(body, 1, |span| {
        let pushed = read_span(span).and_then(|span| span.push_to(&mut builder));
        builder.skip_invalid(pushed)
    })?;
    builder.finish_valid()
}

fn read_span(message: &[u8]) -> Result<Span<'_>> {
    let (mut span, mut items, mut fields) = (Span::default(), ItemCount::default(), Fields::new(message));
    while let Some(field) = fields.next_field()? {
        match field.number {
            1 => span.trace_id = trace_id_of(field.bytes()?),
            2 => span.parent_id = span_id_of(field.bytes()?),
            3 => span.id = span_id_of(field.bytes()?),
            4 => {
                span.kind = match field.varint()? {
                    1 => Some(SpanKind::Client),
                    2 => Some(SpanKind::Server),
                    3 => Some(SpanKind::Producer),
                    4 => Some(SpanKind::Consumer),
                    _ => None,
                }
            }
            5 => span.name = field.bytes()?.into(),
            6 => span.timestamp = field.fixed64()?,
            7 => span.duration = field.varint()?,
            8 => span.local = read_endpoint(field.bytes()?)?,
            9 => span.remote = read_endpoint(field.bytes()?)?,
            10 => {
                let annotation = field.bytes()?;
                items.push(
                    &mut span.annotations,
                    (fixed64(annotation, 1)?, bytes(annotation, 2)?.into()),
                )?;
            }
            11 => {
                // A map entry has the layout of OTLP's `KeyValue`.
                let tag = model::otlp::read_key_value(field.bytes()?)?;
                items.push(&mut span.tags, (tag.key.into(), tag.value.into()))?;
            }
            12 => span.debug = field.varint()? != 0,
            13 => span.shared = field.varint()? != 0,
            _ => {}
        }
    }
    Ok(span)
}

fn read_endpoint(message: &[u8]) -> Result<Endpoint<'_>> {
    Ok(Endpoint {
        service_name: bytes(message, 1)?.into(),
        ipv4: address_text(bytes(message, 2)?),
        ipv6: address_text(bytes(message, 3)?),
        port: varint(message, 4)?.try_into().unwrap_or(0),
    })
}
