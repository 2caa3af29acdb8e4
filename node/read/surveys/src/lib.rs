//! Surveys: analyses of a sample of the spans that match a search.
//!
//! ```text
//! chunks ─► Surveyor ─► Observations ─┬► call_tree::CallTree: where the time of an endpoint goes
//!  other nodes' Observations ─┘       ├► instrumentation::Report: mistakes in the spans that services send
//!                                     └► rule_trial::Report: the counts by other rules of classification
//! ```
//! Invariants: the memory is bounded whatever the number of spans; the requests of a call tree do not depend on the order of the chunks.

pub mod call_tree;
pub mod instrumentation;
mod request_trees;
pub mod rule_trial;

use std::collections::BTreeSet;
use std::sync::Arc;

use classifier::{Overrides, Rules};
use model::{SpanId, TraceId};
use parking_lot::Mutex;
use query::budget::Budget;
use query::source::{Chunk, ColumnRef, TimeRange};
use query::trace_reader::TraceReader;
use query::{SearchPlan, impl_codec, impl_enum_codec};
use serde::{Deserialize, Serialize};

use self::call_tree::CallTree;
use self::instrumentation::{Report, Tallies};
use self::request_trees::RequestSample;
use comparison::is_within;
use comparison::scan::{Density, Stride};

/// The spans that the first scan of a survey reads.
pub const SPANS_PER_SCAN: u64 = 1_000_000;
/// With fewer requests a call tree has too few slow ones, so more chunks are read.
const REQUESTS_MIN: usize = 100;
const CHECKED_SPANS_MIN: u64 = 1_000;

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Subject {
    CallTree,
    Instrumentation,
    /// A dry run of these overrides.
    RuleTrial(Arc<Overrides>),
}

#[derive(Debug, Clone)]
pub struct Survey {
    pub subject: Subject,
    pub search: Arc<SearchPlan>,
    pub window: TimeRange,
    pub stride: Stride,
    pub now_unix_nanos: u64,
}

/// The mergeable result of scanning some chunks. Only the part for the survey's subject is filled.
#[derive(Debug, Default)]
pub struct Observations {
    requests: RequestSample,
    mistakes: Tallies,
    trial: rule_trial::Tallies,
}

#[derive(Debug, Serialize)]
#[serde(untagged)]
pub enum Answer {
    CallTree(CallTree),
    Instrumentation(Report),
    RuleTrial(rule_trial::Report),
}

/// A span to look at.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Example {
    pub trace: String,
    pub span: String,
}

impl Example {
    fn new(trace: TraceId, span: SpanId) -> Self {
        Self {
            trace: trace.to_string(),
            span: span.to_string(),
        }
    }
}

impl_enum_codec! { Subject { 0: CallTree, 1: Instrumentation, 2: RuleTrial(overrides) } }
impl_codec! {
    Survey { subject, search, window, stride, now_unix_nanos }
    Example { trace, span }
    Observations { requests, mistakes, trial }
}

/// The finished spans of a chunk that match the search within the window.
struct Matches<'c> {
    reader: TraceReader<'c>,
    /// By row.
    is_match: Vec<bool>,
    /// The whole traces with a match.
    ordinals: Vec<u32>,
}

/// Collects the observations of one scan from several threads.
#[derive(Debug)]
pub struct Surveyor {
    pub survey: Survey,
    /// The rules of [`Subject::RuleTrial`], or else the built-in ones.
    proposed: Arc<Rules>,
    found: Mutex<Found>,
}

#[derive(Debug, Default)]
struct Found {
    observations: Observations,
    densities: Vec<Density>,
    held_bytes: usize,
}

impl Surveyor {
    pub fn new(survey: Survey) -> Self {
        Self {
            proposed: match &survey.subject {
                Subject::RuleTrial(overrides) => Arc::new(Rules::new(overrides)),
                Subject::CallTree | Subject::Instrumentation => Arc::default(),
            },
            survey,
            found: Mutex::default(),
        }
    }

