//! Encodes a stored trace as Zipkin v2 JSON: the reverse of the mapping in [`super`].
//!
//! Service and span names are in lower case, as Zipkin stores them.

use std::borrow::Cow;
use std::collections::{BTreeMap, HashMap};
use std::net::IpAddr;

use model::tree::{Node, distinct_ids};
use serde::Serialize;
use wire::tempopb::common::v1::KeyValue;

use crate::Result;
use crate::otlp::{SpanKind, Status, span_id_of, trace_id_of};
use crate::stored::{self, PEER_SERVICE, StoredSpan, json_object, span_id_text, trace_id_text};

/// Longer tags are no address, port or flag. A resource's tag is tested for each span, and leading zeros are valid.
const FIELD_BYTES_MAX: usize = 64;

type Tag<'a> = (Cow<'a, str>, Cow<'a, str>);
type Tags<'a> = BTreeMap<Cow<'a, str>, Cow<'a, str>>;

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct JsonSpan<'a> {
    trace_id: String,
    #[serde(skip_serializing_if = "is_default")]
    parent_id: Option<String>,
    id: String,
    #[serde(skip_serializing_if = "is_default")]
    kind: Option<String>,
    #[serde(skip_serializing_if = "is_default")]
    name: String,
    timestamp: u64,
    /// Absent for a span without an end.
    #[serde(skip_serializing_if = "is_default")]
    duration: Option<u64>,
    local_endpoint: Endpoint,
    #[serde(skip_serializing_if = "is_default")]
    remote_endpoint: Endpoint,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    annotations: Vec<Annotation<'a>>,
    #[serde(skip_serializing_if = "is_default")]
    debug: bool,
    #[serde(skip_serializing_if = "is_default")]
    shared: bool,
    #[serde(skip_serializing_if = "is_default")]
    tags: Tags<'a>,
}

#[derive(Default, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
struct Endpoint {
    #[serde(skip_serializing_if = "is_default")]
    service_name: String,
    #[serde(skip_serializing_if = "is_default")]
    ipv4: Option<IpAddr>,
    #[serde(skip_serializing_if = "is_default")]
    ipv6: Option<IpAddr>,
    #[serde(skip_serializing_if = "is_default")]
    port: Option<u16>,
}

#[derive(Serialize)]
struct Annotation<'a> {
    timestamp: u64,
    value: Cow<'a, str>,
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

pub(super) fn to_json(trace: &[u8], bytes_max: usize) -> Result<Vec<u8>> {
    let trace = stored::decode(trace)?;
    let spans = stored::spans(&trace);
    let clients = clients_of_shared_spans(&spans);
    let shared = SharedTags::of(&spans);
    let mut out = Vec::new();
    stored::write_array(
        &mut out,
        spans.iter().map(|span| json_span(span, &clients, &shared)),
        bytes_max,
    )?;
    Ok(out)
}

/// The attributes of resources and scopes as text, by their index. Each is converted once: a span may override a large one,
/// and then the limit on the answer would not bound the work.
#[derive(Default)]
struct SharedTags<'a> {
    resources: HashMap<usize, Tags<'a>>,
    scopes: HashMap<usize, Tags<'a>>,
}

