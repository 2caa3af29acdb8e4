//! Response encoding: converts query results into Tempo's messages (tempopb), and these messages into JSON or protobuf.
//!
//! Invariant: a JSON body has only the fields that Tempo's had in 2025, because Grafana's data source and tempo-cli
//! reject a response with an unknown field. A client gets all fields with [`FIELDS_HEADER`], and protobuf always has
//! them. Other information is sent in headers.
//!
//! Invariant: each form of an answer that may be large is charged to its query before or while it is built ([`buffer`]).

pub(crate) mod buffer;
pub(crate) mod columns;
pub(crate) mod compression;
pub(crate) mod llm;
pub(crate) mod plain;
pub(crate) mod response;
pub(crate) mod series;
pub(crate) mod service;
pub(crate) mod trace_size;

use std::collections::BTreeMap;

use http::header::{ACCEPT, CONTENT_TYPE};
use http::{HeaderMap, HeaderName, HeaderValue, StatusCode};
use model::Scope;
use prost::Message as _;
use query::answer::{SpanMatch, SpansetMatch, TraceMatch};
use query::budget::Reservation;
use query::field::{Intrinsic, scope_word};
use query::tags::ValueList;
use query::value::Static;
use settings::ByteSize;
use wire::json::Dialect;
use wire::schema;
use wire::tempopb::common::v1::any_value::Value;
use wire::tempopb::common::v1::{AnyValue, ArrayValue, KeyValue};
use wire::tempopb::{self, MetadataMetrics, SearchMetrics, TraceSearchMetadata, table};

use self::buffer::BodyCharge;
use crate::api::params::cursor_text;
use backend::api_error::{ApiError, Kind};
use backend::querier::{HeldMemory, Reason, ScanStats, SearchAnswer, TagsAnswer, TraceAnswer, ValuesAnswer};

/// The reason why a result is partial, for responses whose body has no field for it.
pub(crate) const PARTIAL_HEADER: HeaderName = HeaderName::from_static("x-vivace-partial");
/// The kinds of those reasons, for programs.
pub(crate) const PARTIAL_CODE_HEADER: HeaderName = HeaderName::from_static("x-vivace-partial-code");
/// Where the next page of a search begins: the value of the parameter `cursor`.
pub(crate) const CURSOR_HEADER: HeaderName = HeaderName::from_static("x-vivace-cursor");
/// With the value `all`, a JSON response has the same content as protobuf: the newest fields, such as `backendReads`,
/// and every value in its own type.
pub(crate) const FIELDS_HEADER: HeaderName = HeaderName::from_static("x-vivace-fields");
/// Maximum length of the value of [`PARTIAL_HEADER`].
const PARTIAL_BYTES_MAX: usize = 1024;
/// Tempo's placeholder for a root span that has not arrived.
const NO_ROOT: &str = "<root span not yet received>";

/// The response format that the client requested.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ResponseFormat {
    /// For the strictest clients: without the newest fields, and one type for all values of an attribute.
    Json,
    /// JSON with all fields, and every value in its own type.
    JsonAllFields,
    Protobuf,
    /// The compact format for language models, on routes that have one; JSON elsewhere.
    Llm,
}

impl ResponseFormat {
    /// Matches `Accept` by substring, as Tempo does.
    pub(crate) fn of(headers: &HeaderMap) -> Self {
        let accepts = |format: &str| {
            let accept = headers.get_all(ACCEPT).iter().filter_map(|value| value.to_str().ok());
            accept.into_iter().any(|accept| accept.contains(format))
        };
        if accepts("application/protobuf") {
            Self::Protobuf
        } else if accepts("application/vnd.grafana.llm") {
            Self::Llm
        } else if headers.get(FIELDS_HEADER).is_some_and(|value| value == "all") {
            Self::JsonAllFields
        } else {
            Self::Json
        }
    }
}

/// A response before the size limit and compression are applied.
#[derive(Debug, Default)]
pub(crate) struct EncodedAnswer {
    /// Whether the body is one trace, whose size `trace_bytes_max` has bounded.
    pub(crate) is_trace: bool,
    /// 200 by default. Errors are returned as [`ApiError`] instead.
    pub(crate) status: StatusCode,
    pub(crate) body: Vec<u8>,
    pub(crate) headers: HeaderMap,
    /// The memory that stays charged to the query until the body is sent.
    pub(crate) held: HeldMemory,
}

