//! The blocks of the cluster in the object store, with this node's memory and disk caches of them.
//!
//! ```text
//! blocks ─► columns (memory) ─► the writer's copy ─► on_disk ─► joined reads ─► reads (watched) ─► store
//!                                                                          └► the backup, for a missing object
//! ```
//! A store that is a folder has no `on_disk`. Merges ask no other node for its copy: bytes between zones are billed, and those
//! from the bucket are not.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use block::{JoiningReader, RangeReader};
use catalog::CatalogView;
use object_store::ObjectStore;
use peer::PeerTransport;
use settings::memory::Budgets;
use settings::storage::StorageType;
use shard::cataloging::catalog_client::CatalogClient as _;
use shard::read::blocks::Blocks;
use shard::read::cache::{Caches, Pool};
use shard::read::column_cache::ColumnCache;
use shard::recovery::repair::Fallback;
use shard::store::Store;
use shard::store::circuit_breaker::CircuitBreakerReader;
use shard::store::disk_cache::DiskCache;
use shard::store::single_flight::SingleFlightReader;

use super::housekeeping::set_notice;
use super::peer_copies::PeerCopies;
use super::prefix_owner::{self, OwnedStore, PrefixClaim};
use super::{backup_client, disk, policies};
use crate::membership::peer_backoff::PeerBackoff;
use crate::membership::ring::RingClient;
use context::NodeContext;

/// The log and merges cannot fill [`shard::store::disk_cache::FREE_MIN`] in this time.
const DISK_CHECK_INTERVAL: Duration = Duration::from_millis(500);
const REFRESH_TIMEOUT: Duration = Duration::from_secs(10);
const OWNER_NOTICE: &str = "owner";
/// A lifecycle rule counts whole days.
const OWNER_RENEWAL: Duration = Duration::from_secs(3_600);

#[derive(Clone)]
pub(crate) struct StoredBlocks {
    pub(crate) store: Store,
    pub(crate) ownership: Arc<OwnedStore>,
    pub(crate) reads: Arc<CircuitBreakerReader>,
    /// `None` without a backup.
    pub(crate) fallback: Option<Arc<Fallback>>,
    pub(crate) columns: Arc<ColumnCache>,
    /// `None` if the disk cache is disabled, as it is by default for a file system store.
    pub(crate) on_disk: Option<Arc<DiskCache>>,
    pub(crate) backoff: PeerBackoff,
    pub(crate) caches: Arc<Caches>,
    pub(crate) blocks: Arc<Blocks>,
}

impl StoredBlocks {
    /// Errors: the prefix belongs to another cluster, or a cache cannot be opened.
    pub(crate) async fn open(
        context: &NodeContext,
        ring: &Arc<RingClient>,
        peers: Option<PeerTransport>,
        objects: Arc<dyn ObjectStore>,
        spool_dir: &Path,
    ) -> anyhow::Result<Self> {
        let settings = &context.settings;
        let (store, ownership) = open_store(context, ring, &objects).await?;
        let fallback = backup_client::fallback(context);
        let store = store.with_fallback(fallback.clone().map(|fallback| fallback as _));
        let reads = Arc::new(CircuitBreakerReader::new(
            object_store_client::for_reads(settings, objects)?,
            Arc::clone(&context.clock),
        ));
        let joining: Arc<dyn RangeReader> = Arc::new(JoiningReader::new(store.falling_back(Arc::clone(&reads) as _)));
        let on_disk = disk::cache(settings, Arc::clone(&joining))?;
        let caches = caches_within(&context.budgets);
        let store = store.with_cache(on_disk.clone());
        let in_memory = |reader| {
            let uncached = Arc::new(SingleFlightReader::new(reader));
            Arc::new(ColumnCache::new(uncached, Arc::clone(&caches)))
        };
        let (inner, backoff) = (
            on_disk.clone().map_or(joining, |cache| cache as _),
            PeerBackoff::default(),
        );
        let without_peers = in_memory(Arc::clone(&inner));
        let columns = peers.map_or(Arc::clone(&without_peers), |peers| {
            in_memory(Arc::new(PeerCopies {
                inner,
                ring: Arc::clone(ring),
                peers,
                clock: Arc::clone(&context.clock),
                backoff: backoff.clone(),
            }))
        });
        let blocks = Blocks::new(store.clone(), Arc::clone(&columns) as _, spool_dir, Arc::clone(&caches));
        let blocks = blocks.with_bulk_reader(without_peers);
        let blocks = Arc::new(blocks.with_rules(context.classification_rules()));
        Ok(Self {
            store,
            ownership,
            reads,
            fallback,
            columns,
            on_disk,
            backoff,
            caches,
            blocks,
        })
    }

