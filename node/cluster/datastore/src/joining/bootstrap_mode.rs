//! The bootstrap mode of a node with an empty disk: found a new cluster, join one, or rebuild a cluster that has lost
//! all its disks.
//!
//! Invariants:
//! - A new cluster claims its prefix before it is bootstrapped, with an id that it has stored. After a crash it resumes with that.
//! - A rebuild requires an explicit setting (`cluster.rebuild`), a prefix that has an owner, and that no node of that
//!   owner responds at any join address or to a ping in the object store. It fences the former nodes, but only once the
//!   catalog has proved readable. It then waits for their lease to end, and reads the catalog again.
//! - A restore that was interrupted resumes on an empty disk too, as a rebuild that needs no setting ([`is_restore_unfinished`]).
//! - A new cluster may start with another cluster's blocks (`cluster.restore_from`), or with a backup (`backup.restore`). It
//!   claims its own prefix before it copies, and writes nothing below the source prefix. Of a backup it takes only the catalog
//!   here, and [`crate::storage::repairs`] copies the blocks while it serves.

use std::sync::Arc;
use std::time::Duration;

use admin_protocol::RESTORE_FAILED;
use anyhow::{Context as _, bail, ensure};
use catalog::CatalogView;
use object_store::ObjectStore;
use object_store::path::Path;
use seeded_bugs::SeededBug;
use settings::NodeSettings;
use settings::backup::BackupSettings;
use shard::cataloging::catalog_checkpoint::{has_root, revisions};
use shard::error::refusals;
use shard::recovery::backup::{BackupError, Restore};
use shard::recovery::rebuild::{Confirmation, RebuildOptions, Rebuilt, rebuild_confirming};
use shard::recovery::restore::{RestoreRecord, restore};
use shard::store::Store;

use crate::membership::identity;
use crate::storage::policies::Backup;
use crate::storage::prefix_owner::{self, OwnedStore, Owner};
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
    let peers = peers.filter(|_| !cluster.join.is_empty());
    if peers.is_some() && (cluster.founder.is_none() || cluster.founder != cluster.name) {
        prefix_owner::check_name(&**objects, prefix, name).await?;
        return Ok(None);
    }
    let source = RestoreSource::of(settings);
    // Persist the id first: after a crash between claiming the prefix and bootstrapping, the node resumes with the same id.
    let id = identity::founding(&settings.node.data_dir)?;
    match prefix_owner::take(objects, prefix, id, name).await {
        Ok(true) => return found(context, objects, source, id).await.map(Some),
        Ok(false) => {}
        // Spans wait in the log, and the node claims the prefix before its first write.
        Err(error) if peers.is_none() && source.is_none() && refusals::is_full(error.as_ref()) => {
            return Ok(Some(NewCluster::new(id)));
        }
        Err(error) => return Err(error),
    }
    let lost = prefix_owner::of(objects, prefix, name).await?;
    if let Some(peers) = peers
        && any_member_responds(peers, &cluster.join, lost).await
    {
        return Ok(None);
    }
    let former = prefix_owner::newest(objects, prefix).await?;
    let store = Store::new(Arc::clone(objects), prefix.clone());
    if cluster.rebuild {
        if cluster.rebuild_unattended {
            prefix_owner::ensure_fenceable(&**objects, prefix, lost).await?;
        }
        if !cluster.rebuild_force {
            let dead = prefix_owner::ensure_dead(settings, objects).await;
            dead.context("cluster.rebuild_force is not set")?;
        }
    } else {
        prefix_owner::ensure_dead(settings, objects).await.with_context(|| {
            let owner = former.owner_id();
            format!("this data directory is new, and its prefix belongs to cluster {owner}")
        })?;
        if source.is_none() || !is_restore_unfinished(&store, peers).await? {
            if peers.is_none() {
                prefix_owner::ensure_vacant(objects, prefix).await?;
            }
            bail!(
                "the prefix \"{prefix}\" of the object store belongs to cluster {lost:032x}, this disk is empty, \
                 and no node of that cluster answers: start one that has its disk; if all are lost, \
                 cluster.rebuild or `vivace catalog rebuild` rebuilds the cluster from the object store"
            );
        }
    }
    tracing::warn!(
        cluster = format!("{lost:032x}"),
        "all disks of the cluster are lost; rebuilding it from the object store"
    );
    let taking_over = Box::pin(take_over(context, objects, lost, &former, source));
    taking_over.await.map(Some)
}

