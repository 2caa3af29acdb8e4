//! The blocks of the cluster in the object store, with this node's memory and disk caches of them.
//!
//! ```text
//! blocks ─► columns (memory) ─► on_disk, where the store is not a folder ─► joined reads ─► reads (watched) ─► store
//!                                                                                      └► the backup, for a missing object
//! ```

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use block::{JoiningReader, RangeReader};
use catalog::CatalogView;
use object_store::ObjectStore;
use settings::storage::StorageType;
use shard::blocks::Blocks;
use shard::cache::{Caches, Pool};
use shard::catalog_client::CatalogClient as _;
use shard::circuit_breaker::CircuitBreakerReader;
use shard::column_cache::ColumnCache;
use shard::disk_cache::DiskCache;
use shard::repair::Fallback;
use shard::single_flight::SingleFlightReader;
use shard::store::Store;

use super::housekeeping::set_notice;
use super::prefix_owner::{self, Owned, OwnedStore, PrefixClaim};
use super::{backup_client, disk, policies};
use crate::membership::ring::RingClient;
use context::NodeContext;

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
    pub(crate) caches: Arc<Caches>,
    pub(crate) blocks: Arc<Blocks>,
}

impl StoredBlocks {
    /// Errors: the prefix belongs to another cluster, or a cache cannot be opened.
    pub(crate) async fn open(
        context: &NodeContext,
        ring: &Arc<RingClient>,
        objects: Arc<dyn ObjectStore>,
        spool_dir: &Path,
    ) -> anyhow::Result<Self> {
        let settings = &context.settings;
        let (store, ownership) = open_store(context, ring, &objects).await?;
        let fallback = backup_client::fallback(context);
        let store = store.with_fallback(fallback.clone());
        let reads = Arc::new(CircuitBreakerReader::new(
            object_store_client::for_reads(settings, objects)?,
            Arc::clone(&context.clock),
        ));
        let joining: Arc<dyn RangeReader> = Arc::new(JoiningReader::new(store.falling_back(Arc::clone(&reads) as _)));
        let on_disk = disk::cache(settings, Arc::clone(&joining))?;
        let caches = Caches::new(|pool| match pool {
            Pool::Metadata => context.budgets.block_cache.bytes(),
            // Decoded columns are several times larger, but the hot set is small and no longer needs its stored form.
            Pool::Bytes | Pool::Columns => context.budgets.column_cache.bytes() / 2,
            Pool::Derived => context.budgets.summaries.bytes(),
        });
        let uncached = Arc::new(SingleFlightReader::new(
            on_disk.clone().map_or(joining, |cache| cache as _),
        ));
        let columns = Arc::new(ColumnCache::new(uncached, Arc::clone(&caches)));
        let blocks = Blocks::new(store.clone(), Arc::clone(&columns) as _, spool_dir, Arc::clone(&caches));
        let blocks = Arc::new(blocks.with_rules(context.classification_rules()));
        Ok(Self {
            store,
            ownership,
            reads,
            fallback,
            columns,
            on_disk,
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
        lease: 2 * prefix_owner::check_interval(settings),
        has_objects: Box::new(move || catalog.view().names_objects()),
        may_vanish: settings.storage.r#type == StorageType::Filesystem,
    };
    let owned = OwnedStore::new(Arc::clone(objects), &prefix, claim);
    prefix_owner::confirm_at_start(&owned).await?;
    let uploads = object_store_client::unfinished(settings)?;
    let store = Store::new(Arc::new(Owned(Arc::clone(&owned))), prefix);
    let versions = object_store_client::versions::open(&settings.storage)?;
    Ok((store.with_uploads(uploads).with_versions(versions), owned))
}
