//! Parent-child links in a trace: one rule for blocks, live spans, query results and everything that draws a tree.
//!
//! The parent of a span is the span of its trace whose id is its parent id. If several have that id, it is the
//! earliest; it is never the span itself. There is one exception: instrumentation for Zipkin, Envoy and Istio gives the
//! client and the server span of a call the same id. Where an id is shared by CLIENT and SERVER spans:
//!
//! ```text
//! sent                              tree
//! CLIENT  id 2, parent 1            1 ── 2 CLIENT ── 2 SERVER ── 3
//! SERVER  id 2, parent 1 or none
//! any     id 3, parent 2
//! ```
//! - each server span is a child of the earliest client span, whatever its own parent id is;
//! - a span with that id as its parent id is a child of a server span. A retried call has several: the parent is the
//!   last one that had started when the child started, or the first if none had.
//!
//! Spans are stored with their original ids. Clients identify spans by id alone, so responses give the server span
//! another id ([`distinct_ids`]).
//!
//! Out of scope: cycles, which the caller must break, and the order of siblings.

use hashbrown::HashSet;
use twox_hash::XxHash3_64;

use crate::TraceId;

/// The index that means "no span".
pub const NONE: u32 = u32::MAX;
/// `SPAN_KIND_SERVER`
const SERVER: u8 = 2;
/// `SPAN_KIND_CLIENT`
const CLIENT: u8 = 3;

/// A span's ids and start, as sent. Ids are big-endian numbers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Node {
    /// Start in nanoseconds since the epoch.
    pub start: u64,
    pub id: u64,
    /// The id of its parent; 0 for none.
    pub parent: u64,
    /// The span's row number, chosen by the caller.
    pub row: u32,
}

impl Node {
    /// The sort key of the spans of a trace, and of the children of a span.
    pub fn order(&self) -> (u64, u64, u32) {
        (self.start, self.id, self.row)
    }
}

/// The client and server spans of one call, which share an id.
#[derive(Debug, Clone, Copy)]
struct Call {
    id: u64,
    /// The earliest client span.
    client: u32,
    /// Start and end of the call's range in [`Linker::servers`].
    servers: (u32, u32),
}

/// Resolves parents one trace at a time, reusing its buffers.
#[derive(Debug, Default)]
pub struct Linker {
    by_id: Vec<(u64, u32)>,
    /// Sorted by id.
    calls: Vec<Call>,
    /// Server spans, grouped by call and ordered by start.
    servers: Vec<u32>,
}

impl Linker {
    /// Writes for each of `spans`, which are sorted by [`Node::order`], the index of its parent among them, or [`NONE`].
    ///
    /// `kind` returns OTLP's `SpanKind`. It is only called where an id occurs twice.
    pub fn link(&mut self, spans: &[Node], kind: impl Fn(&Node) -> u8, parents: &mut Vec<u32>) {
        self.by_id.clear();
        self.by_id.extend((0u32..).zip(spans).map(|(at, span)| (span.id, at)));
        self.by_id.sort_unstable();
        parents.clear();
        parents.extend((0u32..).zip(spans).map(|(at, span)| match span.parent {
            0 => NONE,
            wanted => match self.by_id.get(self.by_id.partition_point(|(id, _)| *id < wanted)) {
                Some((found, parent)) if *found == wanted && *parent != at => *parent,
                _ => NONE,
            },
        }));
        self.find_calls(spans, &kind);
        if !self.calls.is_empty() {
            self.link_calls(spans, &kind, parents);
        }
    }

    /// Whether a server span of the last linked trace shares its id with a client span.
    pub fn has_calls(&self) -> bool {
        !self.calls.is_empty()
    }

    fn find_calls(&mut self, spans: &[Node], kind: &impl Fn(&Node) -> u8) {
        self.calls.clear();
        self.servers.clear();
        if self.by_id.windows(2).all(|pair| pair[0].0 != pair[1].0) {
            return;
        }
        let of_one_id = self.by_id.chunk_by(|a, b| a.0 == b.0);
        // An all-zero id means "no span".
        for same in of_one_id.filter(|same| same.len() > 1 && same[0].0 != 0) {
            let of_kind = |wanted: u8| {
                let places = same.iter().map(|(_, at)| *at);
                places.filter(move |at| kind(&spans[*at as usize]) == wanted)
            };
            let first = self.servers.len() as u32;
            let Some(client) = of_kind(CLIENT).next() else { continue };
            self.servers.extend(of_kind(SERVER));
            let end = self.servers.len() as u32;
            if first < end {
                self.calls.push(Call {
                    id: same[0].0,
                    client,
                    servers: (first, end),
                });
            }
        }
    }

