//! The bootstrap mode of a node with an empty disk: found a new cluster, join one, or rebuild a cluster that has lost
//! all its disks.
//!
//! Invariants:
//! - A new cluster claims its prefix before it is bootstrapped, with an id that it has stored. After a crash it resumes with that.
//! - A rebuild requires an explicit setting (`cluster.rebuild`), a prefix that has an owner, and that no node of that
//!   owner responds at any join address or to a ping in the object store. It fences the former nodes, but only once the
//!   catalog has proved readable.
//! - A new cluster may start with another cluster's blocks (`cluster.restore_from`), or with a backup (`backup.restore`). It
//!   claims its own prefix before it copies, and writes nothing below the source prefix. Of a backup it takes only the catalog
//!   here, and [`crate::storage::repairs`] copies the blocks while it serves.

use std::sync::Arc;
use std::time::Duration;

use admin_protocol::RESTORE_FAILED;
use anyhow::{Context as _, bail, ensure};
use catalog::CatalogView;
use futures::{StreamExt as _, TryStreamExt as _};
use object_store::ObjectStore;
use object_store::path::Path;
use seeded_bugs::SeededBug;
use settings::NodeSettings;
use settings::backup::BackupSettings;
use shard::cataloging::catalog_checkpoint::has_root;
use shard::error::refusals;
use shard::recovery::backup::{BackupError, Restore};
use shard::recovery::rebuild::{RebuildOptions, Rebuilt, rebuild};
use shard::recovery::restore::{RestoreRecord, restore};
use shard::store::Store;

use super::identity;
use crate::Node;
use crate::storage::policies::Backup;
use crate::storage::prefix_owner::{self, Owner};
use context::NodeContext;
use peer::PeerTransport;

/// How long to wait for a node of the owning cluster before that cluster counts as lost: all its nodes may be starting.
const DISCOVERY_TIMEOUT: Duration = Duration::from_secs(30);
const POLL: Duration = Duration::from_millis(500);

/// The cluster that a node bootstraps.
pub(crate) struct NewCluster {
    pub(crate) cluster: u128,
    /// The contents of the object store, if the cluster existed before.
    pub(crate) rebuilt: Option<Rebuilt>,
    pub(crate) records: Backup,
}

impl NewCluster {
    fn new(cluster: u128) -> Self {
        Self {
            cluster,
            rebuilt: None,
            records: Backup::of_new_cluster(),
        }
    }

    /// The revisions begin at the epoch, so that a fenced leader's late root neither replaces nor hides one of ours.
    fn begin_epoch(&mut self, epoch: u64) -> anyhow::Result<()> {
        self.records.set_epoch(epoch);
        if let Some(rebuilt) = &mut self.rebuilt
            && !seeded_bugs::is(SeededBug::RebuildKeepsRevision)
        {
            rebuilt.catalog.absorb(&CatalogView::at_revision(epoch))?;
        }
        Ok(())
    }
}

