//! The data sources that a cluster wants, before any conflict with others in a Grafana. Pure.

use std::collections::{BTreeMap, BTreeSet};

use crds::cluster::access::{AccessMode, JwtProof, Restriction};
use crds::cluster::client_tls::ClientPlaintext;
use crds::cluster::grafana::Correlations;
use crds::cluster::security::AuthMode;
use serde_json::json;
use settings::listen::SINGLE_TENANT;

use super::inventory::{Inventory, host_of};
use super::json_data::{Discovered, JsonData, Series, with_defaults_of};
use super::{Datasource, naming, uid};
use crate::cluster::Cluster;
use crate::ledger::{ALL_CLUSTERS, READ};
use crate::names::{self, KUBERNETES};
use crate::objects::ObjectInputs;
use crate::objects::client_tls::{self, ClientCa};
use crate::token::Token;

/// How Grafana reaches the query port.
struct Address {
    url: String,
    ca: Option<ClientCa>,
    /// No proxy ends the connection. One that does has its own certificate, and usually passes no gRPC.
    is_direct: bool,
}

impl Address {
    fn of(cluster: &Cluster, ca: Option<&ClientCa>) -> Self {
        let Some(url) = &cluster.spec.grafana.datasource.url else {
            return Self {
                url: client_tls::query_url(cluster, ca),
                ca: ca.cloned(),
                is_direct: true,
            };
        };
        let is_encrypted = url.starts_with("https://");
        let host = host_of(url).unwrap_or_default();
        let exposure = &cluster.spec.exposure;
        let ends_at_proxy = exposure.ingress.host.as_ref() == Some(&host) || exposure.gateway.hostnames.contains(&host);
        let is_direct = client_tls::host_names(cluster).contains(&host) && !ends_at_proxy;
        Self {
            url: url.trim_end_matches('/').to_owned(),
            ca: is_encrypted.then(|| ca.filter(|_| is_direct).cloned().unwrap_or(ClientCa(None))),
            is_direct,
        }
    }
}

/// The desired data sources: one, or one per tenant in a multi-tenant cluster, and one for each grant with a view.
/// A second one covers all clusters, if the tenant has remote ones that its credential may read.
/// `tokens` are those that the Grafana may have.
pub(crate) fn wanted(
    cluster: &Cluster,
    given: &ObjectInputs,
    inventory: &Inventory,
    tokens: &BTreeMap<String, Token>,
) -> Vec<Datasource> {
    let wanted = &cluster.spec.grafana.datasource;
    let address = Address::of(cluster, given.client_ca.as_ref());
    let discovered = Discovered::of(cluster, inventory);
    let needs_tls = address.ca.is_some() && cluster.spec.client_tls.plaintext == ClientPlaintext::Refuse;
    let name = wanted
        .name
        .clone()
        .unwrap_or_else(|| format!("{}/{}", cluster.namespace, cluster.name));
    let make = |tenant: Option<&str>,
                view: Option<&GrantView<'_>>,
                token: (&str, String),
                name: String,
                correlations: &Correlations| {
        let series = Series::of(cluster, tenant);
        let uid = match (&wanted.uid, tenant, view) {
            (_, _, Some(_)) => uid(
                &cluster.namespace,
                &cluster.name,
                Some(&format!("{}/{}/{}", tenant.unwrap_or("*"), token.0, token.1)),
            ),
            (Some(uid), None, None) => uid.clone(),
            (_, tenant, None) => uid(&cluster.namespace, &cluster.name, tenant),
        };
        let mut overlay = wanted.json_data.clone();
        if let Some(view) = view {
            // The user's identity would replace a token, and with it the view.
            overlay.insert("oauthPassThru".to_owned(), json!(view.forwards_identity));
        }
        let token = tokens.get(&format!("{}/{}", token.0, token.1)).cloned();
        let json_data = JsonData {
            correlations: &discovered.complete(correlations, &series),
            series: &series,
            overlay: &overlay,
            inventory,
            has_tenant_header: tenant.is_some(),
            // Before version 13, Grafana streams over TLS only with basic auth, which carries the token.
            can_stream: address.is_direct && (token.is_some() || !needs_tls),
        };
        let mut source = Datasource {
            uid,
            name,
            url: address.url.clone(),
            is_default: wanted.is_default && tenant.is_none() && view.is_none(),
            editable: wanted.editable,
            json_data: json_data.build(),
            tenant: tenant.map(str::to_owned),
            grant: view.map(|view| view.name.to_owned()),
            covers_all_clusters: false,
            token,
            ca: address.ca.clone(),
        };
        if source.token.is_some() {
            source.name_headers();
        }
        if source.authority().is_some() {
            source.json_data.insert("tlsAuthWithCACert".to_owned(), json!(true));
        }
        source
    };
    let correlations = &cluster.spec.grafana.correlations;
    let is_multitenant = cluster.spec.auth.mode == AuthMode::Header;
    let mut sources = Vec::new();
    let is_enforced = cluster.spec.auth.access_mode() != AccessMode::Open;
    // With several tenants, the token stands for the single tenant's header.
    let has_single_tenant = !cluster.serves_tenants || (is_enforced && cluster.client_tokens.contains(&READ));
    if (has_single_tenant || !wanted.per_tenant) && shows_single_tenant(cluster) {
        let token = (cluster.namespace.as_str(), names::cluster_token(&cluster.name, READ));
        let source = make(None, None, token, name.clone(), correlations);
        let second = for_all_clusters(cluster, &source, tokens.get(&cluster.secret_id(ALL_CLUSTERS)));
        sources.extend([source].into_iter().chain(second));
    }
    for verdict in cluster.tenants.active() {
        let shown = verdict.display_name.as_deref().unwrap_or(&verdict.tenant_id);
        let name = naming::of_tenant(&name, verdict.grafana.name.as_deref(), shown);
        let correlations = with_defaults_of(&verdict.grafana.correlations, correlations);
        let tenant = is_multitenant.then_some(verdict.tenant_id.as_str());
        let token = |grant| (verdict.namespace.as_str(), names::tenant_token(&verdict.name, grant));
        let shows_all = cluster.shows_all_spans(&verdict.tenant_id, verdict.has_views, verdict.grafana.enabled);
        if is_multitenant && wanted.per_tenant && shows_all {
            let source = make(tenant, None, token(READ), name.clone(), &correlations);
            let (namespace, secret) = token(ALL_CLUSTERS);
            let second = for_all_clusters(cluster, &source, tokens.get(&format!("{namespace}/{secret}")));
            sources.extend([source].into_iter().chain(second));
        }
        for view in verdict
            .grants
            .iter()
            .filter_map(|grant| GrantView::of(&grant.name, grant.jwt.as_ref(), &grant.restriction))
        {
            let source = make(
                tenant,
                Some(&view),
                token(view.name),
                format!("{name} ({})", view.name),
                &correlations,
            );
            sources.extend(view.sources(cluster, source));
        }
    }
    let grants = cluster.spec.auth.grants().iter();
    for grant in grants.filter(|grant| grant.certificate.is_none()) {
        let Some(view) = GrantView::of(&grant.name, grant.jwt.as_ref(), &grant.restriction) else {
            continue;
        };
        let mut tenants = Vec::from_iter(grant.tenants.iter().map(|tenant| Some(tenant.as_str())));
        if tenants.contains(&Some(settings::access::ANY_TENANT)) {
            tenants = cluster
                .tenants
                .active()
                .map(|verdict| Some(verdict.tenant_id.as_str()))
                .collect();
        }
        for tenant in tenants
            .into_iter()
            .chain(grant.tenants.is_empty().then_some(None))
            .collect::<BTreeSet<_>>()
        {
            let token = (
                cluster.namespace.as_str(),
                names::cluster_token(&cluster.name, view.name),
            );
            let shown = tenant.map_or_else(|| name.clone(), |tenant| format!("{name}: {tenant}"));
            let source = make(
                tenant,
                Some(&view),
                token,
                format!("{shown} ({})", view.name),
                correlations,
            );
            sources.extend(view.sources(cluster, source));
        }
    }
    // Without a credential a data source would show everything, or nothing, under the name of a view.
    let has_credential =
        |source: &Datasource| source.token.is_some() || source.json_data.get("oauthPassThru") == Some(&json!(true));
    let is_usable = |source: &Datasource, grant: &str| match is_enforced {
        true => has_credential(source),
        false => grant == ALL_CLUSTERS,
    };
    sources.retain(|source| source.grant.as_deref().is_none_or(|grant| is_usable(source, grant)));
    // Until their restart, the nodes would show the single tenant's spans under another tenant's name.
    let is_served = |tenant: &str| !cluster.awaits_tenancy() || tenant == SINGLE_TENANT;
    sources.retain(|source| source.tenant.as_deref().is_none_or(is_served));
    naming::make_distinct(&mut sources);
    sources
}

