//! Deletes a cluster's objects, to remove it permanently.
//!
//! Invariants:
//! - Nothing is deleted unless the caller names the prefix's owner, by the check that nodes use ([`prefix_owner::Records`]).
//! - The check is repeated after each batch of keys is listed, and before it is deleted. So no batch has an object that a newer
//!   owner has written, and a purge stops when a rebuild fences it.
//! - Only keys of a cluster's own layout are deleted, so another cluster's prefix may lie below this one.
//! - The proofs of ownership go last, and the newest proof at the very end, so an interrupted purge can be repeated.

use std::sync::Arc;

use anyhow::{Context as _, ensure};
use futures::TryStreamExt as _;
use futures::future::join_all;
use object_store::ObjectStore;
use object_store::path::Path;
use object_store_client::folder_move::MARKER;
use seeded_bugs::SeededBug;
use settings::NodeSettings;
use shard::cataloging::catalog_checkpoint::Root;
use shard::recovery::restore::RestoreRecord;
use shard::store::transfer::marks::Mark;
use shard::store::{Store, claims};

use super::policies;
use super::prefix_owner::{self, OWNER, OwnedStore, Owner, PING, Records};
use crate::membership::identity;

/// The number of concurrent deletions that follow one check of the owner.
const BATCH_OBJECTS: usize = 32;

/// The refusal of a purge.
#[derive(Debug, thiserror::Error)]
#[error(
    "nothing was deleted: the owner of the prefix \"{prefix}\" is {owner}, and --owner or node.data_dir names {named}"
)]
pub struct NotOwner {
    prefix: Path,
    owner: String,
    named: String,
}

/// The kinds of objects, in the order of their deletion.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Kind {
    Data,
    /// A claim, or the fence of a cluster that had the prefix earlier.
    Leftover,
    Root {
        revision: u64,
    },
    Marker,
    OwnerFile,
    /// The file may be stale, so the fences outlast it.
    Fence {
        epoch: Option<u64>,
    },
}

/// `None` for a key that no cluster writes below its own prefix.
fn kind_of(key: &str, owner: Option<&Owner>) -> Option<Kind> {
    if let Some(claimed) = claims::claimed_key(key) {
        return kind_of(claimed, owner).map(|_| Kind::Leftover);
    }
    if let Some(fenced) = Owner::fenced_by(key) {
        return Some(match owner.is_some_and(|owner| owner.has_cluster_of(&fenced)) {
            true => Kind::Fence { epoch: fenced.epoch() },
            false => Kind::Leftover,
        });
    }
    let is_data = match key.split('/').collect::<Vec<_>>()[..] {
        [OWNER] => return Some(Kind::OwnerFile),
        [MARKER] => return Some(Kind::Marker),
        ["catalog", "roots", _] => return Root::revision_of(key).map(|revision| Kind::Root { revision }),
        ["l0" | "blocks", _, name] => name.ends_with(".parquet"),
        ["traces", _, name] => name.ends_with(".index"),
        ["catalog", "manifests", _, name] => !name.contains('.'),
        ["catalog", "saved", _, _] => crate::saved::files::parse_key(key).is_some(),
        ["catalog", "reserve", _] => shard::deletion::retention::reserve::number_of(key).is_some(),
        ["incidents", name] | ["catalog", "backups", name] => name.ends_with(".json") && name != OWNER,
        [name] => name.starts_with("probe-") || [PING, "cluster.json"].contains(&name),
        _ => [policies::KEY, RestoreRecord::KEY].contains(&key) || Mark::of_key(key).is_some(),
    };
    is_data.then_some(Kind::Data)
}

