//! The data model shared by all crates: identifiers, values, the OTLP span in its wire form, and the columnar table of
//! spans.
//!
//! Owns no state and does no IO. Everything else in `node/` depends on this crate and this crate depends only on `conventions`.
//!
//! Invariants:
//! - Raw OTLP bytes are the lossless form of a row. A `Resource`, an `InstrumentationScope`, events and links are kept as
//!   the bytes they arrived in; [`otlp::write_span`] returns an OTLP span equal, field by field, to the one appended.
//! - A [`TenantId`] is validated on construction, so it may be used in keys and paths after [`TenantId::path_segment`].
//! - Nothing here reads a clock; `context` injects a [`Clock`].
//!
//! Out of scope: HTTP and gRPC messages (`wire`), the log (`wal`), files (`block`), TraceQL (`query`).

pub mod backoff;
pub mod byte_reader;
pub mod casts;
pub mod cells;
pub mod clock;
pub mod column;
pub mod ids;
pub mod key_pattern;
pub mod limit;
pub mod llm;
pub mod llm_messages;
pub mod log_buckets;
pub mod otlp;
pub mod ownership;
pub mod parts;
pub mod proto;
pub mod shared_memory;
pub mod table;
pub mod times;
pub mod tree;
pub mod value;
pub mod versioned;
pub mod weight;
pub mod words;

pub use byte_reader::ByteReader;
pub use clock::{Clock, ManualClock};
pub use column::{ColumnView, DictView, Rows, Values};
pub use ids::{BlockId, Generation, InvalidTenant, LogIndex, NodeId, ShardId, SpanId, TenantId, TraceId};
pub use limit::Limit;
pub use table::{AttributeColumn, AttributeData, Scope, SpanTable, ValueType};
pub use times::{SpanTimes, TimeCoverage};
pub use value::{Value, ValueRef};
