//! Removes the words of erased spans from word indexes, and their names from rollups.
//!
//! The catalog does not say why a block has left it. So once no block holds an erased trace, every index with a block that had
//! gone by then is *tainted*: it is rewritten, and the erasure waits for its deletion. That includes indexes that jobs were still
//! writing, and those that have been replaced since. A tainted rollup is dropped.

use std::collections::BTreeMap;
use std::sync::Arc;

use catalog::{CatalogView, ObjectId};
use futures::stream::{self, StreamExt as _, TryStreamExt as _};
use model::{BlockId, TenantId};
use shard::jobs::JobRunner;
use shard::store::Store;

use crate::{HOUR_NANOS, Host};

/// Few enough that merges get their turn.
const REWRITES_IN_FLIGHT: usize = 4;

#[derive(Debug)]
pub(crate) struct StaleWords {
    /// The first catalog without erased traces, and its time.
    clean: Arc<CatalogView>,
    since_unix_nanos: u64,
    /// Whether each index that was read is tainted.
    verdicts: BTreeMap<ObjectId, bool>,
}

impl StaleWords {
    pub(crate) fn new(clean: Arc<CatalogView>, since_unix_nanos: u64) -> Self {
        let verdicts = BTreeMap::new();
        Self {
            clean,
            since_unix_nanos,
            verdicts,
        }
    }

    /// Rewrites the tainted indexes of `view`. Returns all tainted objects that it knows.
    pub(crate) async fn remove(
        &mut self,
        host: &dyn Host,
        runner: &dyn JobRunner,
        view: &CatalogView,
        tenant: &TenantId,
    ) -> shard::Result<Vec<ObjectId>> {
        // A job names its index before it reads the catalog. The margin is for clocks.
        let named_millis_max = (self.since_unix_nanos + HOUR_NANOS / 4) / 1_000_000;
        let replaced = view.pending().map(|pending| &*pending.object);
        let objects = view.indexes_of(tenant).map(|index| &index.object).chain(replaced);
        let objects = Vec::from_iter(objects.filter(|object| {
            object.id.0.unix_millis() <= named_millis_max
                && !self.verdicts.contains_key(&object.id)
                && [Store::word_index_key, Store::rollup_key]
                    .iter()
                    .any(|key| *object.path == key(tenant, object.id.0))
        }));
        for object in objects {
            let blocks = host.background_context().blocks;
            let had_gone =
                |id: BlockId, created: u64| created <= self.since_unix_nanos && self.clean.block(id).is_none();
            let verdict = if object.path.starts_with(catalog::ROLLUP_PREFIX) {
                let read = blocks.rollup_directory(tenant, object).await;
                read.map(|rollup| {
                    rollup
                        .blocks
                        .iter()
                        .any(|block| had_gone(block.id, block.created_unix_nanos))
                })
            } else {
                let read = blocks.open_word_index(tenant, object).await;
                read.map(|index| {
                    index
                        .blocks()
                        .iter()
                        .any(|block| had_gone(block.id, block.created_unix_nanos))
                })
            };
            let is_tainted = match verdict {
                Err(error) if error.damaged_object().is_some() => true,
                verdict => verdict?,
            };
            self.verdicts.insert(object.id, is_tainted);
        }
        self.verdicts.retain(|id, _| view.knows_object(*id));
        let tainted = Vec::from_iter(
            self.verdicts
                .iter()
                .filter_map(|(id, is_tainted)| is_tainted.then_some(*id)),
        );
        let rollups = Vec::from_iter(
            view.rollups_of(tenant)
                .map(|rollup| rollup.object.id)
                .filter(|id| tainted.contains(id)),
        );
        shard::indexes::rollups::discard(host.catalog(), tenant, rollups.clone()).await?;
        let listed = tainted
            .iter()
            .filter(|id| !view.is_pending(**id) && !rollups.contains(id));
        let rewrites =
            Vec::from_iter(listed.map(|id| shard::indexes::word_index::rewrite(host.catalog(), runner, tenant, *id)));
        stream::iter(rewrites)
            .buffer_unordered(REWRITES_IN_FLIGHT)
            .try_collect::<()>()
            .await?;
        Ok(tainted)
    }
}
