//! Maps a segment document to spans: one for the segment, and one for each nested subsegment.
//!
//! Ids and times must be valid. Other members may have any type, because SDKs differ and users set some of them freely.
//! A segment in progress becomes a span without an end. An invalid one is skipped, and its subsegments are kept.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use model::{SpanId, TraceId};
use serde::Deserialize;
use serde_json::Value as Json;
use serde_json::value::RawValue;

use super::DOCUMENT_BYTES_MAX;
use super::outline::{self, DEPTH_MAX, Part};
use wire::json::tree::tree;

use crate::json;
use crate::otlp::{Attribute, RequestBuilder, ResourceId, Span, SpanKind, Status, Value};
use crate::{ConvertedRequest, Error, Result};

/// Maximum JSON values of a merged document. X-Ray limits a whole trace to 500 KB, which holds fewer.
const VALUES_MAX: usize = 1 << 18;

/// JSON pointers and the attributes that they become.
type Names = &'static [(&'static str, &'static str)];

const HTTP: Names = &[
    ("/request/method", "http.request.method"),
    ("/request/url", "url.full"),
    ("/request/user_agent", "user_agent.original"),
    ("/request/client_ip", "client.address"),
];
const HTTP_NUMBERS: Names = &[
    ("/response/status", "http.response.status_code"),
    ("/response/content_length", "http.response.body.size"),
];
const SQL: Names = &[
    ("/database_type", "db.system.name"),
    ("/sanitized_query", "db.query.text"),
    ("/user", "db.user"),
];
const AWS_RESOURCE: Names = &[
    ("/account_id", "cloud.account.id"),
    ("/ec2/instance_id", "host.id"),
    ("/ec2/availability_zone", "cloud.availability_zone"),
    ("/ecs/container", "container.name"),
    ("/ecs/container_id", "container.id"),
    ("/eks/container_id", "container.id"),
    ("/eks/cluster_name", "k8s.cluster.name"),
    ("/eks/pod", "k8s.pod.name"),
];

#[derive(Default, Deserialize)]
#[serde(default)]
struct Segment<'a> {
    #[serde(deserialize_with = "tree")]
    name: Json,
    #[serde(deserialize_with = "tree")]
    id: Json,
    #[serde(deserialize_with = "tree")]
    trace_id: Json,
    #[serde(deserialize_with = "tree")]
    parent_id: Json,
    #[serde(deserialize_with = "tree")]
    r#type: Json,
    #[serde(deserialize_with = "tree")]
    namespace: Json,
    #[serde(borrow)]
    start_time: Option<&'a RawValue>,
    #[serde(borrow)]
    end_time: Option<&'a RawValue>,
    #[serde(deserialize_with = "tree")]
    in_progress: Json,
    #[serde(deserialize_with = "tree")]
    error: Json,
    #[serde(deserialize_with = "tree")]
    fault: Json,
    #[serde(deserialize_with = "tree")]
    throttle: Json,
    #[serde(deserialize_with = "lenient")]
    cause: Json,
    #[serde(deserialize_with = "lenient")]
    http: Json,
    #[serde(deserialize_with = "lenient")]
    sql: Json,
    #[serde(deserialize_with = "lenient")]
    aws: Json,
    #[serde(deserialize_with = "lenient")]
    service: Json,
    #[serde(deserialize_with = "tree")]
    origin: Json,
    #[serde(deserialize_with = "lenient")]
    user: Json,
    #[serde(deserialize_with = "lenient")]
    annotations: Json,
    #[serde(deserialize_with = "lenient")]
    links: Json,
    #[serde(borrow)]
    metadata: Option<&'a RawValue>,
    /// Empty, unless it is something else than a list: [`outline`] has taken the elements.
    #[serde(borrow)]
    subsegments: Option<&'a RawValue>,
}

/// Reads a member that users fill. A value in it that is no [`Json`], such as `1e999`, stays text, so that it costs neither the
/// segment nor its subsegments.
fn lenient<'de, D: serde::Deserializer<'de>>(deserializer: D) -> Result<Json, D::Error> {
    let text = <&RawValue>::deserialize(deserializer)?.get();
    Ok(json::parse(text.as_bytes()).unwrap_or_else(|_| {
        let value = |raw: &RawValue| json::parse(raw.get().as_bytes()).unwrap_or_else(|_| Json::from(raw.get()));
        let members = serde_json::from_str::<BTreeMap<String, &RawValue>>(text);
        members.map_or(Json::Null, |members| {
            members.into_iter().map(|(name, raw)| (name, value(raw))).collect()
        })
    }))
}

