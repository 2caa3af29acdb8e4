//! Maps the columns of queries to the columns of a block's file. Reads only the block's index.

use std::sync::Arc;

use block::{AttributeKey, Field, RowGroup};
use model::{Scope, ValueType};
use query::source::ColumnRef;

use super::RowGroupChunk;
use crate::chunk::owner_values::OwnerValues;
use crate::chunk::{SCOPE_NAME, SCOPE_VERSION};

/// How a row group stores a column.
pub(super) enum Stored<'c> {
    /// In a column of its own.
    Field(Field),
    /// In [`Field::Start`], which is decoded together with [`Field::TraceStart`].
    Start,
    /// A span attribute: its key, and the file's columns that may hold it. The overflow comes last.
    Attribute(&'c [u8], Vec<usize>),
    /// An attribute of resources or scopes: the column that gives each row's owner, and the value of each owner.
    Owner(Field, Arc<OwnerValues>),
    /// In this string field of the instrumentation scopes.
    ScopeText(u32),
    /// In the messages of this column: events or links.
    Nested(Field),
    /// Derived from durations, starts, kinds and names.
    Unfinished,
    /// A column in which no row has a value.
    Absent,
    /// The trace id, which queries take from the trace rows.
    TraceId,
}

impl RowGroupChunk {
    /// Whether the columns of a [`Stored::Attribute`] are just its own column of strings.
    pub(super) fn is_one_text_column(&self, key: &[u8], columns: &[usize]) -> bool {
        self.block
            .index()
            .attribute_column(&AttributeKey::new(key, ValueType::String))
            .is_some_and(|own| columns == [own])
    }

    pub(super) fn stored<'c>(&self, column: &'c ColumnRef) -> query::Result<Stored<'c>> {
        let if_present =
            |field, stored: fn(Field) -> Stored<'c>| match self.block.index().may_have_values(self.group, field) {
                true => stored(field),
                false => Stored::Absent,
            };
        let optional = |field| if_present(field, Stored::Field);
        Ok(match column {
            ColumnRef::Name => Stored::Field(Field::Name),
            ColumnRef::Kind => Stored::Field(Field::Kind),
            ColumnRef::Status => Stored::Field(Field::Status),
            ColumnRef::StatusMessage => optional(Field::StatusMessage),
            ColumnRef::Duration => Stored::Field(Field::Duration),
            ColumnRef::SpanId => Stored::Field(Field::SpanId),
            ColumnRef::ParentSpanId => optional(Field::ParentSpanId),
            ColumnRef::ParentDistance => Stored::Field(Field::ParentDistance),
            ColumnRef::TraceState => optional(Field::TraceState),
            ColumnRef::Start => Stored::Start,
            ColumnRef::Unfinished if !self.lacks_parts() => Stored::Unfinished,
            ColumnRef::Unfinished | ColumnRef::LinkWait => Stored::Absent,
            ColumnRef::TraceId => Stored::TraceId,
            ColumnRef::InstrumentationName => Stored::ScopeText(SCOPE_NAME),
            ColumnRef::InstrumentationVersion => Stored::ScopeText(SCOPE_VERSION),
            ColumnRef::Events
            | ColumnRef::EventsWith(_)
            | ColumnRef::EventName
            | ColumnRef::EventTimeSinceStart
            | ColumnRef::Attribute(Scope::Event, _) => if_present(Field::Events, Stored::Nested),
            ColumnRef::Links
            | ColumnRef::LinkTraceId
            | ColumnRef::LinkSpanId
            | ColumnRef::Attribute(Scope::Link, _) => if_present(Field::Links, Stored::Nested),
            ColumnRef::Attribute(Scope::Span, key) if !self.block.index().may_have_key(key.as_bytes()) => {
                Stored::Absent
            }
            ColumnRef::Attribute(Scope::Span, key) => {
                match RowGroup::attribute_columns(self.block.index(), self.group, key.as_bytes()) {
                    columns if columns.is_empty() => Stored::Absent,
                    columns => Stored::Attribute(key.as_bytes(), columns),
                }
            }
            ColumnRef::Attribute(scope @ (Scope::Resource | Scope::Instrumentation), key) => {
                match (scope, self.owner_values(*scope, key)?) {
                    (_, None) => Stored::Absent,
                    (Scope::Resource, Some(owners)) if self.is_service(key, &owners) => Stored::Field(Field::Service),
                    (Scope::Resource, Some(owners)) => Stored::Owner(Field::Resource, owners),
                    (_, Some(owners)) => Stored::Owner(Field::Scope, owners),
                }
            }
        })
    }
}
