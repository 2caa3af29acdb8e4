//! Prefetch hints: announces a query's reads of a chunk together, so that remote storage fetches them in one round
//! instead of column by column.
//!
//! Only certain or very likely reads are announced: the columns of filters, groups and measured values. Reads that
//! depend on the surviving rows are announced once those are known.

use super::context::service_column;
use super::llm::source_columns;
use super::templated::inputs_of;
use crate::field::source::{Computed, Source, TreeValue};
use crate::field::{Field, Intrinsic, Name};
use crate::predicate::{Predicate, attribute_columns};
use crate::source::{ColumnRef, ExpectedReads};

impl ExpectedReads {
    /// The columns from which an intrinsic without a column of its own is computed.
    pub(crate) fn computed(value: Computed) -> Self {
        let mut columns = vec![ColumnRef::ParentSpanId];
        match value {
            Computed::TraceId => return Self::default(),
            Computed::TraceDuration | Computed::InTree(TreeValue::Wait) => {
                columns.extend([ColumnRef::Start, ColumnRef::Duration])
            }
            Computed::RootName => columns.extend([ColumnRef::Start, ColumnRef::Duration, ColumnRef::Name]),
            Computed::RootService => columns.extend([ColumnRef::Start, ColumnRef::Duration, service_column()]),
            Computed::ParentId | Computed::InTree(_) => {}
        }
        Self {
            columns,
            traces: true,
            structure: true,
            ..Self::default()
        }
    }

    /// Adds the columns that these fields read.
    pub(crate) fn fields<'f>(&mut self, fields: impl IntoIterator<Item = &'f Field>) {
        for field in fields {
            self.structure |= field.of_parent;
            match &field.name {
                Name::Attribute(scope, key) | Name::Root(scope, key) => {
                    self.columns.extend(attribute_columns(*scope, key))
                }
                Name::Request(key) => self.columns.extend(attribute_columns(Some(model::Scope::Span), key)),
                Name::Any(_) => {}
                Name::Intrinsic(which, _) => match which.source() {
                    Source::Column(ColumnRef::LinkWait) => {}
                    Source::Column(column) => self.column(column),
                    Source::Inherited => self.columns.extend(source_columns(*which)),
                    Source::Template(template) => self.fields(&inputs_of(template)),
                    // Their readers announce their own columns.
                    Source::Computed(_) | Source::Step(_) | Source::Cost | Source::Verdict(_) | Source::ErrorOrigin => {
                    }
                },
            }
        }
    }

    /// Adds the columns that a filter reads.
    pub(crate) fn filter(&mut self, predicate: &Predicate) {
        let fields = predicate.fields();
        self.fields(&fields);
        self.filters_durations |= fields
            .iter()
            .any(|field| matches!(field.name, Name::Intrinsic(Intrinsic::Duration, _)));
        // `.*` covers the names, which lie beside the resources and so cost no request now.
        let searches_names = fields.iter().any(|field| matches!(field.name, Name::Any(None)));
        if searches_names && predicate.selects_resources() {
            self.column(ColumnRef::Name);
        }
        if predicate.needs_roots() {
            self.columns
                .extend([ColumnRef::ParentSpanId, ColumnRef::ParentDistance]);
        }
    }

    pub(crate) fn add(&mut self, other: ExpectedReads) {
        self.columns.extend(other.columns);
        self.filters_durations |= other.filters_durations;
        self.traces |= other.traces;
        self.structure |= other.structure;
        self.seconds |= other.seconds;
    }

    pub(crate) fn column(&mut self, column: ColumnRef) {
        self.columns.push(column);
    }
}
