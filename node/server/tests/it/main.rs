//! Integration tests of a node's server through real sockets: with a fake backend, or with complete nodes.

#![allow(clippy::disallowed_methods, reason = "tests of the server wait in real time")]
#![allow(clippy::unwrap_used, reason = "helpers of tests fail the test")]

mod access;
mod admin;
mod agents;
#[path = "../../../testing/texts/any_text.rs"]
mod any_text;
mod api;
mod backups;
mod bucket_ca;
mod built_filters;
mod call_tree_command;
mod certificate_expiry;
mod classification;
mod client_certificates;
mod clocks;
mod closed_node;
mod cluster;
mod compare;
mod connections;
mod corpus;
mod counts_api;
mod damaged_log;
mod distributed_queries;
mod drilldown;
mod erasure;
mod error_groups;
mod errors_api;
mod expiry;
mod gaps;
mod health_checks;
mod incident_views;
mod ingest_sampling;
mod issuer;
mod jobs;
mod jwt;
mod live_limits;
mod live_scans;
mod load;
mod mcp;
mod metrics_api;
mod metrics_from_spans;
mod migration;
mod mistakes;
mod neighbours;
mod non_interference;
mod openapi_answers;
mod otlp_browsers;
mod otlp_export;
mod otlp_grpc;
mod otlp_http;
mod otlp_json;
mod otlp_refusals;
mod otlp_wrong_port;
mod pages;
mod parquet_export;
mod parts_and_links;
mod query_command;
#[path = "../../../read/query/tests/suite/random.rs"]
mod random;
mod range_edges;
mod redaction;
mod references;
mod refused;
#[path = "../../../testing/fuzz/replay.rs"]
mod replay;
mod resharding;
mod restore;
mod revision;
mod sampling_rates;
mod saved_work;
mod scanners;
mod shared_answers;
mod shown_and_found;
mod sign_in;
mod single_node;
mod slips;
#[path = "../../../read/query/tests/suite/spans.rs"]
#[allow(dead_code, reason = "the tests of `query` use the rest")]
mod spans;
mod split_traces;
mod streaming;
#[path = "../../../../e2e/src/strict.rs"]
#[allow(unreachable_pub, reason = "a public module of the end-to-end tools")]
mod strict;
mod tenant_deletion;
mod tenants;
mod test_server;
mod tls;
mod usage;
mod views;
mod xray;
mod zipkin_jaeger;
