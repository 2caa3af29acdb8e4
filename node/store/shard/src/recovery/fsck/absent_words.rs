//! Looks for secrets in a word index, which stores the hashes of their words instead of their bytes.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use block::word_index::WordIndex;
use block::{Kind, RangeReader};
use bytes::Bytes;
use catalog::ObjectId;
use futures::future::{BoxFuture, try_join_all};
use model::words::WordFilter;
use object_store::path::Path;
use object_store::{GetOptions, ObjectStore};

use crate::error::Result;

/// The most words of a secret that are looked up.
const WORDS_MAX: usize = 16;

/// One version of an object.
#[derive(Debug)]
pub(super) struct Version {
    pub(super) store: Arc<dyn ObjectStore>,
    pub(super) path: Path,
    pub(super) version: Option<String>,
}

impl RangeReader for Version {
    fn read<'a>(&'a self, object: &'a Arc<str>, ranges: &'a [Range<u64>]) -> BoxFuture<'a, block::Result<Vec<Bytes>>> {
        Box::pin(try_join_all(ranges.iter().map(move |range| async move {
            let options = GetOptions::new()
                .with_version(self.version.clone())
                .with_range(Some(range.clone()));
            let read = async { self.store.get_opts(&self.path, options).await?.bytes().await };
            read.await.map_err(|source| block::Error::Store {
                object: Arc::clone(object),
                start: range.start,
                end: range.end,
                source: source.into(),
            })
        })))
    }
}

impl Version {
    /// The objects for which this index of `bytes` has all words of a secret in one row group; `None` if the index has gone.
    pub(super) async fn holders(self, bytes: u64, secrets: &[&[u8]]) -> Result<Option<BTreeSet<ObjectId>>> {
        let (path, reader): (_, Arc<dyn RangeReader>) = (self.path.clone(), Arc::new(self));
        let search = async {
            let index = WordIndex::open_unlisted(&reader, path.as_ref(), bytes).await?;
            let mut holders = BTreeSet::new();
            for secret in secrets {
                let filter = match WordFilter::containing(&[b" ", *secret].concat(), WORDS_MAX) {
                    WordFilter::Always => WordFilter::equal_to(secret, WORDS_MAX),
                    words => words,
                };
                let mut found = BTreeMap::<_, Vec<_>>::new();
                for word in filter.words() {
                    for (block, groups) in index.find(&reader, word).await? {
                        groups.for_each(|group| found.entry((block.object, group)).or_default().push(word));
                    }
                }
                found.retain(|_, words| filter.holds(&|word| words.contains(&word)));
                holders.extend(found.into_keys().map(|(object, _)| ObjectId(object)));
            }
            Ok::<_, block::Error>(holders)
        };
        match search.await {
            Err(error) if error.kind() == Kind::Missing => Ok(None),
            searched => Ok(Some(searched?)),
        }
    }
}
