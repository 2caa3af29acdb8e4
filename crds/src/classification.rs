//! Corrections of what counts as a request, a call or a failure, for a cluster or a tenant.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::section::section;

/// HTTP's numbers and gRPC's names.
const STATUS_CODE: &str = "^([1-5][0-9][0-9]|[A-Z_]+)$";

section! {
    /// Corrections of what counts as a request, a call or a failure. In operations, * stands for any text.
    #[non_exhaustive]
    pub struct Classification {
        /// For each of a span's role, failure, operation and peer, the first matching rule that sets it decides. Default: none. Change: live.
        #[schemars(length(max = 64), extend("x-kubernetes-list-type" = "atomic"))]
        #[serde(skip_serializing_if = "Vec::is_empty")]
        rules: Vec<ClassificationRule> = Vec::new(),
        /// Operations that are health checks, besides the built-in ones. Default: none. Change: live.
        #[schemars(length(max = 64), inner(length(min = 1, max = 256)), extend("x-kubernetes-list-type" = "atomic"))]
        #[serde(skip_serializing_if = "Vec::is_empty")]
        health_checks: Vec<String> = Vec::new(),
        /// Operations that are requests, although they look like health checks. Default: none. Change: live.
        #[schemars(length(max = 64), inner(length(min = 1, max = 256)), extend("x-kubernetes-list-type" = "atomic"))]
        #[serde(skip_serializing_if = "Vec::is_empty")]
        not_health_checks: Vec<String> = Vec::new(),
        /// Status codes that are always failures, such as "429" or NOT_FOUND. Default: none. Change: live.
        #[schemars(length(max = 64), inner(length(max = 32), regex(pattern = STATUS_CODE)), extend("x-kubernetes-list-type" = "atomic"))]
        #[serde(skip_serializing_if = "Vec::is_empty")]
        failure_codes: Vec<String> = Vec::new(),
        /// Status codes that are never failures. Default: none. Change: live.
        #[schemars(length(max = 64), inner(length(max = 32), regex(pattern = STATUS_CODE)), extend("x-kubernetes-list-type" = "atomic"))]
        #[serde(skip_serializing_if = "Vec::is_empty")]
        success_codes: Vec<String> = Vec::new(),
    }
}

/// A rule that corrects the verdicts on the spans that it matches.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct ClassificationRule {
    /// The name by which a span's details and a dry run show the rule. Required. Change: live.
    #[schemars(length(min = 1, max = 256))]
    pub name: String,
    /// The conditions that a span must meet. In each list, one pattern must match. Required. Change: live.
    #[serde(rename = "match")]
    #[schemars(extend("minProperties" = 1))]
    pub conditions: RuleConditions,
    /// The verdicts that the span gets. Required. Change: live.
    #[serde(rename = "set")]
    #[schemars(extend("minProperties" = 1))]
    pub effects: RuleEffects,
}

