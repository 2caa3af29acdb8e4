//! Finds every trace of one service and hour through searches that have a limit and no paging.
//!
//! [`super::page`] lists the ways in which sources cut a result. A window is finished only by a result that shows none of
//! them; a window that no search can finish is reported.

use std::collections::{BTreeSet, HashMap, HashSet};

use anyhow::Result;
use model::TraceId;

use super::Protocol;
use super::client::Client;
use super::page::{CASSANDRA_SPANS_MAX, ELASTICSEARCH_SPANS_MAX, Page};
use crate::import::{SEEN_MAX, TenantImport};
use crate::window::{MILLI, Window};

/// A source may lower the limit without saying so, but not below Tempo's and Jaeger's default.
const SILENT_LIMIT_MIN: usize = 20;
/// The limit is raised up to this, Elasticsearch's default maximum, to get past the index rows of large traces.
const RAISED_LIMIT_MAX: u32 = 10_000;

pub(super) struct Searcher<'a, 'b> {
    pub(super) client: Client,
    pub(super) protocol: Protocol,
    /// Traces per search.
    pub(super) limit: u32,
    pub(super) sink: &'a mut TenantImport<'b>,
    /// The traces sent in this hour, each with the number of its spans.
    pub(super) seen: HashMap<TraceId, usize>,
    /// The services of all spans found.
    pub(super) services: BTreeSet<String>,
}

/// A window that is still to be searched.
struct Search {
    window: Window,
    limit: u32,
    /// The traces of the result whose rest this search looks for.
    previous: HashSet<TraceId>,
}

impl Search {
    fn new(window: Window, limit: u32) -> Self {
        let previous = HashSet::new();
        Self {
            window,
            limit,
            previous,
        }
    }
}

impl Searcher<'_, '_> {
    /// Returns whether any trace was found.
    pub(super) async fn import(&mut self, service: Option<&str>, hour: Window) -> Result<bool> {
        let (mut searches, mut has_found) = (vec![Search::new(hour, self.limit)], false);
        let mut raised_in_vain = None;
        while let Some(search) = searches.pop() {
            let (window, limit) = (search.window, search.limit);
            let page = self.client.search(service, window, limit).await?;
            has_found |= page.len() > 0;
            let is_full = page.len() >= limit.min(self.limit) as usize;
            let spans = if self.protocol == Protocol::Zipkin {
                page.spans()
            } else {
                0
            };
            if spans == ELASTICSEARCH_SPANS_MAX && !(is_full && window.halves().is_some()) {
                self.import_by_first_span(service, window, &page).await?;
                continue;
            }
            let is_truncated = (CASSANDRA_SPANS_MAX / 10 * 9..=CASSANDRA_SPANS_MAX).contains(&spans);
            // Raising the limit for the index and lowering it for the spans must not alternate for ever.
            let is_stuck =
                is_truncated && !search.previous.is_empty() && raised_in_vain.replace(window) == Some(window);
            if is_truncated && page.len() > 2 && !is_stuck {
                searches.push(Search::new(window, page.len().div_ceil(2) as u32));
                continue;
            }
            if spans == CASSANDRA_SPANS_MAX {
                self.report(
                    service,
                    window,
                    "Zipkin returns only 100,000 spans of its largest traces",
                )?;
            }
            if spans != ELASTICSEARCH_SPANS_MAX {
                self.push(service, window, &page).await?;
            }
            if !is_full {
                searches.extend(self.rest(service, &search, &page)?);
            } else if let Some(halves) = window.halves() {
                searches.extend(halves.map(|half| Search::new(half, limit.min(self.limit))));
            } else {
                // Continuing could cost one search for every millisecond of the hour.
                let rest = Window {
                    end: window.end,
                    ..hour
                };
                let problem = format!("{} traces or more in one millisecond; raise --limit", page.len());
                self.report(service, rest, &problem)?;
                break;
            }
        }
        Ok(has_found)
    }

    /// The search for the traces that a result below the limit may still lack. It has an earlier end or a higher limit, so
    /// that the searches end.
    fn rest(&mut self, service: Option<&str>, search: &Search, page: &Page) -> Result<Option<Search>> {
        let previous: HashSet<TraceId> = page.traces.iter().map(|trace| trace.id).collect();
        let has_new = !previous.is_subset(&search.previous);
        let fills_index = page.fills_index(search.limit);
        let may_be_truncated = fills_index || (has_new && page.len() >= SILENT_LIMIT_MIN);
        let Some(unread) = may_be_truncated.then(|| page.unread(search.limit)).flatten() else {
            return Ok(None);
        };
        let tick = self.protocol.tick();
        let mut window = Window {
            end: search.window.end.min((unread / tick + 1) * tick),
            ..search.window
        };
        let limit = match has_new && window != search.window {
            true => search.limit.min(self.limit),
            false => search.limit.saturating_mul(4).min(RAISED_LIMIT_MAX).max(search.limit),
        };
        if (window, limit) == (search.window, search.limit) {
            window.end = window.end.saturating_sub(tick);
            // So many spans of one instant are no rows of Jaeger's index, which has at most ten for a microsecond.
            if fills_index && self.protocol == Protocol::Zipkin {
                let last = Window {
                    start: window.end,
                    ..search.window
                };
                let problem = format!("{limit} spans or more in one millisecond, which may hide others");
                self.report(service, last, &problem)?;
            }
        }
        Ok((window.start < window.end).then_some(Search {
            window,
            limit,
            previous,
        }))
    }

