//! The command line: its arguments ([`cli`]), and one module for each subcommand except `standalone`.
//!
//! A running node uses nothing in here. Commands that call a node share [`connect`] (credentials, TLS) and
//! `api_client`; the others work on the object store or a data directory directly.

#![allow(
    clippy::disallowed_methods,
    reason = "the server reads clocks and random numbers and passes them to the other crates"
)]

pub mod admin;
mod api_client;
pub mod backup;
pub mod changes;
pub mod cli;
pub mod compare;
pub mod connect;
pub mod copy_blocks;
pub mod errors;
pub mod fsck;
pub mod import_export;
pub mod incidents;
pub mod load;
pub mod output;
mod progress;
pub mod purge;
pub mod query;
pub mod rebuild;
pub mod redact;
pub mod retention;
pub mod salvage;
pub mod saved;
pub mod scanner;
mod server_verifier;
pub mod survey;
mod time_arg;
pub mod token;
pub mod translate;
pub mod usage;