impl EncodedAnswer {
    pub(crate) fn new(body: impl Into<Vec<u8>>, content_type: &'static str) -> Self {
        Self {
            body: body.into(),
            headers: HeaderMap::from_iter([(CONTENT_TYPE, HeaderValue::from_static(content_type))]),
            ..Self::default()
        }
    }

    pub(super) fn json(body: impl Into<Vec<u8>>) -> Self {
        Self::new(body, JSON)
    }
}

/// The bound of a body that is limited elsewhere.
const ANY_SIZE: ByteSize = ByteSize(u64::MAX);

/// `message` is charged to `held`.
pub(super) fn encode_body(
    table: &'static schema::Message,
    message: Vec<u8>,
    format: ResponseFormat,
    missing: &[Reason],
    held: HeldMemory,
) -> Result<EncodedAnswer, ApiError> {
    let mut encoded = match format {
        ResponseFormat::Protobuf => EncodedAnswer {
            held,
            ..EncodedAnswer::new(message, PROTOBUF)
        },
        ResponseFormat::Json | ResponseFormat::JsonAllFields | ResponseFormat::Llm => {
            json(table, &message, format, &held)?
        }
    };
    encoded.headers.extend(partial(missing));
    Ok(encoded)
}

fn json(
    table: &'static schema::Message,
    message: &[u8],
    format: ResponseFormat,
    held: &HeldMemory,
) -> Result<EncodedAnswer, ApiError> {
    let replacements: &[_] = match format {
        ResponseFormat::JsonAllFields => &[],
        _ => &table::BEFORE_BACKEND_READS,
    };
    let mut charge = BodyCharge::new(held, ANY_SIZE);
    let mut out = Vec::with_capacity(message.len() * 2);
    let may_have = &mut |length| charge.may_have(length);
    let written = wire::json::write_within(replacements, table, message, Dialect::Tempo, &mut out, may_have);
    charge.finish(out, JSON, written)
}

/// The error for a response above `query.response_bytes_max`.
pub(crate) fn too_large(bytes_max: ByteSize) -> ApiError {
    let message = format!("answer exceeds query.response_bytes_max: {bytes_max}; ask for less");
    ApiError::new(Kind::AnswerTooLarge, message)
}

/// A response in Tempo's format, and the bounds on building it.
#[derive(Debug, Clone, Copy)]
struct Encoding<'a> {
    table: &'static schema::Message,
    format: ResponseFormat,
    bytes_max: ByteSize,
    missing: &'a [Reason],
    held: &'a HeldMemory,
    /// The memory of the message's structs.
    message_bytes: usize,
}

impl Encoding<'_> {
    /// Rejects an oversized message before it is encoded: its JSON is never shorter than its protobuf.
    fn encode<M: prost::Message>(self, build: impl FnOnce() -> M) -> Result<EncodedAnswer, ApiError> {
        let structs = self.held.reserve(self.message_bytes)?;
        let message = build();
        let length = message.encoded_len();
        if length as u64 > self.bytes_max.bytes() {
            return Err(too_large(self.bytes_max));
        }
        let held = self.held.successor(length)?;
        let protobuf = message.encode_to_vec();
        drop((message, structs));
        encode_body(self.table, protobuf, self.format, self.missing, held)
    }
}

/// The memory of the message with these traces, which has a trace's only spanset twice.
pub(crate) fn search_message_bytes(traces: &[TraceMatch]) -> usize {
    2 * traces.iter().map(TraceMatch::held_bytes).sum::<usize>()
}

fn with_headers(body: Vec<u8>, content_type: &'static str, missing: &[Reason]) -> EncodedAnswer {
    let mut encoded = EncodedAnswer::new(body, content_type);
    encoded.headers.extend(partial(missing));
    encoded
}

/// The headers, or gRPC trailers, that mark an answer as partial.
pub(super) fn partial(missing: &[Reason]) -> HeaderMap {
    let text = (!missing.is_empty()).then(|| (PARTIAL_HEADER, partial_header(missing)));
    text.into_iter().chain(partial_codes(missing)).collect()
}

pub(super) fn partial_codes(reasons: &[Reason]) -> Option<(HeaderName, HeaderValue)> {
    let mut words: Vec<_> = reasons.iter().map(|reason| reason.code.word()).collect();
    words.sort_unstable();
    words.dedup();
    let value = HeaderValue::from_str(&words.join(", ")).ok()?;
    (!words.is_empty()).then_some((PARTIAL_CODE_HEADER, value))
}

