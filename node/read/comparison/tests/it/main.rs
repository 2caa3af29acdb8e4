//! Integration tests of comparisons on in-memory span tables, without a node or a network.

#![allow(clippy::unwrap_used, reason = "tests")]

mod absences;
mod agents;
#[path = "../../../../testing/texts/any_text.rs"]
mod any_text;
mod caching;
mod changes;
mod endings;
mod environments;
mod everyday;
mod filters;
mod fixture;
mod ground_truth;
mod incidents;
mod ingest_rates;
mod late_spans;
mod misleading;
mod planning;
mod records;
mod releases;
mod requests;
mod sampling;
mod selections;
mod situations;
mod surveys;
mod unit;
mod verdicts;
mod watching;
mod weights;
