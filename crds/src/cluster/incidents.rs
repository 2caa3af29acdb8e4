//! Incident detection, and the receivers of its notifications.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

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
    /// Each receiver that matches an incident is told when it opens and when it ends. Default: none. Change: rolling restart.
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
    /// Only incidents of these tenant ids. Default: of all. Change: rolling restart.
    #[serde(default)]
    #[schemars(length(max = 100), inner(length(max = 253)))]
    pub tenants: Vec<String>,
    /// Only incidents in these deployment environments. Default: in all. Change: rolling restart.
    #[serde(default)]
    #[schemars(length(max = 100), inner(length(max = 253)))]
    pub environments: Vec<String>,
    /// Only incidents whose root cause is in one of these namespaces. Default: in any. Change: rolling restart.
    #[serde(default)]
    #[schemars(length(max = 100), inner(length(max = 253)))]
    pub namespaces: Vec<String>,
}

/// The format of a receiver's messages.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub enum ReceiverType {
    Webhook,
    Slack,
    Alertmanager,
}
