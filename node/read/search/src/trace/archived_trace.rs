//! The copy of an archived trace: its format, the part of it that a view shows, and its union with the stored spans. No I/O.
//!
//! A copy is one zstd frame with OTLP's `TracesData`. A copy that was made under a view has that view in a further field.

use std::io::Write as _;

use hashbrown::HashSet;
use model::otlp::{self, members};
use model::proto::{Malformed, write_bytes};
use model::table::read_owner;
use model::{SpanTable, ValueRef};
use query::TraceSelector;
use query::budget::Budget;
use query::view::{FOREIGN_SCOPE, SERVICE_KEY, View, WrittenGrant, owner_keys};

use super::viewed_trace;
use crate::chunk::{TableChunk, corrupt};

/// Field numbers. `ResourceSpans` and `ScopeSpans` both have an owner, their members and a schema URL.
const RESOURCE_SPANS: u32 = 1;
const OWNER: u32 = 1;
const MEMBERS: u32 = 2;
const SCHEMA_URL: u32 = 3;
/// Not OTLP's: one grant of the view, with its filter and its hidden keys.
const GRANT: u32 = 2047;
const FILTER: u32 = 1;
const HIDDEN_KEY: u32 = 2;
/// The first field of a resource's attributes, and the name of a scope.
const FIRST_FIELD: u32 = 1;
const TITLE_CHARS_MAX: usize = 200;

#[derive(Debug)]
pub struct ArchivedCopy {
    /// One trace, as the view has shown it.
    pub spans: SpanTable,
    /// The view of the reader who archived it; empty if that reader saw everything.
    pub grants: Vec<WrittenGrant>,
}

impl ArchivedCopy {
    /// The object, and its size before compression.
    pub fn encode(&self) -> query::Result<(Vec<u8>, u64)> {
        let message = self.message().map_err(damaged)?;
        let compress = || {
            let mut encoder = zstd::stream::Encoder::new(Vec::new(), zstd::DEFAULT_COMPRESSION_LEVEL)?;
            encoder.include_checksum(true)?;
            encoder.write_all(&message)?;
            encoder.finish()
        };
        let object = compress().expect("compression into memory does not fail");
        Ok((object, message.len() as u64))
    }

    fn message(&self) -> Result<Vec<u8>, Malformed> {
        let table = &self.spans;
        let resource_of = |row: &u32| table.resource()[*row as usize];
        let scope_of = |row: &u32| table.scope()[*row as usize];
        let mut rows = Vec::from_iter(0..table.len() as u32);
        rows.sort_by_key(|row| (resource_of(row), scope_of(row)));
        let mut message = Vec::new();
        for of_resource in rows.chunk_by(|row, next| resource_of(row) == resource_of(next)) {
            let mut resource_spans = group_header(table.resources().get(resource_of(&of_resource[0])))?;
            for of_scope in of_resource.chunk_by(|row, next| scope_of(row) == scope_of(next)) {
                let mut scope_spans = group_header(table.scopes().get(scope_of(&of_scope[0])))?;
                for span in table.written_spans(of_scope) {
                    write_bytes(&mut scope_spans, MEMBERS, &span);
                }
                write_bytes(&mut resource_spans, MEMBERS, &scope_spans);
            }
            write_bytes(&mut message, RESOURCE_SPANS, &resource_spans);
        }
        for (filter, hidden) in &self.grants {
            let mut grant = Vec::new();
            write_bytes(&mut grant, FILTER, filter.as_bytes());
            for key in hidden {
                write_bytes(&mut grant, HIDDEN_KEY, key.as_bytes());
            }
            write_bytes(&mut message, GRANT, &grant);
        }
        Ok(message)
    }

    /// `bytes` is the size that [`ArchivedCopy::encode`] has returned.
    ///
    /// Errors: the object is damaged.
    pub fn decode(object: &[u8], bytes: usize) -> query::Result<Self> {
        let message = zstd::bulk::decompress(object, bytes).ok();
        let message = message.filter(|message| message.len() == bytes);
        let message = message.ok_or_else(|| damaged(Malformed::Truncated))?;
        Self::of_message(&message).map_err(damaged)
    }

    fn of_message(message: &[u8]) -> Result<Self, Malformed> {
        let first = |group, number| members(group, number).next().transpose();
        let mut spans = SpanTable::new();
        for of_resource in members(message, RESOURCE_SPANS) {
            let of_resource = of_resource?;
            let url = first(of_resource, SCHEMA_URL)?.unwrap_or_default();
            let resource = spans.intern_resource(first(of_resource, OWNER)?, url);
            for of_scope in members(of_resource, MEMBERS) {
                let of_scope = of_scope?;
                let url = first(of_scope, SCHEMA_URL)?.unwrap_or_default();
                let scope = spans.intern_scope(first(of_scope, OWNER)?, url);
                for span in members(of_scope, MEMBERS) {
                    spans.append(resource, scope, span?)?;
                }
            }
        }
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        let mut grants = Vec::new();
        for grant in members(message, GRANT) {
            let grant = grant?;
            let hidden: Result<Vec<_>, _> = members(grant, HIDDEN_KEY).map(|key| key.map(text)).collect();
            grants.push((text(first(grant, FILTER)?.unwrap_or_default()), hidden?));
        }
        Ok(Self { spans, grants })
    }

