//! The records that stay with the cluster's data: each tenant's last policy and retention, what was hashed under which key,
//! the epoch, and whether tokens are required ([`super::stored_access`]).
//!
//! ```text
//! leader's limits ─► policies ─┬► ring ─┬► every node's limits and redactors ([`context::policies`])
//! each node's key ─► hashing ──┘        └► catalog/policies.json ─► the ring of a rebuild or a restore
//! ```
//! The records are JSON in the ring's map of tenants ([`records`]).
//!
//! Invariants:
//! - A node applies the records before it takes a span or deletes a block.
//! - Each hashing has a record of its own, so nodes with different keys do not overwrite each other's.
//! - A hashing is forgotten only when no block is old enough to hold its hashes.
//! - A policy or retention that cannot be read stays until written settings replace it.

mod enforced;
mod file;
mod former_rules;
mod records;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use catalog::CatalogView;
use consensus::ring::{Body, RingState};
use model::TenantId;
use settings::policy::{Policy, Scope};
use shard::cataloging::catalog_client::CatalogClient as _;
use tokio::time::{Instant, sleep};

pub(crate) use self::enforced::EnforcedRetentions;
pub(crate) use self::file::Backup;
pub(super) use self::file::back_up;
pub(crate) use self::former_rules::is_paused;
use self::records::{ACCESS, EPOCH, Record, Records};
use super::housekeeping::set_notice;
use super::retention_grace::{PROGRESS_NANOS, Retentions};
use crate::background::Background;
use crate::membership::ring::RingClient;
use context::NodeContext;
use context::policies::to_store;

pub(super) const KEY: &str = shard::store::POLICIES_KEY;

const NOTICE: &str = "stored policies";
const PAUSE_NOTICE: &str = "paused rules";
const POLL: Duration = Duration::from_secs(1);
const RETRY: Duration = Duration::from_secs(10);
/// How often records and their copy in the bucket are renewed without a change.
const RENEWAL: Duration = Duration::from_secs(3_600);
/// How long a starting node waits for the ring's newest state.
const REFRESH_TIMEOUT: Duration = Duration::from_secs(1);
const DAY_NANOS: u64 = 24 * 3_600 * 1_000_000_000;

/// The cluster's epoch ([`super::prefix_owner`]).
pub(crate) fn epoch(state: &RingState) -> Option<u64> {
    match serde_json::from_slice(&state.tenants.get(&TenantId::new(EPOCH).ok()?)?.settings) {
        Ok(Record::Epoch(epoch)) => Some(epoch),
        _ => None,
    }
}

/// Whether the store has required tokens, and no node has opened it since.
pub(super) fn requires_tokens(state: &RingState) -> bool {
    let record = TenantId::new(ACCESS).ok().and_then(|name| state.tenants.get(&name));
    record.is_some_and(|record| {
        !matches!(
            serde_json::from_slice(&record.settings),
            Ok(Record::RequiresTokens(false))
        )
    })
}

pub(super) async fn set_requires_tokens(ring: &RingClient, is_required: bool) -> anyhow::Result<()> {
    ring.propose(Record::RequiresTokens(is_required).put()?).await?;
    Ok(())
}

/// The holder in a tenant's stored policy.
pub(crate) fn holder(state: &RingState, tenant: &TenantId) -> Option<String> {
    let wanted = Record::Policy {
        tenant: Some(tenant.to_string()),
        policy: Policy::default(),
    };
    match serde_json::from_slice(&state.tenants.get(&wanted.name().ok()?)?.settings) {
        Ok(Record::Policy { policy, .. }) => policy.holder,
        _ => None,
    }
}

/// Applies the ring's records to this node, now and whenever they change.
pub(super) async fn follow(context: &NodeContext, ring: &Arc<RingClient>, background: &Background) {
    // Without a majority the node starts on the records of its own disk.
    let _ = ring.refresh(REFRESH_TIMEOUT).await;
    let (context, ring) = (context.clone(), Arc::clone(ring));
    let mut applied = apply(&context, &ring).await;
    let following = async move {
        while ring
            .views()
            .wait_for(|view| view.state.tenants_version != applied)
            .await
            .is_ok()
        {
            applied = apply(&context, &ring).await;
            // Gathers the records of many tenants.
            sleep(POLL).await;
        }
    };
    background.spawn(|stop| stop.run_until_cancelled_owned(following));
}

/// Returns the version of the records.
async fn apply(context: &NodeContext, ring: &RingClient) -> u64 {
    let (context, view) = (context.clone(), ring.ring_view());
    let version = view.state.tenants_version;
    if version > 0 {
        process::blocking::call(move || context.set_stored_policies(Records::of(&view.state).stored())).await;
    }
    version
}

