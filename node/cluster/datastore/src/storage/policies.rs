//! The records that stay with the cluster's data: each tenant's last policy and retention, what was hashed under which key,
//! the epoch, and whether tokens are required ([`super::stored_access`]).
//!
//! ```text
//! leader's limits ─► policies ─┬► ring ─┬► every node's limits and redactors ([`context::policies`])
//! each node's key ─► hashing ──┘        └► catalog/policies.json ─► the ring of a rebuild or a restore
//! ```
//! The records are JSON in the ring's map of tenants, which every release replicates and none has used.
//!
//! Invariants:
//! - A node applies the records before it takes a span or deletes a block.
//! - Each hashing has a record of its own, so nodes with different keys do not overwrite each other's.
//! - A hashing is forgotten only when no block is old enough to hold its hashes.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use catalog::CatalogView;
use consensus::ring::{Body, RingState};
use model::TenantId;
use object_store::ObjectStoreExt as _;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use settings::LimitSettings;
use settings::policy::{Policy, Scope};
use shard::catalog_client::CatalogClient as _;
use shard::store::Store;
use tokio::time::{Instant, sleep};
use twox_hash::XxHash3_128;

use super::housekeeping::set_notice;
use super::prefix_owner::found;
use super::retention_grace::{PROGRESS_NANOS, RecordedRetention, Retentions, Timing};
use crate::Background;
use crate::membership::ring::RingClient;
use context::NodeContext;
use context::policies::{Stored, to_store};
use context::redactors::Hashing;

pub(super) const KEY: &str = shard::store::POLICIES_KEY;
const FORMAT: u32 = 1;
/// Names of records. A tenant's policy has the tenant's id.
const EPOCH: &str = "(epoch)";
const DEFAULTS: &str = "(defaults)";
const HASHING: &str = "(hashing)";
const RETENTION: &str = "(retention)";
const ACCESS: &str = "(access)";

const NOTICE: &str = "stored policies";
const POLL: Duration = Duration::from_secs(1);
const RETRY: Duration = Duration::from_secs(10);
/// How often records and their copy in the bucket are renewed without a change.
const RENEWAL: Duration = Duration::from_secs(3_600);
/// How long a starting node waits for the ring's newest state.
const REFRESH_TIMEOUT: Duration = Duration::from_secs(1);
const DAY_NANOS: u64 = 24 * 3_600 * 1_000_000_000;

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Record {
    Epoch(u64),
    Policy {
        tenant: Scope,
        policy: Policy,
    },
    /// Spans that arrived before `until_unix_nanos` may have these hashes.
    Hashing {
        of: Hashing,
        until_unix_nanos: u64,
    },
    Retention {
        tenant: Scope,
        retention: RecordedRetention,
    },
    /// Whether the last mode of `access` that a node has applied protects reads.
    RequiresTokens(bool),
}

impl Record {
    fn name(&self) -> anyhow::Result<TenantId> {
        let digest = |of: Value| XxHash3_128::oneshot(of.to_string().as_bytes());
        let name = match self {
            Self::Epoch(_) => EPOCH.to_owned(),
            Self::RequiresTokens(_) => ACCESS.to_owned(),
            Self::Policy { tenant: None, .. } => DEFAULTS.to_owned(),
            // Such an id could be the name of another record.
            Self::Policy { tenant: Some(id), .. } if id.starts_with('(') => {
                format!("({:x})", digest(id.as_str().into()))
            }
            Self::Policy { tenant: Some(id), .. } => id.clone(),
            Self::Hashing { of, .. } => format!("{HASHING}{:x}", digest(serde_json::to_value(of)?)),
            Self::Retention { tenant, .. } => format!("{RETENTION}{:x}", digest(tenant.as_deref().into())),
        };
        Ok(TenantId::new(&name)?)
    }

    fn put(&self) -> anyhow::Result<Body> {
        Ok(Body::PutTenant {
            tenant: self.name()?,
            settings: serde_json::to_vec(self)?.into(),
        })
    }
}

type Records = BTreeMap<TenantId, Record>;

/// Skips the kinds of records that a later version adds.
fn records(state: &RingState) -> Records {
    let all = state.tenants.iter();
    all.filter_map(|(name, record)| Some((name.clone(), serde_json::from_slice(&record.settings).ok()?)))
        .collect()
}

fn stored(records: &Records) -> Stored {
    let mut stored = Stored::default();
    for record in records.values().cloned() {
        match record {
            Record::Policy { tenant, policy } => drop(stored.policies.insert(tenant, policy)),
            Record::Hashing { of, .. } => stored.hashing.push(of),
            Record::Epoch(_) | Record::Retention { .. } | Record::RequiresTokens(_) => {}
        }
    }
    stored
}