const PROTOBUF: &str = "application/protobuf";
const JSON: &str = "application/json";
const LLM: &str = "application/vnd.grafana.llm+json";

fn partial_header(missing: &[Reason]) -> HeaderValue {
    let mut text: String = missing
        .join("; ")
        .chars()
        .map(|c| if c == ' ' || c.is_ascii_graphic() { c } else { '?' })
        .collect();
    text.truncate(PARTIAL_BYTES_MAX);
    HeaderValue::from_str(&text).unwrap_or(HeaderValue::from_static("incomplete"))
}

/// Charges the memory that the trace takes once it is decoded.
pub(super) fn reserve_decoded(answer: &TraceAnswer) -> query::Result<Reservation> {
    answer.held.reserve(table::TRACE_V1.decoded_bytes(&answer.trace))
}

/// How trace ids are written.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Ids {
    /// All 32 digits.
    Full,
    /// Without leading zeros, as Tempo writes them and its clients compare them.
    Trimmed,
}

/// The tenant's format of trace ids.
pub(crate) fn ids(limits: &settings::Limits) -> Ids {
    if limits.trim_trace_ids { Ids::Trimmed } else { Ids::Full }
}

pub(crate) fn search(
    answer: &SearchAnswer,
    ids: Ids,
    format: ResponseFormat,
    bytes_max: ByteSize,
) -> Result<EncodedAnswer, ApiError> {
    let encoding = Encoding {
        table: &table::SEARCH_RESPONSE,
        format,
        bytes_max,
        missing: &answer.stats.missing,
        held: &answer.held,
        message_bytes: search_message_bytes(&answer.traces),
    };
    let mut encoded = encoding.encode(|| {
        let mut message = search_message(answer, ids);
        if matches!(format, ResponseFormat::Json | ResponseFormat::Llm) {
            columns::unify_types(&mut message.traces);
        }
        message
    })?;
    encoded.headers.extend(cursor(answer));
    Ok(encoded)
}

/// Tempo's message has the duration of a trace in whole milliseconds, and its clients may refuse another field.
pub(super) fn add_exact_duration(found: &mut TraceMatch) {
    let nanos = Static::Int(found.duration_nanos.try_into().unwrap_or(i64::MAX));
    if let Some(first) = found.spansets.first_mut() {
        first.attributes.push(("trace:durationNanos".to_owned(), nanos));
    }
}

/// The header with the cursor of the next page, if there may be one.
pub(super) fn cursor(answer: &SearchAnswer) -> HeaderMap {
    let value = answer
        .next
        .and_then(|next| HeaderValue::try_from(cursor_text(next)).ok());
    HeaderMap::from_iter(value.map(|value| (CURSOR_HEADER, value)))
}

pub(crate) fn search_message(answer: &SearchAnswer, ids: Ids) -> tempopb::SearchResponse {
    tempopb::SearchResponse {
        traces: trace_messages(&answer.traces, ids),
        metrics: Some(search_metrics(&answer.stats)),
    }
}

pub(crate) fn trace_messages(traces: &[TraceMatch], ids: Ids) -> Vec<TraceSearchMetadata> {
    traces.iter().map(|found| trace_metadata(found, ids)).collect()
}

pub(crate) fn search_metrics(stats: &ScanStats) -> SearchMetrics {
    SearchMetrics {
        inspected_traces: u32::try_from(stats.inspected.traces).unwrap_or(u32::MAX),
        inspected_bytes: stats.bytes,
        total_blocks: stats.blocks,
        completed_jobs: stats.jobs_done,
        total_jobs: stats.jobs,
        total_block_bytes: stats.block_bytes,
        inspected_spans: stats.inspected.spans,
        backend_reads: stats.reads,
        backend_bytes: stats.bytes,
        additional_metrics: additional_metrics(stats),
    }
}

/// Tempo's open-ended map of statistics, with those of its keys that Vivace measures.
fn additional_metrics(stats: &ScanStats) -> BTreeMap<String, i64> {
    [
        ("rowGroupsInspected", stats.row_groups),
        ("rowGroupsSkipped", stats.row_groups_skipped),
    ]
    .into_iter()
    .filter(|(_, count)| *count > 0)
    .map(|(key, count)| (key.to_owned(), i64::from(count)))
    .collect()
}