    /// Checks the prefix's owner and answers pings. The ring's leader also renews the owner file.
    pub(super) async fn keep_owning(self, context: NodeContext, ring: Arc<RingClient>) {
        let (interval, mut renewal) = (
            prefix_owner::check_interval(&context.settings),
            tokio::time::Instant::now(),
        );
        loop {
            set_notice(&context.notices, OWNER_NOTICE, self.ownership.loss());
            tokio::time::sleep(interval).await;
            // The store's probe and the flushes report failures.
            let is_owner = matches!(
                tokio::time::timeout(2 * interval, self.ownership.show_life()).await,
                Ok(Ok(()))
            );
            let now = tokio::time::Instant::now();
            if is_owner && now >= renewal && ring.group().is_leader() {
                renewal = now + OWNER_RENEWAL;
                if let Ok(Err(error)) = tokio::time::timeout(interval, self.ownership.renew()).await {
                    tracing::warn!(error = &error as &dyn std::error::Error, "cannot renew the owner file");
                }
            }
        }
    }

    /// Has the disk cache give way to the other users of the disk, and drop the copies of replaced and deleted objects.
    pub(super) async fn keep_disk_cache_tidy(self, ring: Arc<RingClient>) {
        let Some(on_disk) = &self.on_disk else { return };
        let giving_way = async {
            loop {
                tokio::time::sleep(DISK_CHECK_INTERVAL).await;
                on_disk.make_room().await;
            }
        };
        let following = async {
            // The view of a starting node may lack objects that it has written, and have some that were erased since.
            while ring.refresh(DISK_CHECK_INTERVAL).await.is_err() {
                tokio::time::sleep(DISK_CHECK_INTERVAL).await;
            }
            self.evict(ring.view()).await;
            let mut views = ring.watch();
            loop {
                on_disk.keep_only_copies_in(|| ring.view()).await;
                tokio::time::sleep(DISK_CHECK_INTERVAL).await;
                if views.changed().await.is_err() {
                    return;
                }
            }
        };
        futures::join!(giving_way, following);
    }

    /// Evicts all that the ring's newest catalog lacks, also if this node was down or cut off while objects were deleted.
    ///
    /// Errors: the ring has no leader.
    pub(crate) async fn evict_deleted(&self, ring: &RingClient) -> anyhow::Result<()> {
        ring.refresh(REFRESH_TIMEOUT).await?;
        self.evict(ring.view()).await;
        if let Some(on_disk) = &self.on_disk {
            on_disk.keep_only_copies_in(|| ring.view()).await;
        }
        Ok(())
    }

    /// Evicts from the caches the blocks and objects that have left the catalog, whichever node deleted them.
    pub(super) async fn evict(&self, view: Arc<CatalogView>) {
        let blocks = Arc::clone(&self.blocks);
        let evicting = tokio::task::spawn_blocking(move || blocks.keep_only(&view));
        // An error means that the runtime is shutting down.
        let Ok(named) = evicting.await else { return };
        if let Some(on_disk) = &self.on_disk {
            let files = on_disk.keep_only(named).await;
            if files > 0 {
                tracing::info!(files, "evicted deleted objects from the disk cache");
            }
        }
    }
}

pub(crate) fn caches_within(budgets: &Budgets) -> Arc<Caches> {
    Caches::new(|pool| match pool {
        Pool::Metadata => budgets.block_cache.bytes(),
        // Decoded columns are several times larger, but the hot set is small and no longer needs its stored form.
        Pool::Bytes | Pool::Columns => budgets.column_cache.bytes() / 2,
        Pool::Derived => budgets.summaries.bytes(),
    })
}

/// The part of the object store that belongs to this cluster.
async fn open_store(
    context: &NodeContext,
    ring: &Arc<RingClient>,
    objects: &Arc<dyn ObjectStore>,
) -> anyhow::Result<(Store, Arc<OwnedStore>)> {
    let settings = &context.settings;
    let prefix = object_store_client::prefix(settings);
    let (catalog, records) = (Arc::clone(ring), Arc::clone(ring));
    let claim = PrefixClaim {
        cluster: ring.ring_view().state.cluster,
        name: settings.node.cluster.clone(),
        epoch: Box::new(move || policies::epoch(&records.ring_view().state)),
        lease: prefix_owner::lease(settings),
        has_objects: Box::new(move || catalog.view().names_objects()),
        may_vanish: settings.storage.r#type == StorageType::Filesystem,
    };
    let owned = OwnedStore::new(Arc::clone(objects), &prefix, claim);
    prefix_owner::confirm_at_start(&owned).await?;
    let uploads = object_store_client::unfinished(settings)?;
    let store = Store::new(Arc::clone(objects), prefix);
    let versions = object_store_client::versions::open(&settings.storage)?;
    let soft_deletes = object_store_client::soft_deletes::open(&settings.storage)?;
    let store = store.with_uploads(uploads).with_versions(versions);
    Ok((owned.guard(&store.with_soft_deletes(soft_deletes)), owned))
}