/// Keeps this node's hashing in the ring, and as its leader the policies too.
pub(super) async fn record(context: NodeContext, ring: Arc<RingClient>, enforced: Arc<EnforcedRetentions>) {
    let (mut done, started) = (None, Instant::now());
    loop {
        let (view, written) = (ring.ring_view(), context.limit_sources.written());
        let (hashing, is_leader) = (context.redaction.hashing(), ring.group().is_leader());
        let renewals = started.elapsed().as_secs() / RENEWAL.as_secs();
        let erasing = if is_leader {
            erasing_tenants(&context)
        } else {
            BTreeSet::new()
        };
        let inputs = (
            view.state.tenants_version,
            Arc::clone(&written),
            hashing.clone(),
            erasing.clone(),
            is_leader,
            renewals,
            is_leader.then(|| ring.now().unix_nanos / PROGRESS_NANOS),
        );
        if done.as_ref() != Some(&inputs) {
            let (known, now) = (Records::of(&view.state), ring.now().unix_nanos);
            // At least a day ahead, and the same on every node.
            let until_unix_nanos = (now / DAY_NANOS + 2) * DAY_NANOS;
            let mut wanted: Vec<_> = hashing
                .into_iter()
                .map(|of| Record::Hashing { of, until_unix_nanos })
                .collect();
            let mut obsolete = Vec::new();
            let paused = former_rules::notice(&view.state, &written.limits);
            set_notice(&context.notices, PAUSE_NOTICE, paused);
            if is_leader {
                wanted.extend(former_rules::to_record(&view.state, &written.limits));
                let former = known.stored();
                let policies = to_store(&written, &former.policies, &erasing);
                let in_effect = former.in_effect(&written);
                let Retentions(retentions) = enforced.under(&in_effect.limits);
                let ended = known.readable.iter().filter(|(_, record)| match record {
                    Record::Policy { tenant, .. } => !policies.contains_key(tenant),
                    // After a long stop, the logs may hold old spans that are in no block yet.
                    Record::Hashing { of, until_unix_nanos } => {
                        renewals > 0 && has_expired(&of.tenant, *until_unix_nanos, view.state.catalog.view(), now)
                    }
                    Record::Retention { tenant, .. } => !retentions.contains_key(tenant),
                    Record::Epoch(_) | Record::RequiresTokens(_) | Record::FormerRules(_) => false,
                });
                obsolete.extend(ended.map(|(name, _)| name));
                let unreadable = known.unreadable.iter();
                let replaced = unreadable.filter(|(_, scope)| !in_effect.held.contains(scope));
                obsolete.extend(replaced.map(|(name, _)| name));
                // Retentions come first: they begin the grace period of a policy that replaces an unreadable one.
                wanted.extend(
                    retentions
                        .into_iter()
                        .map(|(tenant, retention)| Record::Retention { tenant, retention }),
                );
                wanted.extend(
                    policies
                        .into_iter()
                        .map(|(tenant, policy)| Record::Policy { tenant, policy }),
                );
            }
            match propose(&ring, &known, &obsolete, &wanted).await {
                Ok(refusal) => {
                    set_notice(&context.notices, NOTICE, refusal);
                    done = Some(inputs);
                }
                Err(error) => tracing::debug!("the policies are not stored yet: {error:#}"),
            }
        }
        drop(view);
        sleep(POLL).await;
    }
}

/// The tenants whose erasure the leader has not found to be done.
fn erasing_tenants(context: &NodeContext) -> BTreeSet<String> {
    let (erasures, limits) = (&context.erasures, context.limits.load());
    // A stored tenant has findings as soon as it was searched, and until then the single tenant is pending.
    let tenants = erasures.tenants(&limits, Vec::new);
    let status = erasures.status(&tenants, &limits, true, context.clock.monotonic());
    status.pending.into_keys().collect()
}

/// The retentions as the ring has recorded them.
pub(super) fn recorded_retentions(state: &RingState) -> Retentions {
    Records::of(state).retentions()
}

/// Stores `wanted`, but over an unreadable record only if that is `obsolete`, and removes the other obsolete ones.
///
/// Returns the ring's refusal of a record, which holds up no other.
async fn propose(
    ring: &RingClient,
    known: &Records,
    obsolete: &[&TenantId],
    wanted: &[Record],
) -> anyhow::Result<Option<String>> {
    let mut kept = BTreeSet::new();
    let mut refusal = None;
    for record in wanted {
        let name = record.name()?;
        let is_known = match (known.readable.get(&name), record) {
            (
                Some(Record::Hashing {
                    until_unix_nanos: known,
                    ..
                }),
                Record::Hashing { until_unix_nanos, .. },
            ) => known >= until_unix_nanos,
            (known, _) => known == Some(record),
        };
        let is_held = known.unreadable.contains_key(&name) && !obsolete.contains(&&name);
        if !is_known
            && !is_held
            && let Err(error) = ring.command(record.put()?).await?
        {
            refusal = Some(format!(
                "rules are in effect, but would not outlive a slip in the settings: {error}"
            ));
        }
        kept.insert(name);
    }
    for name in obsolete.iter().filter(|name| !kept.contains(**name)) {
        ring.propose(Body::RemoveTenant((*name).clone())).await?;
    }
    Ok(refusal)
}

/// Whether every span of `tenant` from before `until_unix_nanos` is gone.
fn has_expired(tenant: &Scope, until_unix_nanos: u64, view: &CatalogView, now_unix_nanos: u64) -> bool {
    let of_scope = view
        .tenants()
        .filter(|(id, _)| tenant.as_ref().is_none_or(|tenant| tenant == id.as_str()));
    let mut blocks = of_scope.flat_map(|(_, blocks)| blocks.iter());
    until_unix_nanos < now_unix_nanos && blocks.all(|block| block.min_unix_nanos > until_unix_nanos)
}