struct Document {
    builder: RequestBuilder,
    resource: ResourceId,
    trace_id: TraceId,
    spans: u64,
    invalid: u64,
    /// The reason for the first invalid part.
    flaw: Option<Error>,
    /// By depth, the parent id for the subsegments of the last segment and of those around it.
    ancestors: Vec<SpanId>,
}

/// Parses `1-6553f100-000102030405060708090a0b`.
pub fn parse_trace_id(text: &str) -> Option<TraceId> {
    let (time, random) = text.strip_prefix("1-")?.split_once('-')?;
    TraceId::parse_hex(&[time, random].concat()).filter(|_| time.len() == 8 && random.len() == 24)
}

fn trace_id(id: &Json) -> Option<TraceId> {
    parse_trace_id(id.as_str()?).filter(|id| id.to_u128() != 0)
}

fn span_id(id: &Json) -> Option<SpanId> {
    SpanId::parse_hex(id.as_str()?).filter(|id| !id.is_zero())
}

pub(super) fn convert(text: &str, bytes_max: usize) -> Result<ConvertedRequest> {
    if text.len() > DOCUMENT_BYTES_MAX {
        return Err(Error::malformed(format!(
            "the document is larger than {DOCUMENT_BYTES_MAX} bytes"
        )));
    }
    from_document(text, bytes_max)
}

/// Converts a document of any length, as X-Ray's query API returns it: merged with the subsegments that were sent alone.
pub fn from_document(text: &str, bytes_max: usize) -> Result<ConvertedRequest> {
    json::check_values(text.as_bytes(), VALUES_MAX)?;
    let parts = outline::split(text)?;
    let own_text = parts[0].text();
    let mut segment: Segment<'_> = serde_json::from_str(&own_text)?;
    let mut builder = RequestBuilder::new(bytes_max);
    let mut document = Document {
        trace_id: trace_id(&segment.trace_id).ok_or_else(|| Error::malformed("trace_id is missing or invalid"))?,
        resource: builder.resource(segment.take_resource().iter())?,
        builder,
        spans: 0,
        invalid: 0,
        flaw: None,
        ancestors: Vec::new(),
    };
    document.add(&segment)?;
    for part in &parts[1..] {
        document.add_subsegment(part)?;
    }
    if let Some(flaw) = document.flaw.filter(|_| document.spans == 0) {
        return Err(flaw);
    }
    let skipped = (document.invalid > 0).then_some(("invalid_segment", document.invalid));
    Ok(ConvertedRequest {
        skipped: Vec::from_iter(skipped),
        ..document.builder.finish()
    })
}

impl Document {
    /// Fails only at the size limit.
    fn add_subsegment(&mut self, part: &Part<'_>) -> Result<()> {
        let is_in_unreadable_part = part.depth > self.ancestors.len();
        if is_in_unreadable_part {
            return Ok(());
        }
        self.ancestors.truncate(part.depth);
        if part.depth > DEPTH_MAX {
            self.skip(Error::malformed(format!(
                "subsegments are nested deeper than {DEPTH_MAX}"
            )));
            return Ok(());
        }
        match serde_json::from_str(&part.text()) {
            Ok(segment) => self.add(&segment)?,
            Err(flaw) => self.skip(flaw.into()),
        }
        Ok(())
    }

    /// Adds a segment below the current ancestors, and makes it the last of them. Fails only at the size limit.
    fn add(&mut self, segment: &Segment<'_>) -> Result<()> {
        let enclosing = self.ancestors.last().copied().unwrap_or_default();
        match self.add_span(segment, enclosing, self.ancestors.len()) {
            Ok(()) => self.spans += 1,
            Err(error @ Error::TooLarge { .. }) => return Err(error),
            Err(flaw) => self.skip(flaw),
        }
        if segment.subsegments.is_some_and(|list| !list.get().starts_with('[')) {
            self.skip(Error::malformed("subsegments is not a list"));
        }
        self.ancestors.push(span_id(&segment.id).unwrap_or(enclosing));
        Ok(())
    }

    fn skip(&mut self, flaw: Error) {
        self.invalid += 1;
        self.flaw.get_or_insert(flaw);
    }

