//! Leases with fencing tokens: at most one node does a job at a time, and an old holder can be distinguished from the
//! new one.
//!
//! Expiry uses ring time, so it may be early or late. A release therefore carries the fencing token, and an old holder
//! cannot release the lease of a new one.

use std::collections::BTreeMap;
use std::sync::Arc;

use model::NodeId;

/// Maximum number of concurrent leases.
pub const LEASES_MAX: usize = 1_024;
/// Maximum length of a lease name.
pub(super) const NAME_BYTES_MAX: usize = 200;
/// Maximum lease duration. A live holder renews its lease; a dead one must not block a job for longer.
pub(super) const DURATION_NANOS_MAX: u64 = 600 * 1_000_000_000;

/// The job that a lease covers, for example `compaction/<tenant>`.
pub type LeaseName = Arc<str>;

/// A lease's holder, fencing token and expiry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Lease {
    pub holder: NodeId,
    /// The fencing token: greater than any issued before, for any lease.
    pub fence: u64,
    /// The expiry, in ring time.
    pub expires_unix_nanos: u64,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Leases {
    pub(crate) last_fence: u64,
    pub(crate) by_name: BTreeMap<LeaseName, Lease>,
}

impl Leases {
    /// The lease of this name, expired or not.
    pub fn get(&self, name: &str) -> Option<&Lease> {
        self.by_name.get(name)
    }

    pub fn iter(&self) -> impl Iterator<Item = (&LeaseName, &Lease)> {
        self.by_name.iter()
    }

    /// Grants or renews a lease; `None` if another node holds it, the name is invalid or there are too many leases.
    pub(crate) fn acquire(&mut self, name: LeaseName, holder: NodeId, duration: u64, now: u64) -> Option<Lease> {
        let held = self.by_name.get(&name).filter(|lease| lease.expires_unix_nanos > now);
        let fence = match held {
            Some(lease) if lease.holder != holder => return None,
            Some(lease) => lease.fence,
            None => {
                self.by_name.retain(|_, lease| lease.expires_unix_nanos > now);
                if self.by_name.len() >= LEASES_MAX || name.is_empty() || name.len() > NAME_BYTES_MAX {
                    return None;
                }
                self.last_fence += 1;
                self.last_fence
            }
        };
        let expires_unix_nanos = now.saturating_add(duration.min(DURATION_NANOS_MAX));
        let lease = Lease {
            holder,
            fence,
            expires_unix_nanos,
        };
        self.by_name.insert(name, lease);
        Some(lease)
    }

    /// Releases a lease; returns whether it was held with this fencing token.
    pub(crate) fn release(&mut self, name: &str, holder: NodeId, fence: u64) -> bool {
        let is_held = self
            .get(name)
            .is_some_and(|lease| lease.holder == holder && lease.fence == fence);
        if is_held {
            self.by_name.remove(name);
        }
        is_held
    }

    /// Ends every lease, because ring time was reset.
    pub(crate) fn end_all(&mut self) {
        self.by_name.clear();
    }
}
