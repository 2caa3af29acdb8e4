//! Ownership of the bucket prefix: `<prefix>/owner.json` names the cluster whose catalog lists the blocks below it.
//!
//! Garbage collection deletes objects that are not in the catalog. A second catalog over the same objects, from another
//! cluster or from a node that restarted with an empty disk, would therefore delete the first catalog's blocks. So:
//! - A cluster is bootstrapped only on a prefix without an owner and without blocks ([`ensure_vacant`]). The first
//!   cluster claims the prefix ([`take`]), which needs no conditional write ([`claims`]).
//! - Nothing is written or deleted below a prefix, or in its backup, unless its owner was this cluster a moment ago
//!   ([`OwnedStore`]). Nodes and commands use the same check ([`Records`]).
//! - A rebuild keeps the cluster's id and raises its *epoch*, a fencing token ([`take_over`]). Nodes of a lower epoch
//!   are fenced. It records that in `<prefix>/fences/<former owner id>` too, which no owner writes: where the store ignores
//!   the condition of [`replace`], a slow renewal brings the former file back, but lifts no fence.
//! - A hibernated owner says so in the file, and counts as alive.
//! - An owner shows that it is alive by deleting `<prefix>/ping` ([`is_alive`]). That needs no common clock and no
//!   regular write, of which a bucket with versioning would keep every one.
//! - An owner whose file lacks `fenceable` knows neither pings nor epochs, so an unattended rebuild refuses it ([`ensure_fenceable`]).
//! - Without the file, the fences and the catalog's newest root name the owner.
//! - The owner's name (`node.cluster`) is fixed: a node configured with another name neither joins nor starts.
//! - An unreachable store does not prevent startup: acknowledged spans wait in the log.

mod guarded;
mod owned_store;
mod records;

use std::sync::Arc;
use std::time::Duration;

use admin_protocol::{OWNER_HIBERNATED, OWNER_NOT_FENCEABLE, PREFIX_IN_USE};
use anyhow::{Context as _, bail, ensure};
use object_store::path::Path;
use object_store::{Error, ObjectStore, ObjectStoreExt as _, PutMode, Result, UpdateVersion};
use object_store_client::folder_move::{FENCES, FOLDERS};
use seeded_bugs::SeededBug;
use serde::{Deserialize, Serialize};
use settings::NodeSettings;
use settings::storage::StorageType;
use shard::store::{Store, claims};
use tokio::time::Instant;

pub(crate) use self::owned_store::{OwnedStore, PrefixClaim};
pub(crate) use self::records::Records;
use self::records::successor;

/// Ten times the size of the file that we write.
const OWNER_BYTES_MAX: u64 = 4 << 10;
/// How long startup waits to learn the prefix's owner.
const OWNER_TIMEOUT: Duration = Duration::from_secs(5);
pub(super) const OWNER: &str = "owner.json";
/// The least distance between two epochs. An epoch's catalog begins at that revision, and must not reach the next one's.
const EPOCH_STEP: u64 = 1_000_000_000;
/// The former epoch's renewals are an hour apart, so they fail few attempts to replace the file.
const REPLACE_ATTEMPTS: usize = 3;
pub(super) const PING: &str = "ping";
const PING_POLL: Duration = Duration::from_millis(500);

/// How often a node reads the owner and answers a ping. A bucket's requests cost money.
pub(crate) fn check_interval(settings: &NodeSettings) -> Duration {
    Duration::from_secs(if settings.storage.r#type == StorageType::Filesystem {
        2
    } else {
        10
    })
}

/// How long a check of the owner allows writes and deletions.
pub(crate) fn lease(settings: &NodeSettings) -> Duration {
    check_interval(settings) * 2
}

