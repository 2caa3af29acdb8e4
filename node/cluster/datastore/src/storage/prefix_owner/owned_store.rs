//! A store that writes and deletes only while this cluster owns the prefix.
//!
//! - A check of the owner is a lease for [`PrefixClaim::lease`]. A directory's volume can be unmounted without an error
//!   while the node runs, so in a file system store the owner is read before and after each write.
//! - A missing owner file is written again if the catalog's root is ours, as after a lifecycle rule has expired it, or if
//!   the bucket was ours earlier in this run.
//! - Otherwise a cluster whose catalog lists objects does not claim an unowned prefix: a volume is not mounted, or the
//!   settings name another bucket. New data stays in the log. An administrator who knows that the objects are permanently
//!   lost overrides this by writing the file.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use futures::stream::{self, BoxStream, StreamExt as _};
use object_store::path::Path;
use object_store::{
    CopyOptions, Error, GetOptions, GetResult, ListResult, MultipartUpload, ObjectMeta, ObjectStore,
    ObjectStoreExt as _, PutMultipartOptions, PutOptions, PutPayload, PutResult, Result, UploadPart,
};
use parking_lot::Mutex;
use seeded_bugs::SeededBug;
use shard::store::{Store, claims};
use tokio::time::Instant;

use super::{OWNER, Owner, PING, by_catalog, claim, found, key, read, replace, successor, write_again};

/// A node that still runs this long after it has seen a record of hibernation removes it: the cluster has woken up, or
/// was not stopped after all.
pub(super) const AWAKE_AFTER: Duration = Duration::from_secs(300);

/// The cluster that claims a prefix.
pub(crate) struct PrefixClaim {
    /// The cluster's id, generated at bootstrap.
    pub(crate) cluster: u128,
    /// The configured name (`node.cluster`).
    pub(crate) name: String,
    /// The cluster's epoch, which a joining node learns with the ring's state.
    pub(crate) epoch: Box<dyn Fn() -> Option<u64> + Send + Sync>,
    /// How long a check of the owner holds.
    pub(crate) lease: Duration,
    /// Whether the cluster's catalog lists any object; called when the prefix has no owner.
    pub(crate) has_objects: Box<dyn Fn() -> bool + Send + Sync>,
    /// Whether the store can change between two writes, as a folder does when its volume is unmounted.
    pub(crate) may_vanish: bool,
}

/// The result of the last check.
#[derive(Debug, Clone)]
enum Standing {
    Unknown,
    Owner {
        checked: Instant,
    },
    /// A rebuild of this cluster has taken the prefix.
    Fenced(String),
    /// The owner has another cluster id or name.
    Foreign(String),
}

/// A record of hibernation in the owner file.
#[derive(Debug, Clone, Copy)]
struct Hibernation {
    unix_nanos: u64,
    first_seen: Instant,
}

/// Reads are not checked.
pub(crate) struct OwnedStore {
    objects: Arc<dyn ObjectStore>,
    prefix: Path,
    key: Path,
    claim: PrefixClaim,
    standing: Mutex<Standing>,
    hibernation: Mutex<Option<Hibernation>>,
}

impl OwnedStore {
    pub(crate) fn new(objects: Arc<dyn ObjectStore>, prefix: &Path, claim: PrefixClaim) -> Arc<Self> {
        Arc::new(Self {
            objects,
            prefix: prefix.clone(),
            key: key(prefix),
            claim,
            standing: Mutex::new(Standing::Unknown),
            hibernation: Mutex::default(),
        })
    }

    /// [`OwnedStore::check`], unless the last one still holds.
    pub(crate) async fn confirm(&self) -> Result<()> {
        let holds =
            matches!(*self.standing.lock(), Standing::Owner { checked } if checked.elapsed() < self.claim.lease);
        if holds && !self.claim.may_vanish {
            return Ok(());
        }
        self.check().await.map(drop)
    }

