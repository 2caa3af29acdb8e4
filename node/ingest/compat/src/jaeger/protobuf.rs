//! Decodes `jaeger.api_v2`: the message of `CollectorService/PostSpans`.

use model::casts::to_usize;
use model::proto::Fields;

use super::{Batch, Log, Process, Reference, Span};
use crate::otlp::{Attribute, ResourceId, Value, span_id_of, trace_id_of};
use crate::protobuf::{bytes, for_each, nanos, varint};
use crate::{ConvertedRequest, ItemCount, Result};

/// Converts a `PostSpansRequest`.
pub fn from_protobuf(request: &[u8], bytes_max: usize) -> Result<ConvertedRequest> {
    let mut batch = Batch::new(bytes_max);
    for_each(request, 1, |message| {
        let resource = read_process(bytes(message, 2)?, &mut batch)?;
        for_each(message, 1, |span| {
            let pushed = push_span(span, resource, &mut batch);
            batch.builder.skip_invalid(pushed)
        })
    })?;
    batch.builder.finish_valid()
}

fn read_process(message: &[u8], batch: &mut Batch) -> Result<ResourceId> {
    let process = Process {
        service_name: bytes(message, 1)?,
        tags: read_tags(message, batch)?,
    };
    process.resource(&mut batch.builder)
}

#[expect(
    clippy::cast_possible_truncation,
    reason = "protobuf takes the low bits of a varint for a 32-bit field"
)]
fn push_span(message: &[u8], mut resource: ResourceId, batch: &mut Batch) -> Result<()> {
    batch.items = ItemCount::default();
    let (mut span, mut fields) = (Span::default(), Fields::new(message));
    while let Some(field) = fields.next_field()? {
        match field.number {
            1 => span.trace_id = trace_id_of(field.bytes()?),
            2 => span.span_id = span_id_of(field.bytes()?),
            3 => span.operation_name = field.bytes()?,
            4 => batch
                .items
                .push(&mut span.references, read_reference(field.bytes()?)?)?,
            5 => span.flags = field.varint()? as u32,
            6 => span.start_unix_nanos = nanos(field.bytes()?)?,
            7 => span.duration_nanos = nanos(field.bytes()?)?,
            8 => batch.push_tag(&mut span.tags, read_tag(field.bytes()?)?)?,
            9 => {
                let log = Log {
                    unix_nanos: nanos(bytes(field.bytes()?, 1)?)?,
                    fields: read_tags(field.bytes()?, batch)?,
                };
                batch.items.push(&mut span.logs, log)?;
            }
            10 => resource = read_process(field.bytes()?, batch)?,
            12 => batch.items.push(&mut span.warnings, field.bytes()?)?,
            _ => {}
        }
    }
    batch.builder.push(resource, &span.to_otlp())
}

fn read_reference(message: &[u8]) -> Result<Reference> {
    Ok(Reference {
        trace_id: trace_id_of(bytes(message, 1)?),
        span_id: span_id_of(bytes(message, 2)?),
        follows_from: varint(message, 3)? != 0,
    })
}

/// The tags of a `Process` or the fields of a `Log`; both are field 2.
fn read_tags<'a>(message: &'a [u8], batch: &mut Batch) -> Result<Vec<Attribute<'a>>> {
    let mut tags = Vec::new();
    for_each(message, 2, |tag| batch.push_tag(&mut tags, read_tag(tag)?))?;
    Ok(tags)
}

fn read_tag(message: &[u8]) -> Result<Option<Attribute<'_>>> {
    let (mut key, mut value_type, mut fields) = (&b""[..], 0, Fields::new(message));
    // Indexed by `v_type`, whose values differ from Thrift's `vType`.
    let mut values = [
        Value::Text(b""),
        Value::Bool(false),
        Value::Int(0),
        Value::Double(0.0),
        Value::Bytes(b""),
    ];
    while let Some(field) = fields.next_field()? {
        match field.number {
            1 => key = field.bytes()?,
            2 => value_type = to_usize(field.varint()?),
            3 => values[0] = Value::Text(field.bytes()?),
            4 => values[1] = Value::Bool(field.varint()? != 0),
            5 => values[2] = Value::Int(field.varint()?.cast_signed()),
            6 => values[3] = Value::Double(f64::from_bits(field.fixed64()?)),
            7 => values[4] = Value::Bytes(field.bytes()?),
            _ => {}
        }
    }
    Ok(values.get(value_type).map(|value| (key, *value)))
}
