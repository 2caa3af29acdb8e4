//! A scanner's HTTP port, for probes and scrapes. It needs no token, so it shows nothing about tenants or spans.

use std::sync::Arc;

use bytes::Bytes;
use http::{Request, Response, StatusCode};
use http_body_util::Full;
use net::{ConnectionLimits, LingeringBody, Listener, response, text_response};
use prometheus_client::collector::Collector;
use prometheus_client::encoding::DescriptorEncoder;
use prometheus_client::registry::Registry;
use telemetry::metrics::{Metrics, encode_values};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::Scanner;
use super::nodes::Nodes;
use super::scans::Scans;

const OPEN_METRICS: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";

struct Gauges(Arc<Nodes>, Arc<Scans>);

impl std::fmt::Debug for Gauges {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Gauges").finish_non_exhaustive()
    }
}

impl Collector for Gauges {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> std::fmt::Result {
        let Self(nodes, scans) = self;
        let gauges = [
            (
                "scanner_nodes",
                "Nodes that send scans here",
                nodes.served().unwrap_or(0) as u64,
            ),
            ("scanner_cache_bytes", "Bytes in the caches", scans.cached_bytes()),
            (
                "scanner_query_memory_bytes",
                "Bytes that running scans hold",
                scans.memory.held(),
            ),
        ];
        let counters = [
            (
                "scanner_row_groups",
                "Row groups scanned",
                scans.counters.row_groups.get(),
            ),
            (
                "scanner_failed_scans",
                "Scans that have failed, and were run elsewhere",
                scans.counters.failed_scans.get(),
            ),
        ];
        encode_values(&mut encoder, &gauges, &counters)
    }
}

/// Serves until stopped.
pub(super) fn serve(
    listener: Listener,
    scanner: &Scanner,
    metrics: &Metrics,
    stop: CancellationToken,
) -> impl Future<Output = ()> + use<> {
    let mut registry = Registry::with_prefix("vivace");
    let (nodes, scans) = (Arc::clone(&scanner.nodes), Arc::clone(&scanner.scans));
    registry.register_collector(Box::new(Gauges(Arc::clone(&nodes), scans)));
    let help = "1 while new certificates cannot be used and the former ones are in effect";
    registry.register("scanner_certificates_stale", help, metrics.certificates_stale.clone());
    let registry = Arc::new(registry);
    let limits = ConnectionLimits::new(&scanner.settings.listen, metrics.refused_connections.clone());
    let service =
        move |request: Request<LingeringBody>| std::future::ready(answer(request.uri().path(), &nodes, &registry));
    net::serve(listener, limits, service, stop, TaskTracker::new())
}

fn answer(path: &str, nodes: &Nodes, registry: &Registry) -> Response<Full<Bytes>> {
    match path {
        "/live" => text_response(StatusCode::OK, "live\n"),
        "/ready" => match nodes.served() {
            Ok(_) => text_response(StatusCode::OK, "ready\n"),
            Err(reason) => text_response(StatusCode::SERVICE_UNAVAILABLE, format!("{reason}\n")),
        },
        "/metrics" => {
            let mut text = String::new();
            // Writing into a String cannot fail.
            let _ = prometheus_client::encoding::text::encode(&mut text, registry);
            response(StatusCode::OK, OPEN_METRICS, text)
        }
        _ => text_response(
            StatusCode::NOT_FOUND,
            "a scanner serves /ready, /live and /metrics; send queries to a node\n",
        ),
    }
}
