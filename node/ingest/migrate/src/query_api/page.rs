//! The result of one search, and what it proves about the traces that the source left out. Pure.
//!
//! Neither API says that a result is cut. The storage backends cut in these ways:
//!
//! | backend | a search | sign of a cut |
//! |---|---|---|
//! | all | returns at most `limit` traces | as many traces as the limit |
//! | Cassandra | reads a multiple of `limit` index rows, one for each span of the service, newest first | none: [`Page::unread`] |
//! | Zipkin on Elasticsearch | takes the traces whose first matching span is newest, then any 10,000 of their spans | that many spans |
//! | Zipkin on Cassandra | reads 100,000 spans of the traces found, then filters traces | nearly that many spans |

use std::collections::BTreeSet;

use anyhow::Result;
use model::proto::Fields;
use model::{TraceId, otlp};

use crate::import::{spans, trace_id};
use crate::window::Window;

pub(super) const ELASTICSEARCH_SPANS_MAX: usize = 10_000;
pub(super) const CASSANDRA_SPANS_MAX: usize = 100_000;

#[derive(Default)]
pub(super) struct Page {
    pub(super) traces: Vec<Trace>,
    /// The traces that cannot be converted.
    pub(super) errors: Vec<anyhow::Error>,
    /// The invalid spans that were left out of `traces`.
    pub(super) skipped: u64,
    pub(super) services: BTreeSet<String>,
}

pub(super) struct Trace {
    pub(super) id: TraceId,
    /// OTLP `TracesData`.
    pub(super) message: Vec<u8>,
    pub(super) spans: usize,
    /// The start of each span that matches the search's service and window.
    matches: Vec<u64>,
}

impl Page {
    pub(super) fn new(traces: impl Iterator<Item = Result<Vec<u8>>>, service: Option<&str>, window: Window) -> Self {
        let mut page = Self::default();
        for trace in traces {
            match trace {
                Ok(message) => page.add(message, service, window),
                Err(error) => page.errors.push(error),
            }
        }
        page
    }

    fn add(&mut self, message: Vec<u8>, service: Option<&str>, window: Window) {
        let (mut resources, mut count, mut matches) = (Fields::new(&message), 0, Vec::new());
        while let Ok(Some(resource)) = resources.next_field() {
            let name = resource.bytes().ok().and_then(service_name).unwrap_or_default();
            // Zipkin's names are in lower case.
            let is_searched = service.is_none_or(|service| service.to_lowercase() == name.to_lowercase());
            for start in spans(resource.raw).map(|span| span.start_unix_nanos) {
                count += 1;
                matches.extend((is_searched && (window.start..window.end).contains(&start)).then_some(start));
            }
            if !name.is_empty() && !self.services.contains(name) {
                self.services.insert(name.to_owned());
            }
        }
        self.traces.push(Trace {
            id: trace_id(&message).unwrap_or_default(),
            spans: count,
            message,
            matches,
        });
    }

    pub(super) fn len(&self) -> usize {
        self.traces.len() + self.errors.len()
    }

    pub(super) fn spans(&self) -> usize {
        self.traces.iter().map(|trace| trace.spans).sum()
    }

    /// The start of the oldest matching span.
    pub(super) fn oldest(&self) -> Option<u64> {
        self.traces.iter().flat_map(|trace| &trace.matches).min().copied()
    }

    /// Whether the source may have used up `limit` or more index rows on these traces.
    pub(super) fn fills_index(&self, limit: u32) -> bool {
        self.traces.iter().map(|trace| trace.matches.len()).sum::<usize>() >= limit as usize
    }

    /// For a source that reads its index newest first: the time up to which, inclusively, rows may be unread.
    ///
    /// The oldest span returned is no such bound, because a long trace has spans below the rows that were read. The
    /// source did read each trace's newest row, and at least `limit` rows.
    pub(super) fn unread(&self, limit: u32) -> Option<u64> {
        let newest_rows = self.traces.iter().filter_map(|trace| trace.matches.iter().max());
        let mut rows: Vec<&u64> = self.traces.iter().flat_map(|trace| &trace.matches).collect();
        let at = rows.len().checked_sub(limit as usize);
        let last_read = at.map(|at| *rows.select_nth_unstable(at).1);
        newest_rows.chain(last_read).min().copied()
    }
}

fn service_name(resource_spans: &[u8]) -> Option<&str> {
    let resource = first_field(resource_spans)?;
    let (_, value) = otlp::attributes(resource, 1)
        .map_while(Result::ok)
        .find(|(key, _)| *key == b"service.name")?;
    str::from_utf8(first_field(value)?).ok()
}

/// Field 1, which is the resource of `ResourceSpans` and the string of `AnyValue`.
fn first_field(message: &[u8]) -> Option<&[u8]> {
    let mut fields = Fields::new(message);
    let field = std::iter::from_fn(|| fields.next_field().ok()?).find(|field| field.number == 1)?;
    field.bytes().ok()
}
