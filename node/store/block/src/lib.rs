//! Blocks: immutable Parquet objects of spans, written once, read by range.
//!
//! [`BlockWriter`] turns live tables into one object; [`Block`] reads a trace, column or row group from any store that
//! implements [`RangeReader`]; [`merge()`] combines many small blocks into a large one. [`mod@format`] shows the byte
//! layout.
//!
//! Invariants:
//! - lossless: a span is read back as the same OTLP span, up to the order of attributes;
//! - open: every column is plain Parquet that pyarrow and DuckDB read;
//! - checked: every byte that is read is covered by a CRC, and a corrupt byte gives an error with the object and
//!   offset, never a wrong row;
//! - a block, once written, never changes.
//!
//! Out of scope: which blocks exist (the catalog), caches (the caller's, behind [`RangeReader`]), predicates (`query`), clocks
//! and randomness.

mod arrow_schema;
mod attribute_stats;
mod batch;
pub mod bloom;
pub mod clustered;
mod column_order;
mod compression;
pub mod decode;
pub mod encode;
pub mod error;
pub mod filter;
mod footer;
pub mod format;
#[doc(hidden)]
pub mod fuzzing;
mod gather;
mod index;
pub mod local;
pub mod locator;
pub mod long_traces;
pub mod merge;
mod nested;
pub mod order;
mod owner_ids;
mod page;
pub mod parts;
mod pushdown;
pub mod range;
pub mod reader;
mod rewrite;
pub mod rle;
pub mod rows;
pub mod schema;
mod section;
pub mod split;
pub mod summary;
pub mod trace_index;
pub mod word_index;
pub mod writer;

pub use error::{Error, Kind, Result};
pub use filter::{Filters, TraceFilter, TraceHash};
pub use footer::{NamedSection, sections};
pub use format::PAGE_ROWS;
pub use index::{AttributeSummary, BlockIndex, Fence, GroupContents, Totals};
pub use local::LocalFile;
pub use merge::clustering::{Clustering, SpillFile};
pub use merge::seam::{SeparatedSeam, Separation, merge_separating};
pub use merge::{
    MERGE_INPUTS_MAX, MERGE_READS_IN_FLIGHT, Merge, MergeOptions, merge, merge_by_tenant, merge_recounting,
};
pub use range::{GAP_BYTES_MAX, JoiningReader, MemoryReader, RangeReader, StoreReader};
pub use reader::sizes::{OperationSize, RowGroupSizes, SpanPart};
pub use reader::{Block, Columns, RowGroup, SectionLocation};
pub use rewrite::{rewrite, rewrite_forgetting, rewrite_recounting};
pub use rows::{
    Attribute, AttributeView, CountsView, Owners, RowsView, SpanRows, SpanWriter, SparseColumn, SparseView, Text,
    TextView,
};
pub use schema::{AttributeDef, AttributeKey, BlockStats, ColumnStats, Field, Schema};
pub use writer::{BlockSummary, BlockWriter, SectionSummary};
