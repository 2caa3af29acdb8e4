//! Grafana data sources and dashboards, as objects for grafana-operator or for the sidecar.
//!
//! ```text
//! inventory ─► targets ─► datasources, json_data ─► conflicts ─┬► operator
//!  (others)    (ways)     (wanted, with links)    (held back)  ├► provisioning ─► sidecar_objects
//!                                                              └► apply::grafana_api
//! ```
//!
//! Owns [`Datasource`]. Each way of provisioning may reach another Grafana, so each has its own links and conflicts ([`Target`]).
//! **Always holds:** a data source wants the same uid on every way, so that dashboards survive a change of the way; header values
//! come from a Secret; no data source of another is changed or deleted.

pub mod conflicts;
pub(super) mod datasources;
pub mod inventory;
pub(crate) mod json_data;
mod naming;
pub(crate) mod operator;
pub mod provisioning;
mod sidecar_objects;
pub(super) mod targets;
pub(super) mod ui_links;

use crds::cluster::grafana::DashboardsMode;
use crds::cluster::observability::When;
use serde_json::{Map, Value, json};

use super::client_tls::ClientCa;
use super::{DiscoveredKinds, ObjectInputs, OptionalObjects, sidecar};
use crate::cluster::Cluster;
use crate::token::Token;
use sidecar_objects::SidecarObjects;
pub use targets::{Target, Way};

/// When this annotation changes, the object is deleted and recreated.
pub const IMMUTABLE: &str = "tracing.vivace.dev/immutable";

/// Key in jsonData with a prefix of the token's digest.
pub(crate) const TOKEN: &str = "vivaceToken";
/// The end of a token's key in our Secret.
const TOKEN_KEY_SUFFIX: &str = "-authorization";

/// One data source.
#[derive(Debug, Clone, PartialEq)]
pub struct Datasource {
    /// The tenant whose spans the data source shows; `None` unless there is one data source per tenant.
    pub tenant: Option<String>,
    /// The grant whose view the data source shows.
    pub grant: Option<String>,
    /// Whether its queries ask for the remote clusters too.
    pub covers_all_clusters: bool,
    pub uid: String,
    pub name: String,
    pub url: String,
    pub is_default: bool,
    pub editable: bool,
    /// Unescaped: Grafana's own variables (`$__tags`) have one `$`.
    pub json_data: Map<String, Value>,
    /// The token that Grafana presents, if the nodes require one.
    pub token: Option<Token>,
    /// The CA that Grafana trusts, if it uses TLS.
    pub ca: Option<ClientCa>,
}

impl Datasource {
    /// Whether it is neither a tenant's nor a view's, so that the spec chooses its name and uid.
    fn is_the_clusters(&self) -> bool {
        self.tenant.is_none() && self.grant.is_none()
    }

    /// Whether the token is sent as the basic auth password instead of a header. Before version 13, Grafana streams
    /// over TLS only with basic auth; early 13.x versions stream over plaintext only without it.
    pub(crate) fn has_basic_auth(&self) -> bool {
        self.token.is_some() && self.ca.is_some()
    }

