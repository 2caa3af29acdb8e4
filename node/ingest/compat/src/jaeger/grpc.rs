//! Jaeger's three gRPC query APIs: `jaeger.api_v2`, `jaeger.api_v3`, and `jaeger.storage.v2`, by which a stock Jaeger 2 uses
//! Vivace as its storage. Their messages have the same field numbers except where the code matches on [`Package`].
//!
//! Each streamed message holds spans of one trace and is never empty. The messages of a trace are consecutive.

use model::TraceId;
use model::proto::{write_bytes, write_varint_field};
use model::versioned::write_message;
use prost::Message as _;
use query::source::TimeRange;
use wire::grpc::frame;
use wire::tempopb::common::v1::KeyValue;

use super::encode::{write_nanos, write_span};
use super::search::{self, Criteria, DEPENDENCIES_LOOKBACK, Operation};
use super::summary::Summary;
use crate::dependencies::{self, Dependency};
use crate::otlp::trace_id_of;
use crate::plan::{FoundTraces, Plan, Search, Selection, invalid, parse_ids, window};
use crate::protobuf::{bytes, for_each, nanos, text, varint};
use crate::{Error, Result, check_size, stored};

/// A streamed message ends with the first span that reaches this size. Clients refuse messages of over 4 MiB by
/// default.
const CHUNK_BYTES: usize = 512 << 10;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Package {
    V2,
    V3,
    Storage,
}

/// Plans the call at `path`. The plan's output is the response body: messages with gRPC's length prefix.
pub fn plan(path: &str, request: &[u8], now_unix_nanos: u64) -> Result<Plan> {
    use Package::{Storage, V2, V3};
    let unknown = Error::Unsupported("this method of Jaeger is not implemented on this port");
    let (package, method) = match path.strip_prefix("/jaeger.").and_then(|path| path.split_once('/')) {
        Some(("api_v2.QueryService", method)) => (V2, method),
        Some(("api_v3.QueryService", method)) => (V3, method),
        Some(("storage.v2.TraceReader" | "storage.v2.DependencyReader" | "storage.v2.Capabilities", method)) => {
            (Storage, method)
        }
        _ => return Err(unknown),
    };
    let search = || read_search(package, bytes(request, 1)?, now_unix_nanos);
    let stream = |found: FoundTraces| Ok(found.traces.concat());
    let one_trace = |found: FoundTraces| Ok(found.or_not_found("trace not found")?.traces.concat());
    let find = |each| search().map(|search| Plan::traces(Selection::Search(search), each, stream));
    let kindless = if package == V3 { "internal" } else { "" };
    Ok(match (package, method) {
        (_, "GetServices") => search::services(|names| frame(&strings(&names))),
        (V2, "GetOperations") => search::operations(&text(request, 1)?, &text(request, 2)?, kindless, |all| {
            let mut names: Vec<_> = all.iter().map(|operation| operation.name.clone()).collect();
            names.dedup();
            frame(&[strings(&names), operations(2, &all)].concat())
        })?,
        (_, "GetOperations") => search::operations(&text(request, 1)?, &text(request, 2)?, kindless, |all| {
            frame(&operations(1, &all))
        })?,
        (_, "GetDependencies") => {
            let end = time(request, 2)?.unwrap_or(now_unix_nanos);
            dependencies::jaeger(window(time(request, 1)?, end, DEPENDENCIES_LOOKBACK)?, links)
        }
        (V2, "GetTrace") => Plan::traces(Selection::Ids(vec![read_id(request)?]), span_chunks, one_trace),
        (V3, "GetTrace") => Plan::traces(
            Selection::Ids(parse_ids([&*text(request, 1)?])?),
            otlp_chunks,
            one_trace,
        ),
        (Storage, "GetTraces") => {
            let mut ids = Vec::new();
            for_each(request, 1, |query| read_id(query).map(|id| ids.push(id)))?;
            Plan::traces(Selection::Ids(ids), otlp_chunks, stream)
        }
        (V2, "FindTraces") => find(span_chunks)?,
        (_, "FindTraces") => find(otlp_chunks)?,
        (V3, "FindTraceSummaries") => find(|trace, _| {
            Summary::of(trace).map(|summary| frame(&summary.to_protobuf(summary.trace_id.to_string().as_bytes())))
        })?,
        (Storage, "FindTraceSummaries") => {
            find(|trace, _| Summary::of(trace).map(|summary| frame(&summary.to_protobuf(&summary.trace_id.0))))?
        }
        (Storage, "FindTraceIDs") => Plan::TraceIds {
            search: search()?,
            encode: Box::new(|found| Ok(trace_ids(&found))),
        },
        (Storage, "GetCapabilities") => Plan::Ready(capabilities()),
        _ => return Err(unknown),
    })
}

fn read_id(message: &[u8]) -> Result<TraceId> {
    let id = bytes(message, 1)?;
    matches!(id.len(), 8 | 16)
        .then(|| trace_id_of(id))
        .ok_or_else(|| invalid("trace_id"))
}