fn recorded_retentions(records: &Records) -> Retentions {
    let mut recorded = BTreeMap::new();
    let mut of_policies = BTreeMap::new();
    for record in records.values() {
        match record {
            Record::Retention { tenant, retention } => drop(recorded.insert(tenant.clone(), *retention)),
            Record::Policy { tenant, policy } => {
                let retention = policy.retention.map(RecordedRetention::settled);
                of_policies.extend(retention.map(|retention| (tenant.clone(), retention)));
            }
            Record::Epoch(_) | Record::Hashing { .. } | Record::RequiresTokens(_) => {}
        }
    }
    // Version 0.3 has recorded only policies, and a retention may be shortened together with the upgrade.
    Retentions(if recorded.is_empty() { of_policies } else { recorded })
}

/// The retentions under `limits` with their grace periods, whether or not the ring has recorded them yet.
pub(super) fn retentions(context: &NodeContext, ring: &RingClient, limits: &LimitSettings) -> Retentions {
    let timing = Timing {
        ring: ring.ring_view().state.clock,
        wall_unix_nanos: context.clock.unix_nanos(),
        wait: context.settings.retention.large_drop_wait.duration(),
    };
    recorded_retentions(&records(&ring.ring_view().state)).next(limits, timing)
}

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

/// The records of a new ring, and the content of [`KEY`].
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Backup {
    format: u32,
    records: Vec<Record>,
    /// Apart from the others, because version 0.3 refuses a kind of record that it does not know.
    #[serde(default)]
    retentions: Vec<Record>,
    /// Likewise apart, for version 0.5.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    requires_tokens: bool,
}

impl Backup {
    fn of(records: Records) -> Self {
        let requires_tokens = records.values().any(|record| *record == Record::RequiresTokens(true));
        let (retentions, records) = records
            .into_values()
            .filter(|record| !matches!(record, Record::Epoch(_) | Record::RequiresTokens(_)))
            .partition(|record| matches!(record, Record::Retention { .. }));
        Self {
            format: FORMAT,
            records,
            retentions,
            requires_tokens,
        }
    }

    /// Errors: those of the store, and [`shard::Error::Checkpoint`] for a damaged file unless `may_be_damaged`.
    pub(crate) async fn read(store: &Store, may_be_damaged: bool) -> shard::Result<Self> {
        let bytes = match store.get(KEY).await {
            Err(error) if error.missing_object().is_some() => return Ok(Self::default()),
            bytes => bytes?,
        };
        let parse = || {
            let backup: Self = serde_json::from_slice(&bytes)?;
            ensure!(backup.format == FORMAT, "has the unknown format {}", backup.format);
            Ok(backup)
        };
        parse().or_else(|error| {
            let (path, why) = (store.path(KEY).to_string(), error.to_string());
            tracing::error!(path, why, "the stored policies are damaged");
            may_be_damaged
                .then(Self::default)
                .ok_or(shard::Error::Checkpoint { path, why })
        })
    }

    pub(crate) fn set_epoch(&mut self, epoch: u64) {
        self.records.push(Record::Epoch(epoch));
    }

    /// Idempotent.
    pub(crate) async fn restore(&self, ring: &RingClient) -> anyhow::Result<()> {
        if self.requires_tokens {
            set_requires_tokens(ring, true).await?;
        }
        for record in self.records.iter().chain(&self.retentions) {
            ring.propose(record.put()?).await?;
        }
        Ok(())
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
        process::blocking::call(move || context.set_stored_policies(stored(&records(&view.state)))).await;
    }
    version
}

