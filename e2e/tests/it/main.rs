//! The end-to-end suite: one binary, so that the many dependencies are linked once.
//!
//! | module | meets | needs |
//! |---|---|---|
//! | `tidy`, `limits_page`, `manual` | the repository itself | nothing |
//! | `s3` | our S3 server and its toxics | nothing |
//! | `stores` | other people's object stores | installed tools |
//! | `node_on_stores` | one node on each of them | the binary, tools |
//! | `smoke`, `bad_input`, `query_command` | one node | the `vivace` binary |
//! | `cluster` | several nodes; faults of every kind on them | the binary, for a part root and strace |
//! | `crash` | a node killed in mid-load, many times | the binary |
//! | `rebuild` | a node whose disk is lost, and the tools that look at the bucket | the binary |
//! | `full_disk` | a node on a disk without room | the binary, root |
//! | `memory_limit` | a node in a cgroup of 512 MiB | the binary, root |
//! | `store_away`, `store_refuses` | a node whose object store is not there, or says no | the binary, tools for a part |
//! | `tempo_clients` | a node as Tempo's clients and Grafana meet it | the binary |
//! | `ui`, `ui_trace` | a node in a real browser | the binary, chromium and its driver |
//! | `operator` | the operator on etcd, kube-apiserver and kube-controller-manager | both binaries, tools |
//! | `several` | stories of several nodes under the operator, for `operator` | |
//! | `real_node` | the operator on a whole Kubernetes: kubelet, containerd, images, Services | both binaries, tools, root |
//! | `collector` | OpenTelemetry Collector and telemetrygen | the binary, tools |
//! | `formats` | pyarrow and DuckDB | the binary, tools |
//!
//! A missing tool is reported in a `SKIPPED:` line. The binary is the one that `VIVACE_BIN` names or the youngest build
//! in the target folder; tools are installed by `cargo run --bin tools`.

#![expect(
    clippy::unwrap_used,
    reason = "a test that cannot go on says so by panicking, in its fixtures too"
)]

mod abuse;
mod bad_input;
mod cluster;
mod collector;
mod crash;
mod fixture;
mod formats;
mod full_disk;
mod limits_page;
mod manual;
mod memory_limit;
mod node_on_stores;
mod operator;
mod prometheus;
mod query_command;
mod real_node;
mod rebuild;
mod s3;
mod several;
mod smoke;
mod store_away;
mod store_refuses;
mod stores;
mod tempo_clients;
mod tidy;
mod ui;
mod ui_causes;
mod ui_trace;
