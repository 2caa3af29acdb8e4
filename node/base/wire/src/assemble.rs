//! Assembles one trace from spans that come from several heads and blocks.
//!
//! Each span arrives with its resource and scope. The result is the protobuf `Trace` (equal to OTLP's `TracesData`), grouped
//! by equal resource and equal scope in order of first appearance. Duplicate spans are dropped, which covers retries that
//! arrived too late for the log's own deduplication.
//!
//! A response to a client has every message that Grafana's data source dereferences unchecked: `resource`, `scope` and
//! `status`. Invalid parent and link ids, such as the all-zero ids of some exporters, are removed, because clients would look
//! for their spans. Stored spans stay as they were sent.
//!
//! Invariants: the result has at most the given number of bytes, and is marked as truncated if spans were left out.
//! Duplicates are recognised by their original contents.
//!
//! Out of scope: finding the spans (`search`).

mod shared;

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use model::otlp::span_field;
use model::proto::{self, Entry, Field, Fields, Malformed, varint_len, write_bytes};
use twox_hash::{XxHash3_64, XxHash3_128};

use crate::error::Error;
use crate::frame::Blob;
use crate::json::{self, Dialect};
use crate::tempopb::{PartialStatus, TraceByIdMetrics, table};

pub use shared::{separate_shared_ids, with_separate_ids};

/// A trace under construction.
#[derive(Debug)]
pub struct TraceAssembler {
    purpose: Purpose,
    bytes_max: usize,
    bytes: usize,
    resources: Vec<ResourceGroup>,
    known_resources: BTreeMap<GroupKey, usize>,
    seen_hashes: BTreeSet<u128>,
    span_count: usize,
    duplicate_count: usize,
    truncated: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Purpose {
    /// The trace will be stored, so its spans stay as they were sent.
    Storage,
    /// The trace is returned to clients, which expect every nested message to be present.
    Response,
}

type OwnedBlob = (Option<Vec<u8>>, Vec<u8>);
/// Whether a resource or scope has a message, and the hash of its contents.
type GroupKey = (bool, u128);

/// A resource or scope with its hash. A megabyte of resource may have thousands of small spans, so a caller that hashes
/// it once, and not for each span, does work that is linear in the trace's size.
#[derive(Debug, Clone, Copy)]
pub struct HashedBlob<'a> {
    blob: Blob<'a>,
    hash: u128,
}

impl<'a> HashedBlob<'a> {
    pub fn new(blob: Blob<'a>) -> Self {
        let seed = XxHash3_64::oneshot(blob.schema_url);
        let hash = XxHash3_128::oneshot_with_seed(seed, blob.message.unwrap_or_default());
        Self { blob, hash }
    }

    fn key(&self) -> GroupKey {
        (self.blob.message.is_some(), self.hash)
    }
}

#[derive(Debug)]
struct ResourceGroup {
    blob: OwnedBlob,
    scopes: Vec<ScopeGroup>,
    known_scopes: BTreeMap<GroupKey, usize>,
}

#[derive(Debug)]
struct ScopeGroup {
    blob: OwnedBlob,
    /// `spans` fields, tags included.
    spans: Vec<u8>,
}

/// The result of a [`TraceAssembler`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AssembledTrace {
    /// The `Trace` message; empty when there is no span.
    pub bytes: Vec<u8>,
    pub span_count: usize,
    /// Duplicate spans that were dropped.
    pub duplicate_count: usize,
    /// Whether spans were left out because the trace is too large.
    pub truncated: bool,
}

/// Maximum size of the tag and length prefix of a nested message.
const PREFIX_BYTES_MAX: usize = 6;
/// An empty `status` field of a span.
#[expect(clippy::cast_possible_truncation, reason = "the number is a small constant")]
const UNSET_STATUS: [u8; 2] = [(span_field::STATUS << 3 | 2) as u8, 0];

