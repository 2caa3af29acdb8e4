//! Decodes Zipkin's JSON, v1 and v2, one span at a time.
//!
//! Both versions are read into one struct, so that spans sent to the other version's path get an error that names the
//! right path. Values are read leniently, since hand-written reporters send numbers as tags, fractions as times and
//! lone surrogates from truncation. A span that is still invalid is skipped, unless the request has no valid one.

use std::borrow::Cow;
use std::fmt;
use std::marker::PhantomData;

use model::{SpanId, TraceId};
use serde::Deserialize;
use serde::de::{self, Deserializer, MapAccess, Visitor};
use serde_json::value::RawValue;

use super::v1::{Annotation, BinaryAnnotation, SpanV1};
use super::{Endpoint, Span, Text};
use crate::json::{Elements, each_element};
use crate::otlp::{RequestBuilder, kind_of};
use crate::{ConvertedRequest, Error, ITEMS_MAX, Result};

/// Converts a list of v2 spans.
pub fn from_json(body: &[u8], bytes_max: usize) -> Result<ConvertedRequest> {
    convert(body, bytes_max, |mut json, builder| {
        let base = json.base(builder);
        let annotations = items(json.annotations)?;
        let has_v1_endpoints =
            json.local_endpoint.is_none() && annotations.iter().any(|annotation| annotation.endpoint.is_some());
        if json.binary_annotations.is_some() || has_v1_endpoints {
            return Err(Error::malformed(
                "these are Zipkin v1 spans: send them to /api/v1/spans",
            ));
        }
        let span = Span {
            kind: kind_of(&json.kind.0),
            local: json.local_endpoint.unwrap_or_default().into(),
            remote: json.remote_endpoint.unwrap_or_default().into(),
            annotations: annotations
                .into_iter()
                .map(|annotation| (annotation.timestamp.0, annotation.value.0))
                .collect(),
            tags: items(json.tags.map(|tags| tags.0))?,
            shared: json.shared.unwrap_or(false),
            ..base
        };
        span.push_to(builder)
    })
}

/// Converts a list of v1 spans.
pub fn from_json_v1(body: &[u8], bytes_max: usize) -> Result<ConvertedRequest> {
    convert(body, bytes_max, |mut json, builder| {
        if json.local_endpoint.is_some() || json.remote_endpoint.is_some() || json.tags.is_some() {
            return Err(Error::malformed(
                "these are Zipkin v2 spans: send them to /api/v2/spans",
            ));
        }
        let base = json.base(builder);
        let annotations = items(json.annotations)?.into_iter().map(|annotation| Annotation {
            timestamp: annotation.timestamp.0,
            value: annotation.value.0,
            endpoint: annotation.endpoint.map(Into::into),
        });
        let tags = items(json.binary_annotations)?
            .into_iter()
            .map(|annotation| BinaryAnnotation {
                key: annotation.key.0,
                value: annotation.value.0,
                endpoint: annotation.endpoint.map(Into::into),
            });
        let span = SpanV1 {
            base,
            annotations: annotations.collect(),
            binary_annotations: tags.collect(),
        };
        span.push_to(builder)
    })
}

type Push = fn(JsonSpan<'_>, &mut RequestBuilder) -> Result<()>;

fn convert(body: &[u8], bytes_max: usize, push: Push) -> Result<ConvertedRequest> {
    wire::json::check_encoding(body).map_err(|reason| Error::malformed(reason.to_string()))?;
    let body = wire::json::as_utf8(body);
    let text = String::from_utf8_lossy(&body);
    let new_builder = || {
        let mut builder = RequestBuilder::new(bytes_max);
        if matches!(text, Cow::Owned(_)) {
            builder.count_truncation("invalid_utf8");
        }
        builder
    };
    let mut builder = new_builder();
    match each_element(&text, |span| push(span, &mut builder)) {
        Ok(()) => return Ok(builder.finish()),
        Err(error @ Error::TooLarge { .. }) => return Err(error),
        Err(_) => builder = new_builder(),
    }
    // Finding the end of each span before it is parsed takes a second pass, so only flawed requests are read this way.
    each_element(&wire::json::repaired(text.as_bytes()), |raw: &RawValue| {
        let span = serde_json::from_str(raw.get()).map_err(Error::from);
        let pushed = span.and_then(|span| push(span, &mut builder));
        builder.skip_invalid(pushed)
    })?;
    builder.finish_valid()
}

#[derive(Default, Deserialize)]
#[serde(
    default,
    rename_all = "camelCase",
    expecting = "a span",
    bound(deserialize = "'de: 'a")
)]
struct JsonSpan<'a> {
    trace_id: Scalar<'a>,
    id: Scalar<'a>,
    parent_id: Scalar<'a>,
    kind: Scalar<'a>,
    name: Scalar<'a>,
    timestamp: Number,
    duration: Option<Number>,
    local_endpoint: Option<JsonEndpoint<'a>>,
    remote_endpoint: Option<JsonEndpoint<'a>>,
    annotations: Option<List<JsonAnnotation<'a>>>,
    binary_annotations: Option<List<JsonAnnotation<'a>>>,
    tags: Option<Tags<'a>>,
    debug: Option<bool>,
    shared: Option<bool>,
}