/// The first contents of the cluster `id`, which has claimed a vacant prefix.
async fn found(
    context: &NodeContext,
    objects: &Arc<dyn ObjectStore>,
    source: Option<RestoreSource<'_>>,
    id: u128,
) -> anyhow::Result<NewCluster> {
    let Some(source) = source else {
        return Ok(NewCluster::new(id));
    };
    let settings = &context.settings;
    let ownership = OwnedStore::for_command(settings, objects, &Owner::new(id, None, None))?;
    let target = ownership.guard(&Store::new(Arc::clone(objects), object_store_client::prefix(settings)));
    let restoring = Box::pin(restore_cluster(context, &target, source, id));
    ownership.keep_while(settings, restoring).await
}

/// Reads a cluster from its object store, and fences the nodes of `former`, which is the owner that was found dead.
pub(crate) async fn rebuild_cluster(
    context: &NodeContext,
    objects: &Arc<dyn ObjectStore>,
    cluster: u128,
    former: &Owner,
) -> anyhow::Result<NewCluster> {
    Box::pin(take_over(context, objects, cluster, former, None)).await
}

/// [`rebuild_cluster`], which resumes the restore from `source` if the cluster has lost its disks before its first root.
async fn take_over(
    context: &NodeContext,
    objects: &Arc<dyn ObjectStore>,
    cluster: u128,
    former: &Owner,
    source: Option<RestoreSource<'_>>,
) -> anyhow::Result<NewCluster> {
    let settings = &context.settings;
    let store = Store::new(Arc::clone(objects), object_store_client::prefix(settings));
    let before_fence = match source_to_resume(&store, source).await? {
        Some(source) => {
            source.ensure_readable(objects).await?;
            None
        }
        None => Some(read_before_fence(context, &store, cluster).await?),
    };
    let owner = prefix_owner::take_over(settings, objects, former, context.clock.unix_nanos()).await?;
    let ownership = OwnedStore::for_command(settings, objects, &owner)?;
    let store = ownership.guard(&store);
    let reads_once = seeded_bugs::is(SeededBug::RebuildReadsOnce) && !settings.cluster.rebuild_force;
    let outdated = before_fence.filter(|_| reads_once);
    let reading = Box::pin(async {
        if let Some(outdated) = outdated {
            return Ok(outdated);
        }
        // An owner that has missed the ping may be running again, and flushes until its lease ends.
        tracing::info!("waiting until the former nodes can no longer write");
        tokio::time::sleep(prefix_owner::notice_time(settings)).await;
        match source_to_resume(&store, source).await? {
            Some(source) => restore_cluster(context, &store, source, cluster).await,
            None => {
                let read = read_cluster(context, &store, cluster, Confirmation::AllBlocks).await;
                read.context("the former nodes are fenced, but the rebuild has failed; run it again")
            }
        }
    });
    let mut rebuilt = ownership.keep_while(settings, reading).await?;
    let report = rebuilt.rebuilt.as_ref().map(|rebuilt| &rebuilt.report);
    tracing::info!(?report, "the catalog was read from the object store");
    rebuilt.begin_epoch(owner.epoch().context("a rebuild has an epoch")?)?;
    Ok(rebuilt)
}

/// Proves that the catalog is readable, while the former nodes can still go on.
async fn read_before_fence(context: &NodeContext, store: &Store, cluster: u128) -> anyhow::Result<NewCluster> {
    let read = read_cluster(context, store, cluster, Confirmation::NewBlocks).await;
    read.map_err(|error| {
        let advice = match &error {
            shard::Error::Checkpoint { .. } => {
                "; cluster.rebuild_without_root, or `vivace catalog rebuild --without-root`, rebuilds without the \
                 catalog checkpoint"
            }
            _ => "",
        };
        anyhow::Error::new(error).context(format!("the rebuild failed, and nothing was written{advice}"))
    })
}

async fn read_cluster(
    context: &NodeContext,
    store: &Store,
    cluster: u128,
    confirmation: Confirmation,
) -> shard::Result<NewCluster> {
    let (options, new_block_id) = (options(context), crate::platform::block_ids(Arc::clone(&context.clock)));
    let rebuilt = rebuild_confirming(store, cluster, options, confirmation, &*new_block_id).await?;
    Ok(NewCluster {
        cluster,
        records: Backup::read(store, rebuilt.catalog.view(), options.without_root).await?,
        rebuilt: Some(rebuilt),
    })
}

