//! The archive of traces, and the saved queries that a resource declares.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::quantity::{Period, Size};
use crate::section::section;

section! {
    /// The traces that readers with the role Save keep beyond the retention. A TracingTenant can only lower the cluster's values.
    pub struct Archive {
        /// Whether traces may be archived. Default: false; for a TracingTenant, the cluster's. Change: live.
        #[serde(skip_serializing_if = "Option::is_none")]
        enabled: Option<bool> = None,
        /// How long an archived trace is kept. A lower value also applies to the traces that are already archived. Default: 365d for
        /// new traces. Change: live.
        #[serde(skip_serializing_if = "Option::is_none")]
        max_age: Option<Period> = None,
        /// Archived traces of a tenant. Default: 500. Change: live.
        #[schemars(range(min = 1, max = 2000))]
        #[serde(skip_serializing_if = "Option::is_none")]
        max_traces: Option<i32> = None,
        /// Size of a tenant's archived traces before compression. Default: 100M. Change: live.
        #[serde(skip_serializing_if = "Option::is_none")]
        max_bytes: Option<Size> = None,
    }
}

/// A saved query that readers can run, but cannot change.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct SavedQuery {
    /// The name under which it is listed. Required. Change: live.
    #[schemars(length(min = 1, max = 200))]
    pub name: String,
    /// The end of its address, /?saved=ID. Default: the name. Change: live.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 200))]
    pub id: Option<String>,
    /// A TraceQL search or metrics query. Required. Change: live.
    #[schemars(length(min = 1, max = 4096))]
    pub query: String,
    /// Its time range, which ends now. Default: 1h. Change: live.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub since: Option<Period>,
    /// The restricted views whose readers also see it, each as the spans filter of its grant, or * for all. Default: only readers
    /// without a view. Change: live.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 16), inner(length(min = 1, max = 4096)), extend("x-kubernetes-list-type" = "atomic"))]
    pub views: Vec<String>,
}