/// The cluster to bootstrap; `None` if the node is to join one.
///
/// Errors: the node can neither found nor join a cluster; the message gives the reason.
pub(crate) async fn for_empty_disk(
    context: &NodeContext,
    objects: &Arc<dyn ObjectStore>,
    prefix: &Path,
    peers: Option<&PeerTransport>,
) -> anyhow::Result<Option<NewCluster>> {
    let settings = &context.settings;
    let (cluster, name) = (&settings.cluster, &settings.node.cluster);
    let lost = match peers.filter(|_| !cluster.join.is_empty()) {
        None => {
            let lost = match cluster.rebuild {
                true => prefix_owner::of(objects, prefix, name).await.ok(),
                false => None,
            };
            let Some(lost) = lost else {
                return found_standalone(context, objects, prefix).await.map(Some);
            };
            lost
        }
        Some(_) if cluster.founder.is_none() || cluster.founder != cluster.name => {
            prefix_owner::check_name(&**objects, prefix, name).await?;
            return Ok(None);
        }
        Some(peers) => {
            // Persist the id first: after a crash between claiming the prefix and bootstrapping, the node resumes with the
            // same id.
            let id = identity::founding(&settings.node.data_dir)?;
            if prefix_owner::take(objects, prefix, id, name).await? {
                return Ok(Some(match RestoreSource::of(settings) {
                    Some(source) => restore_cluster(context, objects, prefix, source, id).await?,
                    None => NewCluster::new(id),
                }));
            }
            let owner = prefix_owner::of(objects, prefix, name).await?;
            if any_member_responds(peers, &cluster.join, owner).await {
                return Ok(None);
            }
            if !cluster.rebuild {
                prefix_owner::ensure_dead(settings, &**objects).await?;
                bail!(
                    "the prefix \"{prefix}\" of the object store belongs to cluster {owner:032x}, this disk is empty, \
                     and no node of that cluster answers: start one that has its disk; if all are lost, \
                     cluster.rebuild or `vivace catalog rebuild` rebuilds the cluster from the object store"
                );
            }
            owner
        }
    };
    let former = prefix_owner::newest(objects, prefix).await?;
    if cluster.rebuild_unattended {
        prefix_owner::ensure_fenceable(&**objects, prefix, lost).await?;
    }
    if !cluster.rebuild_force {
        prefix_owner::ensure_dead(settings, &**objects)
            .await
            .context("cluster.rebuild_force is not set")?;
    }
    tracing::warn!(
        cluster = format!("{lost:032x}"),
        "all disks of the cluster are lost; rebuilding it from the object store"
    );
    let store = Store::new(Arc::clone(objects), prefix.clone());
    // The cluster lost its disks while it was still restoring.
    if let Some(source) = RestoreSource::of(settings)
        && !has_root(&store).await?
        && may_replace(&store).await?
    {
        let mut restored = restore_cluster(context, objects, prefix, source, lost).await?;
        restored.begin_epoch(fence(context, objects, &former).await?)?;
        return Ok(Some(restored));
    }
    rebuild_cluster(context, objects, lost, &former).await.map(Some)
}

/// Claims the prefix for a node that has no cluster to join.
async fn found_standalone(
    context: &NodeContext,
    objects: &Arc<dyn ObjectStore>,
    prefix: &Path,
) -> anyhow::Result<NewCluster> {
    let settings = &context.settings;
    let (id, source) = (
        identity::founding(&settings.node.data_dir)?,
        RestoreSource::of(settings),
    );
    if prefix_owner::of_any_name(objects, prefix).await.ok() != Some(id) {
        ensure_vacant(context, objects, prefix).await?;
    }
    match prefix_owner::take(objects, prefix, id, &settings.node.cluster).await {
        Ok(true) => {}
        Ok(false) => {
            ensure_vacant(context, objects, prefix).await?;
            bail!("another cluster has claimed the prefix \"{prefix}\" of the object store");
        }
        // Spans wait in the log, and the node claims the prefix before its first write.
        Err(error) if source.is_none() && refusals::is_full(error.as_ref()) => {}
        Err(error) => return Err(error),
    }
    match source {
        Some(source) => restore_cluster(context, objects, prefix, source, id).await,
        None => Ok(NewCluster::new(id)),
    }
}

/// [`prefix_owner::ensure_vacant`], which advises a rebuild only if the owner is not alive.
async fn ensure_vacant(context: &NodeContext, objects: &Arc<dyn ObjectStore>, prefix: &Path) -> anyhow::Result<()> {
    if let Some(owner) = prefix_owner::find(objects, prefix).await.context("object store")? {
        let dead = prefix_owner::ensure_dead(&context.settings, &**objects).await;
        dead.with_context(|| {
            format!(
                "this data directory is new, and its prefix belongs to cluster {}",
                owner.owner_id()
            )
        })?;
    }
    prefix_owner::ensure_vacant(&**objects, prefix).await
}

/// Takes the prefix from the cluster's former nodes, and returns the new epoch once they have stopped writing.
async fn fence(context: &NodeContext, objects: &Arc<dyn ObjectStore>, former: &Owner) -> anyhow::Result<u64> {
    let (settings, now) = (&context.settings, context.clock.unix_nanos());
    let epoch = prefix_owner::take_over(
        objects,
        &object_store_client::prefix(settings),
        former,
        &settings.node.cluster,
        now,
    )
    .await?;
    if settings.cluster.rebuild_force {
        tokio::time::sleep(prefix_owner::notice_time(settings)).await;
    }
    Ok(epoch)
}

