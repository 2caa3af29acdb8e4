//! The copy of the records in the bucket, from which a rebuild or a restore fills its ring.
//!
//! Invariant: records pass through as JSON, so that one which cannot be read is not lost on the way.

use std::collections::BTreeMap;
use std::sync::Arc;

use anyhow::{Context as _, ensure};
use catalog::CatalogView;
use consensus::ring::Body;
use model::TenantId;
use object_store::ObjectStoreExt as _;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use shard::store::{POLICIES_KEY, Store};
use tokio::time::{Instant, sleep};

use super::former_rules::FormerRules;
use super::records::{Kind, Record, lost_policy, name_of, stored_json};
use super::{POLL, RENEWAL, RETRY, requires_tokens, set_requires_tokens};
use crate::membership::ring::RingClient;
use crate::storage::prefix_owner::found;

const FORMAT: u32 = 1;

/// The records of a new ring, and the content of [`POLICIES_KEY`].
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Backup {
    format: u32,
    /// Policies and hashings.
    records: Vec<Value>,
    #[serde(default)]
    retentions: Vec<Value>,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    requires_tokens: bool,
    /// The records of all other kinds, by name.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    others: BTreeMap<String, Value>,
}

impl Backup {
    fn of<'n>(records: impl Iterator<Item = (&'n TenantId, Value)>, requires_tokens: bool) -> Self {
        let mut backup = Self {
            format: FORMAT,
            requires_tokens,
            ..Self::default()
        };
        for (name, record) in records {
            match Kind::of(&record) {
                Some((Kind::Policy | Kind::Hashing, _)) => backup.records.push(record),
                Some((Kind::Retention, _)) => backup.retentions.push(record),
                Some((Kind::Epoch | Kind::RequiresTokens, _)) => {}
                Some((Kind::FormerRules, _)) | None => drop(backup.others.insert(name.to_string(), record)),
            }
        }
        backup
    }

    /// All rules of a cluster without data are written for this version.
    pub(crate) fn of_new_cluster() -> Self {
        Self {
            records: vec![json!(Record::FormerRules(FormerRules::of([])))],
            ..Self::default()
        }
    }

    /// In place of a damaged file: every tenant with blocks may have had a policy, and tokens may have been required.
    fn lost(catalog: &CatalogView) -> Self {
        // Without multitenancy the policy is that of the defaults.
        let tenants = catalog.tenants().map(|(tenant, _)| tenant.as_str());
        let scopes = tenants.filter(|tenant| *tenant != TenantId::SINGLE).map(Some);
        Self {
            format: FORMAT,
            records: scopes.chain([None]).map(lost_policy).collect(),
            requires_tokens: true,
            ..Self::default()
        }
    }

    /// Reads the records for `catalog`.
    ///
    /// Errors: those of the store, and [`shard::Error::Checkpoint`] for a damaged file unless `may_be_damaged`.
    pub(crate) async fn read(store: &Store, catalog: &CatalogView, may_be_damaged: bool) -> shard::Result<Self> {
        let bytes = match store.get(POLICIES_KEY).await {
            Err(error) if error.missing_object().is_some() => return Ok(Self::default()),
            bytes => bytes?,
        };
        let parse = || {
            let backup: Self = serde_json::from_slice(&bytes)?;
            ensure!(backup.format == FORMAT, "has the unknown format {}", backup.format);
            backup.named()?;
            Ok(backup)
        };
        parse().or_else(|error| {
            let (path, why) = (store.path(POLICIES_KEY).to_string(), error.to_string());
            tracing::error!(path, why, "the stored policies are damaged");
            may_be_damaged
                .then(|| Self::lost(catalog))
                .ok_or(shard::Error::Checkpoint { path, why })
        })
    }

    fn named(&self) -> anyhow::Result<Vec<(TenantId, &Value)>> {
        let listed = self.records.iter().chain(&self.retentions);
        let listed = listed.map(|record| Ok((name_of(record)?, record)));
        let others = self.others.iter();
        let others = others.map(|(name, record)| Ok((TenantId::new(name)?, record)));
        others.chain(listed).collect()
    }

    pub(crate) fn set_epoch(&mut self, epoch: u64) {
        self.records.push(json!(Record::Epoch(epoch)));
    }

    /// Idempotent.
    pub(crate) async fn restore(&self, ring: &RingClient) -> anyhow::Result<()> {
        if self.requires_tokens {
            set_requires_tokens(ring, true).await?;
        }
        for (tenant, record) in self.named()? {
            let record = match Record::deserialize(record) {
                Ok(Record::Retention { tenant, retention }) if retention.grace.is_some() => {
                    let retention = retention.resumed_at(ring.ring_view().state.clock.unix_nanos);
                    &json!(Record::Retention { tenant, retention })
                }
                _ => record,
            };
            let settings = serde_json::to_vec(record)?.into();
            ring.propose(Body::PutTenant { tenant, settings }).await?;
        }
        Ok(())
    }
}

