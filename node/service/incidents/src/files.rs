//! The JSON objects below `incidents/` in the bucket. A tenant's name never has an unescaped `=` in a key.
//!
//! Each ends with a checksum. The leader renames a damaged one and goes on without it, so that it neither stops all alerts nor
//! is overwritten.

use std::collections::BTreeSet;

use anyhow::Context as _;
use futures::TryStreamExt as _;
use model::TenantId;
use parking_lot::Mutex;
use percent_encoding::percent_decode_str;
use root_causes::Watch;
use serde::Serialize;
use serde::de::DeserializeOwned;
use shard::recovery::backup::sealed_json;
use shard::store::{INCIDENTS_FOLDER as FOLDER, Store};

use crate::announcements::Announcements;
use crate::coverage::Coverage;
use crate::journal::{ARCHIVED_MAX, Archive, Journal};
use crate::listing::Listing;
use crate::policy::Policy;
use crate::record::Record;

const JSON: &str = ".json";
const JOURNAL: &str = "";
const ARCHIVE: &str = "=archive";
const ANNOUNCEMENTS: &str = "=errors";
/// Stands between the name of a damaged file and the unix second at which it was found.
const DAMAGED: &str = "=damaged-";
const COVERAGE: &str = "incidents/=coverage.json";
/// Holds the unix second at which detection on a timer began.
const RECORDED_SINCE: &str = "incidents/=since.json";
const DAMAGE: &str = "a file of incidents is damaged, so records may be missing";

#[derive(Debug)]
pub struct Files {
    store: Store,
    /// The keys of the renamed files, as far as this node knows.
    damaged: Mutex<BTreeSet<String>>,
}

/// A damaged file that was renamed.
pub(crate) struct DamagedFile {
    pub(crate) key: String,
    /// `None` for a file of all tenants.
    pub(crate) tenant: Option<TenantId>,
    /// Unix seconds.
    pub(crate) found: u64,
}

enum Content<T> {
    Intact(T),
    Absent,
    Damaged(Vec<u8>),
}

impl<T> Content<T> {
    fn intact(self) -> Option<T> {
        match self {
            Self::Intact(content) => Some(content),
            Self::Absent | Self::Damaged(_) => None,
        }
    }

    fn is_damaged(&self) -> bool {
        matches!(self, Self::Damaged(_))
    }
}

fn key(tenant: &TenantId, suffix: &str) -> String {
    format!("{FOLDER}/{}{suffix}{JSON}", tenant.path_segment())
}

fn tenant_of(key: &str) -> Option<TenantId> {
    let (_, name) = key.strip_suffix(JSON)?.split_once('/')?;
    let segment = name.split('=').next()?;
    TenantId::new(&percent_decode_str(segment).decode_utf8().ok()?).ok()
}

fn completed_journal(journal: Option<Journal>) -> Journal {
    let mut journal = journal.unwrap_or_default();
    journal.entries.iter_mut().for_each(|entry| entry.record.complete());
    journal
}

fn completed_archive(archive: Option<Archive>) -> Archive {
    let mut archive = archive.unwrap_or_default();
    archive.records.iter_mut().for_each(Record::complete);
    archive
}

impl Files {
    pub fn new(store: Store) -> Self {
        Self {
            store,
            damaged: Mutex::default(),
        }
    }

    /// The state of detection. Like [`Files::listing`], it obeys the policy before the leader has rewritten the file.
    #[boxed::future]
    pub async fn watch(&self, tenant: &TenantId, policy: &Policy, now: u64) -> anyhow::Result<Watch> {
        let mut journal = completed_journal(self.read(&key(tenant, JOURNAL)).await?.intact());
        journal.enforce(&policy.for_reader(), now);
        Ok(journal.watch)
    }

    /// Whether the stored journal may quote erased spans. Its incidents lose that text when they end.
    pub async fn may_quote_erased_spans(&self, tenant: &TenantId) -> anyhow::Result<bool> {
        let journal = self.read::<Journal>(&key(tenant, JOURNAL)).await?.intact();
        Ok(journal.is_some_and(|journal| journal.may_quote_erased_spans()))
    }

    /// All records, pending ones too.
    #[boxed::future]
    pub async fn listing(&self, tenant: &TenantId, policy: &Policy, now: u64) -> anyhow::Result<Listing> {
        // A run stores its records before its coverage, and records move from the journal to the archive. So this order misses none.
        let (coverage, recorded_since) = futures::try_join!(self.read::<Coverage>(COVERAGE), self.recorded_since())?;
        let journal = self.read(&key(tenant, JOURNAL)).await?;
        let archive = self.read(&key(tenant, ARCHIVE)).await?;
        let mut detection = match coverage {
            Content::Intact(coverage) => coverage,
            Content::Absent => Coverage::without_file(recorded_since, now),
            Content::Damaged(_) => Coverage::default(),
        }
        .of(tenant, now);
        if journal.is_damaged() || archive.is_damaged() {
            detection.covered.clear();
            detection.problem = Some(DAMAGE.to_owned());
        }

        let policy = policy.for_reader();
        let mut journal = completed_journal(journal.intact());
        let mut archive = completed_archive(archive.intact());
        journal.enforce(&policy, now);
        archive.enforce(&policy);
        archive.add(journal.entries.into_iter().map(|entry| entry.record).collect());
        if let Some(oldest) = archive.records.get(ARCHIVED_MAX - 1) {
            detection.forget_before(oldest.start);
        }
        let mut incidents = journal.pending;
        incidents.append(&mut archive.records);
        incidents.sort_by_key(|record| std::cmp::Reverse(record.start));
        Ok(Listing {
            incidents,
            recorded_since,
            detection: Some(detection),
            gaps: Vec::new(),
        })
    }

