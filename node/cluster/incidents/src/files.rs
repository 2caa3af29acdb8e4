//! The JSON objects below `incidents/` in the bucket. A tenant's name never has an unescaped `=` in a key.

use std::collections::BTreeSet;

use anyhow::Context as _;
use comparison::changes::Watch;
use futures::TryStreamExt as _;
use model::TenantId;
use percent_encoding::percent_decode_str;
use serde::{Deserialize, Serialize};
use shard::store::Store;

use crate::journal::{Archive, Journal, Policy};
use crate::record::Record;

const FOLDER: &str = "incidents";
const JOURNAL: &str = ".json";
const ARCHIVE: &str = "=archive.json";
/// Holds the unix second at which detection on a timer began.
const RECORDED_SINCE: &str = "incidents/=since.json";

#[derive(Debug)]
pub struct Files(Store);

/// The JSON of `/api/incidents`.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Listing {
    /// The latest first.
    pub incidents: Vec<Record>,
    /// Unix seconds. Earlier incidents may have no record; with `None` that holds for any time.
    pub recorded_since: Option<u64>,
}

fn key(tenant: &TenantId, suffix: &str) -> String {
    format!("{FOLDER}/{}{suffix}", tenant.path_segment())
}

fn tenant_of(key: &str) -> Option<TenantId> {
    let (_, name) = key.split_once('/')?;
    let segment = name.strip_suffix(ARCHIVE).or(name.strip_suffix(JOURNAL))?;
    TenantId::new(&percent_decode_str(segment).decode_utf8().ok()?).ok()
}

impl Files {
    pub fn new(store: Store) -> Self {
        Self(store)
    }

    /// The state of detection. Like [`Files::listing`], it obeys the policy before the leader has rewritten the file.
    #[boxed::future]
    pub async fn watch(&self, tenant: &TenantId, policy: &Policy, now: u64) -> anyhow::Result<Watch> {
        let mut journal = self.journal(tenant).await?;
        journal.enforce(policy, now);
        Ok(journal.watch)
    }

    #[boxed::future]
    pub async fn listing(&self, tenant: &TenantId, policy: &Policy, now: u64) -> anyhow::Result<Listing> {
        // Records move from the journal to the archive, so this order misses none.
        let mut journal = self.journal(tenant).await?;
        let (mut archive, recorded_since) = futures::try_join!(self.archive(tenant), self.recorded_since())?;
        journal.enforce(policy, now);
        archive.enforce(policy);
        archive.add(journal.entries.into_iter().map(|entry| entry.record).collect());
        Ok(Listing {
            incidents: archive.records,
            recorded_since,
        })
    }

    pub(crate) async fn tenants(&self) -> anyhow::Result<BTreeSet<TenantId>> {
        let keys: Vec<String> = self.0.list(FOLDER).map_ok(|(key, _)| key).try_collect().await?;
        Ok(keys.iter().filter_map(|key| tenant_of(key)).collect())
    }

    pub(crate) async fn journal(&self, tenant: &TenantId) -> anyhow::Result<Journal> {
        self.read(&key(tenant, JOURNAL)).await
    }

    pub(crate) async fn archive(&self, tenant: &TenantId) -> anyhow::Result<Archive> {
        self.read(&key(tenant, ARCHIVE)).await
    }

    pub(crate) async fn recorded_since(&self) -> anyhow::Result<Option<u64>> {
        self.read(RECORDED_SINCE).await
    }

    pub(crate) async fn save_journal(&self, tenant: &TenantId, journal: &Journal) -> anyhow::Result<()> {
        self.write(&key(tenant, JOURNAL), (!journal.is_empty()).then_some(journal))
            .await
    }

    pub(crate) async fn save_archive(&self, tenant: &TenantId, archive: &Archive) -> anyhow::Result<()> {
        self.write(&key(tenant, ARCHIVE), (!archive.records.is_empty()).then_some(archive))
            .await
    }

    pub(crate) async fn save_recorded_since(&self, since: Option<u64>) -> anyhow::Result<()> {
        self.write(RECORDED_SINCE, since).await
    }

    /// A damaged file counts as absent, so that it does not stop all alerts.
    async fn read<T: Default + for<'de> Deserialize<'de>>(&self, key: &str) -> anyhow::Result<T> {
        let Some(bytes) = self.0.get_optional(key).await? else {
            return Ok(T::default());
        };
        let parsed = serde_json::from_slice(&bytes)
            .inspect_err(|_| tracing::warn!(key, "a damaged file of incidents is ignored"));
        Ok(parsed.unwrap_or_default())
    }

    /// `None` deletes the object.
    async fn write(&self, key: &str, content: Option<impl Serialize>) -> anyhow::Result<()> {
        let written = match content.map(|content| serde_json::to_vec(&content)).transpose()? {
            Some(json) => self.0.upload(key, json.into()).await.map(drop),
            None => self.0.delete(key).await,
        };
        written.context("incidents cannot be stored")
    }
}
