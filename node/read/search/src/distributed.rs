//! The parts of a query that other nodes and scanners evaluate.
//!
//! A [`scan_request`] carries a [`remote_plan`]. A leader evaluates it on its live spans ([`live_worker`]) and answers with a
//! [`live_scan`]. A block's home node evaluates it on row groups ([`remote_worker`]) and answers with a [`remote_scan`].
//! So does a scanner of the [`scanner_pool`].

pub mod live_scan;
pub mod live_worker;
pub mod remote_plan;
pub mod remote_scan;
pub mod remote_worker;
pub mod scan_request;
pub mod scanner_messages;
pub mod scanner_pool;