    /// The spans that a reader with this view may see.
    pub fn shown_to(self, view: Option<&View>) -> query::Result<SpanTable> {
        let Some(view) = view.filter(|view| view.written() != self.grants) else {
            return Ok(self.spans);
        };
        if self.grants.is_empty() {
            return viewed_trace::apply(view, &self.spans);
        }
        // A filter such as `resource.team = nil` would select a span whose copy only lacks the attribute. For the same reason
        // no filter selects an outline.
        let of_copy = View::new(self.grants)?;
        let mut keys = view.written().iter().flat_map(|(filter, _)| owner_keys(filter));
        if keys.any(|key| of_copy.hides(&key)) {
            return Ok(SpanTable::new());
        }
        viewed_trace::apply_to_rows(view, &self.spans, |row| !is_outline(&self.spans, row))
    }
}

fn damaged(error: Malformed) -> query::Error {
    corrupt("copy of an archived trace", error)
}

/// The fields of `ResourceSpans` or `ScopeSpans` other than the members.
fn group_header(owner: &[u8]) -> Result<Vec<u8>, Malformed> {
    let (message, schema_url) = read_owner(owner)?;
    let mut header = Vec::new();
    if let Some(message) = message {
        write_bytes(&mut header, OWNER, message);
    }
    if !schema_url.is_empty() {
        write_bytes(&mut header, SCHEMA_URL, schema_url);
    }
    Ok(header)
}

fn is_outline(table: &SpanTable, row: usize) -> bool {
    let scope = read_owner(table.scopes().get(table.scope()[row])).ok();
    let mut names = members(scope.and_then(|(scope, _)| scope).unwrap_or_default(), FIRST_FIELD);
    matches!(names.next(), Some(Ok(name)) if name == FOREIGN_SCOPE.as_bytes())
}

/// Whether any selector matches the trace. `budget` has the tenant's rules of classification.
pub fn is_matched(trace: &SpanTable, selectors: &[TraceSelector], budget: &Budget) -> query::Result<bool> {
    let chunk = TableChunk::new(trace);
    for selector in selectors {
        if !selector.select(&chunk, &|_| false, budget)?.is_empty() {
            return Ok(true);
        }
    }
    Ok(false)
}

/// The service and the name of the root, or else of the earliest span. Outlines come last.
pub fn title(trace: &SpanTable) -> (String, String) {
    let rank = |row: &usize| {
        let has_parent = trace.parent_span_id()[*row] != [0; 8];
        (is_outline(trace, *row), has_parent, trace.start_unix_nanos()[*row])
    };
    let Some(row) = (0..trace.len()).min_by_key(rank) else {
        return Default::default();
    };
    let resource = read_owner(trace.resources().get(trace.resource()[row])).ok();
    let attributes = otlp::attributes(
        resource.and_then(|(message, _)| message).unwrap_or_default(),
        FIRST_FIELD,
    );
    let value = attributes.flatten().find(|(key, _)| *key == SERVICE_KEY.as_bytes());
    let cut = |text: &[u8]| String::from_utf8_lossy(text).chars().take(TITLE_CHARS_MAX).collect();
    let service = match value.map(|(_, value)| ValueRef::from_any_value(value)) {
        Some(Ok(ValueRef::String(service))) => cut(service),
        _ => String::new(),
    };
    (service, cut(trace.parts(row as u32).name))
}

/// Each span of several tables of one trace once: from the first table that has it, and as an outline only if none has more.
pub fn union(tables: &[SpanTable]) -> query::Result<SpanTable> {
    let mut all = SpanTable::new();
    let mut known = HashSet::new();
    for are_outlines in [false, true] {
        for table in tables {
            // A client and a server may share an id.
            let key = |row: usize| (table.span_id()[row], table.kind()[row], table.start_unix_nanos()[row]);
            let is_new = |row: &usize| is_outline(table, *row) == are_outlines && !known.contains(&key(*row));
            let rows = Vec::from_iter((0..table.len()).filter(is_new));
            known.extend(rows.iter().map(|row| key(*row)));
            append_rows(table, &rows, &mut all).map_err(damaged)?;
        }
    }
    Ok(all)
}

fn append_rows(from: &SpanTable, rows: &[usize], to: &mut SpanTable) -> Result<(), Malformed> {
    let mut owners = model::table::OwnerIds::default();
    let mut span = Vec::new();
    for row in rows.iter().copied() {
        let (resource, scope) = (from.resource()[row], from.scope()[row]);
        let resource = owners.resource(resource, from.resources().get(resource), to)?;
        let scope = owners.scope(scope, from.scopes().get(scope), to)?;
        span.clear();
        from.write_span(row as u32, &mut span);
        to.append(resource, scope, &span)?;
    }
    Ok(())
}