    /// The secure fields that Grafana reads from our Secret.
    fn secrets(&self) -> Vec<SecretField> {
        let mut secrets = Vec::new();
        let mut header = |name: &'static str, key: String, value: String| {
            // Grafana counts headers from 1, and stops at the first number that is missing.
            let number = secrets.len() + 1;
            secrets.push(SecretField {
                header: Some((format!("httpHeaderName{number}"), name)),
                field: format!("httpHeaderValue{number}"),
                key,
                value,
            });
        };
        if let Some(tenant) = &self.tenant {
            header("X-Scope-OrgID", self.uid.clone(), tenant.clone());
        }
        if self.covers_all_clusters {
            let all = settings::remote_clusters::ALL_CLUSTERS.to_owned();
            header("X-Vivace-Clusters", format!("{}-clusters", self.uid), all);
        }
        let key = format!("{}{TOKEN_KEY_SUFFIX}", self.uid);
        match &self.token {
            Some(token) if self.has_basic_auth() => secrets.push(SecretField {
                header: None,
                field: "basicAuthPassword".to_owned(),
                key,
                value: token.as_str().to_owned(),
            }),
            Some(token) => header("Authorization", key, format!("Bearer {}", token.as_str())),
            None => {}
        }
        secrets
    }

    /// Writes the names of the headers whose values are in [`Datasource::secrets`] into `jsonData`.
    fn name_headers(&mut self) {
        let headers = self.secrets().into_iter().filter_map(|secret| secret.header);
        self.json_data.extend(headers.map(|(field, name)| (field, json!(name))));
    }

    /// The CA of the nodes' certificate. It is public, but Grafana expects it in `secureJsonData`.
    pub(crate) fn authority(&self) -> Option<&str> {
        self.ca.as_ref()?.0.as_deref()
    }

    /// The data source's `secureJsonData`.
    pub(crate) fn secure_json_data(&self) -> Map<String, Value> {
        let secrets = self.secrets().into_iter();
        let secrets = secrets.map(|secret| (secret.field, json!(secret.value)));
        let authority = self.authority().map(|pem| ("tlsCACert".to_owned(), json!(pem)));
        secrets.chain(authority).collect()
    }

    /// The fields that are the same for all three ways of provisioning.
    pub(crate) fn common_fields(&self) -> Value {
        let mut fields = json!({
            "name": self.name,
            "type": "tempo",
            "access": "proxy",
            "url": self.url,
            "isDefault": self.is_default,
            "jsonData": self.json_data,
        });
        if self.has_basic_auth() {
            fields["basicAuth"] = json!(true);
            // Nodes check only the password.
            fields["basicAuthUser"] = json!("token");
        }
        fields
    }

    /// The data source without its token, for objects that are not secret.
    fn without_token(&self) -> Self {
        let mut public = self.clone();
        let headers = self.secrets().into_iter().filter_map(|secret| secret.header);
        for (field, _) in headers.filter(|(_, name)| *name == "Authorization") {
            public.json_data.remove(&field);
        }
        public.token = None;
        public
    }
}

/// One entry of a data source's `secureJsonData`.
struct SecretField {
    /// For a header: the jsonData field that holds the header's name, and that name.
    header: Option<(String, &'static str)>,
    /// Field of secureJsonData.
    field: String,
    /// Key in our Secret.
    key: String,
    value: String,
}

/// The default uid of a data source. It must never change, because dashboards refer to it.
pub fn uid(namespace: &str, cluster: &str, tenant: Option<&str>) -> String {
    let text = format!("{namespace}/{cluster}/{}", tenant.unwrap_or("*"));
    format!("trc-{:032x}", twox_hash::XxHash3_128::oneshot(text.as_bytes()))
}

/// Objects for grafana-operator and for the sidecar. Returns the Secrets and ConfigMaps among them.
pub(super) fn build(
    cluster: &Cluster,
    targets: &[Target],
    given: &ObjectInputs,
    optional: &mut OptionalObjects<'_>,
) -> SidecarObjects {
    let mut objects = SidecarObjects::default();
    let on = |way| targets.iter().find(|target| target.way == way);
    let is_served = optional.wants(
        cluster.spec.grafana.operator.enabled,
        DiscoveredKinds::GRAFANA_DATASOURCE,
    );
    if is_served && let Some(target) = on(Way::Operator) {
        objects
            .secrets
            .extend(operator::add_datasources(cluster, target, given, optional));
    }
    let namespace = on(Way::Sidecar).and(given.sidecars.for_datasources(cluster, &given.trust));
    if let Some((target, namespace)) = on(Way::Sidecar).zip(namespace) {
        objects.add_datasources(cluster, given, target, namespace);
    }
    objects.add_retired(cluster, given, namespace);

    let dashboards = &cluster.spec.grafana.dashboards;
    let by_operator = match dashboards.mode {
        DashboardsMode::Disabled | DashboardsMode::ConfigMap => false,
        DashboardsMode::Auto => given.served.has(DiscoveredKinds::GRAFANA_DASHBOARD),
        DashboardsMode::GrafanaDashboard => optional.wants(When::Always, DiscoveredKinds::GRAFANA_DASHBOARD),
    };
    let found = given.sidecars.for_dashboards(cluster);
    let for_sidecar = match dashboards.mode {
        DashboardsMode::Disabled | DashboardsMode::GrafanaDashboard => None,
        DashboardsMode::Auto => found.filter(|_| !by_operator || given.sidecars.of_dashboards().next().is_some()),
        DashboardsMode::ConfigMap => found.or(Some(sidecar::home(cluster))),
    };
    if by_operator {
        operator::add_dashboard(cluster, optional);
    }
    if let Some(namespace) = for_sidecar {
        objects.add_dashboard(cluster, namespace);
    }
    objects
}