impl TraceAssembler {
    /// Starts a trace of at most `bytes_max` bytes of protobuf, with its spans as they were sent.
    pub fn new(bytes_max: usize) -> Self {
        Self {
            purpose: Purpose::Storage,
            bytes_max,
            bytes: 0,
            resources: Vec::new(),
            known_resources: BTreeMap::new(),
            seen_hashes: BTreeSet::new(),
            span_count: 0,
            duplicate_count: 0,
            truncated: false,
        }
    }

    /// Starts a client response of at most `bytes_max` bytes of protobuf, with every nested message present.
    pub fn for_answer(bytes_max: usize) -> Self {
        Self {
            purpose: Purpose::Response,
            ..Self::new(bytes_max)
        }
    }

    /// Adds a span. Once a span does not fit, all later spans are dropped too.
    ///
    /// Errors: the span is not protobuf, which ingest would have refused.
    pub fn push(&mut self, resource: Blob<'_>, scope: Blob<'_>, span: &[u8]) -> Result<(), Malformed> {
        self.push_hashed(HashedBlob::new(resource), HashedBlob::new(scope), span)
    }

    /// As [`TraceAssembler::push`]; it reads a resource or scope only when that is new to the trace.
    pub fn push_hashed(
        &mut self,
        mut resource: HashedBlob<'_>,
        mut scope: HashedBlob<'_>,
        span: &[u8],
    ) -> Result<(), Malformed> {
        let Identity {
            hash,
            has_status,
            has_invalid_ids,
        } = identity(resource, scope, span)?;
        if !self.seen_hashes.insert(hash) {
            self.duplicate_count += 1;
            return Ok(());
        }
        let mut missing_status: &[u8] = &[];
        let mut span = Cow::Borrowed(span);
        if self.purpose == Purpose::Response {
            if has_invalid_ids {
                span = Cow::Owned(without_invalid_ids(&span)?);
            }
            resource.blob.message.get_or_insert_default();
            scope.blob.message.get_or_insert_default();
            missing_status = if has_status { &[] } else { &UNSET_STATUS };
        }
        let index = self.known_resources.get(&resource.key()).copied();
        let scope_index = index.and_then(|index| self.resources[index].known_scopes.get(&scope.key()).copied());
        let length = span.len() + missing_status.len();
        let mut cost = 1 + varint_len(length as u64) + length;
        cost += if index.is_none() { group_bytes(resource.blob) } else { 0 };
        cost += if scope_index.is_none() {
            group_bytes(scope.blob)
        } else {
            0
        };
        self.truncated |= self.bytes + cost > self.bytes_max;
        if self.truncated {
            return Ok(());
        }
        self.bytes += cost;
        self.span_count += 1;
        let index = index.unwrap_or_else(|| self.add_resource(resource));
        let group = &mut self.resources[index];
        let scope_index = scope_index.unwrap_or_else(|| group.add_scope(scope));
        let spans = &mut group.scopes[scope_index].spans;
        proto::write_bytes_head(spans, 2, length);
        spans.extend_from_slice(&span);
        spans.extend_from_slice(missing_status);
        Ok(())
    }

    /// The size so far. It overestimates the result by at most a few bytes per group.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Writes the trace. Lengths are computed first, so that the spans are copied only once.
    pub fn finish(self) -> AssembledTrace {
        let mut bytes = Vec::with_capacity(self.bytes);
        for resource in &self.resources {
            let scopes = resource
                .scopes
                .iter()
                .map(|scope| field_bytes(owner_bytes(&scope.blob) + scope.spans.len()));
            proto::write_bytes_head(&mut bytes, 1, owner_bytes(&resource.blob) + scopes.sum::<usize>());
            write_blob(&mut bytes, &resource.blob, |out| {
                for scope in &resource.scopes {
                    proto::write_bytes_head(out, 2, owner_bytes(&scope.blob) + scope.spans.len());
                    write_blob(out, &scope.blob, |out| out.extend_from_slice(&scope.spans));
                }
            });
        }
        AssembledTrace {
            bytes,
            span_count: self.span_count,
            duplicate_count: self.duplicate_count,
            truncated: self.truncated,
        }
    }

