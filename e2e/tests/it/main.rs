//! The end-to-end suite: one binary, so that the many dependencies are linked once.
//!
//! | module | subject | needs |
//! |---|---|---|
//! | `tidy`, `layers`, `limits_page`, `manual` | the repository and its documentation | nothing |
//! | `s3` | our S3 server and its injected faults | nothing |
//! | `stores` | conformance of third-party object stores | installed tools |
//! | `node_on_stores` | one node on each object store | the binary, tools |
//! | `smoke`, `bad_input`, `query_command` | one node | the `vivace` binary |
//! | `abuse` | one node under ten times its limits | the binary |
//! | `cluster` | several nodes, with faults of every kind; the rolling upgrade | the binary; root and strace for some |
//! | `several_clusters` | queries that cover several clusters | the binary |
//! | `crash` | a node killed repeatedly under load | the binary |
//! | `rebuild` | recovery from the bucket after disk loss, and `vivace fsck` | the binary |
//! | `releases` | the data directories, bucket and backup that each release has stored | the binary |
//! | `full_disk` | a node on a full disk | the binary, root |
//! | `memory_limit` | a node in a cgroup of 512 MiB | the binary, root |
//! | `mid_query` | spans that arrive between the steps of a query | the binary |
//! | `self_tracing` | a node's traces of its own work | the binary |
//! | `store_outage`, `store_refusals` | an unreachable or refusing object store | the binary; tools for some |
//! | `tempo_clients` | the requests of Tempo's clients and Grafana | the binary |
//! | `ui`, `ui_trace`, `ui_causes`, `ui_async`, `ui_charts`, `ui_clusters`, `ui_history`, `ui_links`, `ui_pictures`, `ui_requests`, `ui_sign_in`, `tutorial` | the web UI in a real browser | the binary, Chromium and its driver |
//! | `ui_incidents` | the screens during consecutive faults | those, and libfaketime |
//! | `operator` | the operator on etcd, kube-apiserver and kube-controller-manager | both binaries, tools |
//! | `scenarios` | multi-node scenarios shared by `operator` and `real_node` | |
//! | `real_node` | the operator on a full Kubernetes with kubelet and containerd | both binaries, tools, root |
//! | `two_regions` | two TracingClusters that are connected as the manual describes | both binaries, tools, root, Chromium |
//! | `gitops` | the manual's folder on one Kubernetes, and after its loss on another | both binaries, tools, root |
//! | `collector` | OpenTelemetry Collector and telemetrygen | the binary, tools |
//! | `samplers` | the samplers of real SDKs, and the Collector's filter | the binary, tools, Go, Java and Maven |
//! | `prometheus` | remote write of span metrics | the binary, tools |
//! | `alerts` | each alert, on the metrics of its fault | the binary, tools |
//! | `formats` | blocks read by pyarrow and DuckDB | the binary, tools |
//!
//! A test that is slow, or needs a tool or root, is ignored with that reason, and `.config/nextest.toml` names its
//! suite. It fails if it is run without its tool. The binary is the one that `VIVACE_BIN` names, or the newest build
//! in the target directory. `cargo run --bin tools` installs the tools.

#![expect(
    clippy::unwrap_used,
    reason = "tests and their fixtures report failures by panicking"
)]

mod abuse;
mod alerts;
mod bad_input;
mod cluster;
mod collector;
mod crash;
mod faked_clock;
mod fixture;
mod formats;
mod four_commands;
mod full_disk;
mod gitops;
mod guides;
mod layers;
mod limits_page;
mod manual;
mod memory_limit;
mod mid_query;
mod node_on_stores;
mod open_files;
mod operator;
mod profiles;
mod prometheus;
mod query_command;
mod query_log;
mod real_node;
mod rebuild;
mod releases;
mod s3;
mod samplers;
mod scenarios;
mod self_tracing;
mod several_clusters;
mod smoke;
mod store_outage;
mod store_refusals;
mod stores;
mod tempo_clients;
mod tidy;
mod tutorial;
mod two_regions;
mod ui;
mod ui_agents;
mod ui_async;
mod ui_causes;
mod ui_charts;
mod ui_clusters;
mod ui_counts;
mod ui_filters;
mod ui_history;
mod ui_incidents;
mod ui_links;
mod ui_pictures;
mod ui_requests;
mod ui_saved;
mod ui_search;
mod ui_sign_in;
mod ui_trace;
