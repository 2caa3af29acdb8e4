//! Joins the spans that the clusters have of one trace, and gives each resource the name of its cluster.
//!
//! Invariant: a span that several clusters store appears once, from the first of them. Spans of different owners never count as
//! copies of each other, and the parts of a span are not folded across clusters.

use std::collections::HashMap;
use std::sync::Arc;

use bytes::Bytes;
use model::Value;
use model::otlp::edit::{Edit, edit_fields};
use model::otlp::{self, members};
use model::ownership::{OUTLINE_SCOPE, Ownership};
use model::proto::{Malformed, write_bytes};
use query::source_label::SOURCE_KEY;
use query::view::SERVICE_KEY;
use wire::assemble::{AssembledTrace, HashedBlob, TraceAssembler, with_separate_ids};
use wire::frame::Blob;

use super::SeveralClusters;
use crate::protocol::question::{self, TRACE_SOURCES, level_count, number_of};
use crate::sources::off_runtime;
use crate::{Question, Reply};
use backend::api_error::{ApiError, Kind};
use backend::querier::{TraceAnswer, TraceQuery};

/// The memory of an entry in the map of copies, and of the assembler's hash of a span.
const SPAN_BYTES: usize = 160;

impl SeveralClusters {
    pub(super) async fn joined_trace(&self, query: TraceQuery) -> Result<TraceAnswer, ApiError> {
        let filter = query.pick.as_ref().map(|pick| query::parse(pick.text())).transpose()?;
        let levels = query.pick.as_ref().map(query::SpanPick::levels);
        let question_for = |name: &str| {
            Question::Trace(question::Trace {
                id: query.trace_id.0.to_vec(),
                window: query.window.map(Into::into),
                sources: number_of(&TRACE_SOURCES, &query.sources),
                bytes_max: query.bytes_max,
                filter: filter.as_ref().map(|filter| filter.for_source(name).to_string()),
                levels_above: levels.and_then(|(above, _)| level_count(above)),
                levels_below: levels.and_then(|(_, below)| level_count(below)),
            })
        };
        let mut inquiry = self.sources.inquiry(self.trace_timeout);
        let replies = inquiry.ask_all(question_for).await?;
        let (stats, held) = inquiry.finish();
        let mut answer = TraceAnswer {
            is_truncated: replies.iter().any(|(_, reply)| reply.is_truncated),
            is_picked: replies.iter().any(|(_, reply)| reply.is_picked),
            stats,
            held,
            ..TraceAnswer::default()
        };
        let joining = move |replies: Vec<(Arc<str>, Reply)>| {
            let spans: usize = replies.iter().map(|(_, reply)| otlp::spans(&reply.trace).count()).sum();
            let bytes: usize = replies.iter().map(|(_, reply)| reply.trace.len()).sum();
            let _joining = answer.held.reserve(2 * bytes + SPAN_BYTES * spans)?;
            // A cluster may return a little more than the limit, which it applies to stored bytes.
            let largest = replies.iter().map(|(_, reply)| reply.trace.len()).max().unwrap_or(0);
            let bytes_max = usize::try_from(query.bytes_max).unwrap_or(usize::MAX).max(2 * largest);
            let joined = join(&replies, bytes_max)
                .map_err(|error| ApiError::new(Kind::Internal, format!("cannot join the trace: {error}")))?;
            answer.is_truncated |= joined.truncated;
            answer.held.grow(joined.bytes.len())?;
            answer.trace = Bytes::from(joined.bytes);
            Ok(answer)
        };
        off_runtime(replies, &self.sources, joining).await
    }
}

/// A span's id, kind and start.
type SpanKey<'a> = (&'a [u8], u64, u64);

/// The first span with some [`SpanKey`].
struct FirstCopy<'a> {
    source: &'a str,
    resource: &'a [u8],
}

fn join(replies: &[(Arc<str>, Reply)], bytes_max: usize) -> Result<AssembledTrace, Malformed> {
    let mut assembler = TraceAssembler::for_answer(bytes_max);
    let mut copies = HashMap::new();
    // Outlines come last, because another cluster may show the same span in full.
    for wants_outlines in [false, true] {
        for (source, reply) in replies {
            for group in members(&reply.trace, 1) {
                add_group(group?, source, wants_outlines, &mut copies, &mut assembler)?;
            }
        }
    }
    let mut joined = assembler.finish();
    if let Some(separate) = with_separate_ids(&joined.bytes)? {
        joined.bytes = separate;
    }
    Ok(joined)
}

/// Adds either the outlines or the other spans of a `ResourceSpans` message.
fn add_group<'a>(
    group: &'a [u8],
    source: &'a str,
    wants_outlines: bool,
    copies: &mut HashMap<SpanKey<'a>, FirstCopy<'a>>,
    assembler: &mut TraceAssembler,
) -> Result<(), Malformed> {
    let stored = owner_of(group)?;
    let resource = stored.message.unwrap_or_default();
    let labelled = with_source(resource, source)?;
    let labelled = HashedBlob::new(Blob {
        message: Some(&labelled),
        ..stored
    });
    for scope_spans in members(group, 2) {
        let scope_spans = scope_spans?;
        let scope = owner_of(scope_spans)?;
        let scope_name = members(scope.message.unwrap_or_default(), 1).last().transpose()?;
        if (scope_name == Some(OUTLINE_SCOPE.as_bytes())) != wants_outlines {
            continue;
        }
        let scope = HashedBlob::new(scope);
        for span in members(scope_spans, 2) {
            let span = span?;
            let fields = otlp::read_span(span, |_| Ok::<_, Malformed>(()))?;
            let key = (fields.span_id, fields.kind, fields.start_unix_nanos);
            let first = copies.entry(key).or_insert(FirstCopy { source, resource });
            let is_copy = first.source != source
                && service_of(first.resource) == service_of(resource)
                && (wants_outlines || Ownership::of(resource, first.resource) == Ownership::Same);
            if !is_copy {
                assembler.push_hashed(labelled, scope, span)?;
            }
        }
    }
    Ok(())
}

/// The resource of a `ResourceSpans` message, or the scope of a `ScopeSpans` message.
fn owner_of(group: &[u8]) -> Result<Blob<'_>, Malformed> {
    Ok(Blob {
        message: members(group, 1).last().transpose()?,
        schema_url: members(group, 3).last().transpose()?.unwrap_or_default(),
    })
}

fn service_of(resource: &[u8]) -> Option<&[u8]> {
    let mut attributes = otlp::attributes(resource, 1).flatten();
    attributes.find_map(|(key, value)| (key == SERVICE_KEY.as_bytes()).then_some(value))
}

/// Replaces any source that the sender has claimed.
fn with_source(resource: &[u8], source: &str) -> Result<Vec<u8>, Malformed> {
    let edited = edit_fields(resource, |field| {
        let is_source = field.number == 1 && otlp::read_key_value(field.bytes()?)?.key == SOURCE_KEY.as_bytes();
        Ok(if is_source { Edit::Remove } else { Edit::Keep })
    })?;
    let mut labelled = edited.unwrap_or_else(|| resource.to_vec());
    let label = model::value::key_value(SOURCE_KEY.as_bytes(), &Value::String(source.to_owned()));
    write_bytes(&mut labelled, 1, &label);
    Ok(labelled)
}
