//! A node's response to an import request.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// Path of import requests on the OTLP/HTTP port.
pub const PATH: &str = "/v1/import";

/// Every span of the request is counted once: as stored, duplicate or rejected.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Receipt {
    /// The tenant that received the spans. Without multitenancy it may differ from the requested one.
    pub tenant: String,
    /// Spans that ended earlier are past the tenant's retention.
    pub oldest_unix_nanos: u64,
    /// A sentence on the spans that thinning will remove, if the tenant has `thin_after`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub thinning: Option<String>,
    pub stored: u64,
    pub duplicates: u64,
    /// Spans by reason.
    pub rejected: BTreeMap<String, u64>,
    /// Parts of accepted spans that were truncated or repaired, by kind.
    pub changed: BTreeMap<String, u64>,
}

impl Receipt {
    /// Adds the counts of a later receipt for the same tenant.
    pub fn add(&mut self, later: Self) {
        (self.tenant, self.oldest_unix_nanos) = (later.tenant, later.oldest_unix_nanos);
        self.stored += later.stored;
        self.duplicates += later.duplicates;
        for (totals, counts) in [(&mut self.rejected, later.rejected), (&mut self.changed, later.changed)] {
            for (label, count) in counts {
                *totals.entry(label).or_default() += count;
            }
        }
    }
}