pub(crate) fn metadata_metrics(stats: &ScanStats) -> MetadataMetrics {
    MetadataMetrics {
        inspected_bytes: stats.bytes,
        total_jobs: stats.jobs,
        completed_jobs: stats.jobs_done,
        total_blocks: stats.blocks,
        total_block_bytes: stats.block_bytes,
        backend_reads: stats.reads,
        backend_bytes: stats.bytes,
        additional_metrics: additional_metrics(stats),
    }
}

fn trace_metadata(found: &TraceMatch, ids: Ids) -> TraceSearchMetadata {
    let span_sets: Vec<_> = found.spansets.iter().map(span_set).collect();
    let (service, name) = match &found.root {
        Some(root) => (service::or_unknown(&root.service).to_owned(), root.name.clone()),
        None => (NO_ROOT.to_owned(), String::new()),
    };
    let mut services: BTreeMap<String, tempopb::ServiceStats> = BTreeMap::new();
    for (name, counts) in &found.services {
        let stats = services.entry(service::or_unknown(name).to_owned()).or_default();
        stats.span_count += counts.span_count;
        stats.error_count += counts.error_count;
    }
    TraceSearchMetadata {
        trace_id: match ids {
            Ids::Full => found.trace_id.to_string(),
            Ids::Trimmed => format!("{:x}", found.trace_id.to_u128()),
        },
        root_service_name: service,
        root_trace_name: name,
        start_time_unix_nano: found.start_unix_nanos,
        duration_ms: u32::try_from(found.duration_nanos / 1_000_000).unwrap_or(u32::MAX),
        // Grafana reads `span_sets` only if this older field is absent.
        span_set: span_sets.first().filter(|_| span_sets.len() == 1).cloned(),
        span_sets,
        service_stats: services,
    }
}

fn span_set(set: &SpansetMatch) -> tempopb::SpanSet {
    tempopb::SpanSet {
        spans: set.spans.iter().map(span).collect(),
        matched: set.matched,
        attributes: attributes(&set.attributes),
    }
}

fn span(found: &SpanMatch) -> tempopb::Span {
    tempopb::Span {
        span_id: found.span_id.to_string(),
        name: found.name.clone(),
        start_time_unix_nano: found.start_unix_nanos,
        duration_nanos: found.duration_nanos,
        attributes: attributes(&found.attributes),
    }
}

fn attributes(pairs: &[(String, Static)]) -> Vec<KeyValue> {
    pairs
        .iter()
        .map(|(key, value)| KeyValue {
            key: key.clone(),
            value: Some(any_value(value)),
        })
        .collect()
}

/// An absent value becomes the string `nil`, so that a client has something to show.
pub(crate) fn any_value(value: &Static) -> AnyValue {
    let value = match value {
        Static::Int(int) => Value::IntValue(*int),
        Static::Float(float) => Value::DoubleValue(*float),
        Static::Bool(bool) => Value::BoolValue(*bool),
        Static::List(items) => Value::ArrayValue(ArrayValue {
            values: items.iter().map(any_value).collect(),
        }),
        Static::Nil | Static::Str(_) | Static::Duration(_) | Static::Status(_) | Static::Kind(_) => {
            Value::StringValue(value.display())
        }
    };
    AnyValue { value: Some(value) }
}

/// The intrinsics that the v2 tags response lists.
pub(crate) fn intrinsic_tags() -> Vec<String> {
    query::tags::intrinsic_tags().into_iter().map(str::to_owned).collect()
}

/// The tag names of all scopes in one deduplicated list.
pub(crate) fn tags_v1(
    answer: &TagsAnswer,
    with_intrinsics: bool,
    format: ResponseFormat,
) -> Result<EncodedAnswer, ApiError> {
    let message = tags_v1_message(answer, with_intrinsics).encode_to_vec();
    encode_body(
        &table::SEARCH_TAGS_RESPONSE,
        message,
        format,
        &partial_tags_reasons(answer),
        HeldMemory::default(),
    )
}

pub(crate) fn tags_v1_message(answer: &TagsAnswer, with_intrinsics: bool) -> tempopb::SearchTagsResponse {
    let mut names: Vec<String> = answer
        .scopes
        .iter()
        .flat_map(|(_, names)| names.iter().cloned())
        .collect();
    if with_intrinsics {
        names.extend(intrinsic_tags());
    }
    names.sort();
    names.dedup();
    tempopb::SearchTagsResponse {
        tag_names: names,
        metrics: Some(metadata_metrics(&answer.stats)),
    }
}