    fn add_resource(&mut self, owner: HashedBlob<'_>) -> usize {
        let index = self.resources.len();
        self.known_resources.insert(owner.key(), index);
        self.resources.push(ResourceGroup {
            blob: owned(owner.blob),
            scopes: Vec::new(),
            known_scopes: BTreeMap::new(),
        });
        index
    }
}

impl ResourceGroup {
    fn add_scope(&mut self, owner: HashedBlob<'_>) -> usize {
        let index = self.scopes.len();
        self.known_scopes.insert(owner.key(), index);
        self.scopes.push(ScopeGroup {
            blob: owned(owner.blob),
            spans: Vec::new(),
        });
        index
    }
}

fn owned(blob: Blob<'_>) -> OwnedBlob {
    (blob.message.map(<[u8]>::to_vec), blob.schema_url.to_vec())
}

fn group_bytes(blob: Blob<'_>) -> usize {
    3 * PREFIX_BYTES_MAX + blob.message.map_or(0, <[u8]>::len) + blob.schema_url.len()
}

/// Writes a group: the resource or scope in field 1, then the members, then the schema url in field 3.
fn write_blob(out: &mut Vec<u8>, (message, schema_url): &OwnedBlob, members: impl FnOnce(&mut Vec<u8>)) {
    if let Some(message) = message {
        write_bytes(out, 1, message);
    }
    members(out);
    if !schema_url.is_empty() {
        write_bytes(out, 3, schema_url);
    }
}

/// The bytes that [`write_blob`] adds to the members.
fn owner_bytes((message, schema_url): &OwnedBlob) -> usize {
    let fields = message.iter().chain(Some(schema_url).filter(|url| !url.is_empty()));
    fields.map(|field| field_bytes(field.len())).sum()
}

/// The size of a length-delimited field with a tag of one byte.
fn field_bytes(length: usize) -> usize {
    1 + varint_len(length as u64) + length
}

/// The result of [`identity`] for a span.
struct Identity {
    hash: u128,
    has_status: bool,
    /// Whether its parent's id or one in a link is invalid.
    has_invalid_ids: bool,
}

/// Hashes a span for deduplication: two spans with the same hash count as the same span.
///
/// Trace id, span id, kind and start are part of the content. The order of fields and explicitly encoded zeros are not:
/// a span that was rebuilt from a block's columns equals the original encoding that is still in a head.
fn identity(resource: HashedBlob<'_>, scope: HashedBlob<'_>, span: &[u8]) -> Result<Identity, Malformed> {
    let mut key = Vec::with_capacity(50);
    for (has_message, hash) in [resource.key(), scope.key()] {
        key.push(has_message.into());
        key.extend_from_slice(&hash.to_le_bytes());
    }
    let (mut content, mut has_status, mut has_invalid_ids) = (0u128, false, false);
    let mut fields = Fields::new(span);
    while let Some(entry) = fields.next_field()? {
        has_status |= entry.number == span_field::STATUS;
        has_invalid_ids |= match (entry.number, entry.value) {
            (span_field::PARENT_SPAN_ID, Field::Bytes(id)) => is_invalid_id(id, 8),
            (span_field::LINKS, Field::Bytes(link)) => has_invalid_ids_of_link(link)?,
            _ => false,
        };
        if !is_explicit_zero(entry) {
            content = content.wrapping_add(XxHash3_128::oneshot(entry.raw));
        }
    }
    key.extend_from_slice(&content.to_le_bytes());
    Ok(Identity {
        hash: XxHash3_128::oneshot(&key),
        has_status,
        has_invalid_ids,
    })
}

/// Whether an id is present but invalid: all zeros, or not of the required length.
fn is_invalid_id(id: &[u8], length: usize) -> bool {
    !id.is_empty() && (id.len() != length || id.iter().all(|byte| *byte == 0))
}