/// The time after which a running node has made a check, even if one failed, and after which a [`lease`] has ended.
pub(crate) fn notice_time(settings: &NodeSettings) -> Duration {
    check_interval(settings) * 5 / 2
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Owner {
    /// The cluster's id, generated at bootstrap.
    cluster: String,
    /// The configured name (`node.cluster`). `None` in clusters bootstrapped before names were recorded.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    name: Option<String>,
    /// `None` until the first rebuild.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    epoch: Option<u64>,
    /// The writer of the file answers pings and obeys epochs. An upgraded cluster sets this with its first renewal.
    #[serde(default)]
    fenceable: bool,
    /// When the owner announced that its nodes stop on purpose. `fenceable` is then false.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    hibernated_unix_nanos: Option<u64>,
    /// The version of the object that this was read from.
    #[serde(skip)]
    version: Option<UpdateVersion>,
    /// Only a root is left of this owner. `epoch` is its revision, which is less than [`EPOCH_STEP`] above the true epoch.
    #[serde(skip)]
    is_epoch_estimated: bool,
}

impl Owner {
    pub(crate) fn new(cluster: u128, name: Option<&str>, epoch: Option<u64>) -> Self {
        Self {
            cluster: format!("{cluster:032x}"),
            name: name.map(str::to_owned),
            epoch,
            fenceable: true,
            hibernated_unix_nanos: None,
            version: None,
            is_epoch_estimated: false,
        }
    }

    /// The reverse of [`Owner::owner_id`].
    pub(crate) fn of_id(id: &str) -> Option<Self> {
        let (cluster, epoch) = match id.split_once('-') {
            Some((cluster, epoch)) => (cluster, Some(epoch.parse().ok()?)),
            None => (id, None),
        };
        let owner = Self::new(u128::from_str_radix(cluster, 16).ok()?, None, epoch);
        (owner.owner_id() == id).then_some(owner)
    }

    /// The owner whose fence has this key; `None` for any other key.
    pub(crate) fn fenced_by(key: &str) -> Option<Self> {
        Self::of_id(key.strip_prefix(FENCES)?.strip_prefix('/')?)
    }

    pub(crate) fn epoch(&self) -> Option<u64> {
        self.epoch
    }

    pub(crate) fn has_cluster_of(&self, other: &Self) -> bool {
        self.cluster == other.cluster
    }

    /// Whether this record names the cluster and the epoch of `other`.
    pub(crate) fn is(&self, other: &Self) -> bool {
        let is_same_epoch = match self.epoch.zip(other.epoch).filter(|_| self.is_epoch_estimated) {
            Some((revision, epoch)) => revision.checked_sub(epoch).is_some_and(|ahead| ahead < EPOCH_STEP),
            None => self.epoch == other.epoch,
        };
        self.has_cluster_of(other) && is_same_epoch
    }

    /// Whether this record names a later epoch than that of `other`.
    fn supersedes(&self, other: &Self) -> bool {
        self.epoch > other.epoch && !self.is(other)
    }

    /// The id that `vivace purge` takes as proof.
    pub(crate) fn owner_id(&self) -> String {
        self.epoch
            .map_or_else(|| self.cluster.clone(), |epoch| format!("{}-{epoch}", self.cluster))
    }

    /// The key below the prefix of the record of this owner's successor.
    fn fence(&self) -> String {
        format!("{FENCES}/{}", self.owner_id())
    }

    fn to_json(&self) -> String {
        serde_json::to_string(self).expect("an owner is text and a number")
    }

    /// The cluster id as a number; `key` is the owner file's path, for the error message.
    fn id(&self, key: &Path) -> anyhow::Result<u128> {
        u128::from_str_radix(&self.cluster, 16).with_context(|| format!("{key} does not name a cluster"))
    }

    /// Refuses a `name` that is not the owner's.
    fn check_name(&self, name: &str) -> anyhow::Result<()> {
        match &self.name {
            Some(known) if known != name => bail!(
                "this prefix of the object store belongs to the cluster named {known}, and node.cluster is {name}: set it to \
                 {known}, or use another storage.prefix and data directory"
            ),
            _ => Ok(()),
        }
    }
}

/// Checks that a new cluster may be bootstrapped on `prefix`.
///
/// Errors: the prefix is in use (with the remedy), or the store is unreachable.
pub(crate) async fn ensure_vacant(objects: &Arc<dyn ObjectStore>, prefix: &Path) -> anyhow::Result<()> {
    const ADVICE: &str = "start with the data directory of that cluster, or set another storage.prefix; if all its \
        data directories are lost, `vivace catalog rebuild` makes a new one from the object store";
    if let Some(owner) = find(objects, prefix).await.context("object store")? {
        bail!(
            "the prefix \"{prefix}\" of the object store belongs to cluster {}, and this data directory is new: {ADVICE}",
            owner.cluster
        );
    }
    let store = Store::new(Arc::clone(objects), prefix.clone());
    if let Some(key) = store.any_key_in(&FOLDERS).await? {
        let found = store.path(&key);
        bail!("the object store holds blocks ({found}) that this new data directory does not know: {ADVICE}");
    }
    Ok(())
}

/// The owner of `prefix`; `None` if it is vacant.
pub(crate) async fn find(objects: &Arc<dyn ObjectStore>, prefix: &Path) -> Result<Option<Owner>> {
    Ok(Records::read(objects, prefix, None).await?.owner)
}

/// [`find`] for a prefix that must have an owner.
///
/// Errors: the prefix has no owner, or the store is unreachable.
pub(crate) async fn newest(objects: &Arc<dyn ObjectStore>, prefix: &Path) -> anyhow::Result<Owner> {
    let owner = find(objects, prefix).await.context("object store")?;
    owner.with_context(|| format!("there is no {}: no cluster has written to this prefix", key(prefix)))
}

/// The id of the cluster that owns `prefix`.
///
/// Errors: the prefix has no owner, the owner has another name, or the store is unreachable.
pub(crate) async fn of(objects: &Arc<dyn ObjectStore>, prefix: &Path, name: &str) -> anyhow::Result<u128> {
    let key = key(prefix);
    let owner = newest(objects, prefix).await?;
    owner.check_name(name)?;
    owner.id(&key)
}

/// The id of the cluster that owns `prefix`, without checking its name; for read-only use.
///
/// Errors: the prefix has no owner, or the store is unreachable.
pub(crate) async fn of_any_name(objects: &Arc<dyn ObjectStore>, prefix: &Path) -> anyhow::Result<u128> {
    let key = key(prefix);
    newest(objects, prefix).await?.id(&key)
}

/// Claims a vacant prefix for `cluster` before it is bootstrapped, and returns whether it is now the owner. If it is not,
/// the node must join the owning cluster.
///
/// Errors: those of [`ensure_vacant`], or the owner has another name.
pub(crate) async fn take(
    objects: &Arc<dyn ObjectStore>,
    prefix: &Path,
    cluster: u128,
    name: &str,
) -> anyhow::Result<bool> {
    let ours = Owner::new(cluster, Some(name), None);
    let owner = match find(objects, prefix).await.context("object store")? {
        Some(owner) => owner,
        None => {
            // A rival may have won since.
            if let Err(error) = ensure_vacant(objects, prefix).await {
                read(&**objects, &key(prefix)).await.ok().flatten().ok_or(error)?;
            }
            claim(objects, prefix, &ours).await.context("object store")?
        }
    };
    owner.check_name(name)?;
    Ok(owner.is(&ours))
}

/// Tries to claim the prefix and returns its owner afterwards.
async fn claim(objects: &Arc<dyn ObjectStore>, prefix: &Path, ours: &Owner) -> Result<Owner> {
    create_once(objects, prefix, OWNER, ours.to_json()).await?;
    read_written(&**objects, &key(prefix)).await
}

/// Returns whether `content` has won.
async fn create_once(objects: &Arc<dyn ObjectStore>, prefix: &Path, key: &str, content: String) -> Result<bool> {
    let store = Store::new(Arc::clone(objects), prefix.clone());
    let created = claims::create_once(&store, key, content.clone().into(), rand::random()).await;
    Ok(created.map_err(of_store)? == content)
}

fn of_store(error: shard::Error) -> Error {
    match error {
        shard::Error::Store { source, .. } => source,
        error => unusable(error),
    }
}

/// Writes the missing file of a cluster that owns the prefix, and returns the owner afterwards.
async fn write_again(objects: &dyn ObjectStore, key: &Path, ours: &Owner) -> Result<Owner> {
    match objects
        .put_opts(key, ours.to_json().into(), PutMode::Create.into())
        .await
    {
        // Another node was first, or our own write succeeded and the response was lost.
        Ok(_) | Err(Error::AlreadyExists { .. } | Error::Precondition { .. }) => read_written(objects, key).await,
        Err(error) => Err(error),
    }
}

async fn read_written(objects: &dyn ObjectStore, key: &Path) -> Result<Owner> {
    let owner = read(objects, key).await?;
    owner.ok_or_else(|| unusable("the file was deleted while it was being claimed"))
}

/// Replaces the owner file, unless it has changed since `former` was read.
async fn replace(objects: &dyn ObjectStore, key: &Path, former: &Owner, next: &Owner) -> Result<()> {
    let condition = former.version.clone().map_or(PutMode::Create, PutMode::Update);
    match objects.put_opts(key, next.to_json().into(), condition.into()).await {
        // A folder has no compare-and-swap, and some stores refuse a condition that holds.
        Err(refusal @ (Error::NotImplemented { .. } | Error::Precondition { .. })) => {
            let is_unchanged = read(objects, key)
                .await?
                .is_some_and(|now| now.version == former.version);
            match is_unchanged {
                true => objects.put(key, next.to_json().into()).await.map(drop),
                false => Err(refusal),
            }
        }
        outcome => outcome.map(drop),
    }
}

/// Errors: the owner is hibernated, so its silence does not mean that it is lost.
fn ensure_not_hibernated(owner: Option<&Owner>, prefix: &Path) -> anyhow::Result<()> {
    ensure!(
        owner.is_none_or(|owner| owner.hibernated_unix_nanos.is_none()),
        "the prefix \"{prefix}\" of the object store {OWNER_HIBERNATED}: set another storage.prefix, or wake that cluster"
    );
    Ok(())
}

/// Whether a node of the prefix's owner answers a ping within `wait`. Only a `fenceable` owner does.
async fn is_alive(objects: &dyn ObjectStore, prefix: &Path, wait: Duration) -> Result<bool> {
    let key = prefix.clone().join(PING);
    objects.put(&key, PING.into()).await?;
    let end = Instant::now() + wait;
    while Instant::now() < end {
        tokio::time::sleep(PING_POLL).await;
        if found(objects.head(&key).await)?.is_none() {
            return Ok(true);
        }
    }
    found(objects.delete(&key).await).map(|_| false)
}

/// Errors: the prefix's owner is alive or hibernated, or the store is unreachable.
pub(crate) async fn ensure_dead(settings: &NodeSettings, objects: &Arc<dyn ObjectStore>) -> anyhow::Result<()> {
    let prefix = object_store_client::prefix(settings);
    tracing::info!("waiting for a sign of life from the cluster that owns the prefix");
    ensure!(
        !is_alive(&**objects, &prefix, notice_time(settings))
            .await
            .context("object store")?,
        "the prefix \"{prefix}\" of the object store {PREFIX_IN_USE}: set another storage.prefix, or stop that cluster"
    );
    // Read after the wait, in which the owner may have begun to hibernate.
    let owner = find(objects, &prefix).await.context("object store")?;
    ensure_not_hibernated(owner.as_ref(), &prefix)
}

/// Errors: the owner's silence proves nothing, or the store is unreachable.
pub(crate) async fn ensure_fenceable(objects: &dyn ObjectStore, prefix: &Path, cluster: u128) -> anyhow::Result<()> {
    let owner = read(objects, &key(prefix)).await.context("object store")?;
    ensure_not_hibernated(owner.as_ref(), prefix)?;
    ensure!(
        owner.is_some_and(|owner| owner.fenceable),
        "the prefix \"{prefix}\" of the object store belongs to cluster {cluster:032x}, which {OWNER_NOT_FENCEABLE}: once it is \
         stopped, remove cluster.rebuild_unattended or run `vivace catalog rebuild`"
    );
    Ok(())
}

/// Fences `former`, and returns the new owner once the file names it. The nodes of `former` may write for another [`lease`].
///
/// Errors: a running rebuild has fenced `former` first, or the store is unreachable.
pub(crate) async fn take_over(
    settings: &NodeSettings,
    objects: &Arc<dyn ObjectStore>,
    former: &Owner,
    now_unix_nanos: u64,
) -> anyhow::Result<Owner> {
    let prefix = &object_store_client::prefix(settings);
    let (key, mut former) = (key(prefix), former.clone());
    let refusal = || {
        format!(
            "another rebuild has taken the prefix \"{prefix}\" of the object store meanwhile: join that cluster, or stop it and try again"
        )
    };
    let next = loop {
        // The time keeps the epoch rising if the records of the former one were lost.
        let epoch = (now_unix_nanos / 1_000).max(former.epoch.unwrap_or(0).saturating_add(EPOCH_STEP));
        let next = Owner::new(former.id(&key)?, Some(&settings.node.cluster), Some(epoch));
        let mut fence = serde_json::to_value(&next)?;
        // Concurrent rebuilds may choose the same epoch.
        fence["nonce"] = format!("{:032x}", rand::random::<u128>()).into();
        let is_first = create_once(objects, prefix, &former.fence(), fence.to_string()).await;
        if is_first.context("object store")? {
            break next;
        }
        let rival = successor(&**objects, prefix, &former).await.context("object store")?;
        let rival = rival.with_context(refusal)?;
        let is_running = reaches_file(&**objects, &key, &rival, notice_time(settings)).await;
        ensure!(
            !is_running.context("object store")? && !seeded_bugs::is(SeededBug::RebuildBlamesDeadRival),
            refusal()
        );
        tracing::info!(
            owner = rival.owner_id(),
            "an interrupted rebuild has won the fence; fencing it too"
        );
        former = rival;
    };
    let mut attempts = 1;
    loop {
        let outcome = match read(&**objects, &key).await.context("object store")? {
            Some(file) if !file.has_cluster_of(&next) => bail!(refusal()),
            Some(file) if file.epoch >= next.epoch => Ok(()),
            Some(file) => replace(&**objects, &key, &file, &next).await,
            None => write_again(&**objects, &key, &next).await.map(drop),
        };
        match outcome {
            Err(Error::Precondition { .. }) if attempts < REPLACE_ATTEMPTS => attempts += 1,
            outcome => return outcome.map(|()| next).context("object store"),
        }
    }
}

/// Whether the owner file gets the epoch of `rival` within `wait`. That is the next write of a rebuild that has won a fence, and
/// nobody else makes it. The claim of a killed rebuild can win too, but the file then stays as it is.
async fn reaches_file(objects: &dyn ObjectStore, key: &Path, rival: &Owner, wait: Duration) -> Result<bool> {
    let end = Instant::now() + wait;
    loop {
        let is_last = Instant::now() >= end;
        let has_epoch = read(objects, key).await?.is_some_and(|file| file.epoch >= rival.epoch);
        if has_epoch || is_last {
            return Ok(has_epoch);
        }
        tokio::time::sleep(PING_POLL).await;
    }
}

/// Fails if the prefix's owner has another name than `name`. If the store does not respond, the name is checked again
/// after startup.
pub(crate) async fn check_name(objects: &dyn ObjectStore, prefix: &Path, name: &str) -> anyhow::Result<()> {
    match tokio::time::timeout(OWNER_TIMEOUT, read(objects, &key(prefix))).await {
        Ok(Ok(Some(owner))) => owner.check_name(name),
        _ => Ok(()),
    }
}

/// Fails if another cluster owns the prefix. If the store does not respond, ownership is checked again before the first
/// write. A node that a rebuild has fenced starts, and says so.
pub(crate) async fn confirm_at_start(owned: &OwnedStore) -> anyhow::Result<()> {
    match tokio::time::timeout(OWNER_TIMEOUT, owned.confirm()).await {
        Ok(Err(error)) if owned.is_foreign() => Err(error.into()),
        Ok(Ok(())) => Ok(()),
        Ok(Err(error)) => {
            let error = &error as &dyn std::error::Error;
            tracing::warn!(error, "the object store prefix is not confirmed as ours");
            Ok(())
        }
        Err(_) => {
            tracing::warn!("the object store does not answer; blocks wait until it does");
            Ok(())
        }
    }
}

fn key(prefix: &Path) -> Path {
    prefix.clone().join(OWNER)
}

/// `None` if the request's object does not exist.
pub(super) fn found<T>(result: Result<T>) -> Result<Option<T>> {
    match result {
        Err(Error::NotFound { .. }) => Ok(None),
        result => result.map(Some),
    }
}

pub(super) async fn read(objects: &dyn ObjectStore, key: &Path) -> Result<Option<Owner>> {
    let Some(found) = found(objects.get(key).await)? else {
        return Ok(None);
    };
    if found.meta.size > OWNER_BYTES_MAX {
        return Err(unusable("the file is too large to be an owner record"));
    }
    let version = Some(UpdateVersion {
        e_tag: found.meta.e_tag.clone(),
        version: found.meta.version.clone(),
    });
    let owner = serde_json::from_slice(&found.bytes().await?).map_err(unusable)?;
    Ok(Some(Owner { version, ..owner }))
}

fn unusable(why: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> Error {
    Error::Generic {
        store: "owner.json",
        source: why.into(),
    }
}

#[cfg(test)]
mod tests;
