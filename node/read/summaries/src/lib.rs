//! Adds up the summaries of blocks and rollups for one query, within its budget of memory. No I/O.
//!
//! ```text
//! summaries of spans ─► Decoder ─► DaySum, cached ─► series of a TraceQL query
//! tables of counts ─► CountSums ─► counts by step
//! ```
//! Out of scope: their format (`block::summary`), which of them to read (`shard::indexes::rollups`), and the scans beside them (`search`).

mod count_sums;
mod day_sum;
mod decoder;
mod model_usage;
mod quick_scan;

pub use count_sums::{CountSums, ServiceFilter};
pub use day_sum::{Binning, DayKey, DaySum, Flaws, series, table_of};
pub use decoder::Decoder;
pub use quick_scan::quick_scan;
