//! The pages below `/metrics/` that Prometheus scrapes: metrics of a tenant's spans, not of the node.

mod page;
mod requests;
mod scrape;
mod span_metrics;