    /// Pages through a window that Zipkin on Elasticsearch has cut, with limits so low that all spans fit. Halving would
    /// not separate large traces that overlap.
    async fn import_by_first_span(&mut self, service: Option<&str>, whole: Window, cut: &Page) -> Result<()> {
        let (mut window, mut limit, mut skip) = (whole, cut.len().div_ceil(2) as u32, MILLI);
        while window.start < window.end {
            let page = self.client.search(service, window, limit).await?;
            let is_truncated = page.spans() == ELASTICSEARCH_SPANS_MAX;
            if is_truncated && limit > 1 {
                limit = limit.min(page.len() as u32).div_ceil(2);
                continue;
            }
            let last = Window {
                start: window.start.max((window.end - 1) / MILLI * MILLI),
                ..window
            };
            if is_truncated && let Some(trace) = page.traces.first().filter(|trace| !self.seen.contains_key(&trace.id))
            {
                let problem = format!(
                    "Zipkin returns only 10,000 spans of trace {}, which may hide others",
                    trace.id
                );
                self.report(service, window, &problem)?;
            }
            self.push(service, window, &page).await?;
            if page.len() < limit as usize {
                break;
            }
            match page.oldest().filter(|oldest| *oldest < last.start) {
                Some(oldest) => (window.end, skip) = ((oldest / MILLI + 1) * MILLI, MILLI),
                // The trace's older spans are among those that Zipkin does not return.
                None if is_truncated => (window.end, skip) = (window.end.saturating_sub(skip), skip * 2),
                None => {
                    self.import_ties(service, window, last, limit).await?;
                    window.end = last.start;
                }
            }
            let fitting = page.len() * (ELASTICSEARCH_SPANS_MAX / 5 * 4) / page.spans().max(1);
            limit = fitting.clamp(1, self.limit.min(4 * limit) as usize) as u32;
        }
        // Another backend may have had exactly as many spans, and another order.
        self.push(service, whole, cut).await
    }

    /// Imports the traces that begin in `last`, the last millisecond of `window`; `sent` of them have been sent.
    async fn import_ties(&mut self, service: Option<&str>, window: Window, last: Window, mut sent: u32) -> Result<()> {
        let mut step = 1;
        loop {
            let limit = sent + step;
            let page = self.client.search(service, window, limit).await?;
            let (is_truncated, is_full) = (page.spans() == ELASTICSEARCH_SPANS_MAX, page.len() >= limit as usize);
            let has_older = page.oldest().is_some_and(|oldest| oldest < last.start);
            if is_truncated && step > 1 {
                step /= 2;
                continue;
            }
            // The next trace begins earlier, so it is the only one that was not sent.
            if is_truncated && is_full && has_older {
                return Ok(());
            }
            self.push(service, window, &page).await?;
            if is_truncated {
                return self.report(
                    service,
                    last,
                    "Zipkin returns only 10,000 spans of the traces that begin together",
                );
            } else if has_older || !is_full {
                return Ok(());
            }
            (sent, step) = (limit, step * 2);
        }
    }

    /// Sends the traces that are new, or have more spans than when they were sent.
    async fn push(&mut self, service: Option<&str>, window: Window, page: &Page) -> Result<()> {
        if self.seen.len() >= SEEN_MAX {
            self.seen.clear();
        }
        for trace in &page.traces {
            match self.seen.get(&trace.id) {
                None => self.sink.push(&trace.message).await?,
                Some(sent) if *sent < trace.spans => self.sink.push_spans(&trace.message).await?,
                Some(_) => continue,
            }
            self.seen.insert(trace.id, trace.spans);
        }
        self.services.extend(page.services.iter().cloned());
        if page.skipped > 0 {
            self.report(service, window, &format!("{} invalid spans are left out", page.skipped))?;
        }
        for error in &page.errors {
            self.sink
                .report(&format!("a trace of {} from {window}: {error}", name(service)))?;
        }
        Ok(())
    }

    fn report(&mut self, service: Option<&str>, window: Window, problem: &str) -> Result<()> {
        self.sink.report(&format!("{} from {window}: {problem}", name(service)))
    }
}

fn name(service: Option<&str>) -> String {
    service.map_or("any service".to_owned(), |service| format!("{service:?}"))
}