/// Deletes the objects of the cluster whose owner id is `named`, or else of the stopped cluster that the settings' data
/// directory belongs to. Returns their number.
///
/// Errors: [`NotOwner`]; the cluster still runs; a rebuild takes the prefix after the first deletion; a request fails.
#[boxed::future]
pub async fn purge(
    settings: &NodeSettings,
    objects: &Arc<dyn ObjectStore>,
    named: Option<String>,
) -> anyhow::Result<usize> {
    let prefix = object_store_client::prefix(settings);
    ensure!(
        prefix.parts().count() > 0,
        "storage.prefix is empty, and the whole bucket is not deleted: empty it with the store's own tools"
    );
    let store = Store::new(Arc::clone(objects), prefix.clone());
    if is_empty(&store).await? {
        return Ok(0);
    }
    let is_explicit = named.is_some();
    let named = match named {
        None => Some(identity::cluster(&settings.node.data_dir)?)
            .filter(|id| *id != 0)
            .map(|id| format!("{id:032x}")),
        named => named,
    };
    let refusal = |owner: Option<Owner>| NotOwner {
        prefix: prefix.clone(),
        owner: owner.map_or("unknown".to_owned(), |owner| owner.owner_id()),
        named: named.clone().unwrap_or("none".to_owned()),
    };
    let records = Records::read(objects, &prefix, None).await?;
    let ignores_fences = seeded_bugs::is(SeededBug::PurgeIgnoresFences);
    let owner = records.file.filter(|_| ignores_fences).or(records.owner);
    let ours = named.as_deref().and_then(Owner::of_id);
    let Some(ours) = ours.filter(|ours| owner.as_ref().is_some_and(|owner| owner.is(ours))) else {
        return Err(refusal(owner).into());
    };
    if !is_explicit {
        let dead = prefix_owner::ensure_dead(settings, objects).await;
        dead.context("nothing was deleted")?;
    }
    let mut deleter = Deleter {
        store,
        ownership: OwnedStore::for_command(settings, objects, &ours)?,
        checks_owner: !ignores_fences && !seeded_bugs::is(SeededBug::PurgeChecksOnce),
        deleted: 0,
    };
    let outcome = deleter.delete_all(&ours).await;
    match (outcome, deleter.ownership.loss(), deleter.deleted) {
        (Ok(()), _, deleted) => Ok(deleted),
        (Err(_), Some(_), 0) => Err(refusal(prefix_owner::find(objects, &prefix).await?).into()),
        (Err(_), Some(loss), deleted) => anyhow::bail!("the purge has stopped after {deleted} objects: {loss}"),
        (Err(error), None, _) => Err(error.context(format!(
            "cannot delete every object under {prefix}; it is safe to run the command again"
        ))),
    }
}

async fn is_empty(store: &Store) -> shard::Result<bool> {
    let mut listed = store.list_confirming("", |key| kind_of(key, None).is_some());
    while let Some((key, _)) = listed.try_next().await? {
        if kind_of(&key, None).is_some() {
            return Ok(false);
        }
    }
    Ok(true)
}

struct Deleter {
    store: Store,
    ownership: Arc<OwnedStore>,
    /// False only under a seeded bug.
    checks_owner: bool,
    deleted: usize,
}

impl Deleter {
    async fn delete_all(&mut self, owner: &Owner) -> anyhow::Result<()> {
        let is_late = |key: &str| kind_of(key, Some(owner)) > Some(Kind::Data);
        // After the last proof no check can pass, so a deleted object must not follow it.
        let mut listed = self.store.list_confirming("", is_late);
        let (mut batch, mut late) = (Vec::new(), Vec::new());
        while let Some((key, _)) = listed.try_next().await? {
            match kind_of(&key, Some(owner)) {
                Some(Kind::Data) => batch.push(key),
                Some(_) => late.push(key),
                None => {}
            }
            if batch.len() == BATCH_OBJECTS {
                self.delete(&std::mem::take(&mut batch)).await?;
            }
        }
        self.delete(&batch).await?;
        late.sort_by_key(|key| kind_of(key, Some(owner)));
        for key in late {
            self.delete(&[key]).await?;
        }
        Ok(())
    }

    async fn delete(&mut self, keys: &[String]) -> anyhow::Result<()> {
        let store = match self.checks_owner {
            true => {
                self.ownership.check().await?;
                // The guard checks again if this process is paused before a request leaves.
                self.ownership.guard(&self.store)
            }
            false => self.store.clone(),
        };
        let deletions = Vec::from_iter(keys.iter().map(|key| store.delete(key)));
        let outcomes = join_all(deletions).await;
        self.deleted += outcomes.iter().flatten().count();
        Ok(outcomes.into_iter().collect::<shard::Result<()>>()?)
    }
}

#[cfg(test)]
mod tests;