/// A copy of the data source that asks all clusters with this token; `None` if its tenant has no remote cluster.
fn for_all_clusters(cluster: &Cluster, source: &Datasource, token: Option<&Token>) -> Option<Datasource> {
    let tenant = source.tenant.as_deref().unwrap_or(SINGLE_TENANT);
    cluster.has_remote_clusters(tenant).then(|| {
        let mut second = Datasource {
            uid: uid(
                &cluster.namespace,
                &cluster.name,
                Some(&format!("{}/{ALL_CLUSTERS}", source.uid)),
            ),
            name: naming::with_suffix(&source.name, "all clusters"),
            is_default: false,
            grant: source.grant.clone().or_else(|| Some(ALL_CLUSTERS.to_owned())),
            covers_all_clusters: true,
            token: token.cloned(),
            ..source.without_token()
        };
        second.name_headers();
        second
    })
}

/// Whether the cluster's own data source is wanted, as far as views are concerned.
fn shows_single_tenant(cluster: &Cluster) -> bool {
    let verdict = cluster
        .tenants
        .active()
        .find(|verdict| verdict.tenant_id == SINGLE_TENANT);
    let asked_by_tenant = verdict
        .and_then(|verdict| verdict.grafana.enabled)
        .filter(|is_enabled| *is_enabled);
    let written = cluster.spec.grafana.datasource.enabled.or(asked_by_tenant);
    cluster.shows_all_spans(SINGLE_TENANT, verdict.is_some_and(|verdict| verdict.has_views), written)
}

/// A grant with a view that Grafana can use.
struct GrantView<'a> {
    name: &'a str,
    /// Whether Grafana sends its user's JWT instead of a token.
    forwards_identity: bool,
    names_remote_clusters: bool,
}

impl<'a> GrantView<'a> {
    fn of(name: &'a str, jwt: Option<&JwtProof>, restriction: &Restriction) -> Option<Self> {
        let is_for_pods = jwt.is_some_and(|jwt| jwt.issuer == KUBERNETES);
        (restriction.has_view() && !is_for_pods).then_some(Self {
            name,
            forwards_identity: jwt.is_some(),
            names_remote_clusters: !restriction.remote_clusters.is_empty(),
        })
    }

    /// The view's data source, and the one for all clusters that its grant may read.
    fn sources(&self, cluster: &Cluster, source: Datasource) -> impl Iterator<Item = Datasource> + use<> {
        let second = for_all_clusters(cluster, &source, source.token.as_ref());
        [source]
            .into_iter()
            .chain(second.filter(|_| self.names_remote_clusters))
    }
}
