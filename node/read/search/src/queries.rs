//! The kinds of query, where a request enters this crate.
//!
//! For TraceQL metrics, [`metrics_source`] chooses between a [`summary`], an [`estimate`] and a scan ([`metrics_query`]), whose [`cost`]
//! it checks first.

pub mod compare;
pub mod cost;
pub mod estimate;
pub mod export;
pub mod linked;
pub mod metrics_query;
pub mod metrics_source;
pub mod request_counts;
pub mod search;
pub mod select;
pub mod summary;
pub mod survey;
pub mod tags;