fn options(context: &NodeContext) -> RebuildOptions {
    RebuildOptions {
        without_root: context.settings.cluster.rebuild_without_root,
    }
}

/// The origin of a new cluster's first blocks.
#[derive(Clone, Copy)]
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

    /// Writes nothing.
    async fn ensure_readable(self, objects: &Arc<dyn ObjectStore>) -> anyhow::Result<()> {
        match self {
            Self::Prefix(source) => {
                let owner = prefix_owner::newest(objects, &Path::from(source)).await;
                owner.map(drop).with_context(|| copy_failure(source))
            }
            Self::Backup(backup) => {
                let opened = object_store_client::open_backup(backup).context(RESTORE_FAILED)?;
                match opened.open(backup.restore_number()).await {
                    Err(BackupError::NoSnapshot) if backup.restores_automatically() => Ok(()),
                    contents => contents.map(drop).context(RESTORE_FAILED),
                }
            }
        }
    }
}

/// Returns `source` if a restore may fill a prefix that has an owner. The prefix must have no root, and no blocks but the copies
/// of an earlier attempt.
async fn source_to_resume<'a>(
    store: &Store,
    source: Option<RestoreSource<'a>>,
) -> shard::Result<Option<RestoreSource<'a>>> {
    if source.is_none() || has_root(store).await? {
        return Ok(None);
    }
    // The copy of a prefix is finished before its cluster starts and writes the first root.
    let is_copy = |record: &RestoreRecord| record.is_finished && record.snapshot.is_none() && !record.found_nothing;
    let record = RestoreRecord::read(store).await?;
    let may_replace = record.is_some_and(|record| record.is_under_way() || is_copy(&record))
        || store.any_key_in(&["l0", "blocks"]).await?.is_none();
    Ok(source.filter(|_| may_replace))
}

/// Whether the prefix's owner has stopped during its restore, so that a node with the same settings may take its place.
///
/// A node with `peers` does so only if the cluster has not started: otherwise their disks may hold unflushed spans.
async fn is_restore_unfinished(store: &Store, peers: Option<&PeerTransport>) -> shard::Result<bool> {
    let newest_revision = revisions(store).await?.last().copied();
    Ok(match (RestoreRecord::read(store).await?, newest_revision) {
        (None, None) => store.any_key_in(&["l0", "blocks"]).await?.is_none(),
        (None, Some(_)) => false,
        (Some(record), None) if record.found_nothing => {
            peers.is_none() && store.any_key_in(&["l0", "blocks"]).await?.is_none()
        }
        (Some(_), None) => true,
        (Some(record), Some(_)) => peers.is_none() && record.is_under_way(),
    })
}

fn copy_failure(source: &str) -> String {
    format!("cluster.restore_from: the blocks below \"{source}\" cannot be copied")
}

/// Copies the blocks of `source` for a new cluster, or for one whose bootstrapping was interrupted.
///
/// Errors: the blocks cannot be copied. A retry resumes the restore.
async fn restore_cluster(
    context: &NodeContext,
    target: &Store,
    source: RestoreSource<'_>,
    cluster: u128,
) -> anyhow::Result<NewCluster> {
    match source {
        RestoreSource::Prefix(source) => restore_prefix(context, target, source, cluster).await,
        RestoreSource::Backup(backup) => {
            let restored = restore_backup(context, backup, target, cluster).await;
            restored.context(RESTORE_FAILED)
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
    match RestoreSource::of(settings).filter(|_| is_founder) {
        Some(source @ RestoreSource::Backup(_)) => source.ensure_readable(objects).await,
        _ => Ok(()),
    }
}

async fn restore_prefix(context: &NodeContext, to: &Store, source: &str, cluster: u128) -> anyhow::Result<NewCluster> {
    // The copies are requests of the source's client, so that client must be the target's guarded one.
    let (objects, prefix) = (to.inner(), to.path(""));
    let from = Path::from(source);
    if from == prefix {
        bail!("cluster.restore_from and storage.prefix are both \"{prefix}\": a new cluster needs a prefix of its own");
    }
    let failure = || copy_failure(source);
    let owner = prefix_owner::of_any_name(objects, &from).await.with_context(failure)?;
    tracing::info!(
        source,
        owner = format!("{owner:032x}"),
        "copying the blocks of another cluster"
    );
    let from = Store::new(Arc::clone(objects), from);
    let new_block_id = crate::platform::block_ids(Arc::clone(&context.clock));
    let rebuilt = restore(&from, to, owner, options(context), &*new_block_id).await;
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
