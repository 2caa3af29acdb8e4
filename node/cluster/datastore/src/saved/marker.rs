//! A tenant's marker in the ring's map of tenants. Because of it, a lookup reads the bucket only for an archived trace, and a
//! tenant whose spans have all expired is still known to erasure and to the operator.

use std::collections::BTreeSet;

use consensus::ring::{Body, RingState};
use model::{TenantId, TraceId};
use serde::{Deserialize, Serialize};
use twox_hash::{XxHash3_64, XxHash3_128};

use super::index::Index;

/// `storage::policies` copies records with this prefix to the bucket as records of an unknown kind.
const PREFIX: &str = "(saved)";

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Marker {
    /// Not named `tenant`, so that no reader of policies takes the record for one.
    saved_by: TenantId,
    has_records: bool,
    /// Hashes of the ids of the archived traces.
    archived: BTreeSet<u32>,
}

fn name_of(tenant: &TenantId) -> TenantId {
    let digest = XxHash3_128::oneshot(tenant.as_str().as_bytes());
    TenantId::new(&format!("{PREFIX}{digest:x}")).expect("parentheses and hexadecimal digits are a valid name")
}

fn hash(trace_id: &str) -> u32 {
    XxHash3_64::oneshot(trace_id.as_bytes()) as u32
}

impl Marker {
    /// `None` for an index that needs no file.
    pub(crate) fn of(tenant: &TenantId, index: &Index) -> Option<Self> {
        index.needs_file().then(|| Self {
            saved_by: tenant.clone(),
            has_records: !index.is_empty(),
            archived: index.traces.iter().map(|trace| hash(&trace.trace_id)).collect(),
        })
    }

    /// The marker of an index that cannot be read.
    pub(crate) fn of_unreadable(tenant: &TenantId) -> Self {
        Self {
            saved_by: tenant.clone(),
            has_records: true,
            archived: BTreeSet::new(),
        }
    }

    pub(crate) fn in_ring(state: &RingState, tenant: &TenantId) -> Option<Self> {
        serde_json::from_slice(&state.tenants.get(&name_of(tenant))?.settings).ok()
    }

    /// The marker that holds while one index is replaced by another.
    pub(crate) fn union(mut self, other: Self) -> Self {
        self.has_records |= other.has_records;
        self.archived.extend(other.archived);
        self
    }

    pub(crate) fn may_have(&self, trace: TraceId) -> bool {
        self.archived.contains(&hash(&trace.to_string()))
    }

    /// The command that sets or removes the tenant's marker.
    pub(crate) fn command(tenant: &TenantId, marker: Option<&Self>) -> Body {
        let tenant = name_of(tenant);
        match marker {
            Some(marker) => Body::PutTenant {
                tenant,
                settings: serde_json::to_vec(marker).expect("a marker has only text keys").into(),
            },
            None => Body::RemoveTenant(tenant),
        }
    }
}

fn all(state: &RingState) -> impl Iterator<Item = Marker> {
    let records = state
        .tenants
        .iter()
        .filter(|(name, _)| name.as_str().starts_with(PREFIX));
    records.filter_map(|(_, record)| serde_json::from_slice(&record.settings).ok())
}

pub(crate) fn tenants_with_files(state: &RingState) -> Vec<TenantId> {
    all(state).map(|marker| marker.saved_by).collect()
}

/// The tenants that have a saved query or an archived trace.
pub(crate) fn tenants_with_records(state: &RingState) -> impl Iterator<Item = TenantId> {
    all(state)
        .filter(|marker| marker.has_records)
        .map(|marker| marker.saved_by)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::saved::index::COPIES_MAX;

    #[test]
    fn the_marker_of_a_full_archive_fits_into_the_ring() {
        let marker = Marker {
            archived: (u32::MAX - COPIES_MAX as u32..=u32::MAX).collect(),
            ..Marker::of_unreadable(&TenantId::new(&"a".repeat(150)).unwrap())
        };
        let command = Marker::command(&marker.saved_by, Some(&marker));
        assert!(matches!(command, Body::PutTenant { settings, .. } if settings.len() < 64 << 10));
    }
}
