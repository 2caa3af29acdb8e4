//! The other clusters that a query may cover. Only a TracingCluster names them, so no tenant can choose an address or a token.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::grafana::SecretKey;
use super::storage::ConfigMapKey;
use crate::Period;
use crate::section::section;

section! {
    /// The other clusters that a query may cover.
    #[non_exhaustive]
    pub struct RemoteClusters {
        /// The name of this cluster in requests, and its value of resource.vivace.source. Change: live.
        #[schemars(length(min = 1, max = 63), regex(pattern = "^[a-z0-9]([-a-z0-9]*[a-z0-9])?$"))]
        local_name: String = "local".to_owned(),
        /// The longest wait for a remote cluster. Default: 20s. Change: live.
        #[serde(skip_serializing_if = "Option::is_none")]
        timeout: Option<Period> = None,
        /// The clusters, at most 16 for each local tenant. Default: none. Change: live; rolling restart for a new Secret or
        /// ConfigMap.
        #[schemars(length(max = 256), extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["name", "localTenant"]))]
        #[serde(skip_serializing_if = "Vec::is_empty")]
        clusters: Vec<RemoteCluster> = Vec::new(),
    }
}

/// One tenant of another cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct RemoteCluster {
    /// Its name in requests and grants, and its value of resource.vivace.source. Required. Change: live.
    #[schemars(length(min = 1, max = 63), regex(pattern = "^[a-z0-9]([-a-z0-9]*[a-z0-9])?$"))]
    pub name: String,
    /// The address of its query API. Required. Change: live.
    #[schemars(length(max = 512), regex(pattern = "^https?://[^ ?#@]+$"))]
    pub url: String,
    /// The id of the tenant in this cluster whose readers may query it. Change: live.
    #[serde(default = "single_tenant")]
    #[schemars(length(min = 1, max = 64))]
    pub local_tenant: String,
    /// The id of the tenant to read there. Default: the only tenant of the token. Change: live.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 150))]
    pub tenant: Option<String>,
    /// Key of a Secret with a token that may read there. Default: no token. Change: rolling restart; another token in the same
    /// Secret is reloaded live.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub token_secret_ref: Option<SecretKey>,
    /// CAs that are trusted for its certificate. Default: the system's root CAs. Change: rolling restart; the ConfigMap's
    /// content is reloaded live.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ca_config_map_ref: Option<ConfigMapKey>,
    /// Allows a url with http://, over which the token and the answers travel unencrypted. Default: false. Change: live.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub allow_plaintext: bool,
    /// The services that one of the two clusters calls in the other. Their requests without a parent do not count as requests
    /// of users. Default: none. Change: live.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 64), inner(length(min = 1, max = 253)))]
    pub called_services: Vec<String>,
}

fn single_tenant() -> String {
    "single-tenant".to_owned()
}