/// A `Timestamp` or `Duration` field, unless it is absent or zero.
fn time(message: &[u8], number: u32) -> Result<Option<u64>> {
    Ok(Some(nanos(bytes(message, number)?)?).filter(|nanos| *nanos != 0))
}

/// Reads `TraceQueryParameters`.
fn read_search(package: Package, query: &[u8], now_unix_nanos: u64) -> Result<Search> {
    if !bytes(query, if package == Package::Storage { 9 } else { 10 })?.is_empty() {
        return Err(Error::malformed("filter is not supported: use attributes"));
    }
    let mut tags = Vec::new();
    for_each(query, 3, |tag| {
        let value = match package {
            Package::Storage => stored::text(&KeyValue::decode(tag).map_err(|_| invalid("attributes"))?).into_owned(),
            Package::V2 | Package::V3 => text(tag, 2)?,
        };
        tags.push((text(tag, 1)?, value));
        Ok(())
    })?;
    let criteria = Criteria {
        service: text(query, 1)?,
        operation: text(query, 2)?,
        tags,
        start: time(query, 4)?,
        end: time(query, 5)?,
        duration_min: time(query, 6)?,
        duration_max: time(query, 7)?,
        limit: Some(varint(query, 8)?.try_into().map_err(|_| invalid("search_depth"))?),
    };
    criteria.search(now_unix_nanos)
}

/// A trace as `SpansResponseChunk` messages.
fn span_chunks(trace: &[u8], bytes_max: usize) -> Result<Vec<u8>> {
    let trace = stored::decode(trace)?;
    let (mut out, mut chunk) = (Vec::new(), Vec::new());
    let mut spans = stored::spans(&trace).into_iter().peekable();
    while let Some(span) = spans.next() {
        write_message(&mut chunk, 1, |out| write_span(out, &span));
        if chunk.len() >= CHUNK_BYTES || spans.peek().is_none() {
            out.extend(frame(&std::mem::take(&mut chunk)));
            check_size(out.len(), bytes_max)?;
        }
    }
    Ok(out)
}

/// A trace as `TracesData` messages. Each message of a large trace repeats the resource and the scope of its spans.
fn otlp_chunks(trace: &[u8], bytes_max: usize) -> Result<Vec<u8>> {
    if trace.len() <= CHUNK_BYTES {
        return Ok(frame(trace));
    }
    let mut out = Vec::new();
    for mut resource in stored::decode(trace)?.resource_spans {
        for mut scope in std::mem::take(&mut resource.scope_spans) {
            let (mut spans, mut size) = (std::mem::take(&mut scope.spans).into_iter().peekable(), 0);
            resource.scope_spans = vec![scope];
            while let Some(span) = spans.next() {
                size += span.encoded_len();
                resource.scope_spans[0].spans.push(span);
                if size >= CHUNK_BYTES || spans.peek().is_none() {
                    let mut chunk = Vec::new();
                    write_bytes(&mut chunk, 1, &resource.encode_to_vec());
                    out.extend(frame(&chunk));
                    check_size(out.len(), bytes_max)?;
                    resource.scope_spans[0].spans.clear();
                    size = 0;
                }
            }
        }
    }
    Ok(out)
}

/// A repeated message field.
fn repeated<T>(number: u32, items: &[T], write: impl Fn(&mut Vec<u8>, &T)) -> Vec<u8> {
    let mut out = Vec::new();
    for item in items {
        write_message(&mut out, number, |out| write(out, item));
    }
    out
}

fn strings(names: &[String]) -> Vec<u8> {
    repeated(1, names, |out, name| out.extend_from_slice(name.as_bytes()))
}

fn operations(number: u32, operations: &[Operation]) -> Vec<u8> {
    repeated(number, operations, |out, operation| {
        write_bytes(out, 1, operation.name.as_bytes());
        write_bytes(out, 2, operation.span_kind.as_bytes());
    })
}

fn links(dependencies: Vec<Dependency>) -> Vec<u8> {
    frame(&repeated(1, &dependencies, |out, link| {
        write_bytes(out, 1, link.parent.as_bytes());
        write_bytes(out, 2, link.child.as_bytes());
        write_varint_field(out, 3, link.call_count);
    }))
}

fn trace_ids(found: &[(TraceId, TimeRange)]) -> Vec<u8> {
    frame(&repeated(1, found, |out, (id, times)| {
        write_bytes(out, 1, &id.0);
        write_nanos(out, 2, times.start_unix_nanos);
        write_nanos(out, 3, times.end_unix_nanos);
    }))
}

/// Declares the capabilities `without_service_name` and `same_span_conjunction`, but not structured filters.
fn capabilities() -> Vec<u8> {
    let mut response = Vec::new();
    write_message(&mut response, 1, |search| {
        write_varint_field(search, 1, 1);
        write_varint_field(search, 2, 1);
    });
    frame(&response)
}
