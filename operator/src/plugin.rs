//! The commands of `kubectl tracing`, as methods of a [`session::Session`]. Each returns the text to print.
//!
//! Not here: the command line, which the binary parses.

pub mod connect;
pub mod copy;
mod demo;
pub mod diff;
mod edit;
mod flush_wait;
pub mod grafana;
pub mod kubeconfig;
pub mod logs;
mod open;
mod report;
mod restore;
pub mod session;
mod status;
mod target;
mod trial;
pub mod usage;