    fn add_span(&mut self, segment: &Segment<'_>, enclosing: SpanId, depth: usize) -> Result<()> {
        let invalid = |member| Error::malformed(format!("{member} is missing or invalid"));
        let time =
            |raw: Option<&RawValue>, member| raw.and_then(|raw| unix_nanos(raw.get())).ok_or_else(|| invalid(member));
        let mut span = Span::new(self.trace_id, span_id(&segment.id).ok_or_else(|| invalid("id"))?);
        span.parent_span_id = span_id(&segment.parent_id).unwrap_or(enclosing);
        span.name = text(&segment.name).as_bytes();
        span.start_unix_nanos = time(segment.start_time, "start_time")?;
        if segment.in_progress != true {
            span.end_unix_nanos = time(segment.end_time, "end_time")?.max(span.start_unix_nanos);
        }
        span.kind = match segment.namespace.as_str() {
            _ if depth == 0 && segment.r#type != "subsegment" => SpanKind::Server,
            // The SDK for Python gives every other subsegment the namespace "local".
            None | Some("local" | "") => SpanKind::Internal,
            Some(_) => SpanKind::Client,
        };
        segment.map_failure(&mut span);
        segment
            .attributes()
            .iter()
            .for_each(|(key, value)| span.attribute(key, value));
        for link in items(&segment.links) {
            if let Some((trace, id)) = trace_id(&link["trace_id"]).zip(span_id(&link["id"])) {
                let mut attributes = Attributes::default();
                attributes.add_members("", &link["attributes"]);
                span.link(trace, id, b"", attributes.iter());
            }
        }
        self.builder.push(self.resource, &span)
    }
}

impl Segment<'_> {
    /// Removes the members of `aws` that describe the process. A subsegment that is sent alone names no service, and is
    /// marked so that the live table gives it the resource of its parent.
    fn take_resource(&mut self) -> Attributes {
        let mut attributes = Attributes::default();
        if self.r#type == "subsegment" {
            attributes.add(model::table::STREAMED_KEY, true);
            return attributes;
        }
        attributes.add("service.name", text(&self.name));
        attributes.add("service.version", self.service["version"].clone());
        attributes.add("aws.xray.origin", self.origin.take());
        attributes.add("cloud.provider", self.aws.is_object().then_some("aws"));
        for (pointer, key) in AWS_RESOURCE {
            if attributes.0.iter().all(|(taken, _)| taken != key) {
                attributes.add(key, self.aws.pointer_mut(pointer).map(Json::take));
            }
        }
        attributes
    }

    fn map_failure<'s>(&'s self, span: &mut Span<'s>) {
        for (flag, key) in [
            (&self.error, "aws.xray.error"),
            (&self.fault, "aws.xray.fault"),
            (&self.throttle, "aws.xray.throttle"),
        ] {
            if *flag == true {
                span.status = Status::Error;
                span.attribute(key.as_bytes(), Value::Bool(true));
            }
        }
        // The SDK for Node.js refers to an exception of a subsegment as `{"id": …}`.
        if let Some(id) = self.cause.as_str().or(self.cause["id"].as_str()) {
            span.status = Status::Error;
            span.attribute(b"aws.xray.cause_id", Value::Text(id.as_bytes()));
        }
        let exceptions = &self.cause["exceptions"];
        span.status_message = text(&exceptions[0]["message"]).as_bytes();
        for exception in items(exceptions) {
            let mut stack = String::new();
            for frame in items(&exception["stack"]) {
                let line = frame["line"]
                    .as_i64()
                    .map(|line| format!(":{line}"))
                    .unwrap_or_default();
                let _ = writeln!(stack, "at {} ({}{line})", text(&frame["label"]), text(&frame["path"]));
            }
            let mut attributes = Attributes::default();
            attributes.add_named(
                exception,
                &[("/type", "exception.type"), ("/message", "exception.message")],
            );
            attributes.add("exception.stacktrace", stack.strip_suffix('\n'));
            span.status = Status::Error;
            span.event(
                span.end_unix_nanos.max(span.start_unix_nanos),
                b"exception",
                attributes.iter(),
            );
        }
        if span.kind == SpanKind::Server && self.is_client_error() {
            (span.status, span.status_message) = (Status::Unset, b"");
        }
    }

    /// Whether the answer was a 4xx, which in OpenTelemetry fails the caller's span and not the server's. `error` and `throttle`
    /// stand for one, but without a status code Lambda also sets `error` for a function that has thrown.
    fn is_client_error(&self) -> bool {
        let status = &self.http["response"]["status"];
        self.fault != true
            && match status.as_i64().or(text(status).parse().ok()) {
                Some(400..500) => true,
                Some(_) => false,
                None => self.cause.is_null(),
            }
    }

    /// The name of an AWS service or of an outside host. Neither sends spans, so the service graph needs it from here.
    fn callee(&self) -> Option<&str> {
        let name = match self.namespace.as_str()? {
            "aws" => self.name.as_str(),
            // Some SDKs name the subsegment by the whole URL.
            "remote" if self.sql.is_null() => host(text(&self.http["request"]["url"])).or(host(text(&self.name))),
            _ => None,
        };
        name.filter(|name| !name.is_empty() && self.annotations["peer.service"].is_null())
    }

    fn attributes(&self) -> Attributes {
        let mut attributes = Attributes::default();
        attributes.add_named(&self.http, HTTP);
        for (pointer, key) in HTTP_NUMBERS {
            let number = self
                .http
                .pointer(pointer)
                .and_then(|value| value.as_i64().or(text(value).parse().ok()));
            attributes.add(key, number);
        }
        attributes.add_named(&self.sql, SQL);
        let names = ["url", "connection_string"].map(|member| text(&self.sql[member]));
        attributes.add("server.address", names.into_iter().find_map(database_host));
        attributes.add("enduser.id", self.user.clone());
        for (name, value) in self.aws.as_object().into_iter().flatten() {
            match value {
                // A long name would be repeated in every member's key.
                Json::Object(_) if name.len() <= 64 => attributes.add_members(&format!("aws.{name}."), value),
                _ => attributes.add(&format!("aws.{name}"), value.clone()),
            }
        }
        attributes.add("peer.service", self.callee());
        attributes.add_members("", &self.annotations);
        let metadata: Option<BTreeMap<String, &RawValue>> =
            self.metadata.and_then(|raw| serde_json::from_str(raw.get()).ok());
        for (namespace, value) in metadata.into_iter().flatten() {
            attributes.add(&format!("aws.xray.metadata.{namespace}"), value.get());
        }
        attributes
    }
}

