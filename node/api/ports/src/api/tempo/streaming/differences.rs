//! Incremental messages of a streaming query: the results that are new since the last message.
//!
//! Each [`Difference`] tracks the results already sent, which are never retracted: searches and series preview only
//! final results ([`backend::querier::Querier`]), and lists of names and values only grow.

use std::collections::HashSet;

use http::HeaderMap;
use model::{Scope, TraceId};
use prost::Message;
use query::metrics::Intervals;
use wire::tempopb;

use super::PIECE_BYTES;
use crate::api::answer::{self, Ids, series};
use backend::querier::{HeldMemory, MetricsAnswer, SearchAnswer, TagsAnswer, ValuesAnswer};

/// A result that is streamed.
pub(super) trait Streamed {
    /// The charge for the result's messages, which outlive it. Lists of names and values have small bounds of their own.
    fn charge_messages(&self) -> query::Result<HeldMemory> {
        Ok(HeldMemory::default())
    }
}

impl Streamed for SearchAnswer {
    fn charge_messages(&self) -> query::Result<HeldMemory> {
        self.held.successor(answer::search_message_bytes(&self.traces))
    }
}

impl Streamed for MetricsAnswer {
    fn charge_messages(&self) -> query::Result<HeldMemory> {
        self.held.successor(series::message_bytes(&self.series))
    }
}

impl Streamed for TagsAnswer {}

impl Streamed for ValuesAnswer {}

/// Turns previews and the final result into messages.
pub(super) trait Difference<A> {
    type Message;
    /// The messages for a preview.
    fn next(&mut self, so_far: A) -> Vec<Self::Message>;
    /// The messages for the final result.
    fn last(&mut self, answer: A) -> Vec<Self::Message> {
        self.next(answer)
    }
    /// The trailers: the headers that the same result has over HTTP.
    fn trailers(&self, answer: &A) -> HeaderMap;
}

/// Splits a list into pieces of about [`PIECE_BYTES`]. There is at least one piece, which may be empty.
fn pieces<T: Message>(items: Vec<T>) -> Vec<Vec<T>> {
    let mut pieces = vec![Vec::new()];
    let mut bytes = 0;
    for item in items {
        let length = item.encoded_len();
        if bytes > 0 && bytes + length > PIECE_BYTES {
            pieces.push(Vec::new());
            bytes = 0;
        }
        bytes += length;
        if let Some(piece) = pieces.last_mut() {
            piece.push(item);
        }
    }
    pieces
}

/// Traces of a search, with those already sent. A running trace that is found last may rank before them.
pub(super) struct Traces {
    ids: Ids,
    sent: HashSet<TraceId>,
}

impl Traces {
    pub(super) fn new(ids: Ids) -> Self {
        Self {
            ids,
            sent: HashSet::new(),
        }
    }
}

impl Difference<SearchAnswer> for Traces {
    type Message = tempopb::SearchResponse;

    fn next(&mut self, mut so_far: SearchAnswer) -> Vec<Self::Message> {
        so_far.traces.retain(|trace| self.sent.insert(trace.trace_id));
        let message = |traces| tempopb::SearchResponse {
            traces,
            metrics: Some(answer::search_metrics(&so_far.stats)),
        };
        let mut traces = answer::trace_messages(&so_far.traces, self.ids);
        answer::columns::unify_types(&mut traces);
        pieces(traces).into_iter().map(message).collect()
    }

    fn trailers(&self, answer: &SearchAnswer) -> HeaderMap {
        let mut trailers = answer::partial(&answer.stats.missing);
        trailers.extend(answer::cursor(answer));
        trailers
    }
}

/// Samples of series. Samples become final from the newest to the oldest. The last message repeats all samples, because
/// a series that is found late has samples in intervals that were already sent.
pub(super) struct RangeSeries {
    intervals: Intervals,
    series_max: u32,
    /// Samples from this time on were sent.
    sent_from: u64,
}

impl RangeSeries {
    pub(super) fn new(intervals: Intervals, series_max: u32) -> Self {
        Self {
            intervals,
            series_max,
            sent_from: u64::MAX,
        }
    }
}

fn range_pieces(answer: &MetricsAnswer, series_max: u32) -> Vec<tempopb::QueryRangeResponse> {
    let (status, message) = series::completeness(answer, series_max);
    let pieces = pieces(answer.series.iter().map(series::time_series).collect());
    let last = pieces.len() - 1;
    let piece = |(at, series): (usize, Vec<tempopb::TimeSeries>)| tempopb::QueryRangeResponse {
        series,
        metrics: Some(answer::search_metrics(&answer.stats)),
        status: if at == last { status } else { 0 },
        message: if at == last { message.clone() } else { String::new() },
        step: answer.step_nanos,
    };
    pieces.into_iter().enumerate().map(piece).collect()
}

impl Difference<MetricsAnswer> for RangeSeries {
    type Message = tempopb::QueryRangeResponse;

