//! Deletes a cluster's objects, to remove it permanently.
//!
//! Invariants:
//! - Nothing is deleted unless the caller names the prefix's owner.
//! - Only keys of a cluster's own layout are deleted, so another cluster's prefix may lie below this one.
//! - The proofs of ownership go last, so an interrupted purge can be repeated.

use std::future::ready;
use std::sync::Arc;

use anyhow::{Context as _, ensure};
use futures::TryStreamExt as _;
use object_store::path::Path;
use object_store::{ObjectStore, ObjectStoreExt as _};
use object_store_client::folder_move::MARKER;
use settings::NodeSettings;
use shard::cataloging::catalog_checkpoint::Root;
use shard::recovery::restore::RestoreRecord;
use shard::store::transfer::marks::Mark;
use shard::store::{Store, claims};

use super::policies;
use super::prefix_owner::{self, FENCES, Owner, PING, found};
use crate::membership::identity;

/// Concurrent deletions.
const CONCURRENCY: usize = 16;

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
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kind {
    Data,
    /// The roots and the fences.
    Root,
    Owner,
}

/// `None` for a key that no cluster writes below its own prefix.
fn kind_of(key: &str) -> Option<Kind> {
    if let Some(claimed) = claims::claimed_key(key) {
        return kind_of(claimed).map(|_| Kind::Data);
    }
    let is_data = match key.split('/').collect::<Vec<_>>()[..] {
        ["owner.json" | MARKER] => return Some(Kind::Owner),
        [FENCES, name] => return is_owner_id(name).then_some(Kind::Root),
        ["catalog", "roots", _] => return Root::revision_of(key).map(|_| Kind::Root),
        ["l0" | "blocks", _, name] => name.ends_with(".parquet"),
        ["traces", _, name] => name.ends_with(".index"),
        ["catalog", "manifests", _, name] => !name.contains('.'),
        ["catalog", "reserve", _] => shard::deletion::retention::reserve::number_of(key).is_some(),
        ["incidents", name] | ["catalog", "backups", name] => name.ends_with(".json") && name != "owner.json",
        [name] => name.starts_with("probe-") || [PING, "cluster.json"].contains(&name),
        _ => [policies::KEY, RestoreRecord::KEY].contains(&key) || Mark::of_key(key).is_some(),
    };
    is_data.then_some(Kind::Data)
}

fn is_owner_id(name: &str) -> bool {
    let (cluster, epoch) = name.split_once('-').unwrap_or((name, "0"));
    cluster.len() == 32 && u128::from_str_radix(cluster, 16).is_ok() && epoch.parse::<u64>().is_ok()
}

/// Deletes the objects of the cluster whose owner id is `named`, or else of the stopped cluster that the settings' data
/// directory belongs to. Returns their number.
///
/// Errors: [`NotOwner`]; the cluster still runs; a request fails.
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
    let mut ours = store.list("").try_filter(|(key, _)| ready(kind_of(key).is_some()));
    if ours.try_next().await?.is_none() {
        return Ok(0);
    }
    // An unfinished move into the bucket has only its marker.
    let marker = prefix_owner::read(&**objects, &store.path(MARKER)).await?;
    let owner = match prefix_owner::read(&**objects, &store.path("owner.json"))
        .await?
        .or(marker)
    {
        None => prefix_owner::find(objects, &prefix).await?,
        owner => owner,
    };
    let (owner, is_explicit) = (owner.as_ref().map(Owner::owner_id), named.is_some());
    let named = match named {
        None => Some(identity::cluster(&settings.node.data_dir)?)
            .filter(|id| *id != 0)
            .map(|id| format!("{id:032x}")),
        named => named,
    };
    if owner.is_none() || owner != named {
        let (owner, named) = (
            owner.unwrap_or("unknown".to_owned()),
            named.unwrap_or("none".to_owned()),
        );
        return Err(NotOwner { prefix, owner, named }.into());
    }
    if !is_explicit {
        prefix_owner::ensure_dead(settings, &**objects)
            .await
            .context("nothing was deleted")?;
    }
    let mut deleted = 0;
    for kind in [Kind::Data, Kind::Root, Kind::Owner] {
        let listed = store
            .list("")
            .try_filter(|(key, _)| ready(kind_of(key) == Some(kind)))
            .err_into();
        let deletions =
            listed.map_ok(|(_, object)| async move { anyhow::Ok(found(objects.delete(&object.location).await)?) });
        let count = deletions
            .try_buffer_unordered(CONCURRENCY)
            .try_fold(0, |sum, _| ready(Ok(sum + 1)));
        deleted += count.await.with_context(|| {
            format!("cannot delete every object under {prefix}; it is safe to run the command again")
        })?;
    }
    Ok(deleted)
}

#[cfg(test)]
mod tests {
    use futures::StreamExt as _;
    use object_store::memory::InMemory;

    use super::*;

    #[tokio::test]
    async fn only_the_named_owners_objects_are_deleted() {
        let (objects, root): (Arc<dyn ObjectStore>, _) = (Arc::new(InMemory::new()), Root::key(1));
        let keys = [
            "owner.json",
            "owner.json.claims/1-00000000000000000000000000000009.accept",
            "fences/00000000000000000000000000000007-5",
            "l0/0-1/a.parquet",
            "blocks/t/a.parquet",
            "traces/t/a.index",
            &root,
            "catalog/manifests/t/1-a",
            "catalog/reserve/0",
            policies::KEY,
            "incidents/t.json",
        ];
        let prefixes = ["a", "ab", "a/main", "a/traces", "a/blocks", "a/catalog", "a/incidents"];
        for (prefix, key) in prefixes.iter().flat_map(|prefix| keys.map(|key| (prefix, key))) {
            let text = format!(r#"{{"cluster": "{prefix}", "epoch": 2}}"#);
            objects
                .put(&format!("{prefix}/{key}").into(), text.into())
                .await
                .unwrap();
        }
        let purge = async |prefix: &str, named: Option<&str>| {
            let settings = settings::parse(&format!("storage: {{prefix: '{prefix}'}}")).unwrap();
            purge(&settings, &objects, named.map(str::to_owned)).await
        };
        for named in [None, Some("ab-2"), Some("a"), Some("a-1")] {
            assert!(purge("a", named).await.unwrap_err().is::<NotOwner>());
        }
        assert!(purge("", Some("a-2")).await.is_err());
        assert_eq!(purge("a", Some("a-2")).await.unwrap(), keys.len());
        assert_eq!(purge("a", Some("a-2")).await.unwrap(), 0);
        assert_eq!(objects.list(None).count().await, keys.len() * (prefixes.len() - 1));
        objects.delete(&"ab/owner.json".into()).await.unwrap();
        assert!(purge("ab", None).await.unwrap_err().is::<NotOwner>());
    }
}