    /// Reads the prefix's owner and this epoch's fence, and writes the file if it is missing or behind.
    ///
    /// Errors: the prefix is another's ([`OwnedStore::loss`]); our owner file is missing; or the store is unreachable.
    pub(crate) async fn check(&self) -> Result<Owner> {
        let (checked, ours) = (Instant::now(), self.as_owner());
        let owner = match read(&*self.objects, &self.key).await? {
            Some(owner) if owner.cluster != ours.cluster || owner.epoch > ours.epoch => owner,
            Some(owner) if seeded_bugs::is(SeededBug::ReadsNoFence) => owner,
            file => match successor(&*self.objects, &self.prefix, &ours).await?.or(file) {
                Some(owner) => owner,
                None => self.reclaim(&ours).await?,
            },
        };
        let standing = if owner.cluster != ours.cluster {
            Standing::Foreign(format!(
                "this prefix of the object store belongs to cluster {}, this node to {}: two clusters need two prefixes",
                owner.cluster, ours.cluster
            ))
        } else if owner.epoch > ours.epoch {
            Standing::Fenced(format!(
                "this cluster is fenced: it was rebuilt elsewhere, and {} owns its prefix now. Send spans there, and \
                 recover those on these disks with `vivace salvage`",
                owner.owner_id()
            ))
        } else if let Err(error) = owner.check_name(&self.claim.name) {
            Standing::Foreign(error.to_string())
        } else {
            if owner.epoch < ours.epoch {
                replace(&*self.objects, &self.key, &owner, &ours).await?;
            }
            Standing::Owner { checked }
        };
        *self.standing.lock() = standing;
        self.loss().map_or(Ok(owner), |loss| {
            Err(Error::PermissionDenied {
                path: self.key.to_string(),
                source: loss.into(),
            })
        })
    }

    /// The owner of a prefix without the file.
    async fn reclaim(&self, ours: &Owner) -> Result<Owner> {
        let standing = self.standing.lock().clone();
        let may_claim = match (by_catalog(&self.objects, &self.prefix).await?, standing) {
            (Some(owner), _) if owner.cluster != ours.cluster => return Ok(owner),
            (_, Standing::Fenced(_) | Standing::Foreign(_)) => false,
            (Some(_), _) => true,
            (None, Standing::Owner { .. }) => !self.claim.may_vanish,
            (None, Standing::Unknown) if (self.claim.has_objects)() => false,
            // Nothing shows that the prefix was ever ours, so a rival has the same right.
            (None, Standing::Unknown) => return claim(&self.objects, &self.prefix, ours).await,
        };
        if !may_claim {
            return Err(self.missing_owner_error());
        }
        if (self.claim.has_objects)() {
            tracing::warn!(key = %self.key, "the owner file was deleted, perhaps by a lifecycle rule; writing it again");
        }
        write_again(&*self.objects, &self.key, ours).await
    }

    /// Rewrites a bucket's owner file, so that no lifecycle rule finds it old, and deletes the claims that rivals have left.
    pub(crate) async fn renew(&self) -> Result<()> {
        if self.claim.may_vanish {
            return Ok(());
        }
        let owner = self.check().await?;
        self.rewrite(&owner, owner.hibernated_unix_nanos).await?;
        claims::remove(&Store::new(Arc::clone(&self.objects), self.prefix.clone()), OWNER).await;
        Ok(())
    }

    /// Records in the owner file that the nodes are about to stop on purpose.
    pub(crate) async fn hibernate(&self, now_unix_nanos: u64) -> Result<()> {
        self.rewrite(&self.check().await?, Some(now_unix_nanos)).await
    }

    async fn rewrite(&self, former: &Owner, hibernated_unix_nanos: Option<u64>) -> Result<()> {
        let next = Owner {
            fenceable: hibernated_unix_nanos.is_none(),
            hibernated_unix_nanos,
            ..self.as_owner()
        };
        replace(&*self.objects, &self.key, former, &next).await
    }

    /// Whether this node has seen the owner's record of hibernation for [`AWAKE_AFTER`].
    fn has_outlived_hibernation(&self, owner: &Owner) -> bool {
        let mut known = self.hibernation.lock();
        if known.map(|known| known.unix_nanos) != owner.hibernated_unix_nanos {
            *known = owner.hibernated_unix_nanos.map(|unix_nanos| Hibernation {
                unix_nanos,
                first_seen: Instant::now(),
            });
        }
        known.is_some_and(|known| known.first_seen.elapsed() >= AWAKE_AFTER)
    }

    /// Checks the owner. If that is this cluster, answers a ping and removes an outdated record of hibernation.
    pub(crate) async fn show_life(&self) -> Result<()> {
        let owner = self.check().await?;
        let ping = self.prefix.clone().join(PING);
        if found(self.objects.head(&ping).await)?.is_some() {
            found(self.objects.delete(&ping).await)?;
            tracing::warn!("a new node, a rebuild or a purge has asked for this cluster's prefix, and is refused");
        }
        if self.has_outlived_hibernation(&owner) {
            self.rewrite(&owner, None).await?;
        }
        Ok(())
    }

    /// Why the prefix is not this cluster's, if the last check has found that.
    pub(crate) fn loss(&self) -> Option<String> {
        match &*self.standing.lock() {
            Standing::Fenced(why) | Standing::Foreign(why) => Some(why.clone()),
            Standing::Unknown | Standing::Owner { .. } => None,
        }
    }

