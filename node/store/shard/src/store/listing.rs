//! Listings of the object store, and the requests that confirm them.
//!
//! A listing may show an object that was deleted: Garage does so until all its replicas have seen the deletion. A HEAD request
//! is never stale. [`Store::list`] therefore confirms every entry. A caller that lists a large folder takes
//! [`Store::list_unconfirmed`], and confirms the entries on which a decision depends.

use std::collections::BTreeSet;
use std::future::ready;

use futures::stream::{self, BoxStream};
use futures::{StreamExt as _, TryStreamExt as _};
use object_store::path::Path;
use object_store::{ObjectMeta, ObjectStoreExt as _};
use seeded_bugs::SeededBug;

use super::Store;
use crate::error::{Error, Result};

/// At 20 ms for each request, this confirms 1,600 objects a second.
const HEADS_IN_FLIGHT: usize = 32;

/// Objects, each as its key below the prefix and its metadata.
pub type Listing<'a> = BoxStream<'a, Result<(String, ObjectMeta)>>;

impl Store {
    /// The objects in a small folder. It costs one request for each.
    ///
    /// If an object vanishes before it is confirmed, the folder is listed again. So a slow caller does not miss both a pruned
    /// root and the root that has replaced it.
    pub fn list(&self, below: &str) -> Listing<'static> {
        let (store, below) = (self.clone(), below.to_owned());
        let existing = async move {
            let mut deleted = BTreeSet::new();
            loop {
                let mut listed: Vec<_> = store.list_unconfirmed(&below).try_collect().await?;
                listed.retain(|(key, _)| !deleted.contains(key));
                let keys = listed.iter().map(|(key, _)| key.clone()).collect();
                let vanished = store.absent(keys).await?;
                if vanished.is_empty() {
                    return Ok::<_, Error>(stream::iter(listed).map(Ok::<_, Error>));
                }
                deleted.extend(vanished);
            }
        };
        stream::once(existing).try_flatten().boxed()
    }

    /// The store's own listing of a folder, which may include deleted objects.
    pub fn list_unconfirmed(&self, below: &str) -> Listing<'static> {
        let root = self.path(below);
        let depth = self.prefix.parts().count();
        let listed = self.inner.list(Some(&root));
        Box::pin(listed.map(move |meta| {
            let meta = meta.map_err(Error::store("list", &root))?;
            Ok((Path::from_iter(meta.location.parts().skip(depth)).to_string(), meta))
        }))
    }

    /// [`Store::list_unconfirmed`] without the deleted objects among those for whose key `needs_proof` holds.
    pub fn list_confirming<'a>(&self, below: &str, needs_proof: impl Fn(&str) -> bool + Send + 'a) -> Listing<'a> {
        self.confirm(self.list_unconfirmed(below), needs_proof)
    }

    /// [`Store::list_confirming`] for the folders of blocks and indexes, one after the other.
    pub(crate) fn list_data<'a>(&self, needs_proof: impl Fn(&str) -> bool + Send + 'a) -> Listing<'a> {
        let store = self.clone();
        let listed = stream::iter(["l0", "blocks", "traces"]).flat_map(move |folder| store.list_unconfirmed(folder));
        self.confirm(listed.boxed(), needs_proof)
    }

    fn confirm<'a>(&self, listed: Listing<'static>, needs_proof: impl Fn(&str) -> bool + Send + 'a) -> Listing<'a> {
        let store = self.clone();
        let confirmations = listed.map_ok(move |(key, meta)| {
            let store = needs_proof(&key).then(|| store.clone());
            async move {
                match store {
                    Some(store) if !store.still_exists(&key).await? => Ok::<_, Error>(None),
                    _ => Ok(Some((key, meta))),
                }
            }
        });
        let confirmed = confirmations.try_buffered(HEADS_IN_FLIGHT);
        confirmed.try_filter_map(|entry| ready(Ok(entry))).boxed()
    }

    /// The key of an object in one of the folders; `None` if they are empty.
    #[boxed::future]
    pub async fn any_key_in(&self, folders: &[&str]) -> Result<Option<String>> {
        for folder in folders {
            if let Some((key, _)) = self.list_confirming(folder, |_| true).try_next().await? {
                return Ok(Some(key));
            }
        }
        Ok(None)
    }

    /// Returns the keys whose objects do not exist.
    #[boxed::future]
    pub async fn absent(&self, keys: Vec<String>) -> Result<BTreeSet<String>> {
        let checks = stream::iter(keys).map(|key| async move {
            let exists = self.still_exists(&key).await?;
            Ok::<_, Error>((!exists).then_some(key))
        });
        let checks = checks.buffer_unordered(HEADS_IN_FLIGHT);
        checks.try_filter_map(|key| ready(Ok(key))).try_collect().await
    }

    async fn still_exists(&self, listed_key: &str) -> Result<bool> {
        if seeded_bugs::is(SeededBug::TrustsListings) {
            return Ok(true);
        }
        let path = self.path(listed_key);
        match self.inner.head(&path).await {
            Ok(_) => Ok(true),
            Err(object_store::Error::NotFound { .. }) => Ok(false),
            Err(source) => Err(Error::store("look for", &path)(source)),
        }
    }
}

#[cfg(test)]
mod tests;