section! {
    /// The conditions of a rule. In the patterns, * stands for any text.
    #[non_exhaustive]
    pub struct RuleConditions {
        /// Patterns for service.name. Default: any. Change: live.
        #[schemars(length(min = 1, max = 16), inner(length(min = 1, max = 256)), extend("x-kubernetes-list-type" = "atomic"))]
        #[serde(skip_serializing_if = "Option::is_none")]
        service: Option<Vec<String>> = None,
        /// Patterns for the name of the instrumentation scope. Default: any. Change: live.
        #[schemars(length(min = 1, max = 16), inner(length(min = 1, max = 256)), extend("x-kubernetes-list-type" = "atomic"))]
        #[serde(skip_serializing_if = "Option::is_none")]
        scope: Option<Vec<String>> = None,
        /// Patterns for the span's name. Default: any. Change: live.
        #[schemars(length(min = 1, max = 16), inner(length(min = 1, max = 256)), extend("x-kubernetes-list-type" = "atomic"))]
        #[serde(skip_serializing_if = "Option::is_none")]
        name: Option<Vec<String>> = None,
        /// The span's kind. Default: any. Change: live.
        #[serde(skip_serializing_if = "Option::is_none")]
        kind: Option<SpanKind> = None,
        /// By key: patterns for the value of a span attribute. Default: any. Change: live.
        #[serde(skip_serializing_if = "BTreeMap::is_empty")]
        attributes: BTreeMap<String, Vec<String>> = BTreeMap::new(),
        /// Patterns for the name of an event. Default: any. Change: live.
        #[schemars(length(min = 1, max = 16), inner(length(min = 1, max = 256)), extend("x-kubernetes-list-type" = "atomic"))]
        #[serde(skip_serializing_if = "Option::is_none")]
        event: Option<Vec<String>> = None,
        /// Patterns for the type or a message of an error or exception. Default: any. Change: live.
        #[schemars(length(min = 1, max = 16), inner(length(min = 1, max = 256)), extend("x-kubernetes-list-type" = "atomic"))]
        #[serde(skip_serializing_if = "Option::is_none")]
        error: Option<Vec<String>> = None,
        /// Ids of error groups, which the rule marks as expected. Goes only with service and failed: false. Default: any. Change: live.
        #[schemars(length(min = 1, max = 16), inner(length(max = 16), regex(pattern = "^[0-9a-f]{16}$")), extend("x-kubernetes-list-type" = "atomic"))]
        #[serde(skip_serializing_if = "Option::is_none")]
        group: Option<Vec<String>> = None,
    }
}

section! {
    /// The verdicts that a rule sets.
    #[non_exhaustive]
    pub struct RuleEffects {
        /// The span's role. Default: unchanged. Change: live.
        #[serde(skip_serializing_if = "Option::is_none")]
        role: Option<SpanRole> = None,
        /// Whether the span has failed; false marks its error as expected. Default: unchanged. Change: live.
        #[serde(skip_serializing_if = "Option::is_none")]
        failed: Option<bool> = None,
        /// The name under which the request is counted. Default: unchanged. Change: live.
        #[schemars(length(min = 1, max = 256))]
        #[serde(skip_serializing_if = "Option::is_none")]
        operation: Option<String> = None,
        /// The span attribute that has the operation. Default: unchanged. Change: live.
        #[schemars(length(min = 1, max = 256))]
        #[serde(skip_serializing_if = "Option::is_none")]
        operation_attribute: Option<String> = None,
        /// The name of the call's host, database or queue. Default: unchanged. Change: live.
        #[schemars(length(min = 1, max = 256))]
        #[serde(skip_serializing_if = "Option::is_none")]
        peer: Option<String> = None,
        /// The span attribute that has the peer. Default: unchanged. Change: live.
        #[schemars(length(min = 1, max = 256))]
        #[serde(skip_serializing_if = "Option::is_none")]
        peer_attribute: Option<String> = None,
        /// The type of the peer. Default: unchanged. Change: live.
        #[serde(skip_serializing_if = "Option::is_none")]
        peer_type: Option<PeerType> = None,
    }
}

/// The span's kind. Default: any. Change: live.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum SpanKind {
    /// Also a span without a kind.
    Internal,
    /// A served request.
    Server,
    /// An outgoing request.
    Client,
    /// A sent message.
    Producer,
    /// A received message.
    Consumer,
}

/// The span's role. Default: unchanged. Change: live.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum SpanRole {
    /// A unit of the service's work.
    Request,
    /// A use of a service, host, database or queue.
    Call,
    /// A probe, which is left out of the requests.
    HealthCheck,
    /// A span that is not counted.
    Detail,
    /// A call only if it fails outside of another.
    Connection,
    /// A request only with a sign of a message.
    Poll,
}

/// The type of the peer. Default: unchanged. Change: live.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum PeerType {
    /// A host or an outside service.
    Host,
    /// A database or a cache.
    Database,
    /// A queue or a topic.
    Queue,
}
