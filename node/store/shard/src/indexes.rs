//! Indexes over many blocks: of trace ids and words, rollups, and lists of long traces.

pub mod long_traces;
pub mod rollups;
pub mod trace_index;
pub mod word_index;