/// Attributes with scalar values.
#[derive(Default)]
struct Attributes(Vec<(String, Json)>);

impl Attributes {
    /// Null adds nothing; a list or an object becomes JSON text.
    fn add(&mut self, key: &str, value: impl Into<Json>) {
        match value.into() {
            Json::Null => {}
            nested @ (Json::Array(_) | Json::Object(_)) => self.0.push((key.to_owned(), nested.to_string().into())),
            scalar => self.0.push((key.to_owned(), scalar)),
        }
    }

    fn add_named(&mut self, object: &Json, names: Names) {
        for (pointer, key) in names {
            self.add(key, object.pointer(pointer).cloned());
        }
    }

    fn add_members(&mut self, prefix: &str, object: &Json) {
        for (name, value) in object.as_object().into_iter().flatten() {
            self.add(&format!("{prefix}{name}"), value.clone());
        }
    }

    fn iter(&self) -> impl Iterator<Item = Attribute<'_>> {
        self.0.iter().map(|(key, value)| {
            let number = value.as_i64().map(Value::Int).or(value.as_f64().map(Value::Double));
            let typed = number.or(value.as_bool().map(Value::Bool));
            (key.as_bytes(), typed.unwrap_or(Value::Text(text(value).as_bytes())))
        })
    }
}

fn text(value: &Json) -> &str {
    value.as_str().unwrap_or_default()
}

fn items(list: &Json) -> &[Json] {
    list.as_array().map_or(&[], Vec::as_slice)
}

/// The host of a URL, or of pairs such as `Data Source=tcp:db\main,1433;User ID=me`. The other pairs may hold a password.
fn database_host(connection: &str) -> Option<&str> {
    const KEYS: [&str; 7] = [
        "data source",
        "server",
        "host",
        "hostname",
        "address",
        "addr",
        "network address",
    ];
    if connection
        .split_once('=')
        .is_none_or(|(key, _)| key.contains([':', '/']))
    {
        return host(connection);
    }
    let mut pairs = connection.split(';').filter_map(|pair| pair.split_once('='));
    let (_, address) = pairs.find(|(key, _)| KEYS.iter().any(|known| key.trim().eq_ignore_ascii_case(known)))?;
    let address = address.trim().trim_matches(['"', '\'']).trim_start_matches("tcp:");
    host(address.split([',', '\\', ' ']).next()?).filter(|host| !host.contains('='))
}

/// The host of a connection string such as `jdbc:postgresql://user@db:5432/shop` or `db:5432/shop`.
fn host(url: &str) -> Option<&str> {
    let rest = url.split_once("//").map_or(url, |(_, rest)| rest);
    let address = rest.split(['/', '?', ';']).next()?.rsplit('@').next()?;
    let host = match address.strip_prefix('[') {
        Some(bracketed) => bracketed.split(']').next(),
        None => address.split(':').next(),
    };
    host.filter(|host| !host.is_empty())
}

/// Converts a JSON number of seconds digit by digit: a double would be off by up to 120 ns.
fn unix_nanos(seconds: &str) -> Option<u64> {
    let (mantissa, exponent) = seconds.split_once(['e', 'E']).unwrap_or((seconds, "0"));
    let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
    let length = (whole.len() + 9).saturating_add_signed(exponent.parse::<i8>().ok()?.into());
    let mut digits = whole
        .chars()
        .chain(fraction.chars())
        .chain(std::iter::repeat('0'))
        .take(length);
    digits.try_fold(0u64, |nanos, digit| {
        nanos.checked_mul(10)?.checked_add(digit.to_digit(10)?.into())
    })
}