    fn next(&mut self, mut so_far: MetricsAnswer) -> Vec<Self::Message> {
        let (step, unfinished_to) = (self.intervals.step_nanos(), so_far.unfinished_to.unwrap_or(0));
        let is_final = |at: u64| at.saturating_sub(step) >= unfinished_to;
        let sent_from = self.sent_from;
        for series in &mut so_far.series {
            series.samples.retain(|(at, _)| is_final(*at) && *at < sent_from);
            let sample_time = |at: u64| self.intervals.index(at).map(|i| self.intervals.timestamp_unix_nanos(i));
            series
                .exemplars
                .retain(|exemplar| sample_time(exemplar.unix_nanos).is_some_and(|at| is_final(at) && at < sent_from));
        }
        so_far.series.retain(|series| !series.samples.is_empty());
        let sent = so_far.series.iter().filter_map(|series| series.samples.first());
        self.sent_from = sent.map(|(at, _)| *at).min().unwrap_or(sent_from).min(sent_from);
        range_pieces(&so_far, self.series_max)
    }

    fn last(&mut self, answer: MetricsAnswer) -> Vec<Self::Message> {
        range_pieces(&answer, self.series_max)
    }

    fn trailers(&self, answer: &MetricsAnswer) -> HeaderMap {
        answer::partial(&answer.stats.missing)
    }
}

/// An instant query: previews carry only progress, and the final messages each series' one sample.
pub(super) struct Instant(pub(super) RangeSeries);

impl Difference<MetricsAnswer> for Instant {
    type Message = tempopb::QueryInstantResponse;

    fn next(&mut self, mut so_far: MetricsAnswer) -> Vec<Self::Message> {
        so_far.series.clear();
        vec![series::instant_message(&so_far, self.0.series_max)]
    }

    fn last(&mut self, answer: MetricsAnswer) -> Vec<Self::Message> {
        let complete = series::instant_message(&answer, self.0.series_max);
        let (metrics, status, message) = (complete.metrics, complete.status, complete.message);
        let pieces = pieces(complete.series);
        let last = pieces.len() - 1;
        let piece = |(at, series)| tempopb::QueryInstantResponse {
            series,
            metrics: metrics.clone(),
            status: if at == last { status } else { 0 },
            message: if at == last { message.clone() } else { String::new() },
        };
        pieces.into_iter().enumerate().map(piece).collect()
    }

    fn trailers(&self, answer: &MetricsAnswer) -> HeaderMap {
        answer::partial(&answer.stats.missing)
    }
}

/// Attribute names, in messages of type `M`.
pub(super) struct Names<M> {
    sent: HashSet<(Scope, String)>,
    /// The encoder's second argument is whether to add the intrinsics.
    encoder: fn(&TagsAnswer, bool) -> M,
    with_intrinsics: bool,
}

impl<M> Names<M> {
    pub(super) fn new(encoder: fn(&TagsAnswer, bool) -> M, with_intrinsics: bool) -> Self {
        Self {
            sent: HashSet::new(),
            encoder,
            with_intrinsics,
        }
    }

    fn unsent(&mut self, mut answer: TagsAnswer) -> TagsAnswer {
        for (scope, names) in &mut answer.scopes {
            names.retain(|name| self.sent.insert((*scope, name.clone())));
        }
        answer
    }
}

impl<M> Difference<TagsAnswer> for Names<M> {
    type Message = M;

    fn next(&mut self, so_far: TagsAnswer) -> Vec<M> {
        let unsent = self.unsent(so_far);
        vec![(self.encoder)(&unsent, false)]
    }

    fn last(&mut self, answer: TagsAnswer) -> Vec<M> {
        let unsent = self.unsent(answer);
        vec![(self.encoder)(&unsent, self.with_intrinsics)]
    }

    fn trailers(&self, answer: &TagsAnswer) -> HeaderMap {
        answer::partial(&answer::partial_tags_reasons(answer))
    }
}

/// Values of a field, in messages of type `M`.
pub(super) struct Values<M> {
    sent: HashSet<(&'static str, Vec<u8>)>,
    encoder: fn(&ValuesAnswer) -> M,
}

impl<M> Values<M> {
    pub(super) fn new(encoder: fn(&ValuesAnswer) -> M) -> Self {
        Self {
            sent: HashSet::new(),
            encoder,
        }
    }
}

impl<M> Difference<ValuesAnswer> for Values<M> {
    type Message = M;

    fn next(&mut self, mut so_far: ValuesAnswer) -> Vec<M> {
        // The key includes the type, because the number 1 and the string "1" are different values.
        so_far
            .values
            .retain(|kind, text| self.sent.insert((kind, text.to_vec())));
        vec![(self.encoder)(&so_far)]
    }

    fn trailers(&self, answer: &ValuesAnswer) -> HeaderMap {
        answer::partial(&answer::partial_values_reasons(answer))
    }
}

#[cfg(test)]
mod tests;
