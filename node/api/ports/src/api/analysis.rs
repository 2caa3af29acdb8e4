//! Vivace's own queries: counts, error groups, comparisons, incidents, surveys, and the export of spans.

mod compare;
pub(super) mod counts;
mod errors;
mod export;
mod incidents;
mod survey;
