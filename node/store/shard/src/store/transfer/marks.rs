//! Marks of damage: empty objects that say which objects of a store may be damaged.
//!
//! ```text
//! <store>/catalog/damaged/<object id>    set by whoever finds the damage, and removed once the object has been verified
//! <store>/catalog/damaged/checkpoint     the newest root, or one of its manifests, cannot be used
//! ```
//! A mark outlives a crash, and reaches the ring's leader from any node and from `vivace backup`. A wrong one costs a read.

use std::collections::BTreeSet;
use std::future::ready;

use bytes::Bytes;
use catalog::ObjectId;
use futures::TryStreamExt as _;
use model::BlockId;

use crate::error::Result;
use crate::store::Store;

const FOLDER: &str = "catalog/damaged";
const CHECKPOINT: &str = "checkpoint";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mark {
    Object(ObjectId),
    Checkpoint,
}

impl Mark {
    fn key(self) -> String {
        match self {
            Self::Object(object) => format!("{FOLDER}/{:032x}", object.0.0),
            Self::Checkpoint => format!("{FOLDER}/{CHECKPOINT}"),
        }
    }

    pub fn of_key(key: &str) -> Option<Self> {
        match key.strip_prefix(FOLDER)?.strip_prefix('/')? {
            CHECKPOINT => Some(Self::Checkpoint),
            id => Some(Self::Object(ObjectId(BlockId(u128::from_str_radix(id, 16).ok()?)))),
        }
    }

    pub async fn is_set(self, store: &Store) -> Result<bool> {
        Ok(store.get_optional(&self.key()).await?.is_some())
    }

    /// Does not write a mark that exists, which an immutable bucket would refuse.
    pub(crate) async fn set(self, store: &Store) -> Result<()> {
        if !self.is_set(store).await? {
            store.upload(&self.key(), Bytes::new()).await?;
        }
        Ok(())
    }

    pub async fn remove(self, store: &Store) -> Result<()> {
        store.delete(&self.key()).await
    }
}

/// The object that the key marks.
pub(crate) fn marked_object(key: &str) -> Option<ObjectId> {
    match Mark::of_key(key)? {
        Mark::Object(object) => Some(object),
        Mark::Checkpoint => None,
    }
}

pub(crate) async fn marked_objects(store: &Store) -> Result<BTreeSet<ObjectId>> {
    let listed = store.list(FOLDER);
    let marked = listed.try_filter_map(|(key, _)| ready(Ok(marked_object(&key))));
    marked.try_collect().await
}
