//! The messages with which a query asks other nodes and scanners. [`crate::workers`] answers them.
//!
//! A [`scan_request`] carries a [`remote_plan`]. A leader evaluates it on its live spans and answers with a
//! [`live_scan`]. A block's home node evaluates it on row groups and answers with a [`remote_scan`].
//! So does a scanner of the [`scanner_pool`].

pub mod live_scan;
pub mod remote_plan;
pub mod remote_scan;
pub mod scan_request;
pub mod scanner_messages;
pub mod scanner_pool;
