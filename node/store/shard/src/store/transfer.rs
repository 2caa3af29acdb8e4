//! Copies and verifies the objects of a catalog. Backups, restores and repairs all use [`mend`], in one direction or the other.
//!
//! Between buckets the bytes pass through this process, a part at a time.
//!
//! Invariant: a copy appears under its key only after it has matched the catalog's checksum, or after it was [marked](marks) as
//! damaged. So an unmarked object that has its full length needs no second copy.

pub mod marks;

use std::collections::BTreeMap;
use std::fmt;
use std::hash::Hasher as _;

use bytes::Bytes;
use catalog::ObjectRecord;
use futures::TryStreamExt as _;
use object_store::{MultipartUpload, ObjectStoreExt as _};
use twox_hash::XxHash3_64;

use self::marks::Mark;
use crate::error::{Error, Result};
use crate::store::Store;
use crate::store::listing::Listing;

/// S3 requires parts of at least 5 MiB.
const PART_BYTES: u64 = 8 << 20;
/// Concurrent copies of one task, each of which holds two parts in memory.
pub(crate) const STREAMS: usize = 4;

/// The sizes of a store's objects, by key.
pub(crate) type Sizes = BTreeMap<String, u64>;

/// Why a store has no usable copy of an object.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Fault {
    Missing,
    /// Its bytes differ from the catalog's checksum. Most of its pages may still be readable.
    Damaged,
    /// The object is in a storage class that refuses reads.
    Archived,
    /// The store's error.
    Unreadable(String),
}

impl Fault {
    fn of(error: &Error) -> Self {
        match error {
            error if error.missing_object().is_some() => Self::Missing,
            error if error.is_archived() => Self::Archived,
            error => Self::Unreadable(error.with_causes()),
        }
    }

    /// Whether the spans may still come back whole.
    pub fn is_temporary(&self) -> bool {
        matches!(self, Self::Archived | Self::Unreadable(_))
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Missing => f.write_str("is missing"),
            Self::Damaged => f.write_str("is damaged"),
            Self::Archived => {
                f.write_str("is in an archive storage class, which cannot be read until it is rehydrated")
            }
            Self::Unreadable(error) => write!(f, "cannot be read: {error}"),
        }
    }
}

/// The state in which [`mend`] has left the target's copy.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum MendOutcome {
    WasIntact,
    Copied,
    /// Neither store has an intact copy that can be read, or the target refuses to replace its own.
    Failed(Fault),
}

/// The policy of [`mend`] for a copy in an archive storage class.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ArchivedCopyPolicy {
    /// A lifecycle rule would archive the new copy too, and the provider charges for each early replacement.
    Keep,
    Replace,
}

pub(crate) async fn sizes(store: &Store) -> Result<Sizes> {
    sizes_in(store.list_confirming("", |_| true)).await
}

pub(crate) async fn sizes_in(listing: Listing<'_>) -> Result<Sizes> {
    listing.map_ok(|(key, meta)| (key, meta.size)).try_collect().await
}

/// Gives `target` an intact copy of the object if `source` has one. A damaged copy is better than none, so a target without
/// the object gets that too.
///
/// Errors: a write to `target` has failed. Cancel: at most an incomplete upload is left.
#[boxed::future]
pub(crate) async fn mend(
    source: &Store,
    target: &Store,
    object: &ObjectRecord,
    archived: ArchivedCopyPolicy,
) -> Result<MendOutcome> {
    let Err(of_target) = verify(target, object).await else {
        return Ok(MendOutcome::WasIntact);
    };
    let mark = Mark::Object(object.id);
    let is_missing = of_target == Fault::Missing;
    if !is_missing {
        mark.set(target).await?;
    }
    if of_target == Fault::Archived && archived == ArchivedCopyPolicy::Keep {
        return Ok(MendOutcome::Failed(of_target));
    }
    let mut copied = copy(source, target, object, Accept::Intact).await;
    let is_refused = matches!(&copied, Err(CopyError::Target(error)) if error.is_refusal());
    // Azure takes no part for an archived blob. That copy may go once the source's has proved intact.
    if is_refused && of_target == Fault::Archived && verify(source, object).await.is_ok() {
        copied = match target.delete(&object.path).await {
            Ok(()) => copy(source, target, object, Accept::Intact).await,
            Err(error) => Err(CopyError::Target(error)),
        };
    }
    let of_source = match copied {
        Ok(()) => return Ok(MendOutcome::Copied),
        Err(CopyError::Source(fault)) => fault,
        Err(CopyError::Target(error)) if error.is_refusal() && !is_missing => {
            return Ok(MendOutcome::Failed(of_target));
        }
        Err(CopyError::Target(error)) => return Err(error),
    };
    if is_missing && of_source == Fault::Damaged {
        mark.set(target).await?;
        return match copy(source, target, object, Accept::Damaged).await {
            Ok(()) => Ok(MendOutcome::Failed(Fault::Damaged)),
            Err(CopyError::Source(fault)) => Ok(MendOutcome::Failed(fault)),
            Err(CopyError::Target(error)) => Err(error),
        };
    }
    let is_source_decisive = is_missing || of_source.is_temporary();
    Ok(MendOutcome::Failed(if is_source_decisive {
        of_source
    } else {
        of_target
    }))
}

