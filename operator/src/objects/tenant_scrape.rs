//! A PodMonitor that scrapes a page of tenants' data from every node.
//!
//! A multi-tenant cluster gets one endpoint per tenant: a PodMonitor cannot send a tenant header, but nodes derive the
//! tenant from the token. The tokens are copied, because a PodMonitor reads only Secrets of its own namespace.

use std::collections::BTreeMap;

use crds::cluster::security::AuthMode;
use k8s_openapi::api::core::v1::Secret;
use serde_json::{Value, json};
use settings::listen::SINGLE_TENANT;

use super::client_tls::encrypt;
use super::monitoring::authorize;
use super::{DiscoveredKinds, ObjectInputs, OptionalObjects, labelled, metadata, opaque_secret};
use crate::cluster::Cluster;
use crate::ledger::READ;
use crate::names;

/// The label that names the tenant in scraped series.
pub(super) const TENANT_LABEL: &str = "tenant";

pub(super) struct TenantScrape<'a> {
    /// Of the PodMonitor.
    pub(super) name: String,
    pub(super) labels: &'a BTreeMap<String, String>,
    /// The endpoint without its TLS, token and tenant.
    pub(super) endpoint: Value,
    /// Selects tenants by their id.
    pub(super) is_scraped: &'a dyn Fn(&str) -> bool,
}

impl TenantScrape<'_> {
    /// The read tokens of the scraped tenants, by tenant id.
    fn tokens(&self, cluster: &Cluster, given: &ObjectInputs) -> BTreeMap<String, String> {
        let of_tenants = cluster.tenants.verdicts.iter().map(|verdict| {
            let secret_id = format!("{}/{}", verdict.namespace, names::tenant_token(&verdict.name, READ));
            (verdict.tenant_id.as_str(), secret_id)
        });
        let secrets = std::iter::once((SINGLE_TENANT, cluster.secret_id(READ))).chain(of_tenants);
        let tokens = secrets
            .filter(|(tenant, _)| (self.is_scraped)(tenant))
            .filter_map(|(tenant, secret_id)| {
                let token = given.tokens.get(&secret_id)?;
                Some((tenant.to_owned(), token.as_str().to_owned()))
            });
        tokens.collect()
    }

    pub(super) fn add(
        self,
        cluster: &Cluster,
        given: &ObjectInputs,
        secrets: &mut Vec<Secret>,
        optional: &mut OptionalObjects<'_>,
    ) {
        if cluster.spec.auth.mode != AuthMode::Header {
            return self.add_single(cluster, given, READ, optional);
        }
        let mut endpoint = self.endpoint.clone();
        let tokens = self.tokens(cluster, given);
        if tokens.is_empty() {
            return;
        }
        encrypt(&mut endpoint, cluster, given.client_ca.as_ref());
        let secret = names::scrape_tokens(&self.name);
        let of_tenant = |tenant: &String| {
            let mut endpoint = endpoint.clone();
            endpoint["authorization"] = json!({"type": "Bearer", "credentials": {"name": secret, "key": tenant}});
            // Without this label, series of two tenants could collide. The second rule keeps spans from supplying it.
            let label = json!([{"targetLabel": TENANT_LABEL, "replacement": tenant}]);
            endpoint["relabelings"] = label.clone();
            endpoint["metricRelabelings"] = label;
            endpoint
        };
        let endpoints = Vec::from_iter(tokens.keys().map(of_tenant));
        secrets.push(opaque_secret(metadata(cluster, secret), tokens));
        self.add_monitor(cluster, &endpoints, optional);
    }

    /// One endpoint, with the cluster's token of this name.
    pub(super) fn add_single(
        self,
        cluster: &Cluster,
        given: &ObjectInputs,
        token: &str,
        optional: &mut OptionalObjects<'_>,
    ) {
        let mut endpoint = self.endpoint.clone();
        authorize(&mut endpoint, cluster, given, token);
        self.add_monitor(cluster, &[endpoint], optional);
    }

    fn add_monitor(self, cluster: &Cluster, endpoints: &[Value], optional: &mut OptionalObjects<'_>) {
        let spec = json!({
            "selector": {"matchLabels": names::selector(&cluster.name)},
            "podMetricsEndpoints": endpoints,
        });
        optional.add(
            DiscoveredKinds::POD_MONITOR,
            labelled(cluster, self.name, self.labels),
            spec,
        );
    }
}
