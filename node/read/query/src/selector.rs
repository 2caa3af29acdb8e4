//! A search as a predicate on traces, without window, order or limit: a rule of `keep` or `erase`.

use model::{Scope, TraceId};

use crate::ast::Body;
use crate::budget::Budget;
use crate::codec::{Codec, Malformed};
use crate::error::{Error, Result};
use crate::field::{Field, Intrinsic, Name};
use crate::plan::{SearchPlan, SearchRequest};
use crate::source::{Chunk, TimeRange};

#[derive(Clone, Debug)]
pub struct TraceSelector(SearchPlan);

impl Codec for TraceSelector {
    fn write(&self, out: &mut Vec<u8>) {
        self.0.text().to_owned().write(out);
    }
    fn read(from: &mut &[u8]) -> Result<Self, Malformed> {
        Self::parse(&String::read(from)?).map_err(|_| Malformed)
    }
}

impl TraceSelector {
    /// Errors: as [`crate::parse()`], and [`Error::Invalid`] for a metrics query, followed links or an empty text.
    pub fn parse(text: &str) -> Result<TraceSelector> {
        if text.trim().is_empty() {
            return Err(Error::invalid("a TraceQL search is expected"));
        }
        let request = SearchRequest {
            window: TimeRange::ALWAYS,
            limit: usize::MAX,
            spans_per_spanset: 1,
            after: None,
        };
        let query = crate::parse(text)?;
        if matches!(query.body, Body::Metrics(_)) {
            return Err(Error::invalid("a TraceQL search is expected, not a metrics query"));
        }
        if query.follows_links() {
            return Err(crate::engine::bound::links_unresolved());
        }
        if query.reads_cost() && query.price_hints().is_empty() {
            return Err(Error::invalid(
                "llm:cost has no prices here: compare llm:inputTokens or llm:outputTokens instead",
            ));
        }
        SearchPlan::new(&query, request).map(TraceSelector)
    }

    /// False if a trace matches exactly when one of its spans does, each evaluated on its own.
    pub fn needs_whole_trace(&self) -> bool {
        self.0.plan.needs_whole_trace()
    }

    /// Whether its matches depend on how errors are grouped.
    pub fn reads_error_groups(&self) -> bool {
        let is_grouped = |field: &Field| {
            matches!(
                field.name,
                Name::Intrinsic(Intrinsic::Error | Intrinsic::ErrorOrigin, _)
            )
        };
        self.0.fields().iter().any(is_grouped)
    }

    /// Whether a tenant's rules of classification can change its matches.
    pub fn reads_classification(&self) -> bool {
        let is_classified =
            |field: &Field| matches!(field.name, Name::Intrinsic(intrinsic, _) if intrinsic.is_classified());
        self.reads_error_groups() || self.0.fields().iter().any(is_classified)
    }

    /// The words by which a scan for the matches of all these selectors can be pruned, if any.
    pub fn sought(selectors: &[Self]) -> Option<model::words::SoughtWords> {
        crate::words::sought_by_any(&Vec::from_iter(selectors.iter().map(|selector| &selector.0.plan)))
    }

    /// Whether the query is one filter on the name of the service alone.
    pub fn reads_only_service(&self) -> bool {
        let Some(filter) = self.0.plan.only_filter().filter(|filter| !filter.needs_roots()) else {
            return false;
        };
        let fields = filter.fields();
        let names = [Some(Scope::Resource), None].map(|scope| Field::attribute(scope, "service.name"));
        !fields.is_empty() && fields.iter().all(|field| names.contains(field))
    }

    /// The matching traces of the chunk, among those that are not `is_split`. Spans are classified by the rules of `budget`.
    ///
    /// Errors: as [`crate::search_chunk`].
    pub fn select(
        &self,
        chunk: &dyn Chunk,
        is_split: &dyn Fn(&TraceId) -> bool,
        budget: &Budget,
    ) -> Result<Vec<TraceId>> {
        if !self.0.may_match(chunk, false) {
            return Ok(Vec::new());
        }
        let finds = crate::find_traces(&self.0, chunk, is_split, None, budget)?;
        Ok(finds.whole.iter().map(|find| find.place().trace_id()).collect())
    }
}
