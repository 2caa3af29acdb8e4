//! Overrides of what counts as a health check or a failure, for a cluster or a tenant.

use crate::section::section;

/// HTTP's numbers and gRPC's names.
const STATUS_CODE: &str = "^([1-5][0-9][0-9]|[A-Z_]+)$";

section! {
    /// Overrides of what counts as a health check or a failure. In operations, * stands for any text.
    #[non_exhaustive]
    pub struct Classification {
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
