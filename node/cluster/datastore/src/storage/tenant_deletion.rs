//! Deletes tenants (`limits.delete_tenants`). Runs on the ring's leader, and only removes blocks from the catalog; retention then
//! deletes their objects.
//!
//! Invariants:
//! - A block is deleted only if all its spans had entered the catalog by the entry's time. The times of the spans play no part. So an
//!   entry that is forgotten, or that a revert brings back, never deletes a later tenant of the same name, nor its imported history.
//! - An entry whose time lay in the future when the leader saw it never deletes, not even after that time. The ring records it.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use catalog::{CatalogView, Command, DeleteReason};
use consensus::ring::{Body, RingState};
use context::NodeContext;
use jiff::Timestamp;
use model::{BlockId, TenantId};
use serde::{Deserialize, Serialize};
use settings::LimitSettings;
use shard::cataloging::catalog_client::CatalogClient as _;
use shard::deletion::retention::BLOCKS_PER_COMMAND;

use super::housekeeping::{IsLeader, set_notice};
use crate::membership::ring::RingClient;

const NOTICE: &str = "tenant deletion";
/// The name of the record in the ring's map of tenants. [`super::policies`] copies it to the bucket as a record of an unknown kind.
const RECORD: &str = "(refused-deletions)";
/// Short, so that no merge joins the blocks of a deleted tenant with later ones first.
const POLL: Duration = Duration::from_secs(1);
const REFRESH_TIMEOUT: Duration = Duration::from_secs(10);
const SECOND_NANOS: u64 = 1_000_000_000;
/// The clock by which an entry was written may be this far ahead.
const AHEAD_MAX_NANOS: u64 = 600 * SECOND_NANOS;
/// Keeps the record below the ring's limit.
const REFUSED_MAX: usize = 200;

/// The entries that lay in the future, with their tenants.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Refusals {
    refused_deletions: BTreeSet<(Timestamp, String)>,
}

impl Refusals {
    fn of(state: &RingState) -> Self {
        let record = TenantId::new(RECORD).ok().and_then(|name| state.tenants.get(&name));
        let refusals = record.and_then(|record| serde_json::from_slice(&record.settings).ok());
        refusals.unwrap_or_default()
    }

    /// These refusals, and those of the entries that lie in the future now.
    fn with_future_entries(mut self, limits: &LimitSettings, now_unix_nanos: u64) -> Self {
        let entries = limits.delete_tenants.iter();
        let future = entries.filter(|(_, until)| unix_nanos(**until) > now_unix_nanos.saturating_add(AHEAD_MAX_NANOS));
        self.refused_deletions
            .extend(future.map(|(tenant, until)| (*until, tenant.clone())));
        self
    }

    fn has(&self, tenant: &str, until: Timestamp) -> bool {
        self.refused_deletions.contains(&(until, tenant.to_owned()))
    }

    /// Forgets entries that the settings no longer have, if there are too many.
    fn bounded(mut self, limits: &LimitSettings) -> Self {
        if self.refused_deletions.len() > REFUSED_MAX {
            self.refused_deletions
                .retain(|(until, tenant)| limits.delete_tenants.get(tenant) == Some(until));
        }
        self
    }
}

fn unix_nanos(time: Timestamp) -> u64 {
    u64::try_from(time.as_nanosecond().max(0)).unwrap_or(u64::MAX)
}

/// The first time that an entry spares. `date` prints whole seconds, so the entry includes all of its second.
fn spared_from(until: Timestamp) -> u64 {
    (unix_nanos(until) / SECOND_NANOS + 1).saturating_mul(SECOND_NANOS)
}

/// The time before which the tenant's data is deleted; 0 unless an entry is in effect.
pub(crate) fn deleted_before(state: &RingState, limits: &LimitSettings, tenant: &TenantId) -> u64 {
    let is_in_effect = |until: &&Timestamp| {
        let refusals = Refusals::of(state).with_future_entries(limits, state.clock.unix_nanos);
        !refusals.has(tenant.as_str(), **until)
    };
    let entry = limits.delete_tenants.get(tenant.as_str()).filter(is_in_effect);
    entry.map_or(0, |until| spared_from(*until))
}

#[derive(Debug, Default, PartialEq, Eq)]
struct Plan {
    blocks: Vec<BlockId>,
    /// Why an entry does less than it seems to.
    notice: Option<String>,
}

