//! Tools with which the suites drive Vivace from outside: real programs, a store that misbehaves, and the checker.
//!
//! | room | for |
//! |---|---|
//! | [`process`] | child processes: ready when a line or port says so, killed on drop; [`process::Node`] is our own |
//! | [`tools`] | real programs (Collector, telemetrygen, MinIO, …), installed once and cached outside the repository |
//! | [`stores`] | object stores started from those tools, with the settings to reach them |
//! | [`s3`] | an S3 server in this process that fails on demand |
//! | [`spans`] | spans that are pure functions of (seed, client, sequence number) |
//! | [`ledger`] | acknowledged spans, against which reads are checked |
//! | [`client`] | OTLP and Tempo clients |
//! | [`strict`] | answers of the query API, read as the strictest clients read them |
//! | [`storm`] | tenants at ten times their limits, and a neighbour |
//! | [`kube`] | a real Kubernetes whose pods are our binaries as processes, or containers on a real node |
//! | [`accounts`] | a process's resource usage |
//! | [`scratch`] | folders of tests, emptied at their start |
//! | [`skip`] | saying loudly that a test did not run |
//!
//! The node and the operator are not linked here: tests reach them through their sockets and files, as users do. All
//! traffic stays on loopback.

pub mod accounts;
pub mod base64;
pub mod browser;
pub mod client;
mod google;
pub mod kube;
pub mod ledger;
pub mod process;
pub mod s3;
pub mod scratch;
pub mod shop;
pub mod skip;
pub mod spans;
pub mod stores;
pub mod storm;
pub mod strict;
pub mod tools;
