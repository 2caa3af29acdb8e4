//! Evaluates the parts of a query that another node has sent ([`crate::distributed`]).
//!
//! A leader scans its live spans ([`live_worker`]). A block's home node or a scanner scans row groups ([`remote_worker`]).

pub mod live_worker;
pub mod remote_worker;
