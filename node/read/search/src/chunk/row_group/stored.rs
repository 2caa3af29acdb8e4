//! Maps the columns of queries to the columns of a block's file. Reads only the block's index.

use std::sync::Arc;

use block::{Field, RowGroup};
use model::column::Dict;
use model::{Scope, Value};
use query::source::ColumnRef;

use super::RowGroupChunk;
use crate::chunk::{SCOPE_NAME, SCOPE_VERSION};

/// How a row group stores a column.
pub(super) enum Stored<'c> {
    /// In a column of its own.
    Field(Field),
    /// In [`Field::Start`], which is decoded together with [`Field::TraceStart`].
    Start,
    /// A span attribute: its key, and the file's columns that may hold it. The tail comes last.
    Attribute(&'c [u8], Vec<usize>),
    /// An attribute of resources or scopes: the column that gives each row's owner, and the value of each owner.
    Owner(Field, Arc<Dict>),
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
    pub(super) fn stored<'c>(&self, column: &'c ColumnRef) -> query::Result<Stored<'c>> {
        Ok(match column {
            ColumnRef::Name => Stored::Field(Field::Name),
            ColumnRef::Kind => Stored::Field(Field::Kind),
            ColumnRef::Status => Stored::Field(Field::Status),
            ColumnRef::StatusMessage => Stored::Field(Field::StatusMessage),
            ColumnRef::Duration => Stored::Field(Field::Duration),
            ColumnRef::SpanId => Stored::Field(Field::SpanId),
            ColumnRef::ParentSpanId => Stored::Field(Field::ParentSpanId),
            ColumnRef::ParentDistance => Stored::Field(Field::ParentDistance),
            ColumnRef::TraceState => Stored::Field(Field::TraceState),
            ColumnRef::Start => Stored::Start,
            ColumnRef::Unfinished if !self.lacks_parts() => Stored::Unfinished,
            ColumnRef::Links if !self.block.index().may_have_links(self.group) => Stored::Absent,
            ColumnRef::Unfinished | ColumnRef::LinkWait => Stored::Absent,
            ColumnRef::TraceId => Stored::TraceId,
            ColumnRef::InstrumentationName => Stored::ScopeText(SCOPE_NAME),
            ColumnRef::InstrumentationVersion => Stored::ScopeText(SCOPE_VERSION),
            ColumnRef::Events
            | ColumnRef::EventsWith(_)
            | ColumnRef::EventName
            | ColumnRef::EventTimeSinceStart
            | ColumnRef::Attribute(Scope::Event, _) => Stored::Nested(Field::Events),
            ColumnRef::Links
            | ColumnRef::LinkTraceId
            | ColumnRef::LinkSpanId
            | ColumnRef::Attribute(Scope::Link, _) => Stored::Nested(Field::Links),
            ColumnRef::Attribute(Scope::Span, key) => {
                match RowGroup::attribute_columns(self.block.index(), self.group, key.as_bytes()) {
                    columns if columns.is_empty() => Stored::Absent,
                    columns => Stored::Attribute(key.as_bytes(), columns),
                }
            }
            ColumnRef::Attribute(scope @ (Scope::Resource | Scope::Instrumentation), key) => {
                match (scope, self.owner_values(*scope, key)?) {
                    (_, None) => Stored::Absent,
                    (Scope::Resource, Some(owners)) if is_service(key, &owners) => Stored::Field(Field::Service),
                    (Scope::Resource, Some(owners)) => Stored::Owner(Field::Resource, owners),
                    (_, Some(owners)) => Stored::Owner(Field::Scope, owners),
                }
            }
        })
    }
}

/// Whether a resource attribute can be read from [`Field::Service`], which holds only string values of `service.name`.
fn is_service(key: &str, owners: &Dict) -> bool {
    let is_string = |value: &Option<Value>| matches!(value, Some(Value::String(_)));
    key == "service.name" && matches!(owners, Dict::Values(values) if values.iter().all(is_string))
}
