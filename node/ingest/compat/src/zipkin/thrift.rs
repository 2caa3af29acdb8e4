//! Decodes `zipkinCore.thrift`: v1 spans in the binary protocol.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

use super::v1::{Annotation, BinaryAnnotation, SpanV1};
use super::{Endpoint, Text, address_text};
use crate::otlp::RequestBuilder;
use crate::thrift::{Fields, Reader, Type};
use crate::{ConvertedRequest, ItemCount, Result};

/// Converts a list of v1 spans without a message header.
pub fn from_thrift_v1(body: &[u8], bytes_max: usize) -> Result<ConvertedRequest> {
    let (mut reader, mut builder) = (Reader::new(body), RequestBuilder::new(bytes_max));
    for _ in 0..reader.struct_list()? {
        let span = reader.recovering(|reader| read_span(reader, &mut builder))?;
        let pushed = span.and_then(|span| span.push_to(&mut builder));
        builder.skip_invalid(pushed)?;
    }
    reader.finish()?;
    builder.finish_valid()
}

fn read_span<'a>(reader: &mut Reader<'a>, builder: &mut RequestBuilder) -> Result<SpanV1<'a>> {
    let (mut span, mut items, mut fields) = (SpanV1::default(), ItemCount::default(), Fields::default());
    while let Some(field) = fields.next(reader)? {
        match field {
            (1, Type::I64) => span.base.trace_id.0[8..].copy_from_slice(&reader.id()?),
            (3, Type::Binary) => span.base.name = reader.binary()?.into(),
            (4, Type::I64) => span.base.id.0 = reader.id()?,
            (5, Type::I64) => span.base.parent_id.0 = reader.id()?,
            (6, Type::List) => {
                for _ in 0..reader.struct_list()? {
                    items.push(&mut span.annotations, read_annotation(reader)?)?;
                }
            }
            (8, Type::List) => {
                for _ in 0..reader.struct_list()? {
                    match read_binary_annotation(reader)? {
                        Some(tag) => items.push(&mut span.binary_annotations, tag)?,
                        None => builder.count_truncation("unknown_tag_type"),
                    }
                }
            }
            (9, Type::Bool) => span.base.debug = reader.bool()?,
            (10, Type::I64) => span.base.timestamp = reader.micros()?,
            (11, Type::I64) => span.base.duration = reader.micros()?,
            (12, Type::I64) => span.base.trace_id.0[..8].copy_from_slice(&reader.id()?),
            (_, other) => reader.skip(other)?,
        }
    }
    Ok(span)
}

fn read_annotation<'a>(reader: &mut Reader<'a>) -> Result<Annotation<'a>> {
    let (mut annotation, mut fields) = (Annotation::default(), Fields::default());
    while let Some(field) = fields.next(reader)? {
        match field {
            (1, Type::I64) => annotation.timestamp = reader.micros()?,
            (2, Type::Binary) => annotation.value = reader.binary()?.into(),
            (3, Type::Struct) => annotation.endpoint = Some(read_endpoint(reader)?),
            (_, other) => reader.skip(other)?,
        }
    }
    Ok(annotation)
}

fn read_binary_annotation<'a>(reader: &mut Reader<'a>) -> Result<Option<BinaryAnnotation<'a>>> {
    let (mut tag, mut fields) = (BinaryAnnotation::default(), Fields::default());
    let (mut value, mut value_type) = (&b""[..], 6);
    while let Some(field) = fields.next(reader)? {
        match field {
            (1, Type::Binary) => tag.key = reader.binary()?.into(),
            (2, Type::Binary) => value = reader.binary()?,
            (3, Type::I32) => value_type = reader.i32()?,
            (4, Type::Struct) => tag.endpoint = Some(read_endpoint(reader)?),
            (_, other) => reader.skip(other)?,
        }
    }
    Ok(value_text(value_type, value).map(|value| BinaryAnnotation { value, ..tag }))
}

/// A value of an `AnnotationType` as a v2 tag; `None` for an unknown type or a wrong length.
fn value_text(value_type: i32, value: &[u8]) -> Option<Text<'_>> {
    let text = match value_type {
        0 => (value != [0]).to_string(),
        1 => STANDARD.encode(value),
        2 => i16::from_be_bytes(value.try_into().ok()?).to_string(),
        3 => i32::from_be_bytes(value.try_into().ok()?).to_string(),
        4 => i64::from_be_bytes(value.try_into().ok()?).to_string(),
        5 => format!("{:?}", f64::from_be_bytes(value.try_into().ok()?)),
        6 => return Some(value.into()),
        _ => return None,
    };
    Some(text.into_bytes().into())
}

fn read_endpoint<'a>(reader: &mut Reader<'a>) -> Result<Endpoint<'a>> {
    let (mut endpoint, mut fields) = (Endpoint::default(), Fields::default());
    while let Some(field) = fields.next(reader)? {
        match field {
            (1, Type::I32) => endpoint.ipv4 = address_text(&reader.i32()?.to_be_bytes()),
            (2, Type::I16) => endpoint.port = reader.i16()?.cast_unsigned(),
            (3, Type::Binary) => endpoint.service_name = reader.binary()?.into(),
            (4, Type::Binary) => endpoint.ipv6 = address_text(reader.binary()?),
            (_, other) => reader.skip(other)?,
        }
    }
    Ok(endpoint)
}