    /// Whether a check has found that the prefix's owner has another cluster id or name.
    pub(crate) fn is_foreign(&self) -> bool {
        matches!(*self.standing.lock(), Standing::Foreign(_))
    }

    /// Checks ownership before a write or removal. If the volume can be unmounted, the write succeeds only after a
    /// second check.
    pub(super) async fn while_owned<T>(&self, write: impl Future<Output = Result<T>>) -> Result<T> {
        self.confirm().await?;
        let written = write.await?;
        if self.claim.may_vanish {
            self.confirm().await?;
        }
        Ok(written)
    }

    fn missing_owner_error(&self) -> Error {
        let text = self.as_owner().to_json();
        let why = format!(
            "{} is gone, and with it the objects that the catalog names: is the volume not mounted, or was the bucket emptied? \
             Nothing is written or deleted there until it is back. If it is lost for good, write {text} there",
            self.key
        );
        Error::NotFound {
            path: self.key.to_string(),
            source: why.into(),
        }
    }

    pub(crate) fn as_owner(&self) -> Owner {
        Owner::new(self.claim.cluster, Some(&self.claim.name), (self.claim.epoch)())
    }
}

impl fmt::Debug for OwnedStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("OwnedStore")
            .field("key", &self.key)
            .finish_non_exhaustive()
    }
}

impl fmt::Display for OwnedStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.objects, f)
    }
}

/// A shared handle to the store, for streams that must own it.
#[derive(Debug)]
pub(crate) struct Owned(pub(crate) Arc<OwnedStore>);

impl fmt::Display for Owned {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.0, f)
    }
}

/// A multipart upload that checks ownership when it completes.
#[derive(Debug)]
struct OwnedUpload {
    parts: Box<dyn MultipartUpload>,
    owned: Arc<OwnedStore>,
}

#[async_trait::async_trait]
impl MultipartUpload for OwnedUpload {
    fn put_part(&mut self, data: PutPayload) -> UploadPart {
        self.parts.put_part(data)
    }

    async fn complete(&mut self) -> Result<PutResult> {
        self.owned.while_owned(self.parts.complete()).await
    }

    async fn abort(&mut self) -> Result<()> {
        self.parts.abort().await
    }
}

#[async_trait::async_trait]
impl ObjectStore for Owned {
    async fn put_opts(&self, location: &Path, payload: PutPayload, opts: PutOptions) -> Result<PutResult> {
        let write = self.0.objects.put_opts(location, payload, opts);
        self.0.while_owned(write).await
    }

    async fn put_multipart_opts(&self, location: &Path, opts: PutMultipartOptions) -> Result<Box<dyn MultipartUpload>> {
        self.0.confirm().await?;
        let parts = self.0.objects.put_multipart_opts(location, opts).await?;
        let owned = Arc::clone(&self.0);
        Ok(Box::new(OwnedUpload { parts, owned }))
    }

    async fn get_opts(&self, location: &Path, options: GetOptions) -> Result<GetResult> {
        self.0.objects.get_opts(location, options).await
    }

    async fn get_ranges(&self, location: &Path, ranges: &[std::ops::Range<u64>]) -> Result<Vec<bytes::Bytes>> {
        self.0.objects.get_ranges(location, ranges).await
    }

    fn delete_stream(&self, locations: BoxStream<'static, Result<Path>>) -> BoxStream<'static, Result<Path>> {
        let store = Arc::clone(&self.0);
        let confirmed = async move {
            match store.confirm().await {
                Ok(()) => store.objects.delete_stream(locations),
                Err(error) => stream::iter([Err(error)]).boxed(),
            }
        };
        stream::once(confirmed).flatten().boxed()
    }

    fn list(&self, prefix: Option<&Path>) -> BoxStream<'static, Result<ObjectMeta>> {
        self.0.objects.list(prefix)
    }

    fn list_with_offset(&self, prefix: Option<&Path>, offset: &Path) -> BoxStream<'static, Result<ObjectMeta>> {
        self.0.objects.list_with_offset(prefix, offset)
    }

    async fn list_with_delimiter(&self, prefix: Option<&Path>) -> Result<ListResult> {
        self.0.objects.list_with_delimiter(prefix).await
    }

    async fn copy_opts(&self, from: &Path, to: &Path, options: CopyOptions) -> Result<()> {
        let write = self.0.objects.copy_opts(from, to, options);
        self.0.while_owned(write).await
    }
}
