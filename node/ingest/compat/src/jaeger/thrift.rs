//! Decodes `jaeger.thrift`: the body of `POST /api/traces`, and the agent's datagrams.

use super::{Batch, Log, Process, Reference, Span};
use crate::otlp::{Attribute, ResourceId, Value};
use crate::thrift::{Fields, Reader, Type};
use crate::{ConvertedRequest, Error, ItemCount, Result};

/// Converts a bare `Batch` in the binary protocol.
pub fn from_thrift(body: &[u8], bytes_max: usize) -> Result<ConvertedRequest> {
    let (mut reader, mut batch) = (Reader::new(body), Batch::new(bytes_max));
    read_batch(&mut reader, &mut batch)?;
    reader.finish()?;
    batch.builder.finish_valid()
}

/// Converts an `emitBatch` message. Its first byte distinguishes the compact from the binary protocol.
pub fn from_datagram(datagram: &[u8], bytes_max: usize) -> Result<ConvertedRequest> {
    let (method, mut reader) = Reader::message(datagram)?;
    if method != b"emitBatch" {
        return Err(Error::Unsupported(
            "only the method emitBatch is supported: send Zipkin spans to the Zipkin port",
        ));
    }
    let (mut batch, mut arguments) = (Batch::new(bytes_max), Fields::default());
    while let Some(argument) = arguments.next(&mut reader)? {
        match argument {
            (1, Type::Struct) => read_batch(&mut reader, &mut batch)?,
            (_, other) => reader.skip(other)?,
        }
    }
    batch.builder.finish_valid()
}

fn read_batch(reader: &mut Reader<'_>, batch: &mut Batch) -> Result<()> {
    let (mut resource, mut early_spans, mut fields) = (None, None, Fields::default());
    while let Some(field) = fields.next(reader)? {
        match (field, resource) {
            ((1, Type::Struct), _) => resource = Some(read_process(reader, batch)?),
            ((2, Type::List), Some(resource)) => read_spans(reader, resource, batch)?,
            // Thrift allows any order of fields, so the process may still follow.
            ((2, Type::List), None) => {
                early_spans = Some(reader.clone());
                reader.skip(Type::List)?;
            }
            ((_, other), _) => reader.skip(other)?,
        }
    }
    if let Some(mut spans) = early_spans {
        let resource = resource.map_or_else(|| batch.builder.resource([]), Ok)?;
        read_spans(&mut spans, resource, batch)?;
    }
    Ok(())
}

fn read_process(reader: &mut Reader<'_>, batch: &mut Batch) -> Result<ResourceId> {
    let (mut process, mut fields) = (Process::default(), Fields::default());
    while let Some(field) = fields.next(reader)? {
        match field {
            (1, Type::Binary) => process.service_name = reader.binary()?,
            (2, Type::List) => process.tags = read_tags(reader, batch)?,
            (_, other) => reader.skip(other)?,
        }
    }
    process.resource(&mut batch.builder)
}

fn read_spans(reader: &mut Reader<'_>, resource: ResourceId, batch: &mut Batch) -> Result<()> {
    for _ in 0..reader.struct_list()? {
        batch.items = ItemCount::default();
        let span = reader.recovering(|reader| read_span(reader, batch))?;
        let pushed = span.and_then(|span| batch.builder.push(resource, &span.to_otlp()));
        batch.builder.skip_invalid(pushed)?;
    }
    Ok(())
}

fn read_span<'a>(reader: &mut Reader<'a>, batch: &mut Batch) -> Result<Span<'a>> {
    let (mut span, mut fields) = (Span::default(), Fields::default());
    while let Some(field) = fields.next(reader)? {
        match field {
            (1, Type::I64) => span.trace_id.0[8..].copy_from_slice(&reader.id()?),
            (2, Type::I64) => span.trace_id.0[..8].copy_from_slice(&reader.id()?),
            (3, Type::I64) => span.span_id.0 = reader.id()?,
            (4, Type::I64) => span.parent_span_id.0 = reader.id()?,
            (5, Type::Binary) => span.operation_name = reader.binary()?,
            (6, Type::List) => {
                for _ in 0..reader.struct_list()? {
                    batch.items.push(&mut span.references, read_reference(reader)?)?;
                }
            }
            (7, Type::I32) => span.flags = reader.i32()?.cast_unsigned(),
            (8, Type::I64) => span.start_unix_nanos = reader.micros()?.saturating_mul(1000),
            (9, Type::I64) => span.duration_nanos = reader.micros()?.saturating_mul(1000),
            (10, Type::List) => span.tags = read_tags(reader, batch)?,
            (11, Type::List) => {
                for _ in 0..reader.struct_list()? {
                    let log = read_log(reader, batch)?;
                    batch.items.push(&mut span.logs, log)?;
                }
            }
            (_, other) => reader.skip(other)?,
        }
    }
    Ok(span)
}

fn read_reference(reader: &mut Reader<'_>) -> Result<Reference> {
    let (mut reference, mut fields) = (Reference::default(), Fields::default());
    while let Some(field) = fields.next(reader)? {
        match field {
            (1, Type::I32) => reference.follows_from = reader.i32()? != 0,
            (2, Type::I64) => reference.trace_id.0[8..].copy_from_slice(&reader.id()?),
            (3, Type::I64) => reference.trace_id.0[..8].copy_from_slice(&reader.id()?),
            (4, Type::I64) => reference.span_id.0 = reader.id()?,
            (_, other) => reader.skip(other)?,
        }
    }
    Ok(reference)
}

fn read_log<'a>(reader: &mut Reader<'a>, batch: &mut Batch) -> Result<Log<'a>> {
    let (mut log, mut fields) = (Log::default(), Fields::default());
    while let Some(field) = fields.next(reader)? {
        match field {
            (1, Type::I64) => log.unix_nanos = reader.micros()?.saturating_mul(1000),
            (2, Type::List) => log.fields = read_tags(reader, batch)?,
            (_, other) => reader.skip(other)?,
        }
    }
    Ok(log)
}

fn read_tags<'a>(reader: &mut Reader<'a>, batch: &mut Batch) -> Result<Vec<Attribute<'a>>> {
    let mut tags = Vec::new();
    for _ in 0..reader.struct_list()? {
        batch.push_tag(&mut tags, read_tag(reader)?)?;
    }
    Ok(tags)
}

fn read_tag<'a>(reader: &mut Reader<'a>) -> Result<Option<Attribute<'a>>> {
    let (mut key, mut value_type, mut fields) = (&b""[..], 0, Fields::default());
    // Indexed by `vType`: some clients write all five fields.
    let mut values = [
        Value::Text(b""),
        Value::Double(0.0),
        Value::Bool(false),
        Value::Int(0),
        Value::Bytes(b""),
    ];
    while let Some(field) = fields.next(reader)? {
        match field {
            (1, Type::Binary) => key = reader.binary()?,
            (2, Type::I32) => value_type = reader.i32()?.cast_unsigned() as usize,
            (3, Type::Binary) => values[0] = Value::Text(reader.binary()?),
            (4, Type::Double) => values[1] = Value::Double(reader.double()?),
            (5, Type::Bool) => values[2] = Value::Bool(reader.bool()?),
            (6, Type::I64) => values[3] = Value::Int(reader.i64()?),
            (7, Type::Binary) => values[4] = Value::Bytes(reader.binary()?),
            (_, other) => reader.skip(other)?,
        }
    }
    Ok(values.get(value_type).map(|value| (key, *value)))
}
