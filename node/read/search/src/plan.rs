//! Planning: from a snapshot to the jobs of a scan.
//!
//! `scan_plan` lists the `job`s, `stage` by stage. It opens as many blocks as fit into memory (`opening`), and finds the traces
//! that lie in several chunks (`split_set`, `tail_parts`, `parts`). `sampling` chooses the row groups of an estimate.

pub(crate) mod job;
pub(crate) mod long_traces;
pub(crate) mod opening;
pub(crate) mod parts;
pub(crate) mod sampling;
pub(crate) mod scan_plan;
pub(crate) mod split_set;
pub(crate) mod stage;
pub(crate) mod tail_parts;
pub(crate) mod trace_rates;
