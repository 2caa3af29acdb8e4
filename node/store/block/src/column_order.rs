//! The order of a file's columns.
//!
//! A column's number is the same in every block: its [`Field::ordinal`], or its place behind the fields. Its position in the Parquet
//! schema, in each row group and in the index's directory depends on the format version. Attribute columns always come last.

use crate::schema::Field;

/// The leading columns of [`ColumnOrder::ByAccess`]. Adjacent columns are fetched with one request: the trees with the traces and
/// their starts, and a metric's durations and seconds with the kind, status and service that it filters by.
const BY_ACCESS: [Field; 18] = [
    Field::Tenant,
    Field::SpanId,
    Field::ParentSpanId,
    Field::Descendants,
    Field::ParentDistance,
    Field::TraceId,
    Field::TraceStart,
    Field::Start,
    Field::DurationBucket,
    Field::Kind,
    Field::Duration,
    Field::StartSeconds,
    Field::Status,
    Field::Service,
    Field::Name,
    Field::Resource,
    Field::Scope,
    Field::Flags,
];

/// A later variant needs a later format version.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum ColumnOrder {
    /// Versions 1 and 2.
    #[default]
    ByNumber,
    /// Version 3.
    ByAccess,
}

impl ColumnOrder {
    fn leading(self) -> &'static [Field] {
        match self {
            Self::ByNumber => &[],
            Self::ByAccess => &BY_ACCESS,
        }
    }

    pub(crate) fn position_of(self, column: usize) -> usize {
        let mut leading = self.leading().iter();
        leading.position(|field| field.ordinal() == column).unwrap_or(column)
    }

    pub(crate) fn column_at(self, position: usize) -> usize {
        self.leading().get(position).map_or(position, |field| field.ordinal())
    }
}
