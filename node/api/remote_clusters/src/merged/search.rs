//! Merges the searches of the clusters as those of several tenants are merged ([`RankedPage`]).
//!
//! A trace on the page may have parts in clusters that did not list it. A second round asks them for their matching spans, and
//! for the start, root and services of their part. So each row describes the whole trace, also where a part lies outside of
//! the time range.

use std::collections::BTreeMap;

use model::TraceId;
use model::times::SPAN_REACH_NANOS;
use query::answer::TraceMatch;
use query::ast::Query;
use query::source::TimeRange;
use search::queries::search::{RankedPage, SearchAnswer as Matches};

use super::SeveralClusters;
use crate::protocol::question;
use crate::sources::Inquiry;
use crate::{Question, Reply};
use backend::api_error::ApiError;
use backend::querier::{HeldMemory, SearchAnswer, SearchQuery};

/// The question of a second round.
#[derive(Clone, Copy, PartialEq)]
enum Lookup {
    MatchingSpans,
    /// The part of a trace, whether or not it matches.
    Part,
}

impl SeveralClusters {
    pub(super) async fn merged_search(&self, SearchQuery { plan, .. }: SearchQuery) -> Result<SearchAnswer, ApiError> {
        let asked = query::parse(plan.text())?;
        let request = plan.request();
        let mut inquiry = self.sources.inquiry(self.search_timeout);
        let stops_within = plan.stops_within().map(|time| time.min(inquiry.time_left()));
        let search_in = |name: &str| question::Search {
            query: asked.for_source(name).to_string(),
            window: Some(request.window.into()),
            limit: u32::try_from(request.limit).unwrap_or(u32::MAX),
            spans_per_spanset: u32::try_from(request.spans_per_spanset).unwrap_or(u32::MAX),
            after: request.after.map(Into::into),
            stops_within_millis: stops_within.map(|time| u32::try_from(time.as_millis()).unwrap_or(u32::MAX)),
            only_traces: Vec::new(),
        };
        let replies = inquiry.ask_all(|name| Question::Search(search_in(name))).await?;
        let sources = Vec::from_iter(replies.iter().map(|(source, _)| *source));
        let mut charges = Vec::new();
        let lists = replies.into_iter().map(|(source, mut reply)| {
            reply.matches.truncate(request.limit);
            labelled(reply, &asked, inquiry.name(source), &mut charges)
        });
        let mut page = RankedPage::of_answers(&plan, lists.collect());

        let mut lookups = Vec::new();
        let mut questions = Vec::new();
        for (list, &source) in sources.iter().enumerate() {
            let traces = page.unlisted(list);
            if traces.is_empty() {
                continue;
            }
            let of_matches = question::Search {
                window: Some(request.window.widened(SPAN_REACH_NANOS).into()),
                after: None,
                stops_within_millis: None,
                only_traces: traces.iter().map(|trace| trace.0.to_vec()).collect(),
                ..search_in(inquiry.name(source))
            };
            let of_part = question::Search {
                query: "{ }".to_owned(),
                spans_per_spanset: 1,
                ..of_matches.clone()
            };
            lookups.push((list, Lookup::Part));
            questions.push((source, Question::Search(of_part)));
            if !plan.follows_links() {
                lookups.push((list, Lookup::MatchingSpans));
                questions.push((source, Question::Search(of_matches)));
            }
        }
        let mut parts = BTreeMap::new();
        // The matches of a cluster come after its parts, and replace them.
        for ((list, lookup), reply) in lookups.into_iter().zip(inquiry.ask(questions).await?) {
            let Some(reply) = reply else { continue };
            let mut found = labelled(reply, &asked, inquiry.name(sources[list]), &mut charges);
            if lookup == Lookup::Part {
                found.traces.iter_mut().for_each(|part| part.spansets.clear());
            }
            // A part outside of the range was on no earlier page, so it must not decide whether its trace is on this one.
            let unranked = found
                .traces
                .extract_if(.., |part| lookup == Lookup::Part || !overlaps(part, request.window));
            parts.extend(unranked.map(|part| ((part.trace_id, list), part)));
            for part in &found.traces {
                parts.remove(&(part.trace_id, list));
            }
            page.add(list, found);
        }
        let mut page = page.finish();
        add_parts(&mut page.traces, parts, request.spans_per_spanset);
        page.traces.sort_by_key(|trace| plan.order().place(trace));
        finish(inquiry, page.traces, page.next)
    }
}

/// `charges` keeps the memory of the matches.
fn labelled(mut reply: Reply, query: &Query, source: &str, charges: &mut Vec<HeldMemory>) -> Matches {
    reply.matches.iter_mut().for_each(|found| found.label(query, source));
    charges.push(reply.held);
    Matches {
        traces: reply.matches,
        ..Matches::default()
    }
}

fn overlaps(part: &TraceMatch, window: TimeRange) -> bool {
    let end_unix_nanos = part.start_unix_nanos.saturating_add(part.duration_nanos);
    part.start_unix_nanos <= window.end_unix_nanos && end_unix_nanos >= window.start_unix_nanos
}

/// Adds the parts that the ranking has not seen, which are listed by trace and cluster.
fn add_parts(traces: &mut [TraceMatch], mut parts: BTreeMap<(TraceId, usize), TraceMatch>, spans_max: usize) {
    for trace in traces {
        let of_trace = (trace.trace_id, 0)..(trace.trace_id, usize::MAX);
        for (_, part) in parts.extract_if(of_trace, |_, _| true) {
            trace.unite(part, spans_max);
        }
    }
}

fn finish(
    inquiry: Inquiry<'_>,
    traces: Vec<TraceMatch>,
    next: Option<query::answer::Place>,
) -> Result<SearchAnswer, ApiError> {
    let (stats, held) = inquiry.finish();
    held.grow(traces.iter().map(TraceMatch::held_bytes).sum())?;
    Ok(SearchAnswer {
        traces,
        next,
        stats,
        held,
    })
}
