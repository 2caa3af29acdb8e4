//! The cutoff at the retention: no answer holds expired spans, however long their deletion waits.
//!
//! | answer | loses |
//! |---|---|
//! | a search, a lookup | the traces that ended before the cutoff |
//! | tags, an export, a survey, a comparison | the part of its window before the cutoff |
//! | metrics, counts | the steps that may have expired spans; a single step begins at the cutoff instead |
//!
//! Out of scope: detection, erasure, thinning, trials of rules and the usage report, which read all that is stored.

use backend::querier::{Code, Reason};
use model::TenantId;
use query::source::TimeRange;
use search::snapshot::Snapshot;
use shard::cataloging::catalog_client::CatalogClient as _;

use super::reader::Reader;

#[derive(Debug, Clone, Default)]
pub(super) struct RetentionCutoff {
    /// Earlier spans have expired.
    pub(super) unix_nanos: u64,
    /// The time after the last expired span that is stored in the window; 0 without any.
    pub(super) expired_until: u64,
    /// Tells a reader that the cutoff may have taken too much.
    pub(super) mark: Option<Reason>,
}

impl RetentionCutoff {
    /// `None` if all of the window has expired.
    pub(super) fn clamp(&self, window: TimeRange) -> Option<TimeRange> {
        (self.unix_nanos <= window.end_unix_nanos).then_some(TimeRange {
            start_unix_nanos: window.start_unix_nanos.max(self.unix_nanos),
            ..window
        })
    }
}

impl Reader {
    /// The time before which a tenant's spans have expired.
    pub(super) fn retained_from(&self, tenant: &TenantId) -> u64 {
        let retention = u64::try_from(self.retentions.of(tenant).as_nanos());
        self.ring
            .current_unix_nanos()
            .saturating_sub(retention.unwrap_or(u64::MAX))
    }

    /// The mark of an answer that has lost spans to the cutoff; `None` while time is trusted.
    pub(super) fn mark_of_cutoff(&self) -> Option<Reason> {
        self.retentions.distrust().map(|_| {
            Reason::unavailable(
                "spans beyond the retention are hidden by a clock that is not trusted yet, as after a stop or a sleep",
            )
        })
    }

    pub(super) fn cutoff(&self, tenant: &TenantId, window: TimeRange) -> RetentionCutoff {
        let unix_nanos = self.retained_from(tenant);
        let expired_until = match window.start_unix_nanos < unix_nanos {
            true => {
                let stored = Snapshot::take_now(&*self.ring, &self.tails.shards.live(), tenant);
                let stored = stored.unwrap_or_else(|_| Snapshot::of_blocks(self.ring.view(), tenant));
                let latest = stored.latest_until(window.end_unix_nanos.min(unix_nanos - 1));
                latest
                    .filter(|latest| window.start_unix_nanos <= *latest)
                    .map_or(0, |latest| latest + 1)
            }
            false => 0,
        };
        RetentionCutoff {
            unix_nanos,
            expired_until,
            mark: self.mark_of_cutoff().filter(|_| expired_until > 0),
        }
    }

    /// The cutoff of an answer that cannot keep its tenants apart: the latest one that hides anything.
    pub(super) fn shared_cutoff(&self, tenants: &[TenantId], window: TimeRange) -> RetentionCutoff {
        let cutoffs = Vec::from_iter(tenants.iter().map(|tenant| self.cutoff(tenant, window)));
        let earliest = cutoffs.iter().map(|cutoff| cutoff.unix_nanos).min().unwrap_or(0);
        let mut cutoff = cutoffs
            .into_iter()
            .max_by_key(|cutoff| cutoff.expired_until)
            .unwrap_or_default();
        cutoff.unix_nanos = earliest.max(cutoff.expired_until);
        if cutoff.expired_until > earliest {
            let text = "the range is cut at the shortest retention of these tenants";
            cutoff.mark.get_or_insert_with(|| Code::Thinned.because(text));
        }
        cutoff
    }
}