/// On the ring's leader, keeps the copy of the records in the bucket current, young and present.
pub(in crate::storage) async fn back_up(ring: Arc<RingClient>, store: Store) {
    let mut uploaded: Option<(u64, Instant)> = None;
    for round in 0..u64::MAX {
        sleep(POLL).await;
        let version = ring.ring_view().state.tenants_version;
        if version == 0 || !ring.group().is_leader() {
            uploaded = None;
            continue;
        }
        let is_gone = round % 60 == 0 && matches!(found(store.inner().head(&store.path(POLICIES_KEY)).await), Ok(None));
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
    let backup = {
        let view = ring.ring_view();
        Backup::of(stored_json(&view.state), requires_tokens(&view.state))
    };
    store.upload(POLICIES_KEY, serde_json::to_vec(&backup)?.into()).await?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use object_store::memory::InMemory;
    use settings::Period;

    use super::super::records::Records;
    use super::*;

    /// Format 1, which must stay readable.
    const FILE: &str = r#"{"format":1,"records":[
        {"policy":{"tenant":"(epoch)","policy":{"retention":"90d","retention_bytes_max":"1GiB","thin_after":null,
            "has_keep":true,"keep_percent":1.0,"redact":[{"attribute":"password","with":"drop"}]}}},
        {"hashing":{"of":{"tenant":null,"rules":[{"attribute":"a","with":"hash"}],"key":"00"},"until_unix_nanos":1}}],
        "retentions":[{"retention":{"tenant":null,"retention":{"current":"30d","grace":null}}}],"requires_tokens":true}"#;

    async fn read(file: &str, may_be_damaged: bool) -> shard::Result<Backup> {
        let store = Store::new(Arc::new(InMemory::new()), "p".into());
        store.upload(POLICIES_KEY, file.to_owned().into()).await.unwrap();
        Backup::read(&store, &CatalogView::default(), may_be_damaged).await
    }

    fn in_ring(backup: &Backup) -> BTreeMap<TenantId, Value> {
        let named = backup.named().unwrap().into_iter();
        named.map(|(name, record)| (name, record.clone())).collect()
    }

    fn records(backup: &Backup) -> Records {
        Records::read(in_ring(backup).iter().map(|(name, record)| (name, record.clone())))
    }

    #[tokio::test]
    async fn format_1_is_read_whole() {
        let mut backup = read(FILE, false).await.unwrap();
        backup.set_epoch(1);
        let records = records(&backup);
        let stored = records.stored();
        let policy = &stored.policies[&Some("(epoch)".to_owned())];
        assert_eq!((policy.retention, policy.redact.len()), (Some(Period::days(90)), 1));
        assert_eq!((stored.hashing.len(), stored.unreadable.len()), (1, 0));
        assert_eq!(records.retentions().of(&None).unwrap().current, Period::days(30));
        assert!(backup.requires_tokens);
    }

    #[tokio::test]
    async fn unreadable_and_unknown_records_outlive_two_rebuilds() {
        let file = FILE.replace("90d", "90 days");
        let file = file.replace(r#""records":["#, r#""records":[{"later":1},"#);
        let first = in_ring(&read(&file, false).await.unwrap());
        let copy = Backup::of(first.iter().map(|(name, record)| (name, record.clone())), true);
        assert_eq!(
            (copy.records.len(), copy.retentions.len(), copy.others.len()),
            (2, 1, 1)
        );
        let second = read(&serde_json::to_string(&copy).unwrap(), false).await.unwrap();
        assert_eq!(in_ring(&second), first);
        assert_eq!(
            records(&second).stored().unreadable,
            [Some("(epoch)".to_owned())].into()
        );
    }

    #[tokio::test]
    async fn a_damaged_file_is_refused_or_counts_as_unreadable_policies() {
        let of_nobody = FILE.replace(r#""tenant":"(epoch)""#, r#""tenant":7"#);
        for damaged in [&FILE[..99], &FILE.replace(r#""format":1"#, r#""format":2"#), &of_nobody] {
            assert!(read(damaged, false).await.is_err(), "{damaged}");
            let lost = read(damaged, true).await.unwrap();
            assert!(lost.requires_tokens && records(&lost).stored().unreadable.contains(&None));
        }
    }
}