pub(crate) fn tags_v2(
    answer: &TagsAnswer,
    with_intrinsics: bool,
    format: ResponseFormat,
) -> Result<EncodedAnswer, ApiError> {
    let message = tags_v2_message(answer, with_intrinsics).encode_to_vec();
    encode_body(
        &table::SEARCH_TAGS_V2_RESPONSE,
        message,
        format,
        &partial_tags_reasons(answer),
        HeldMemory::default(),
    )
}

pub(crate) fn tags_v2_message(answer: &TagsAnswer, with_intrinsics: bool) -> tempopb::SearchTagsV2Response {
    let scope = |(scope, names): &(Scope, Vec<String>)| tempopb::SearchTagsV2Scope {
        name: scope_word(*scope).to_owned(),
        tags: names.clone(),
    };
    let mut scopes: Vec<_> = answer
        .scopes
        .iter()
        .filter(|(_, names)| !names.is_empty())
        .map(scope)
        .collect();
    if with_intrinsics {
        scopes.push(tempopb::SearchTagsV2Scope {
            name: "intrinsic".to_owned(),
            tags: intrinsic_tags(),
        });
    }
    tempopb::SearchTagsV2Response {
        scopes,
        metrics: Some(metadata_metrics(&answer.stats)),
    }
}

/// The reasons why a list of names is incomplete.
pub(super) fn partial_tags_reasons(answer: &TagsAnswer) -> Vec<Reason> {
    let more = answer
        .is_truncated
        .then(|| Reason::limit("there are more names than fit in `limit` and query.tag_timeout"));
    answer.stats.missing.iter().cloned().chain(more).collect()
}

pub(crate) fn values_v1(answer: &ValuesAnswer, format: ResponseFormat) -> Result<EncodedAnswer, ApiError> {
    let (body, content_type) = match format {
        ResponseFormat::Protobuf => (values_v1_message(answer).encode_to_vec(), PROTOBUF),
        ResponseFormat::Json | ResponseFormat::JsonAllFields | ResponseFormat::Llm => {
            let texts = distinct_texts(answer);
            (values_json(answer, texts, wire::json::quote, format)?, JSON)
        }
    };
    Ok(with_headers(body, content_type, &partial_values_reasons(answer)))
}

pub(crate) fn values_v1_message(answer: &ValuesAnswer) -> tempopb::SearchTagValuesResponse {
    tempopb::SearchTagValuesResponse {
        tag_values: distinct_texts(answer).into_iter().map(owned).collect(),
        metrics: Some(metadata_metrics(&answer.stats)),
    }
}

/// The values of all types as text, sorted and deduplicated.
fn distinct_texts(answer: &ValuesAnswer) -> Vec<&[u8]> {
    let mut texts: Vec<&[u8]> = answer.values.iter().map(|(_, text)| text).collect();
    texts.sort();
    texts.dedup();
    texts
}

pub(crate) fn values_v2(answer: &ValuesAnswer, format: ResponseFormat) -> Result<EncodedAnswer, ApiError> {
    let (body, content_type) = match format {
        ResponseFormat::Protobuf => (values_v2_message(answer).encode_to_vec(), PROTOBUF),
        ResponseFormat::Json | ResponseFormat::JsonAllFields => {
            (values_json(answer, answer.values.iter(), typed_value, format)?, JSON)
        }
        ResponseFormat::Llm => (llm::values(&values_v2_message(answer)), LLM),
    };
    Ok(with_headers(body, content_type, &partial_values_reasons(answer)))
}

pub(crate) fn values_v2_message(answer: &ValuesAnswer) -> tempopb::SearchTagValuesV2Response {
    let value = |(kind, text): (&str, &[u8])| tempopb::TagValue {
        r#type: kind.to_owned(),
        value: owned(text),
    };
    tempopb::SearchTagValuesV2Response {
        tag_values: answer.values.iter().map(value).collect(),
        metrics: Some(metadata_metrics(&answer.stats)),
    }
}

fn owned(text: &[u8]) -> String {
    String::from_utf8_lossy(text).into_owned()
}

/// Appends a `TagValue`.
fn typed_value((kind, text): (&str, &[u8]), out: &mut Vec<u8>) {
    out.extend_from_slice(b"{\"type\":\"");
    out.extend_from_slice(kind.as_bytes());
    out.push(b'"');
    if !text.is_empty() {
        out.extend_from_slice(b",\"value\":");
        wire::json::quote(text, out);
    }
    out.push(b'}');
}

