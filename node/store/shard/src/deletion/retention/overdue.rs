//! Finds data that has outlived its retention: blocks that are still served, and objects that await their deletion. Pure.
//!
//! Only the catalog is read, so the finding holds whatever has stopped the deletion.

use std::collections::BTreeMap;
use std::time::Duration;

use catalog::CatalogView;
use model::TenantId;
use settings::{LimitSettings, RetentionSettings};

use super::deletable_from;

/// Data is overdue after this time and two runs of retention.
const MARGIN: Duration = Duration::from_secs(900);

/// Times are in nanoseconds since the Unix epoch.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct OverdueDeletions {
    /// For each tenant with an overdue block, the end of its oldest.
    pub blocks: BTreeMap<TenantId, u64>,
    /// Since when the oldest overdue object could be deleted; `None` if there is none.
    pub objects_since: Option<u64>,
    /// How long the oldest overdue block or object has been due; zero if there is none.
    pub longest: Duration,
}

impl OverdueDeletions {
    /// Visits one block of each tenant, and every object that awaits deletion.
    pub fn find(view: &CatalogView, limits: &LimitSettings, settings: &RetentionSettings, now_unix_nanos: u64) -> Self {
        let margin = MARGIN + 2 * settings.interval.duration();
        let age = |unix_nanos: u64| Duration::from_nanos(now_unix_nanos.saturating_sub(unix_nanos));
        let mut overdue = Self::default();
        for (tenant, _) in view.tenants() {
            let Some(oldest) = view.blocks_ending_from(tenant, 0).next() else {
                continue;
            };
            let end = oldest.ages_from_unix_nanos();
            let late_by = age(end).saturating_sub(limits.of(tenant.as_str()).retention.duration());
            if late_by > margin {
                overdue.blocks.insert(tenant.clone(), end);
                overdue.longest = overdue.longest.max(late_by);
            }
        }
        let earliest = view.pending().map(|pending| deletable_from(pending, settings)).min();
        overdue.objects_since = earliest.filter(|since| age(*since) > margin);
        overdue.longest = overdue.longest.max(overdue.objects_since.map_or(Duration::ZERO, age));
        overdue
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::deletion::retention::tests::days;
    use crate::fixture::faults::Refuse;
    use crate::fixture::{DAY, Fixture, HOUR, SECOND, START, tenant};

    #[tokio::test]
    async fn data_is_overdue_as_a_block_and_then_as_an_object_until_it_is_deleted() {
        let fixture = Fixture::new();
        fixture.flush(&[(&tenant("a"), &[(1, 1, START - SECOND)])]).await;
        let retention = fixture.retention();
        let after = |nanos: u64| {
            fixture.advance(nanos);
            let found = OverdueDeletions::find(
                &fixture.view(),
                &LimitSettings::default(),
                &retention.settings,
                fixture.now(),
            );
            (
                found.blocks.len(),
                found.objects_since.is_some(),
                found.longest.as_secs(),
            )
        };
        assert_eq!(after(14 * DAY + HOUR / 2), (0, false, 0));
        assert_eq!(after(HOUR / 2), (1, false, 3_600));
        retention.run(&days(14)).await.unwrap();
        assert_eq!(after(HOUR + HOUR / 2), (0, false, 0));
        *fixture.inner.refuse.lock() = Refuse::Deletes;
        retention.run(&days(14)).await.unwrap_err();
        assert_eq!(after(HOUR / 2), (0, true, 3_600));
        *fixture.inner.refuse.lock() = Refuse::Nothing;
        retention.run(&days(14)).await.unwrap();
        assert_eq!(after(0), (0, false, 0));
    }
}