    /// The tenants that have files. Also learns which damaged files there are.
    pub(crate) async fn tenants(&self) -> anyhow::Result<BTreeSet<TenantId>> {
        let keys: Vec<String> = self.store.list(FOLDER).map_ok(|(key, _)| key).try_collect().await?;
        let (damaged, intact): (BTreeSet<_>, BTreeSet<_>) = keys.into_iter().partition(|key| key.contains(DAMAGED));
        *self.damaged.lock() = damaged;
        Ok(intact.iter().filter_map(|key| tenant_of(key)).collect())
    }

    pub(crate) fn damaged(&self) -> Vec<DamagedFile> {
        let parse = |key: &String| {
            let (_, time) = key.strip_suffix(JSON)?.rsplit_once(DAMAGED)?;
            Some(DamagedFile {
                key: key.clone(),
                tenant: tenant_of(key),
                found: time.parse().ok()?,
            })
        };
        self.damaged.lock().iter().filter_map(parse).collect()
    }

    pub(crate) async fn delete_damaged(&self, file: &DamagedFile) -> anyhow::Result<()> {
        self.store.delete(&file.key).await?;
        self.damaged.lock().remove(&file.key);
        Ok(())
    }

    pub(crate) async fn journal(&self, tenant: &TenantId, now: u64) -> anyhow::Result<Journal> {
        Ok(completed_journal(self.load(&key(tenant, JOURNAL), now).await?))
    }

    pub(crate) async fn archive(&self, tenant: &TenantId, now: u64) -> anyhow::Result<Archive> {
        Ok(completed_archive(self.load(&key(tenant, ARCHIVE), now).await?))
    }

    pub(crate) async fn announcements(&self, tenant: &TenantId, now: u64) -> anyhow::Result<Announcements> {
        Ok(self.load(&key(tenant, ANNOUNCEMENTS), now).await?.unwrap_or_default())
    }

    pub(crate) async fn save_announcements(&self, tenant: &TenantId, all: &Announcements) -> anyhow::Result<()> {
        self.save(&key(tenant, ANNOUNCEMENTS), (!all.is_empty()).then_some(all))
            .await
    }

    /// `None` if no leader of this version has run yet.
    pub(crate) async fn coverage(&self, now: u64) -> anyhow::Result<Option<Coverage>> {
        let coverage = self.load(COVERAGE, now).await?;
        let was_damaged = self.damaged().iter().any(|file| file.tenant.is_none());
        Ok(coverage.or(was_damaged.then(Coverage::default)))
    }

    pub(crate) async fn recorded_since(&self) -> anyhow::Result<Option<u64>> {
        Ok(self.read(RECORDED_SINCE).await?.intact())
    }

    pub(crate) async fn save_journal(&self, tenant: &TenantId, journal: &Journal) -> anyhow::Result<()> {
        self.save(&key(tenant, JOURNAL), (!journal.is_empty()).then_some(journal))
            .await
    }

    pub(crate) async fn save_archive(&self, tenant: &TenantId, archive: &Archive) -> anyhow::Result<()> {
        self.save(&key(tenant, ARCHIVE), (!archive.records.is_empty()).then_some(archive))
            .await
    }

    pub(crate) async fn save_coverage(&self, coverage: &Coverage) -> anyhow::Result<()> {
        self.save(COVERAGE, Some(coverage)).await
    }

    pub(crate) async fn save_recorded_since(&self, since: Option<u64>) -> anyhow::Result<()> {
        self.write(RECORDED_SINCE, since.map(|since| since.to_string().into_bytes()))
            .await
    }

    async fn read<T: DeserializeOwned>(&self, key: &str) -> anyhow::Result<Content<T>> {
        let Some(bytes) = self.store.get_optional(key).await? else {
            return Ok(Content::Absent);
        };
        Ok(sealed_json::decode(&bytes).map_or_else(|| Content::Damaged(bytes.into()), Content::Intact))
    }

    /// [`Files::read`] for the leader, which renames a damaged file.
    async fn load<T: DeserializeOwned>(&self, key: &str, now: u64) -> anyhow::Result<Option<T>> {
        let bytes = match self.read(key).await? {
            Content::Damaged(bytes) => bytes,
            other => return Ok(other.intact()),
        };
        let renamed = format!("{}{DAMAGED}{now}{JSON}", key.strip_suffix(JSON).unwrap_or(key));
        self.write(&renamed, Some(bytes)).await?;
        tracing::warn!(key, renamed, "a file of incidents is damaged");
        self.damaged.lock().insert(renamed);
        self.write(key, None).await?;
        Ok(None)
    }

    async fn save(&self, key: &str, content: Option<&impl Serialize>) -> anyhow::Result<()> {
        self.write(key, content.map(|content| sealed_json::encode(content).into()))
            .await
    }

    /// `None` deletes the object.
    async fn write(&self, key: &str, content: Option<Vec<u8>>) -> anyhow::Result<()> {
        let written = match content {
            Some(bytes) => self.store.upload(key, bytes.into()).await.map(drop),
            None => self.store.delete(key).await,
        };
        written.context("incidents cannot be stored")
    }
}
