//! Span metrics (a metrics generator): counts the spans that this node committed as leader, and exports the series.

pub mod counters;
pub mod page;
mod redaction;
pub mod remote_write;
