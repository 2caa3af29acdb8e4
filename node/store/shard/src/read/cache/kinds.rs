//! The table of everything that a node caches in memory. The names are labels of metrics.

/// A part of the memory whose entries compete with each other.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Pool {
    /// Indexes, filters and all else from which a read is planned.
    Metadata,
    /// Ranges of objects, as they are stored.
    Bytes,
    /// Decoded columns.
    Columns,
    /// Results computed from columns or summaries. They save far more time for each byte than columns do.
    Derived,
}

impl Pool {
    pub const ALL: [Self; 4] = [Self::Metadata, Self::Bytes, Self::Columns, Self::Derived];

    pub fn name(self) -> &'static str {
        match self {
            Self::Metadata => "metadata",
            Self::Bytes => "bytes",
            Self::Columns => "columns",
            Self::Derived => "derived",
        }
    }

    /// The share of the capacity for entries that were used repeatedly, which a scan does not evict. No entry is larger.
    pub(super) fn protected_share(self) -> f64 {
        match self {
            Self::Metadata | Self::Bytes | Self::Columns => 0.9,
            // A new result has to last until the next refresh of its screen.
            Self::Derived => 0.6,
        }
    }
}

macro_rules! kinds {
    ($($(#[$doc:meta])* $kind:ident $name:literal, $pool:ident;)*) => {
        /// A kind of entry, with its own metrics.
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub enum Kind { $($(#[$doc])* $kind,)* }

        impl Kind {
            pub const ALL: &'static [Kind] = &[$(Kind::$kind,)*];

            pub fn name(self) -> &'static str {
                match self { $(Kind::$kind => $name,)* }
            }

            pub fn pool(self) -> Pool {
                match self { $(Kind::$kind => Pool::$pool,)* }
            }
        }
    };
}

kinds! {
    /// The index of an open block, with its filter of trace ids.
    BlockIndex "block_index", Metadata;
    /// The filter of a block that is not open.
    TraceFilter "trace_filter", Metadata;
    TraceIndex "trace_index", Metadata;
    WordIndex "word_index", Metadata;
    RollupDirectory "rollup_directory", Metadata;
    LongTraces "long_traces", Metadata;
    AttributeNames "attribute_names", Metadata;
    /// An attribute of a block's resources or scopes.
    OwnerValues "owner_values", Metadata;
    /// Whether a block has parts of spans, or traces that are being erased.
    BlockFlag "block_flag", Metadata;
    /// The traces that blocks share with each other, or with live spans.
    SharedTraces "shared_traces", Metadata;
    /// The hash of a query, which shows that it is repeated.
    RecentQuery "recent_query", Metadata;
    Range "range", Bytes;
    Column "column", Columns;
    /// A few rows of a column.
    ColumnRows "column_rows", Columns;
    Dictionary "dictionary", Columns;
    /// The trace ids or the trees of a row group.
    Traces "traces", Columns;
    /// A result that a query has derived from a whole row group.
    RowGroupResult "row_group_result", Derived;
    BlockAggregates "block_aggregates", Derived;
    DaySum "day_sum", Derived;
    CountSum "count_sum", Derived;
    /// The difference between split traces counted whole and counted in pieces.
    Correction "correction", Derived;
    /// The counts of a live table, which are reserved.
    LiveCounter "live_counter", Derived;
    /// The traces that the kept traces of a block link to.
    LinkedTraces "linked_traces", Derived;
    /// The sizes of row groups in the usage report.
    UsageSizes "usage_sizes", Derived;
}