    fn link_calls(&self, spans: &[Node], kind: &impl Fn(&Node) -> u8, parents: &mut [u32]) {
        for ((at, span), parent) in (0u32..).zip(spans).zip(&mut *parents) {
            let Some(call) = self.call(span.parent) else { continue };
            *parent = match span.id == call.id && kind(span) == CLIENT {
                // A client span whose parent id is its own id is not a child of the server span that it called.
                true if at == call.client => NONE,
                true => call.client,
                false => self.server_at(call, spans, span.start),
            };
        }
        for call in &self.calls {
            for server in self.servers_of(call) {
                parents[*server as usize] = call.client;
            }
        }
    }

    fn call(&self, id: u64) -> Option<&Call> {
        let at = self.calls.binary_search_by_key(&id, |call| call.id);
        at.ok().map(|at| &self.calls[at])
    }

    fn servers_of(&self, call: &Call) -> &[u32] {
        &self.servers[call.servers.0 as usize..call.servers.1 as usize]
    }

    fn server_at(&self, call: &Call, spans: &[Node], start: u64) -> u32 {
        let servers = self.servers_of(call);
        let started = servers.partition_point(|at| spans[*at as usize].start <= start);
        servers[started.saturating_sub(1)]
    }
}

/// The substitute ids with which a span is returned to clients.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ShownAs {
    /// [`Node::row`] of the span.
    pub row: u32,
    pub id: u64,
    /// The parent id to show.
    pub parent: u64,
}

/// The spans that need substitute ids so that every span of a trace has a unique id, ascending by row: server spans
/// that share their client span's id, and their children. Usually empty.
///
/// The new id of a span is a hash of its trace, id and start, so that links to it stay valid. Copies of a span get the
/// same id.
pub fn distinct_ids(trace: TraceId, mut spans: Vec<Node>, kind: impl Fn(&Node) -> u8) -> Vec<ShownAs> {
    spans.sort_unstable_by_key(Node::order);
    let (mut linker, mut parents) = (Linker::default(), Vec::new());
    linker.link(&spans, kind, &mut parents);
    if linker.calls.is_empty() {
        return Vec::new();
    }
    let mut new_ids: Vec<(u32, u64)> = Vec::with_capacity(linker.servers.len());
    let mut taken: HashSet<u64> = spans.iter().map(|span| span.id).chain([0]).collect();
    for call in &linker.calls {
        let mut before: Option<(u64, u64)> = None;
        for server in linker.servers_of(call) {
            let start = spans[*server as usize].start;
            let id = match before {
                Some((known, id)) if known == start => id,
                _ => free_id(trace, call.id, start, &mut taken),
            };
            before = Some((start, id));
            new_ids.push((*server, id));
        }
    }
    new_ids.sort_unstable();
    let new_id = |at: u32| {
        let found = new_ids.binary_search_by_key(&at, |(server, _)| *server);
        found.ok().map(|found| new_ids[found].1)
    };
    let mut shown: Vec<ShownAs> = Vec::new();
    for ((at, span), parent) in (0u32..).zip(&spans).zip(&parents) {
        let (own, above) = (new_id(at), new_id(*parent));
        if own.is_some() || above.is_some() {
            shown.push(ShownAs {
                row: span.row,
                id: own.unwrap_or(span.id),
                // A child gets its server span's new id as parent; the server span gets its own original id as parent.
                parent: above.unwrap_or(span.id),
            });
        }
    }
    shown.sort_unstable_by_key(|shown| shown.row);
    shown
}

/// The id with which [`distinct_ids`] shows a server span that shares its client's `id`, unless another span has it.
pub fn substitute_id(trace: TraceId, id: u64, start_unix_nanos: u64) -> u64 {
    let mut bytes = [0; 32];
    bytes[..16].copy_from_slice(&trace.0);
    bytes[16..24].copy_from_slice(&id.to_be_bytes());
    bytes[24..].copy_from_slice(&start_unix_nanos.to_be_bytes());
    XxHash3_64::oneshot(&bytes)
}

/// Finds an unused id and reserves it.
fn free_id(trace: TraceId, id: u64, start: u64, taken: &mut HashSet<u64>) -> u64 {
    let mut new = substitute_id(trace, id, start);
    while !taken.insert(new) {
        new = new.wrapping_add(1);
    }
    new
}

#[cfg(test)]
mod tests;