#[derive(Default, Deserialize)]
#[serde(
    default,
    rename_all = "camelCase",
    expecting = "an endpoint",
    bound(deserialize = "'de: 'a")
)]
struct JsonEndpoint<'a> {
    service_name: Scalar<'a>,
    ipv4: Scalar<'a>,
    ipv6: Scalar<'a>,
    port: Number,
}

/// An annotation or a binary annotation.
#[derive(Default, Deserialize)]
#[serde(default, expecting = "an annotation", bound(deserialize = "'de: 'a"))]
struct JsonAnnotation<'a> {
    timestamp: Number,
    key: Scalar<'a>,
    value: Scalar<'a>,
    endpoint: Option<JsonEndpoint<'a>>,
}

impl<'a> JsonSpan<'a> {
    /// Takes the fields that both versions have. An id that is not hexadecimal becomes zero, so ingest rejects that span alone.
    fn base(&mut self, builder: &mut RequestBuilder) -> Span<'a> {
        let parent_id = SpanId::parse_hex(self.parent_id.as_str());
        if parent_id.is_none() && !self.parent_id.0.is_empty() {
            builder.count_truncation("invalid_parent_id");
        }
        Span {
            trace_id: TraceId::parse_hex(self.trace_id.as_str()).unwrap_or_default(),
            id: SpanId::parse_hex(self.id.as_str()).unwrap_or_default(),
            parent_id: parent_id.unwrap_or_default(),
            name: std::mem::take(&mut self.name.0),
            timestamp: self.timestamp.0,
            duration: self.duration.as_ref().map_or(0, |micros| micros.0),
            is_instant: self.duration.is_some() && self.timestamp.0 != 0,
            debug: self.debug.unwrap_or(false),
            ..Span::default()
        }
    }
}

impl<'a> From<JsonEndpoint<'a>> for Endpoint<'a> {
    fn from(json: JsonEndpoint<'a>) -> Self {
        Self {
            service_name: json.service_name.0,
            ipv4: json.ipv4.0,
            ipv6: json.ipv6.0,
            port: json.port.0.try_into().unwrap_or(0),
        }
    }
}

/// The content of a string, empty for `null`, and the JSON text of any other value.
#[derive(Default)]
struct Scalar<'a>(Text<'a>);

impl Scalar<'_> {
    fn as_str(&self) -> &str {
        str::from_utf8(&self.0).unwrap_or_default()
    }
}

impl<'de: 'a, 'a> Deserialize<'de> for Scalar<'a> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let raw = <&RawValue>::deserialize(deserializer)?.get();
        Ok(Self(match raw.as_bytes() {
            b"null" => Text::default(),
            [b'"', text @ .., b'"'] if !text.contains(&b'\\') => text.into(),
            [b'"', ..] => {
                let unescaped = serde_json::Deserializer::from_str(raw).deserialize_bytes(Unescaped);
                unescaped.map_err(de::Error::custom)?.into()
            }
            other => other.into(),
        }))
    }
}

/// Reads a string as bytes: only then does `serde_json` accept a lone surrogate.
struct Unescaped;

impl Visitor<'_> for Unescaped {
    type Value = Vec<u8>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a string")
    }

    fn visit_bytes<E>(self, bytes: &[u8]) -> Result<Vec<u8>, E> {
        Ok(bytes.to_vec())
    }
}

/// A number, quoted or not. A fraction is truncated; a negative number is 0.
#[derive(Default)]
struct Number(u64);

impl<'de> Deserialize<'de> for Number {
    #[expect(clippy::cast_possible_truncation, reason = "a cast of a float saturates")]
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let number = match Scalar::deserialize(deserializer)?.as_str() {
            "" => Ok(0),
            text => text.parse().or_else(|_| text.parse().map(|float: f64| float as u64)),
        };
        number.map(Self).map_err(|_| de::Error::custom("expected a number"))
    }
}

/// A list that stops growing one item beyond [`ITEMS_MAX`].
struct List<T>(Vec<T>);

impl<T> List<T> {
    fn push(&mut self, item: T) {
        if self.0.len() <= ITEMS_MAX {
            self.0.push(item);
        }
    }
}

fn items<T>(list: Option<List<T>>) -> Result<Vec<T>> {
    let items = list.map(|list| list.0).unwrap_or_default();
    (items.len() <= ITEMS_MAX).then_some(items).ok_or(Error::TooManyItems)
}

impl<'de, T: Deserialize<'de>> Deserialize<'de> for List<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let mut list = Self(Vec::new());
        let each = |item| {
            list.push(item);
            true
        };
        deserializer.deserialize_seq(Elements(each, PhantomData))?;
        Ok(list)
    }
}

/// The members of an object in the order sent, without those that are `null`.
struct Tags<'a>(List<(Text<'a>, Text<'a>)>);

impl<'de: 'a, 'a> Deserialize<'de> for Tags<'a> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(Self(List(Vec::new())))
    }
}

impl<'de: 'a, 'a> Visitor<'de> for Tags<'a> {
    type Value = Self;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object of tags")
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut map: A) -> Result<Self, A::Error> {
        while let Some((Scalar(key), value)) = map.next_entry()? {
            if let Some(Scalar(value)) = value {
                self.0.push((key, value));
            }
        }
        Ok(self)
    }
}