fn plan(view: &CatalogView, limits: &LimitSettings, refusals: &Refusals) -> Plan {
    let mut plan = Plan::default();
    let mut notices = Vec::new();
    for (name, until) in &limits.delete_tenants {
        let Ok(tenant) = TenantId::new(name) else { continue };
        if refusals.has(name, *until) {
            notices.push(format!(
                "limits.delete_tenants.{name} deletes nothing, because {until} was in the future when it was set. Set it to the \
                 current time"
            ));
            continue;
        }
        let spared_from = spared_from(*until);
        let mut older_spared = 0;
        for record in view.blocks_of(&tenant) {
            if record.arrived_unix_nanos() < spared_from {
                plan.blocks.push(record.id);
            } else if record.min_unix_nanos < spared_from {
                older_spared += 1;
            }
        }
        if older_spared > 0 {
            notices.push(format!(
                "{older_spared} blocks of tenant {name} have spans from before {until}, but stay because they were stored later. To \
                 delete them too, set limits.delete_tenants.{name} to the current time. If they belong to a new tenant, remove the entry"
            ));
        }
    }
    plan.notice = notices.first().map(|first| match notices.len() - 1 {
        0 => first.clone(),
        others => format!("{first}. {others} more entries have a problem too"),
    });
    plan
}

/// Applies the entries whenever they or the catalog change. Cancel: the next leader continues.
pub(super) async fn keep_deleting(context: NodeContext, ring: Arc<RingClient>, is_leader: IsLeader) {
    let mut done = None;
    loop {
        tokio::time::sleep(POLL).await;
        let limits = context.limits.load_full();
        if limits.delete_tenants.is_empty() || !is_leader() {
            context.notices.set(NOTICE, None);
            done = None;
            continue;
        }
        let inputs = Some((ring.view().revision(), limits.delete_tenants.clone()));
        if done != inputs {
            match delete(&context, &ring, &limits).await {
                Ok(()) => done = inputs,
                Err(error) => tracing::warn!("limits.delete_tenants is not applied yet: {error:#}"),
            }
        }
    }
}

async fn delete(context: &NodeContext, ring: &RingClient, limits: &LimitSettings) -> anyhow::Result<()> {
    // A new leader may not have applied the last refusal yet.
    ring.refresh(REFRESH_TIMEOUT).await?;
    let recorded = Refusals::of(&ring.ring_view().state);
    // After a stop, the ring's time is behind for a moment. So the node's own clock counts if too few others are known.
    let now = ring.agreed_unix_nanos().unwrap_or_else(|| context.clock.unix_nanos());
    let refusals = recorded.clone().with_future_entries(limits, now).bounded(limits);
    if refusals != recorded {
        let (tenant, settings) = (TenantId::new(RECORD)?, serde_json::to_vec(&refusals)?.into());
        ring.propose(Body::PutTenant { tenant, settings }).await?;
    }
    let Plan { blocks, notice } = plan(&ring.view(), limits, &refusals);
    set_notice(&context.notices, NOTICE, notice);
    for ids in blocks.chunks(BLOCKS_PER_COMMAND) {
        let (ids, reason) = (ids.to_vec(), DeleteReason::Retention);
        let change = ring.change(Command::Delete { ids, reason }).await?;
        tracing::info!(blocks = change.removed, "deleted blocks by limits.delete_tenants");
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn limits(until: &str) -> LimitSettings {
        settings::parse(&format!("limits: {{delete_tenants: {{shop: {until}}}}}"))
            .unwrap()
            .limits
    }

    #[test]
    fn an_entry_from_the_future_is_refused_for_good() {
        let now = unix_nanos("2027-01-09T12:00:00Z".parse().unwrap());
        for (until, is_refused) in [
            ("1960-01-01T00:00:00Z", false),
            ("2027-01-09T12:00:00Z", false),
            ("2027-01-09T14:00:00+02:00", false),
            ("2027-01-09T12:10:00Z", false),
            ("2027-01-09T12:10:01Z", true),
            ("2027-01-09T14:00:00Z", true),
            ("2028-01-09T12:00:00Z", true),
            ("9027-01-09T12:00:00Z", true),
        ] {
            let at_first = Refusals::default().with_future_entries(&limits(until), now);
            // The entry is removed, and comes back after its time.
            let without = at_first
                .with_future_entries(&LimitSettings::default(), now)
                .bounded(&LimitSettings::default());
            let stored: Refusals = serde_json::from_slice(&serde_json::to_vec(&without).unwrap()).unwrap();
            let later = stored.with_future_entries(&limits(until), u64::MAX);
            assert_eq!(later.has("shop", until.parse().unwrap()), is_refused, "{until}");
        }
    }
}
