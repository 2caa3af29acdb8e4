//! The answer of `/api/incidents`, and the choice of its records. Instants are unix seconds.

use serde::{Deserialize, Serialize};

use crate::coverage::Detection;
use crate::record::{Record, State};

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Listing {
    /// The latest first.
    pub incidents: Vec<Record>,
    /// Earlier incidents may have no record; with `None` that holds for any time.
    pub recorded_since: Option<u64>,
    /// `None` for a reader who gets no records.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub detection: Option<Detection>,
    /// In a list of several clusters: the reasons why the records of some are missing.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub gaps: Vec<String>,
}

#[derive(Debug, Clone, Default)]
pub struct Selection {
    /// Selects one record, whatever its time and state.
    pub id: Option<String>,
    pub start: u64,
    pub end: u64,
    pub environment: Option<String>,
    pub service: Option<String>,
    /// The namespace of `service`.
    pub namespace: Option<String>,
    pub with_pending: bool,
}

impl Selection {
    /// Whether a record is wanted, apart from its services. A view may not select by those that it cannot see.
    pub fn may_have(&self, record: &Record) -> bool {
        if let Some(id) = &self.id {
            return record.has_id(id);
        }
        let overlaps = record.start <= self.end && record.end.is_none_or(|end| end >= self.start);
        overlaps
            && (self.with_pending || record.state != State::Pending)
            && self
                .environment
                .as_ref()
                .is_none_or(|name| *name == record.cause.environment)
    }

    pub fn has_service_of(&self, record: &Record) -> bool {
        let concerns = |service: &String| record.concerns(service, self.namespace.as_deref());
        self.service.as_ref().is_none_or(concerns)
    }
}
