//! The lease on a prefix, without which a node or a command neither writes nor deletes there ([`OwnedStore::guard`]).
//!
//! - A check of the owner is a lease for [`PrefixClaim::lease`]. A directory's volume can be unmounted without an error
//!   while the node runs, so in a file system store the owner is read before and after each write.
//! - Only a node repairs `owner.json`, as follows. A command leaves the file as it is.
//! - A missing owner file is written again if the catalog's root is ours, as after a lifecycle rule has expired it, or if
//!   the bucket was ours earlier in this run.
//! - Otherwise a cluster whose catalog lists objects does not claim an unowned prefix: a volume is not mounted, or the
//!   settings name another bucket. New data stays in the log. An administrator who knows that the objects are permanently
//!   lost overrides this by writing the file.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use object_store::path::Path;
use object_store::{Error, ObjectStore, ObjectStoreExt as _, Result};
use parking_lot::Mutex;
use settings::NodeSettings;
use shard::store::{Store, claims};
use tokio::time::Instant;

use super::{OWNER, Owner, PING, Records, check_interval, claim, found, key, lease, replace, unusable, write_again};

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

/// The kind of process that holds the lease.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Holder {
    Node,
    /// A rebuild, a restore, a backup or a purge.
    Command,
}

pub(crate) struct OwnedStore {
    holder: Holder,
    pub(super) objects: Arc<dyn ObjectStore>,
    prefix: Path,
    key: Path,
    claim: PrefixClaim,
    standing: Mutex<Standing>,
    hibernation: Mutex<Option<Hibernation>>,
}

impl OwnedStore {
    pub(crate) fn new(objects: Arc<dyn ObjectStore>, prefix: &Path, claim: PrefixClaim) -> Arc<Self> {
        Self::held_by(Holder::Node, objects, prefix, claim)
    }

    /// The lease of a command that acts for `owner`.
    pub(crate) fn for_command(
        settings: &NodeSettings,
        objects: &Arc<dyn ObjectStore>,
        owner: &Owner,
    ) -> anyhow::Result<Arc<Self>> {
        let (prefix, epoch) = (object_store_client::prefix(settings), owner.epoch);
        let claim = PrefixClaim {
            cluster: owner.id(&key(&prefix))?,
            name: settings.node.cluster.clone(),
            epoch: Box::new(move || epoch),
            lease: lease(settings),
            has_objects: Box::new(|| true),
            may_vanish: false,
        };
        Ok(Self::held_by(Holder::Command, Arc::clone(objects), &prefix, claim))
    }