impl<'a> SharedTags<'a> {
    fn of(spans: &[StoredSpan<'a>]) -> Self {
        let mut shared = Self::default();
        for span in spans {
            shared
                .resources
                .entry(span.resource_index)
                .or_insert_with(|| span.resource_attributes().map(tag).collect());
            shared
                .scopes
                .entry(span.scope_index)
                .or_insert_with(|| span.scope_attributes().iter().map(tag).collect());
        }
        shared
    }

    /// The tags of the span's resource, then those of its scope.
    fn of_span(&self, span: &StoredSpan<'_>) -> impl Iterator<Item = Tag<'_>> {
        let tags = self.resources[&span.resource_index]
            .iter()
            .chain(&self.scopes[&span.scope_index]);
        tags.map(|(key, text)| (Cow::Borrowed(&**key), Cow::Borrowed(&**text)))
    }
}

fn tag(attribute: &KeyValue) -> Tag<'_> {
    (Cow::from(&attribute.key), stored::text(attribute))
}

type SpansById<'a> = HashMap<&'a [u8], &'a StoredSpan<'a>>;

/// A lookup by id gives a server span that shares its client's id a derived one (`model::tree`), whereas Lens needs the ids as
/// sent. Finds such server spans by deriving the id again, and maps their derived id to the client's span.
#[expect(clippy::cast_possible_truncation, reason = "the row is one of a pair")]
fn clients_of_shared_spans<'a>(spans: &'a [StoredSpan<'a>]) -> SpansById<'a> {
    let of_kind = |kind| spans.iter().filter(move |candidate| candidate.kind() == kind);
    let clients: SpansById<'a> = of_kind(SpanKind::Client)
        .map(|candidate| (&candidate.span.span_id[..], candidate))
        .collect();
    let shared = of_kind(SpanKind::Server).filter_map(|StoredSpan { span, .. }| {
        let client = clients.get(&span.parent_span_id[..])?;
        let (start, id) = (
            span.start_time_unix_nano,
            u64::from_be_bytes(span_id_of(&span.parent_span_id).0),
        );
        let pair = [SpanKind::Client, SpanKind::Server].map(|kind| Node {
            start,
            id,
            parent: 0,
            row: kind as u32,
        });
        let derived = distinct_ids(trace_id_of(&span.trace_id), pair.into(), |node| node.row as u8);
        (span.span_id == derived.first()?.id.to_be_bytes()).then_some((&span.span_id[..], *client))
    });
    shared.collect()
}

fn json_span<'a>(stored: &'a StoredSpan<'a>, clients: &SpansById<'a>, shared: &'a SharedTags<'_>) -> JsonSpan<'a> {
    let span = stored.span;
    let client = clients.get(&span.span_id[..]).copied();
    let ids = client.unwrap_or(stored);
    let parent = &ids.span.parent_span_id;
    let parent = clients.get(&parent[..]).map_or(parent, |client| &client.span.span_id);
    let mut tags = tags(stored, shared);
    let peer = PEER_SERVICE
        .iter()
        .find_map(|key| tags.remove(*key))
        .unwrap_or_default();
    let annotations = span.events.iter().map(|event| Annotation {
        timestamp: event.time_unix_nano / 1000,
        value: match &event.attributes[..] {
            [] => Cow::from(&event.name),
            all => format!("{}|{}|{}", event.name, json_object(all), event.dropped_attributes_count).into(),
        },
    });
    JsonSpan {
        trace_id: trace_id_text(&span.trace_id),
        parent_id: ids.has_parent().then(|| span_id_text(parent)),
        id: span_id_text(&ids.span.span_id),
        kind: (stored.kind() > SpanKind::Internal).then(|| stored.kind().word().to_uppercase()),
        name: span.name.to_lowercase(),
        timestamp: span.start_time_unix_nano / 1000,
        duration: stored.has_end().then(|| (stored.duration_nanos() / 1000).max(1)),
        local_endpoint: endpoint(
            stored.service,
            take(&mut tags, &["network.local.address", "net.host.ip"]),
            take(&mut tags, &["network.local.port", "net.host.port"]),
        ),
        remote_endpoint: endpoint(
            &peer,
            take(&mut tags, &["network.peer.address", "net.peer.ip"]),
            take(&mut tags, &["network.peer.port", "net.peer.port"]),
        ),
        annotations: annotations.collect(),
        debug: take(&mut tags, &["zipkin.debug"]).unwrap_or(false),
        shared: take(&mut tags, &["zipkin.shared"]).unwrap_or(client.is_some()),
        tags,
    }
}

fn tags<'a>(stored: &StoredSpan<'a>, shared: &'a SharedTags<'_>) -> Tags<'a> {
    let mut tags = Tags::new();
    tags.extend(shared.of_span(stored));
    tags.extend(stored.span.attributes.iter().map(tag));
    // Lens shows a failure for any value of this tag.
    if tags.get("error").is_some_and(|value| value == "false") {
        tags.remove("error");
    }
    let status = match stored.status() {
        (Status::Error, "") => Some(("error", "true")),
        (Status::Error, message) => Some(("error", message)),
        (Status::Ok, _) => Some(("otel.status_code", "OK")),
        (Status::Unset, _) => None,
    };
    let fields = stored
        .scope_tags()
        .into_iter()
        .chain(status)
        .chain([("w3c.tracestate", &*stored.span.trace_state)]);
    tags.extend(
        fields
            .filter(|(_, text)| !text.is_empty())
            .map(|(key, text)| (key.into(), text.into())),
    );
    for (at, link) in stored.span.links.iter().enumerate() {
        let (trace, span) = (trace_id_of(&link.trace_id), span_id_of(&link.span_id));
        let (attributes, dropped) = (json_object(&link.attributes), link.dropped_attributes_count);
        let text = format!("{trace}|{span}|{}|{attributes}|{dropped}", link.trace_state);
        tags.insert(format!("otlp.link.{at}").into(), text.into());
    }
    tags
}

/// Removes and returns the first of these tags that has the wanted type.
fn take<T: std::str::FromStr>(tags: &mut Tags<'_>, keys: &[&str]) -> Option<T> {
    let parsed = |key: &str| tags.get(key).filter(|text| text.len() <= FIELD_BYTES_MAX)?.parse().ok();
    let (key, value) = keys.iter().find_map(|key| Some((*key, parsed(key)?)))?;
    tags.remove(key);
    Some(value)
}

fn endpoint(service: &str, address: Option<IpAddr>, port: Option<u16>) -> Endpoint {
    Endpoint {
        service_name: service.to_lowercase(),
        ipv4: address.filter(IpAddr::is_ipv4),
        ipv6: address.filter(IpAddr::is_ipv6),
        port,
    }
}