/// Reads a cluster from its object store, and fences the nodes of `former`, which is the owner that was found dead.
pub(crate) async fn rebuild_cluster(
    context: &NodeContext,
    objects: &Arc<dyn ObjectStore>,
    cluster: u128,
    former: &Owner,
) -> anyhow::Result<NewCluster> {
    let store = Store::new(Arc::clone(objects), object_store_client::prefix(&context.settings));
    let (mut rebuilt, mut records) = read_cluster(context, &store, cluster).await.map_err(|error| {
        let advice = match &error {
            shard::Error::Checkpoint { .. } => {
                "; cluster.rebuild_without_root, or `vivace catalog rebuild --without-root`, rebuilds without the \
                 catalog checkpoint"
            }
            _ => "",
        };
        anyhow::Error::new(error).context(format!("the rebuild failed, and nothing was written{advice}"))
    })?;
    let epoch = fence(context, objects, former).await?;
    if context.settings.cluster.rebuild_force {
        // The former nodes may have flushed until they were fenced.
        (rebuilt, records) = read_cluster(context, &store, cluster).await?;
    }
    tracing::info!(report = ?rebuilt.report, "the catalog was read from the object store");
    let mut rebuilt = NewCluster {
        cluster,
        rebuilt: Some(rebuilt),
        records,
    };
    rebuilt.begin_epoch(epoch)?;
    Ok(rebuilt)
}

async fn read_cluster(context: &NodeContext, store: &Store, cluster: u128) -> shard::Result<(Rebuilt, Backup)> {
    let (options, new_block_id) = (options(context), Node::block_ids(Arc::clone(&context.clock)));
    let rebuilt = rebuild(store, cluster, options, &*new_block_id).await?;
    let records = Backup::read(store, rebuilt.catalog.view(), options.without_root).await?;
    Ok((rebuilt, records))
}

fn options(context: &NodeContext) -> RebuildOptions {
    RebuildOptions {
        without_root: context.settings.cluster.rebuild_without_root,
    }
}

