//! Support library of the end-to-end tests and benchmarks: process control, clients, fault injection and the
//! consistency checker.
//!
//! | module | purpose |
//! |---|---|
//! | [`process`] | child processes with readiness checks, killed on drop; [`process::Node`] is a Vivace node |
//! | [`tools`] | third-party programs (Collector, telemetrygen, MinIO, …), cached outside the repository |
//! | [`stores`] | object stores started from those tools, with their connection settings |
//! | [`s3`] | an in-process S3 server with fault injection |
//! | [`spans`] | spans that are pure functions of (seed, client, sequence number) |
//! | [`ledger`] | acknowledged spans, against which reads are checked |
//! | [`client`] | OTLP and Tempo clients |
//! | [`strict`] | validation of query responses against the strictest known clients |
//! | [`releases`] | what each release has stored, as fixtures |
//! | [`noisy_neighbour`] | tenants at ten times their limits, and a quiet tenant |
//! | [`kube`] | a real Kubernetes whose pods are our binaries as processes, or containers on a real node |
//! | [`browser`], [`shop`] | a headless Chromium and sample traces, for the web UI |
//! | [`cpu_time`] | CPU time of a process |
//! | [`scratch`], [`subnet`] | a temporary directory and an address range per test |
//!
//! The node and the operator are not linked here: tests reach them through their sockets and files, as users do. All
//! traffic stays on loopback.

pub mod base64;
pub mod browser;
pub mod client;
pub mod cpu_time;
mod gcs_proxy;
pub mod kube;
pub mod ledger;
pub mod noisy_neighbour;
pub mod process;
pub mod releases;
pub mod s3;
pub mod scratch;
pub mod shop;
pub mod spans;
pub mod stores;
pub mod strict;
pub mod subnet;
pub mod tools;
