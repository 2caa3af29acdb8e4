//! Finds the signs of failures in single columns, so that a reader can rule out most traces without classifying them.
//!
//! Invariant: a span that [may fail](crate::Span::may_fail) has an error status, or a value that is a sign, unless a rule
//! [fails spans](crate::Rules::may_fail_any_span).

use conventions::StatusCode;
use model::ValueRef;
use model::column::{ColumnView, Rows, Values};

use super::facts::Fact;
use super::{Attribute, Mark, Meaning, value_at};
use crate::Classifier;
use crate::failure::is_failure_code;

impl Attribute<'_> {
    /// Whether some of its values are signs of a failure.
    pub fn has_failure_signs(self) -> bool {
        use Meaning::{ErrorTag, ErrorType, EventName, HttpStatus, RpcStatus, TaggedStatus};
        matches!(
            self.meaning,
            HttpStatus | RpcStatus | TaggedStatus | ErrorType | ErrorTag | EventName
        )
    }
}

impl Classifier {
    /// The ascending rows whose value is a sign of a failure. A row with several such values repeats.
    pub fn failure_signs(&mut self, attribute: Attribute<'_>, column: ColumnView<'_>) -> Vec<u32> {
        let mut by_entry = match column.values {
            Values::Dict { dict, .. } => vec![None; dict.len()],
            _ => Vec::new(),
        };
        let is_sign = |at: &usize| {
            let mut judge = || value_at(column.values, *at).is_some_and(|value| self.is_sign(attribute, value));
            match column.values {
                Values::Dict { ids, .. } if let Some(known) = by_entry.get_mut(ids[*at] as usize) => {
                    *known.get_or_insert_with(judge)
                }
                _ => judge(),
            }
        };
        let row_at = |at: usize| match column.rows {
            Rows::All => at as u32,
            Rows::Sparse(rows) => rows[at],
        };
        (0..column.values.len()).filter(is_sign).map(row_at).collect()
    }

    pub(crate) fn is_sign(&mut self, attribute: Attribute<'_>, value: ValueRef<'_>) -> bool {
        match self.fact(attribute, value) {
            Fact::Code(code) => is_failure_code(code, &self.rules),
            Fact::TaggedStatus(code) => is_failure_code(StatusCode::Http(code), &self.rules),
            Fact::Mark(Mark::ErrorType | Mark::ErrorTag | Mark::Escaped) | Fact::Exception => true,
            _ => false,
        }
    }
}