/// Writes the JSON of a v1 or v2 tag values response without building the protobuf message: there may be tens of
/// thousands of values, and copying them would dominate the cost of the response.
fn values_json<V>(
    answer: &ValuesAnswer,
    values: impl IntoIterator<Item = V>,
    write: impl Fn(V, &mut Vec<u8>),
    format: ResponseFormat,
) -> Result<Vec<u8>, ApiError> {
    // The JSON around each text has 29 bytes, or a few more.
    let length = answer.values.iter().map(|(_, text)| text.len() + 32).sum::<usize>();
    let mut out = Vec::with_capacity(length + 512);
    out.push(b'{');
    for (at, value) in values.into_iter().enumerate() {
        let before: &[u8] = if at == 0 { b"\"tagValues\":[" } else { b"," };
        out.extend_from_slice(before);
        write(value, &mut out);
    }
    if out.len() > 1 {
        out.extend_from_slice(b"],");
    }
    let rest = tempopb::SearchTagValuesV2Response {
        tag_values: Vec::new(),
        metrics: Some(metadata_metrics(&answer.stats)),
    };
    let rest = json(
        &table::SEARCH_TAG_VALUES_V2_RESPONSE,
        &rest.encode_to_vec(),
        format,
        &HeldMemory::default(),
    )?
    .body;
    out.extend_from_slice(rest.get(1..).unwrap_or_default());
    Ok(out)
}

/// The reasons why a list of values is incomplete.
pub(super) fn partial_values_reasons(answer: &ValuesAnswer) -> Vec<Reason> {
    let more = answer.is_truncated.then(|| {
        Reason::limit("there are more values than fit in `limit`, tag_values_bytes_max and query.tag_timeout")
    });
    answer.stats.missing.iter().cloned().chain(more).collect()
}

/// Values of an intrinsic that need no lookup: the members of an enumeration, or none for an unbounded field.
pub(crate) fn fixed_values(which: Intrinsic) -> Option<ValueList> {
    use query::value::{SpanKind, Status};
    match which {
        Intrinsic::Status => Some(
            [Status::Error, Status::Ok, Status::Unset]
                .map(Static::Status)
                .into_iter()
                .collect(),
        ),
        Intrinsic::Kind => {
            let mut kinds = SpanKind::ALL;
            kinds.sort_by_key(|kind| kind.word());
            Some(kinds.into_iter().map(Static::Kind).collect())
        }
        Intrinsic::Name
        | Intrinsic::StatusMessage
        | Intrinsic::RootName
        | Intrinsic::RootService
        | Intrinsic::EventName
        | Intrinsic::InstrumentationName
        | Intrinsic::InstrumentationVersion => None,
        _ => Some(ValueList::default()),
    }
}

#[cfg(test)]
mod tests {
    use query::value::Status;

    use super::*;

    #[test]
    fn directly_written_json_equals_the_json_of_the_message() {
        let values = [
            Static::str("é"),
            Static::str("plain"),
            Static::str("\"\\\n\u{1}\u{7f}"),
            Static::str(""),
            Static::str("-7"),
            Static::Int(-7),
            Static::Float(2.0),
            Static::Bool(true),
            Static::Duration(1_500),
            Static::Status(Status::Error),
        ];
        for count in [values.len(), 1, 0] {
            let mut answer = ValuesAnswer {
                values: values[..count].iter().cloned().collect(),
                ..ValuesAnswer::default()
            };
            answer.stats.bytes = 300 * count as u64;
            let messages = [
                (
                    &table::SEARCH_TAG_VALUES_RESPONSE,
                    values_v1_message(&answer).encode_to_vec(),
                ),
                (
                    &table::SEARCH_TAG_VALUES_V2_RESPONSE,
                    values_v2_message(&answer).encode_to_vec(),
                ),
            ];
            let held = HeldMemory::default();
            let expected =
                messages.map(|(table, message)| json(table, &message, ResponseFormat::Json, &held).unwrap().body);
            let written = [values_v1, values_v2].map(|encoder| encoder(&answer, ResponseFormat::Json).unwrap().body);
            let texts = [written, expected].map(|bodies| bodies.map(|body| String::from_utf8(body).unwrap()));
            assert_eq!(texts[0], texts[1]);
        }
    }
}