    fn held_by(holder: Holder, objects: Arc<dyn ObjectStore>, prefix: &Path, claim: PrefixClaim) -> Arc<Self> {
        Arc::new(Self {
            holder,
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

    /// Reads the prefix's owner. A node also writes the file if it is missing or behind.
    ///
    /// Errors: the prefix is another's ([`OwnedStore::loss`]); our owner file is missing; or the store is unreachable.
    pub(crate) async fn check(&self) -> Result<Owner> {
        let (checked, ours) = (Instant::now(), self.as_owner());
        let was_owner = matches!(*self.standing.lock(), Standing::Owner { .. });
        let records = Records::read(&self.objects, &self.prefix, was_owner.then_some(&ours)).await?;
        let (owner, file) = match records.owner {
            Some(owner) if self.loss_to(&owner, &ours).is_some() => (owner, None),
            Some(owner) if self.holder == Holder::Command => (owner, None),
            None if self.holder == Holder::Command => return Err(unusable("the prefix has no owner any more")),
            Some(owner) if records.file.is_some() => (owner, records.file),
            _ => {
                let file = self.reclaim(&ours, records.has_only_root).await?;
                (file.clone(), Some(file))
            }
        };
        let loss = self.loss_to(&owner, &ours);
        if let Some(file) = file.as_ref().filter(|file| loss.is_none() && file.epoch < ours.epoch) {
            replace(&*self.objects, &self.key, file, &ours).await?;
        }
        let standing = loss.unwrap_or(Standing::Owner { checked });
        *self.standing.lock() = standing;
        self.loss().map_or(Ok(file.unwrap_or(owner)), |loss| {
            Err(Error::PermissionDenied {
                path: self.key.to_string(),
                source: loss.into(),
            })
        })
    }

    /// The standing of `ours` if the prefix belongs to `owner`; `None` if it may write there.
    fn loss_to(&self, owner: &Owner, ours: &Owner) -> Option<Standing> {
        if owner.cluster != ours.cluster {
            return Some(Standing::Foreign(format!(
                "this prefix of the object store belongs to cluster {}, this node to {}: two clusters need two prefixes",
                owner.cluster, ours.cluster
            )));
        }
        let successor = owner.owner_id();
        match self.holder {
            Holder::Command if owner.is(ours) => None,
            Holder::Command => Some(Standing::Fenced(format!(
                "another rebuild has taken the prefix of the object store meanwhile, and {successor} owns it now"
            ))),
            Holder::Node if owner.supersedes(ours) => Some(Standing::Fenced(format!(
                "this cluster is fenced: it was rebuilt elsewhere, and {successor} owns its prefix now. Send spans there, and \
                 recover the spans on these disks with `vivace salvage`"
            ))),
            Holder::Node => {
                let refusal = owner.check_name(&self.claim.name).err()?;
                Some(Standing::Foreign(refusal.to_string()))
            }
        }
    }

    /// Writes the missing file, if nothing names another owner, and returns its content afterwards.
    async fn reclaim(&self, ours: &Owner, has_root: bool) -> Result<Owner> {
        let standing = self.standing.lock().clone();
        let may_claim = match standing {
            Standing::Fenced(_) | Standing::Foreign(_) => false,
            _ if has_root => true,
            Standing::Owner { .. } => !self.claim.may_vanish,
            Standing::Unknown if (self.claim.has_objects)() => false,
            // Nothing shows that the prefix was ever ours, so a rival has the same right.
            Standing::Unknown => return claim(&self.objects, &self.prefix, ours).await,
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
        if self.holder == Holder::Node && self.has_outlived_hibernation(&owner) {
            self.rewrite(&owner, None).await?;
        }
        Ok(())
    }

    /// Runs the work of a new owner that has no node yet, and answers pings meanwhile.
    ///
    /// Errors: those of `work`, or the prefix has another owner at its end.
    pub(crate) async fn keep_while<T>(
        &self,
        settings: &NodeSettings,
        work: impl Future<Output = anyhow::Result<T>>,
    ) -> anyhow::Result<T> {
        let answer_until_lost = async {
            loop {
                tokio::time::sleep(check_interval(settings)).await;
                // Any other failure comes up again in the last check.
                let _ = self.show_life().await;
                if let Some(loss) = self.loss() {
                    return loss;
                }
            }
        };
        let outcome = tokio::select! {
            biased;
            loss = answer_until_lost => Err(anyhow::Error::msg(loss)),
            outcome = work => outcome,
        };
        let last_check = self.check().await;
        match self.loss() {
            // The operator would take the store's wording for a lack of permissions.
            Some(loss) => Err(anyhow::Error::msg(loss)),
            None => outcome.and_then(|done| Ok(last_check.map(|_| done)?)),
        }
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

    /// Confirms the ownership before a write and after it. A rebuild may have missed a write that has outlasted the lease, so that
    /// write must fail: its spans then stay in the log, from which they can be salvaged.
    pub(super) async fn while_owned<T>(&self, write: impl Future<Output = Result<T>>) -> Result<T> {
        self.confirm().await?;
        let written = write.await?;
        // Only as text, because a refusal among the causes would say that the write has had no effect.
        let confirmed = self.confirm().await;
        confirmed.map_err(|error| unusable(error.to_string()))?;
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