/// The origin of a new cluster's first blocks.
enum RestoreSource<'a> {
    /// Another prefix of the same bucket.
    Prefix(&'a str),
    Backup(&'a BackupSettings),
}

impl<'a> RestoreSource<'a> {
    fn of(settings: &'a NodeSettings) -> Option<Self> {
        let backup = settings.backup.as_deref().filter(|backup| backup.restore.is_some());
        settings
            .cluster
            .restore_from
            .as_deref()
            .map(Self::Prefix)
            .or(backup.map(Self::Backup))
    }
}

/// Whether a restore may take a prefix that has an owner but no root. Any blocks but its own copies would become orphans.
async fn may_replace(store: &Store) -> shard::Result<bool> {
    let has_blocks = store.list("l0").chain(store.list("blocks")).try_next().await?.is_some();
    Ok(!has_blocks
        || RestoreRecord::read(store)
            .await?
            .is_some_and(|record| record.is_under_way()))
}

/// Copies the blocks of `source` for a new cluster, or for one whose bootstrapping was interrupted.
///
/// Errors: the blocks cannot be copied. A retry resumes the restore.
async fn restore_cluster(
    context: &NodeContext,
    objects: &Arc<dyn ObjectStore>,
    prefix: &Path,
    source: RestoreSource<'_>,
    cluster: u128,
) -> anyhow::Result<NewCluster> {
    match source {
        RestoreSource::Prefix(source) => restore_prefix(context, objects, prefix, source, cluster).await,
        RestoreSource::Backup(backup) => {
            let target = Store::new(Arc::clone(objects), prefix.clone());
            restore_backup(context, backup, &target, cluster)
                .await
                .context(RESTORE_FAILED)
        }
    }
}

async fn restore_backup(
    context: &NodeContext,
    backup: &BackupSettings,
    target: &Store,
    cluster: u128,
) -> anyhow::Result<NewCluster> {
    let opened = object_store_client::open_backup(backup)?;
    let accepts_lost_policies = options(context).without_root;
    let restoring = opened.restore(Restore {
        number: backup.restore_number(),
        target,
        cluster,
        now_unix_nanos: context.clock.unix_nanos(),
        accepts_lost_policies,
    });
    let rebuilt = match restoring.await {
        Err(BackupError::NoSnapshot) if backup.restores_automatically() => {
            tracing::warn!(
                backup = opened.location,
                "the backup has no snapshot, so a new cluster begins"
            );
            let record = RestoreRecord {
                source: opened.location,
                found_nothing: true,
                is_finished: true,
                ..RestoreRecord::default()
            };
            record.write(target).await?;
            return Ok(NewCluster::new(cluster));
        }
        rebuilt => rebuilt?,
    };
    tracing::info!(report = ?rebuilt.report, "the catalog was read from the backup");
    Ok(NewCluster {
        cluster,
        records: Backup::read(target, rebuilt.catalog.view(), accepts_lost_policies).await?,
        rebuilt: Some(rebuilt),
    })
}

/// Checks what a node with an empty disk would do to a prefix without an owner, before anything is written there.
///
/// Errors: the prefix is that of a backup, or the snapshot to begin with cannot be read.
pub(crate) async fn check_unowned(settings: &NodeSettings, objects: &Arc<dyn ObjectStore>) -> anyhow::Result<()> {
    let prefix = object_store_client::prefix(settings);
    // The probe explains a store that cannot be used.
    if !matches!(prefix_owner::find(objects, &prefix).await, Ok(None)) {
        return Ok(());
    }
    let store = Store::new(Arc::clone(objects), prefix.clone());
    ensure!(
        !matches!(shard::recovery::backup::Backup::is_in(&store).await, Ok(true)),
        "{RESTORE_FAILED}, and no cluster can begin: the prefix \"{prefix}\" of the object store holds a backup. Name that bucket \
         in backup.storage, and an empty one in storage"
    );
    let is_founder = settings.cluster.join.is_empty() || settings.cluster.founder == settings.cluster.name;
    if let Some(RestoreSource::Backup(backup)) = RestoreSource::of(settings).filter(|_| is_founder) {
        let opened = object_store_client::open_backup(backup).context(RESTORE_FAILED)?;
        match opened.open(backup.restore_number()).await {
            Err(BackupError::NoSnapshot) if backup.restores_automatically() => {}
            contents => drop(contents.context(RESTORE_FAILED)?),
        }
    }
    Ok(())
}

async fn restore_prefix(
    context: &NodeContext,
    objects: &Arc<dyn ObjectStore>,
    prefix: &Path,
    source: &str,
    cluster: u128,
) -> anyhow::Result<NewCluster> {
    let from = Path::from(source);
    if from == *prefix {
        bail!("cluster.restore_from and storage.prefix are both \"{prefix}\": a new cluster needs a prefix of its own");
    }
    let failure = || format!("cluster.restore_from: the blocks below \"{source}\" cannot be copied");
    let owner = prefix_owner::of_any_name(objects, &from).await.with_context(failure)?;
    tracing::info!(
        source,
        owner = format!("{owner:032x}"),
        "copying the blocks of another cluster"
    );
    let [from, to] = [&from, prefix].map(|prefix| Store::new(Arc::clone(objects), prefix.clone()));
    let new_block_id = Node::block_ids(Arc::clone(&context.clock));
    let rebuilt = restore(&from, &to, owner, options(context), &*new_block_id).await;
    let rebuilt = rebuilt.with_context(failure)?;
    tracing::info!(report = ?rebuilt.report, "the blocks were copied");
    let records = Backup::read(&from, rebuilt.catalog.view(), options(context).without_root).await;
    Ok(NewCluster {
        cluster,
        rebuilt: Some(rebuilt),
        records: records.with_context(failure)?,
    })
}

/// Whether a node of `cluster` responds at one of the addresses.
async fn any_member_responds(peers: &PeerTransport, addresses: &[String], cluster: u128) -> bool {
    let addresses: Vec<Arc<str>> = addresses.iter().map(|address| address.as_str().into()).collect();
    let polling = async {
        loop {
            for address in &addresses {
                if let Ok(responder) = peers.identify(address).await
                    && responder.cluster == cluster
                {
                    return;
                }
            }
            tokio::time::sleep(POLL).await;
        }
    };
    tokio::time::timeout(DISCOVERY_TIMEOUT, polling).await.is_ok()
}
