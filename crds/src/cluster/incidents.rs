//! Incident detection, and the receivers of its notifications.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::grafana::SecretKey;
use super::placement::LocalReference;
use super::storage::ConfigMapKey;
use crate::section::section;

/// Incident detection and notifications.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct Incidents {
    /// Whether the nodes detect incidents on a timer. Default: true. Change: rolling restart.
    #[serde(default)]
    pub enabled: Option<bool>,
    /// The address of the web UI, for the links in notifications. Default: the one in spec.exposure, or else the query
    /// Service. Change: rolling restart.
    #[serde(default)]
    #[schemars(length(max = 512), regex(pattern = "^https?://[^ ?#|>]+$"))]
    pub external_url: Option<String>,
    /// Each receiver that matches an incident is notified when it opens and when it ends. Default: none. Change:
    /// rolling restart.
    #[serde(default)]
    #[schemars(length(max = 100), extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["name"]))]
    pub receivers: Vec<NotificationReceiver>,
}

/// A receiver of notifications.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct NotificationReceiver {
    /// Names the receiver in the status and the log. Required. Change: rolling restart.
    #[schemars(length(min = 1, max = 63), regex(pattern = "^[a-z0-9]([-a-z0-9]*[a-z0-9])?$"))]
    pub name: String,
    /// Webhook, Slack or Alertmanager. Required. Change: rolling restart.
    pub r#type: ReceiverType,
    /// A Secret in the cluster's namespace, with the receiver's URL under the key url. Required. Change: rolling restart;
    /// another URL in the same Secret is reloaded live.
    #[schemars(length(min = 1, max = 253))]
    pub secret_name: String,
    /// Key of a Secret with a bearer token. Default: none. Change: rolling restart; another token in the same Secret is
    /// reloaded live.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bearer_token_secret_ref: Option<SecretKey>,
    /// Further headers whose values are no secrets, such as X-Scope-OrgID. Default: none. Change: rolling restart.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(extend("maxProperties" = 16))]
    pub headers: BTreeMap<String, String>,
    /// Further headers whose values are in Secrets. Default: none. Change: rolling restart.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(extend("maxProperties" = 16))]
    pub header_secret_refs: BTreeMap<String, SecretKey>,
    /// Certificates. Default: the system's root CAs, and no client certificate. Change: rolling restart.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tls: Option<ReceiverTls>,
    /// Further labels of Alertmanager's alerts. They may replace severity, namespace and cluster_name. Default: none. Change:
    /// rolling restart.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(extend("maxProperties" = 32))]
    pub labels: BTreeMap<String, String>,
    /// Whether a tenant also has to choose this receiver, in spec.incidents.receivers of its TracingTenant. Default: false.
    /// Change: rolling restart.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub opt_in: Option<bool>,
    /// Subscribed topics: Incidents; Errors that are new, have regressed or came with a release; and MissingSpans, for services
    /// that have stopped sending spans, which needs nodes of 0.7. Default: Incidents. Change: rolling restart.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 3), extend("x-kubernetes-list-type" = "set"))]
    pub topics: Option<Vec<Topic>>,
    /// Only incidents of these tenant ids. Default: of all. Change: rolling restart.
    #[serde(default)]
    #[schemars(length(max = 100), inner(length(max = 253)))]
    pub tenants: Vec<String>,
    /// Only incidents in these deployment environments; * stands for any text. Default: in all. Change: rolling restart.
    #[serde(default)]
    #[schemars(length(max = 100), inner(length(max = 253)))]
    pub environments: Vec<String>,
    /// Only incidents whose root cause or affected services are in these namespaces; * stands for any text. Default: in any.
    /// Change: rolling restart.
    #[serde(default)]
    #[schemars(length(max = 100), inner(length(max = 253)))]
    pub namespaces: Vec<String>,
    /// Only incidents that begin in these services or affect them; * stands for any text. Default: any. Change: rolling
    /// restart.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 100), inner(length(max = 253)))]
    pub services: Vec<String>,
}

section! {
    /// Certificates of one receiver of notifications.
    #[derive(Eq)]
    #[non_exhaustive]
    pub struct ReceiverTls {
        /// CAs that are trusted for the receiver's certificate. Default: the system's root CAs. Change: rolling restart.
        #[serde(skip_serializing_if = "Option::is_none")]
        ca_config_map_ref: Option<ConfigMapKey> = None,
        /// Secret with the client certificate for the receiver: tls.crt and tls.key. Default: none. Change: rolling restart.
        #[serde(skip_serializing_if = "Option::is_none")]
        secret_ref: Option<LocalReference> = None,
    }
}

section! {
    /// Notifications of one tenant's incidents.
    #[non_exhaustive]
    pub struct TenantIncidents {
        /// Names of the cluster's receivers that have optIn, and whose tenants allow this one. Default: none. Change: live.
        #[schemars(length(max = 8), inner(length(min = 1, max = 63), regex(pattern = "^[a-z0-9]([-a-z0-9]*[a-z0-9])?$")), extend("x-kubernetes-list-type" = "set"))]
        #[serde(skip_serializing_if = "Vec::is_empty")]
        receivers: Vec<String> = Vec::new(),
    }
}

/// The format of a receiver's messages.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub enum ReceiverType {
    Webhook,
    Slack,
    Alertmanager,
}

/// A kind of notifications.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum Topic {
    Incidents,
    Errors,
    MissingSpans,
}
