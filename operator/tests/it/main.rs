//! Integration tests of the operator.

#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

mod access;
mod access_changes;
mod alerts;
mod api;
mod argocd;
mod autoscale_weeks;
mod backups;
mod certificates;
mod client_tls;
mod declared;
mod disruptions;
mod fake_cluster;
mod feature_levels;
mod fixture;
mod golden;
mod grafana;
mod grafana_api;
mod grafana_conflicts;
mod grafana_links;
mod imports;
mod ineffective;
mod kubernetes;
mod many_nodes;
mod many_tenants;
mod misconfiguration;
mod monitoring;
mod notifications;
mod objects;
mod old_nodes;
mod orders;
mod ownership;
mod placement;
mod platforms;
mod protocols;
mod ratchet;
mod recreated;
mod refusals;
mod reverts;
mod rollouts;
mod senders;
mod sim;
mod slips;
mod span_metrics;
mod stack;
mod status;
mod teams;
#[path = "../../src/test_yaml.rs"]
mod test_yaml;
mod translated;
mod trust;
mod unreadable;
mod usage;
mod volumes;
mod waits;