/// The span without its invalid parent and link ids.
fn without_invalid_ids(span: &[u8]) -> Result<Vec<u8>, Malformed> {
    let mut out = Vec::with_capacity(span.len());
    let mut fields = Fields::new(span);
    while let Some(entry) = fields.next_field()? {
        match (entry.number, entry.value) {
            (span_field::PARENT_SPAN_ID, Field::Bytes(id)) if is_invalid_id(id, 8) => {}
            (span_field::LINKS, Field::Bytes(link)) => {
                write_bytes(&mut out, span_field::LINKS, &without_invalid_ids_of_link(link)?);
            }
            _ => out.extend_from_slice(entry.raw),
        }
    }
    Ok(out)
}

fn has_invalid_ids_of_link(link: &[u8]) -> Result<bool, Malformed> {
    let mut fields = Fields::new(link);
    while let Some(entry) = fields.next_field()? {
        if is_invalid_id_of_link(entry) {
            return Ok(true);
        }
    }
    Ok(false)
}

fn without_invalid_ids_of_link(link: &[u8]) -> Result<Vec<u8>, Malformed> {
    let mut out = Vec::with_capacity(link.len());
    let mut fields = Fields::new(link);
    while let Some(entry) = fields.next_field()? {
        if !is_invalid_id_of_link(entry) {
            out.extend_from_slice(entry.raw);
        }
    }
    Ok(out)
}

/// Whether a field of a `Link` is an invalid trace id or span id.
fn is_invalid_id_of_link(entry: Entry<'_>) -> bool {
    match (entry.number, entry.value) {
        (1, Field::Bytes(trace_id)) => is_invalid_id(trace_id, 16),
        (2, Field::Bytes(span_id)) => is_invalid_id(span_id, 8),
        _ => false,
    }
}

fn is_explicit_zero(entry: Entry<'_>) -> bool {
    match entry.value {
        Field::Varint(value) | Field::Fixed64(value) => value == 0,
        Field::Fixed32(value) => value == 0,
        // Repeated messages and the status mean something even when empty.
        Field::Bytes(bytes) => bytes.is_empty() && entry.number <= span_field::NAME,
    }
}

/// The JSON of Tempo's v1 trace API: `{"batches":[…]}`.
pub fn trace_v1_json(trace: &[u8]) -> Result<Vec<u8>, Error> {
    let mut out = Vec::with_capacity(trace.len() * 2);
    json::write(&table::TRACE_V1, trace, Dialect::Tempo, &mut out)?;
    Ok(out)
}

/// The response of Tempo's v2 trace API, wrapping an already encoded trace.
#[derive(Debug, Clone)]
pub struct TraceAnswer<'a> {
    /// The `Trace` message; empty when the trace was not found, which is not an error in this API.
    pub trace: &'a [u8],
    pub metrics: TraceByIdMetrics,
    /// Whether everything that may hold spans of the trace was read.
    pub status: PartialStatus,
    /// The reason for a partial status.
    pub message: &'a str,
}

impl TraceAnswer<'_> {
    /// The `TraceByIDResponse` message.
    pub fn to_protobuf(&self) -> Vec<u8> {
        use prost::Message;
        let mut out = Vec::with_capacity(self.trace.len() + self.message.len() + 64);
        write_bytes(&mut out, 1, self.trace);
        write_bytes(&mut out, 2, &self.metrics.encode_to_vec());
        if self.status != PartialStatus::Complete {
            proto::write_varint_field(&mut out, 3, self.status as u64);
        }
        if !self.message.is_empty() {
            write_bytes(&mut out, 4, self.message.as_bytes());
        }
        out
    }

    /// The response as JSON: `{"trace":{"resourceSpans":[…]},"metrics":{…},"status":"PARTIAL","message":"…"}`.
    pub fn to_json(&self) -> Result<Vec<u8>, Error> {
        let mut out = Vec::with_capacity(self.trace.len() * 2);
        json::write(
            &table::TRACE_BY_ID_RESPONSE,
            &self.to_protobuf(),
            Dialect::Tempo,
            &mut out,
        )?;
        Ok(out)
    }
}

#[cfg(test)]
mod tests;