    /// Returns the split traces that are to be joined and added again.
    ///
    /// Errors: as [`query::search_chunk`].
    pub fn add_chunk(
        &self,
        chunk: &dyn Chunk,
        is_split: &dyn Fn(&TraceId) -> bool,
        budget: &Budget,
    ) -> query::Result<Vec<TraceId>> {
        let reader = TraceReader::new(chunk, budget);
        let rows = self.matching_rows(&reader)?;
        if rows.is_empty() {
            return Ok(Vec::new());
        }
        let traces = reader.traces()?;
        let mut ordinals = Vec::from_iter(BTreeSet::from_iter(
            rows.iter().map(|row| traces.ordinals[*row as usize]),
        ));
        let id_of = |ordinal: u32| traces.ids[ordinal as usize];
        let split = Vec::from_iter(ordinals.extract_if(.., |ordinal| is_split(&id_of(*ordinal))).map(id_of));
        let mut is_match = vec![false; chunk.row_count()];
        rows.iter().for_each(|row| is_match[*row as usize] = true);

        let matches = Matches {
            reader,
            is_match,
            ordinals,
        };
        let mut observations = Observations::default();
        match self.survey.subject {
            Subject::CallTree => {
                let rank_max = self.found.lock().observations.requests.rank_max();
                observations.requests = RequestSample::of(chunk, &matches, rank_max, budget)?;
            }
            Subject::Instrumentation => observations.mistakes = Tallies::of(&matches, self.survey.now_unix_nanos)?,
            Subject::RuleTrial(_) => observations.trial = rule_trial::Tallies::of(&matches, &self.proposed)?,
        }
        self.merge(observations, budget)?;
        Ok(if self.survey.stride.skips_chunks() {
            Vec::new()
        } else {
            split
        })
    }

    fn matching_rows(&self, reader: &TraceReader<'_>) -> query::Result<Vec<u32>> {
        let matches = reader.matches(&self.survey.search)?;
        let mut rows = Vec::from_iter((0..matches.len() as u32).filter(|row| matches[*row as usize]));
        if !rows.is_empty() {
            let starts = reader.numbers(&ColumnRef::Start)?;
            rows.retain(|row| is_within(self.survey.window, starts[*row as usize]));
            reader.retain_finished(&mut rows)?;
        }
        Ok(rows)
    }

    /// Errors: the observations exceed the budget's memory.
    pub fn merge(&self, more: Observations, budget: &Budget) -> query::Result<()> {
        let found = &mut *self.found.lock();
        found.observations.requests.merge(more.requests);
        found.observations.mistakes.merge(more.mistakes);
        found.observations.trial.merge(more.trial);
        let bytes = found.observations.requests.heap_bytes() + found.observations.trial.heap_bytes();
        let growth = bytes.saturating_sub(found.held_bytes);
        found.held_bytes += growth;
        budget.hold(growth)
    }

    pub fn add_densities(&self, densities: Vec<Density>) {
        self.found.lock().densities.extend(densities);
    }

    /// Whether a scan with a shorter stride would add little.
    pub fn has_enough(&self) -> bool {
        let observations = &self.found.lock().observations;
        let checked_spans = observations.mistakes.spans + observations.trial.spans;
        observations.requests.requests.len() >= REQUESTS_MIN || checked_spans >= CHECKED_SPANS_MIN
    }

    /// Leaves the surveyor without observations.
    pub fn take(&self) -> Observations {
        std::mem::take(&mut self.found.lock().observations)
    }

    pub fn answer(&self) -> Answer {
        let Observations {
            requests,
            mistakes,
            trial,
        } = self.take();
        let skips_chunks = self.survey.stride.skips_chunks();
        match &self.survey.subject {
            Subject::RuleTrial(overrides) => Answer::RuleTrial(trial.report(overrides, skips_chunks)),
            Subject::CallTree => Answer::CallTree(CallTree::of(requests, &self.found.lock().densities, skips_chunks)),
            Subject::Instrumentation => Answer::Instrumentation(mistakes.report(skips_chunks)),
        }
    }
}