/// Reads all of the object, and again if it seems damaged: bits flip in transit more often than at rest.
pub(crate) async fn verify(store: &Store, object: &ObjectRecord) -> Result<(), Fault> {
    let read = async || {
        let mut parts = Parts::open(store, object, Accept::Intact).await?;
        while parts.next().await?.is_some() {}
        Ok(())
    };
    match read().await {
        Err(Fault::Damaged) => read().await,
        outcome => outcome,
    }
}

/// Reads one byte of the object.
pub(crate) async fn probe(store: &Store, object: &ObjectRecord) -> Result<(), Fault> {
    let path = store.path(&object.path);
    let read = store.inner().get_range(&path, 0..1).await;
    read.map(drop)
        .map_err(|error| Fault::of(&Error::store("read", &path)(error)))
}

/// The bytes that a copy takes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Accept {
    Intact,
    Damaged,
}

#[derive(Debug)]
enum CopyError {
    Source(Fault),
    Target(Error),
}

/// Tries twice: bits flip in transit, and a bucket with Object Lock refuses the first multipart upload of a client, which then
/// sends checksums.
async fn copy(source: &Store, target: &Store, object: &ObjectRecord, accept: Accept) -> Result<(), CopyError> {
    match copy_once(source, target, object, accept).await {
        Err(CopyError::Source(Fault::Damaged) | CopyError::Target(_)) => {
            copy_once(source, target, object, accept).await
        }
        outcome => outcome,
    }
}

async fn copy_once(source: &Store, target: &Store, object: &ObjectRecord, accept: Accept) -> Result<(), CopyError> {
    let mut parts = Parts::open(source, object, accept).await.map_err(CopyError::Source)?;
    let first = parts.next().await.map_err(CopyError::Source)?.unwrap_or_default();
    if parts.is_read() {
        return target
            .upload(&object.path, first)
            .await
            .map(drop)
            .map_err(CopyError::Target);
    }
    let path = target.path(&object.path);
    let fail = |error| CopyError::Target(Error::store("upload", &path)(error));
    let mut upload: Box<dyn MultipartUpload> = target.inner().put_multipart(&path).await.map_err(fail)?;
    let sending = async {
        let mut current = Some(first);
        while let Some(part) = current {
            let (sent, next) = futures::join!(upload.put_part(part.into()), parts.next());
            sent.map_err(fail)?;
            current = next.map_err(CopyError::Source)?;
        }
        upload.complete().await.map(drop).map_err(fail)
    };
    let outcome = sending.await;
    if outcome.is_err() {
        // The first failure is the one to report.
        let _ = upload.abort().await;
    }
    outcome
}

/// Reads an object by ranges, so that the timeout of a request does not limit its size.
struct Parts<'a> {
    store: &'a Store,
    object: &'a ObjectRecord,
    accept: Accept,
    /// The stored length, which damage may have changed.
    bytes: u64,
    offset: u64,
    hash: XxHash3_64,
}

impl<'a> Parts<'a> {
    async fn open(store: &'a Store, object: &'a ObjectRecord, accept: Accept) -> Result<Self, Fault> {
        let path = store.path(&object.path);
        let head = store.inner().head(&path).await;
        let head = head.map_err(|error| Fault::of(&Error::store("read", &path)(error)))?;
        if head.size != object.bytes && accept == Accept::Intact {
            return Err(Fault::Damaged);
        }
        Ok(Self {
            store,
            object,
            accept,
            bytes: head.size,
            offset: 0,
            hash: XxHash3_64::new(),
        })
    }

    fn is_read(&self) -> bool {
        self.offset == self.bytes
    }

    /// The last part is returned only if the checksum matches, or damage is accepted.
    async fn next(&mut self) -> Result<Option<Bytes>, Fault> {
        if self.is_read() {
            return Ok(None);
        }
        let range = self.offset..self.bytes.min(self.offset + PART_BYTES);
        self.offset = range.end;
        let path = self.store.path(&self.object.path);
        let part = self.store.inner().get_range(&path, range).await;
        let part = part.map_err(|error| Fault::of(&Error::store("read", &path)(error)))?;
        self.hash.write(&part);
        let is_damaged = self.is_read() && self.hash.finish() != self.object.checksum;
        match is_damaged && self.accept == Accept::Intact {
            true => Err(Fault::Damaged),
            false => Ok(Some(part)),
        }
    }
}

#[cfg(test)]
mod tests;
