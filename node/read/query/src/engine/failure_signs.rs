//! Finds the traces that may have a failed span, so that a query for failures classifies only those.
//!
//! A trace has no failed span unless one of its rows has a *sign*: an error status, or a value that
//! [`Classifier::failure_signs`] names. That also holds for each piece of a split trace, and for the parts of a span.
//! With a rule that fails spans, only the statistics of a block tell which traces have none.

use std::sync::Arc;

use classifier::{Classifier, Extent, Rules};

use super::context::Context;
use super::filter::match_field;
use crate::classification::{column_of, possible_attributes};
use crate::error::Result;
use crate::field::{Field, Intrinsic};
use crate::matcher::Matcher;
use crate::rowset::RowSet;
use crate::source::{ColumnRef, ExpectedReads};
use crate::trace_reader::TraceReader;
use crate::value::{CompareOp, Static, Status};

impl Context<'_> {
    /// The ordinals of the traces with a sign in this chunk.
    pub(crate) fn traces_with_failure_signs(&self) -> Result<RowSet> {
        if !self.chunk.may_fail_without_status() {
            return self.traces_of_rows(&self.error_rows()?);
        }
        let rules = self.budget.rules();
        if rules.may_fail_any_span() {
            return Ok(RowSet::full(self.traces()?.ids.len()));
        }
        let name = format!("failure signs {:?}", rules.id());
        if let Some(cached) = self.chunk.recall(&name)?.and_then(|note| note.downcast_ref().cloned()) {
            return Ok(cached);
        }
        let traces = self.traces_of_rows(&self.rows_with_signs(&rules)?)?;
        let bytes = size_of_val(traces.words());
        self.chunk.remember(&name, Arc::new(traces.clone()), bytes);
        Ok(traces)
    }

    fn error_rows(&self) -> Result<RowSet> {
        let is_error = Matcher::Compare(CompareOp::Eq, Static::Status(Status::Error));
        let status = Field::intrinsic(Intrinsic::Status);
        match_field(self, &status, &is_error, &RowSet::full(self.rows))
    }

    fn rows_with_signs(&self, rules: &Arc<Rules>) -> Result<RowSet> {
        let mut attributes = possible_attributes(self.chunk, rules, Extent::Requests)?;
        attributes.retain(|attribute| attribute.has_failure_signs());
        self.chunk.expect(&ExpectedReads {
            columns: attributes.iter().map(column_of).chain([ColumnRef::Status]).collect(),
            traces: true,
            ..ExpectedReads::default()
        })?;
        let mut rows = self.error_rows()?;
        let reader = TraceReader::new(self.chunk, self.budget).uncached();
        let mut classifier = Classifier::new(Arc::clone(rules));
        for attribute in attributes {
            for column in reader.read(&column_of(&attribute))?.iter() {
                let signs = classifier.failure_signs(attribute, column.view());
                signs.into_iter().for_each(|row| rows.insert(row));
            }
        }
        Ok(rows)
    }
}

impl TraceReader<'_> {
    /// The ascending ordinals of the traces that may have a failed span because of their rows in this chunk.
    pub fn traces_with_failure_signs(&self) -> Result<Vec<u32>> {
        Ok(self.ctx.traces_with_failure_signs()?.iter().collect())
    }
}