/// Keeps this node's hashing in the ring, and as its leader the policies too.
pub(super) async fn record(context: NodeContext, ring: Arc<RingClient>) {
    let (mut done, started) = (None, Instant::now());
    loop {
        let (view, written) = (ring.ring_view(), context.limit_sources.written());
        let (hashing, is_leader) = (context.redaction.hashing(), ring.group().is_leader());
        let renewals = started.elapsed().as_secs() / RENEWAL.as_secs();
        let inputs = (
            view.state.tenants_version,
            Arc::clone(&written),
            hashing.clone(),
            is_leader,
            renewals,
            is_leader.then(|| ring.now().unix_nanos / PROGRESS_NANOS),
        );
        if done.as_ref() != Some(&inputs) {
            let (known, now) = (records(&view.state), ring.now().unix_nanos);
            // At least a day ahead, and the same on every node.
            let until_unix_nanos = (now / DAY_NANOS + 2) * DAY_NANOS;
            let mut wanted: Vec<_> = hashing
                .into_iter()
                .map(|of| Record::Hashing { of, until_unix_nanos })
                .collect();
            let mut obsolete = Vec::new();
            if is_leader {
                let former = stored(&known).policies;
                let policies = to_store(&written, &former);
                let (limits, _) = written.in_effect(&former);
                let Retentions(retentions) = retentions(&context, &ring, &limits);
                obsolete.extend(known.values().filter(|record| match record {
                    Record::Policy { tenant, .. } => !policies.contains_key(tenant),
                    // After a long stop, the logs may hold old spans that are in no block yet.
                    Record::Hashing { of, until_unix_nanos } => {
                        renewals > 0 && has_expired(&of.tenant, *until_unix_nanos, view.state.catalog.view(), now)
                    }
                    Record::Retention { tenant, .. } => !retentions.contains_key(tenant),
                    Record::Epoch(_) | Record::RequiresTokens(_) => false,
                }));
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

/// Returns the ring's refusal of a record, which holds up no other.
async fn propose(
    ring: &RingClient,
    known: &Records,
    obsolete: &[&Record],
    wanted: &[Record],
) -> anyhow::Result<Option<String>> {
    for record in obsolete {
        ring.propose(Body::RemoveTenant(record.name()?)).await?;
    }
    let mut refusal = None;
    for record in wanted {
        let is_known = match (known.get(&record.name()?), record) {
            (
                Some(Record::Hashing {
                    until_unix_nanos: known,
                    ..
                }),
                Record::Hashing { until_unix_nanos, .. },
            ) => known >= until_unix_nanos,
            (known, _) => known == Some(record),
        };
        if !is_known && let Err(error) = ring.command(record.put()?).await? {
            refusal = Some(format!(
                "rules are in effect, but would not outlive a slip in the settings: {error}"
            ));
        }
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

/// On the ring's leader, keeps the copy of the records in the bucket current, young and present.
pub(super) async fn back_up(ring: Arc<RingClient>, store: Store) {
    let mut uploaded: Option<(u64, Instant)> = None;
    for round in 0_u64.. {
        sleep(POLL).await;
        let version = ring.ring_view().state.tenants_version;
        if version == 0 || !ring.group().is_leader() {
            uploaded = None;
            continue;
        }
        let is_gone = round % 60 == 0 && matches!(found(store.inner().head(&store.path(KEY)).await), Ok(None));
        if is_gone || uploaded.is_none_or(|(known, at)| known != version || at.elapsed() > RENEWAL) {
            match upload(&ring, &store).await {
                Ok(()) => uploaded = Some((version, Instant::now())),
                Err(error) => {
                    tracing::warn!("cannot copy the policies to the object store: {error:#}");
                    sleep(RETRY).await;
                }
            }
        }
    }
}

async fn upload(ring: &RingClient, store: &Store) -> anyhow::Result<()> {
    // A deposed leader must not overwrite a newer copy.
    ring.refresh(RETRY).await.context("the ring has no leader")?;
    let backup = Backup::of(records(&ring.ring_view().state));
    store.upload(KEY, serde_json::to_vec(&backup)?.into()).await?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use object_store::memory::InMemory;

    use super::*;

    /// Format 1, which must stay readable.
    const FILE: &str = r#"{"format":1,"records":[
        {"policy":{"tenant":"(epoch)","policy":{"retention":"90d","retention_bytes_max":"1GiB","thin_after":null,
            "has_keep":true,"keep_percent":1.0,"redact":[{"attribute":"password","with":"drop"}]}}},
        {"hashing":{"of":{"tenant":null,"rules":[{"attribute":"a","with":"hash"}],"key":"00"},"until_unix_nanos":1}}]}"#;

    #[test]
    fn retentions_begin_with_the_policies_and_stay_out_of_their_list() {
        let named = |record: Record| (record.name().unwrap(), record);
        let backup: Backup = serde_json::from_str(FILE).unwrap();
        let mut records: Records = backup.records.into_iter().map(named).collect();
        let tenant = Some(EPOCH.to_owned());
        let retention = recorded_retentions(&records).of(&tenant).unwrap();
        assert_eq!(retention.current, settings::Period::days(90));
        records.extend([named(Record::Retention { tenant, retention })]);
        let file = serde_json::to_value(Backup::of(records)).unwrap();
        assert_eq!(file["records"].as_array().unwrap().len(), 2);
        assert_eq!(file["retentions"][0]["retention"]["retention"]["current"], "90d");
    }

    #[test]
    fn the_need_for_tokens_stays_out_of_the_list_of_records() {
        let record = Record::RequiresTokens(true);
        let file = serde_json::to_string(&Backup::of([(record.name().unwrap(), record)].into())).unwrap();
        assert_eq!(
            file,
            r#"{"format":1,"records":[],"retentions":[],"requires_tokens":true}"#
        );
    }

    #[tokio::test]
    async fn the_file_is_read_whole_or_refused() {
        let store = Store::new(Arc::new(InMemory::new()), "p".into());
        assert_eq!(Backup::read(&store, false).await.unwrap().records, []);
        store.upload(KEY, FILE.into()).await.unwrap();
        let mut backup = Backup::read(&store, false).await.unwrap();
        backup.set_epoch(1);
        let named = backup
            .records
            .into_iter()
            .map(|record| (record.name().unwrap(), record));
        let Stored { policies, hashing } = stored(&named.collect());
        let policy = &policies[&Some(EPOCH.to_owned())];
        assert_eq!(
            (policy.retention, policy.redact.len(), hashing.len()),
            (Some(settings::Period::days(90)), 1, 1)
        );
        for damaged in [FILE[..99].to_owned(), FILE.replace(r#""format":1"#, r#""format":2"#)] {
            store.upload(KEY, damaged.into()).await.unwrap();
            assert!(Backup::read(&store, false).await.is_err() && Backup::read(&store, true).await.is_ok());
        }
    }
}
