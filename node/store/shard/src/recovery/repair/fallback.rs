//! Reads from the backup what the bucket lacks, and collects the objects that reads have found missing or damaged.
//!
//! If the backup fails too, the reader gets the bucket's error. So a flush or a query treats the object as lost, and never waits
//! for the backup to come back.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::Range;
use std::sync::Arc;

use block::{Error, Kind, RangeReader};
use bytes::Bytes;
use catalog::ObjectId;
use futures::future::BoxFuture;
use object_store::path::Path;
use parking_lot::Mutex;

use crate::recovery::backup::Backup;
use crate::store::transfer::Fault;
use crate::store::{ReadFallback, object_of};

/// Further findings are made again by later reads.
const FINDINGS_MAX: usize = 1024;

/// Returns a client of the backup, or why there is none. It is called for each use, because keys may arrive or change.
pub type OpenBackup = Box<dyn Fn() -> Result<Backup, String> + Send + Sync>;

/// A node's way to its backup.
pub struct Fallback {
    open: OpenBackup,
    findings: Mutex<BTreeMap<ObjectId, Fault>>,
}

impl fmt::Debug for Fallback {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Fallback").finish_non_exhaustive()
    }
}

impl Fallback {
    pub fn new(open: OpenBackup) -> Arc<Self> {
        Arc::new(Self {
            open,
            findings: Mutex::default(),
        })
    }

    pub fn backup(&self) -> Result<Backup, String> {
        (self.open)()
    }

    /// The findings since the last call.
    pub(super) fn take_findings(&self) -> BTreeMap<ObjectId, Fault> {
        std::mem::take(&mut self.findings.lock())
    }

    fn note(&self, object: ObjectId, fault: Fault) {
        let mut findings = self.findings.lock();
        if findings.len() < FINDINGS_MAX || fault == Fault::Damaged && findings.contains_key(&object) {
            findings.insert(object, fault);
        }
    }
}

impl ReadFallback for Fallback {
    fn behind(self: Arc<Self>, bucket: Arc<dyn RangeReader>, prefix: Path) -> Arc<dyn RangeReader> {
        Arc::new(FallbackReader {
            bucket,
            prefix,
            fallback: self,
        })
    }
}

#[derive(Debug)]
struct FallbackReader {
    bucket: Arc<dyn RangeReader>,
    prefix: Path,
    fallback: Arc<Fallback>,
}

/// An object with blocks. A backup has no indexes.
struct BlockObject<'a> {
    id: ObjectId,
    key: &'a str,
}

impl FallbackReader {
    fn block_object<'a>(&self, path: &'a str) -> Option<BlockObject<'a>> {
        let key = path.strip_prefix(self.prefix.as_ref())?.trim_start_matches('/');
        let id = object_of(key).filter(|_| key.ends_with(".parquet"))?;
        Some(BlockObject { id, key })
    }

    async fn or_backup(
        &self,
        from_bucket: BoxFuture<'_, block::Result<Vec<Bytes>>>,
        path: &str,
        ranges: &[Range<u64>],
    ) -> block::Result<Vec<Bytes>> {
        let missing = match from_bucket.await {
            Err(error) if error.kind() == Kind::Missing => error,
            outcome => return outcome,
        };
        let Some(object) = self.block_object(path) else {
            return Err(missing);
        };
        self.fallback.note(object.id, Fault::Missing);
        let Ok(backup) = self.fallback.backup() else {
            return Err(missing);
        };
        let in_backup: Arc<str> = backup.data().path(object.key).as_ref().into();
        backup.reader.read(&in_backup, ranges).await.or(Err(missing))
    }
}

impl RangeReader for FallbackReader {
    fn read<'a>(&'a self, path: &'a Arc<str>, ranges: &'a [Range<u64>]) -> BoxFuture<'a, block::Result<Vec<Bytes>>> {
        Box::pin(self.or_backup(self.bucket.read(path, ranges), path, ranges))
    }

    fn read_again<'a>(
        &'a self,
        path: &'a Arc<str>,
        ranges: &'a [Range<u64>],
    ) -> BoxFuture<'a, block::Result<Vec<Bytes>>> {
        Box::pin(self.or_backup(self.bucket.read_again(path, ranges), path, ranges))
    }

    fn damaged(&self, error: &Error) {
        if let Error::Corrupt { object, .. } | Error::WrongTenant { object, .. } = error
            && let Some(object) = self.block_object(object)
        {
            self.fallback.note(object.id, Fault::Damaged);
        }
        self.bucket.damaged(error);
    }

    fn open_local(&self, object: &str) -> Option<Arc<dyn block::LocalFile>> {
        self.bucket.open_local(object)
    }
}
