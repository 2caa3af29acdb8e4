//! One run of a backup.
//!
//! ```text
//! read the index ─► list the backup ─► read the source's catalog ([`crate::recovery::rebuild`]) ─► copy the new objects
//!                ─► verify a share of the others ─► write the snapshot ─► commit the next index
//!                ─► delete what no kept snapshot needs ─► update the source's [`Registration`]
//! ```
//! A run writes only its registration and [marks of damage](crate::store::transfer::marks) to the source.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use catalog::{Catalog, CatalogView, ObjectId, ObjectRecord};
use futures::{StreamExt as _, stream};
use model::BlockId;

use super::index::Index;
use super::snapshot::{self, Snapshot};
use super::{
    Backup, BackupError, Defect, Registration, Result, Verification, encode_root, expiry, incident_files, saved_files,
};
use crate::Error;
use crate::recovery::rebuild::{Confirmation, RebuildOptions, Rebuilt, rebuild_confirming};
use crate::recovery::restore::ROUNDS_MAX;
use crate::store::incomplete_uploads::IncompleteUpload;
use crate::store::transfer::marks::{Mark, marked_object, marked_objects};
use crate::store::transfer::{self, ArchivedCopyPolicy, Fault, MendOutcome, STREAMS, Sizes};
use crate::store::{POLICIES_KEY, Store, is_merged};

/// With more objects that cannot be read, the bucket is failing as a whole.
const UNREADABLE_MAX: usize = 16;
const UNLISTED_LOSSES_MAX: usize = 10;

/// The cluster that is backed up.
#[derive(Debug, Clone, Copy)]
pub struct Source<'a> {
    pub store: &'a Store,
    /// Its bucket and prefix.
    pub location: &'a str,
    pub cluster: u128,
    /// The id of another cluster whose backup it is to continue.
    pub takes_over: Option<&'a str>,
}

/// The inputs of [`Backup::run`].
#[derive(Debug, Clone, Copy)]
pub struct Run<'a> {
    pub source: Source<'a>,
    pub now_unix_nanos: u64,
    /// How long a snapshot is kept after its successor was made.
    pub retention: Duration,
    /// The time by which snapshots and holds expire; `None` while none may.
    pub expiry_unix_nanos: Option<u64>,
    pub verification: Verification,
    /// Gives up the data that the source has lost.
    pub accepts_loss: bool,
}

/// The result of a run that has made a snapshot.
#[derive(Debug)]
pub struct CompletedBackup {
    pub snapshot: Snapshot,
    pub objects_copied: u64,
    pub bytes_copied: u64,
    pub objects_verified: usize,
    /// The copied objects whose former copy was damaged.
    pub objects_repaired: u64,
    pub objects_deleted: usize,
    /// Why the bucket keeps objects of expired snapshots.
    pub deletion_refusal: Option<String>,
    /// The objects of which the snapshot has no intact copy.
    pub defects: Vec<Defect>,
    /// Further such objects, which a user has given up.
    pub accepted: Vec<Defect>,
}

impl CompletedBackup {
    /// Why expired snapshots still take space.
    pub fn expiry_warning(&self) -> Option<String> {
        let refusal = self.deletion_refusal.as_ref()?;
        Some(format!(
            "the backup's bucket refuses to delete objects of expired snapshots, so erasures wait for them. That is expected while \
             they are immutable; otherwise allow deletions ({refusal})"
        ))
    }

    /// Why the run is no success, with the remedy.
    pub fn problem(&self) -> Option<String> {
        let first = self.defects.first()?;
        let remedy = match first.fault {
            Fault::Archived => {
                "Use a storage class that can be read at once, and copy them again with `vivace backup --repair`"
            }
            _ => "Put an intact copy into the cluster's bucket, or accept the loss with `vivace backup --force`",
        };
        Some(format!(
            "snapshot-{} was made, but {} of its objects cannot be restored whole: {first}. {remedy}",
            self.snapshot.number,
            self.defects.len()
        ))
    }
}

/// The copies of one run, over all its rounds.
#[derive(Debug, Default)]
struct Copies {
    objects: u64,
    bytes: u64,
    repaired: u64,
    /// The objects that were verified or copied, and are intact.
    intact: BTreeSet<ObjectId>,
    /// By key.
    faults: BTreeMap<Arc<str>, Fault>,
}

/// The state of the backup and of the source when a round begins.
struct Round {
    former: Index,
    present: Sizes,
    rebuilt: Rebuilt,
    catalog: Catalog,
    snapshot: Snapshot,
}

impl Backup {
    /// Makes a snapshot of everything that the source had flushed or imported when the run began.
    ///
    /// Errors, cancel: the kept snapshots are intact, and the next run reuses the copies.
    pub async fn run(&self, run: Run<'_>, new_block_id: &(dyn Fn() -> BlockId + Sync)) -> Result<CompletedBackup> {
        let mut copies = Copies::default();
        let mut round = 1;
        loop {
            let is_last = round == ROUNDS_MAX;
            match Box::pin(self.run_once(run, is_last, &mut copies, new_block_id)).await {
                Err(BackupError::SourceHasChanged | BackupError::Overtaken) if !is_last => {}
                Err(BackupError::Store(error)) if error.missing_object().is_some() && !is_last => {}
                outcome => return outcome,
            }
            round += 1;
        }
    }

    async fn run_once(
        &self,
        run: Run<'_>,
        is_last: bool,
        copies: &mut Copies,
        new_block_id: &(dyn Fn() -> BlockId + Sync),
    ) -> Result<CompletedBackup> {
        let data = self.data();
        // A bucket that cannot list them needs a lifecycle rule.
        let interrupted = data.unfinished().await.unwrap_or_default();
        let mut round = self.begin(run, is_last, new_block_id).await?;
        let view = Arc::clone(round.catalog.view());
        let unlisted = unlisted_losses(&round.rebuilt);

        let marked = BTreeSet::from_iter(round.present.keys().filter_map(|key| marked_object(key)));
        let is_wanted = |object: &&Arc<ObjectRecord>| {
            let is_absent = round.present.get(&*object.path) != Some(&object.bytes);
            is_absent || marked.contains(&object.id)
        };
        let is_given_up = |object: &&Arc<ObjectRecord>| {
            round.former.accepted_losses.contains(&object.path) && marked.contains(&object.id)
        };
        let (given_up, wanted): (Vec<_>, Vec<_>) = view.objects().filter(is_wanted).partition(is_given_up);
        copies.faults.clear();
        let given_up = given_up.iter().map(|object| (Arc::clone(&object.path), Fault::Damaged));
        copies.faults.extend(given_up);
        tracing::info!(objects = wanted.len(), there = round.present.len(), "copying blocks");
        self.mend_all(run, wanted.into_iter().cloned().collect(), &round.present, copies)
            .await?;
        copies
            .faults
            .extend(unlisted.iter().cloned().map(|loss| (loss.key, loss.fault)));
        // An object that a merge has just replaced is no loss, so only the last round takes a new one for that.
        let is_known = |key: &Arc<str>| round.former.losses.contains(key) || round.former.accepted_losses.contains(key);
        let mut new_faults = copies.faults.iter().filter(|(key, _)| !is_known(key));
        if !is_last && new_faults.any(|(_, fault)| matches!(fault, Fault::Missing | Fault::Unreadable(_))) {
            return Err(BackupError::SourceHasChanged);
        }

        let objects_verified = self.verify_share(run, &mut round, copies).await?;
        let is_accepted = |defect: &Defect| {
            defect.fault != Fault::Archived && (run.accepts_loss || round.former.accepted_losses.contains(&defect.key))
        };
        let faults = std::mem::take(&mut copies.faults).into_iter();
        let (accepted, defects): (Vec<_>, Vec<_>) =
            faults.map(|(key, fault)| Defect { key, fault }).partition(is_accepted);
        let mut snapshot = round.snapshot;
        snapshot.defects = accepted.len() + defects.len();
        let unlisted = unlisted.iter().take(UNLISTED_LOSSES_MAX);
        snapshot.unlisted_losses = unlisted.map(Defect::to_string).collect();
        let root = encode_root(run.source.cluster, run.now_unix_nanos, &round.catalog).await;
        let policies = self.policies(run.source.store, &round.former).await?;
        snapshot.incident_files = incident_files::copy(run.source.store, &data.below(&snapshot.folder)).await?;
        snapshot.saved_files = saved_files::copy(run.source.store, &data.below(&snapshot.folder)).await?;
        snapshot.write(&data, root, policies).await?;

        // An older snapshot may have the blocks that were merged into a lost one.
        let has_lost_merge = defects
            .iter()
            .any(|defect| is_merged(&defect.key) && defect.fault != Fault::Archived);
        let expiry_unix_nanos = run.expiry_unix_nanos.filter(|_| !has_lost_merge);
        let expired =
            |snapshots: &[Snapshot]| expiry_unix_nanos.map_or(0, |at| expiry::count(snapshots, run.retention, at));
        let needed: BTreeSet<&str> = view.object_keys().collect();
        let is_needed = |key: &String| needed.contains(key.as_str()) || marked_object(key).is_some();
        let unneeded = round.present.into_keys().filter(|key| !is_needed(key)).collect();
        let mut index = round.former.with(snapshot.clone(), unneeded, expired);
        index.accepted_losses = accepted.iter().map(|defect| Arc::clone(&defect.key)).collect();
        index.losses = defects.iter().map(|defect| Arc::clone(&defect.key)).collect();
        if !index.commit(&self.store, new_block_id().0).await? {
            return Err(BackupError::Overtaken);
        }
        remove_leftovers(&data, interrupted, &view, &copies.intact).await?;
        let expiry = expiry::run(self, &index, run.expiry_unix_nanos.map(|_| run.now_unix_nanos)).await?;
        let completed = CompletedBackup {
            snapshot,
            objects_copied: copies.objects,
            bytes_copied: copies.bytes,
            objects_verified,
            objects_repaired: copies.repaired,
            objects_deleted: expiry.objects_deleted,
            deletion_refusal: expiry.refusal,
            defects,
            accepted,
        };
        self.record(run, &completed, expiry.oldest_revision).await?;
        Ok(completed)
    }

    async fn begin(&self, run: Run<'_>, is_last: bool, new_block_id: &(dyn Fn() -> BlockId + Sync)) -> Result<Round> {
        let source = run.source;
        let former = self.index().await?;
        let known = Registration::read(source.store, &self.location).await?;
        if former.is_lost() && known.is_none() && !run.accepts_loss {
            return Err(BackupError::NoIndex);
        }
        let registration = known.unwrap_or_else(|| Registration::new(&self.location));
        check_owner(source, &registration, former.newest())?;
        // The source records the backup before any span is copied.
        registration.write(source.store).await?;

        // Confirming every copy would cost a request for each in every run. The verification finds the other losses.
        let listed = self.data().list_confirming("", |key| former.may_have_deleted(key));
        let present = transfer::sizes_in(listed).await?;
        let (options, confirmation) = (RebuildOptions::default(), Confirmation::NewBlocks);
        let rebuilt = rebuild_confirming(source.store, source.cluster, options, confirmation, new_block_id).await;
        let has_had_root = former.newest().is_some_and(|newest| newest.revision > 0);
        let is_checkpoint_unusable = match &rebuilt {
            Ok(rebuilt) => rebuilt.report.root.is_none() && has_had_root,
            Err(Error::Checkpoint { .. }) => true,
            Err(error) => error.missing_object().is_some() && is_last,
        };
        if is_checkpoint_unusable {
            report(Mark::Checkpoint, source.store).await;
        }
        let rebuilt = rebuilt?;
        let catalog = Catalog::of(rebuilt.catalog.view().for_copy());
        let snapshot = Snapshot {
            number: former.next_number(),
            taken_unix_nanos: run.now_unix_nanos,
            spans: rebuilt.report.spans,
            bytes: catalog.view().objects().map(|object| object.bytes).sum(),
            defects: 0,
            unlisted_losses: Vec::new(),
            cluster: cluster_id(source.cluster),
            source: Some(source.location.to_owned()),
            revision: rebuilt.report.root.map_or(0, |(revision, _)| revision),
            next_generation: rebuilt.next_generation.0,
            folder: format!("{}/{}", snapshot::FOLDERS, new_block_id()),
            policies_checksum: None,
            incident_files: 0,
            saved_files: 0,
        };
        let is_newer = |newest: &&Snapshot| snapshot.is_behind(newest) && !run.accepts_loss;
        if let Some(newer) = former.newest().filter(is_newer) {
            return Err(BackupError::SourceIsOlder(newer.number));
        }
        Ok(Round {
            former,
            present,
            rebuilt,
            catalog,
            snapshot,
        })
    }

    /// Errors: the backup cannot be written, or many objects cannot be read.
    async fn mend_all(
        &self,
        run: Run<'_>,
        objects: Vec<Arc<ObjectRecord>>,
        present: &Sizes,
        copies: &mut Copies,
    ) -> Result<()> {
        let source = run.source.store;
        let data = &self.data();
        let archived = match run.verification {
            Verification::Share { .. } => ArchivedCopyPolicy::Keep,
            Verification::All => ArchivedCopyPolicy::Replace,
        };
        let mending = stream::iter(objects).map(|object| async move {
            let mended = transfer::mend(source, data, &object, archived).await;
            (object, mended)
        });
        let mut mending = mending.buffer_unordered(STREAMS);
        let mut unreadable = 0;
        while let Some((object, mended)) = mending.next().await {
            let key = Arc::clone(&object.path);
            match mended? {
                MendOutcome::Failed(fault) => {
                    unreadable += usize::from(matches!(fault, Fault::Unreadable(_)));
                    if unreadable > UNREADABLE_MAX {
                        return Err(BackupError::Unreadable(Defect { key, fault }));
                    }
                    copies.faults.insert(key, fault);
                    continue;
                }
                MendOutcome::Copied => {
                    copies.objects += 1;
                    copies.bytes += object.bytes;
                    copies.repaired += u64::from(present.contains_key(&*key));
                }
                MendOutcome::WasIntact => {}
            }
            copies.faults.remove(&key);
            copies.intact.insert(object.id);
        }
        Ok(())
    }

    /// Verifies both copies of the objects whose turn it is, and returns their number.
    async fn verify_share(&self, run: Run<'_>, round: &mut Round, copies: &mut Copies) -> Result<usize> {
        let view = round.catalog.view();
        let former_unix_nanos = round.former.newest().map_or(0, |newest| newest.taken_unix_nanos);
        let elapsed = Duration::from_nanos(run.now_unix_nanos.saturating_sub(former_unix_nanos));
        let mut share = round.former.verified.advance(view, run.verification, elapsed);
        // A lifecycle rule archives the oldest object first.
        if let Some(oldest) = view.objects().next().filter(|oldest| !share.contains(oldest))
            && transfer::probe(&self.data(), oldest).await == Err(Fault::Archived)
        {
            share.push(Arc::clone(oldest));
        }
        let is_done = |object: &ObjectRecord| {
            let has_failed =
                copies.faults.contains_key(&object.path) && !round.former.accepted_losses.contains(&object.path);
            has_failed || copies.intact.contains(&object.id)
        };
        share.retain(|object| !is_done(object));
        self.mend_all(run, share.clone(), &round.present, copies).await?;

        let source = run.source.store;
        let verified = share.len();
        let checks = stream::iter(share).for_each_concurrent(STREAMS, |object| async move {
            if transfer::verify(source, &object).await == Err(Fault::Damaged) {
                report(Mark::Object(object.id), source).await;
            }
        });
        checks.await;
        Ok(verified)
    }

    /// The source's policies. If it has lost them, the former ones are kept.
    async fn policies(&self, source: &Store, former: &Index) -> Result<Option<Bytes>> {
        let current = source.get_optional(POLICIES_KEY).await?;
        if let Some(current) = current.filter(|current| snapshot::is_json(current)) {
            return Ok(Some(current));
        }
        for snapshot in former.snapshots.iter().rev() {
            if let Ok(policies) = snapshot.policies(&self.data()).await? {
                return Ok(policies);
            }
        }
        Ok(None)
    }

    async fn record(&self, run: Run<'_>, completed: &CompletedBackup, oldest_revision: u64) -> Result<()> {
        let source = run.source.store;
        let former = Registration::read(source, &self.location).await?.unwrap_or_default();
        let problem = completed.problem();
        let registration = Registration {
            location: self.location.clone(),
            last_run_unix_nanos: Some(run.now_unix_nanos),
            last_success_unix_nanos: match problem {
                Some(_) => former.last_success_unix_nanos,
                None => Some(run.now_unix_nanos),
            },
            problem,
            oldest_revision,
            restored_at: None,
        };
        Ok(registration.write(source).await?)
    }

    /// Errors: [`BackupError::OtherCluster`] if a run of `source` would be refused, and those of the two stores.
    pub async fn check_owner(&self, source: Source<'_>) -> Result<()> {
        let registration = Registration::read(source.store, &self.location).await?;
        check_owner(source, &registration.unwrap_or_default(), self.index().await?.newest())
    }
}

/// A cluster that was restored from the backup succeeds its owner only in that owner's bucket and prefix, which the two cannot
/// share. Anywhere else it may be a trial beside the running original.
fn check_owner(source: Source<'_>, registration: &Registration, newest: Option<&Snapshot>) -> Result<()> {
    let Some(newest) = newest else { return Ok(()) };
    let is_owner = newest.cluster == cluster_id(source.cluster);
    let is_successor =
        registration.restored_at == Some(newest.number) && newest.source.as_deref() == Some(source.location);
    let is_ordered = source.takes_over == Some(&newest.cluster);
    match is_owner || is_successor || is_ordered {
        true => Ok(()),
        false => Err(BackupError::OtherCluster(newest.cluster.clone())),
    }
}

/// The lost flushes that are too new for the source's root, so that no catalog names them.
fn unlisted_losses(rebuilt: &Rebuilt) -> Vec<Defect> {
    let unreadable = rebuilt.report.unreadable.iter().map(|(key, _)| Defect {
        key: key.as_str().into(),
        fault: Fault::Damaged,
    });
    let gaps = rebuilt.report.gaps.iter().map(|key| Defect {
        key: Arc::clone(key),
        fault: Fault::Missing,
    });
    unreadable.chain(gaps).collect()
}

/// Aborts the `interrupted` uploads, whose parts may have spans that are erased later: a run that still sends them is overtaken
/// anyway. Removes the marks of objects that are `intact` or have left the catalog.
async fn remove_leftovers(
    data: &Store,
    interrupted: Vec<(String, IncompleteUpload)>,
    view: &CatalogView,
    intact: &BTreeSet<ObjectId>,
) -> Result<()> {
    let unless_refused =
        |outcome: crate::Result<()>| outcome.or_else(|error| error.is_refusal().then_some(()).ok_or(error));
    for (_, upload) in interrupted {
        unless_refused(data.abort_upload(&upload).await)?;
    }
    for object in marked_objects(data).await? {
        if intact.contains(&object) || view.object(object).is_none() {
            unless_refused(Mark::Object(object).remove(data).await)?;
        }
    }
    Ok(())
}

/// Tells the source's cluster of damage. A scheduler's keys may not allow that.
async fn report(mark: Mark, source: &Store) {
    if let Err(error) = mark.set(source).await {
        let error = &error as &dyn std::error::Error;
        tracing::warn!(error, ?mark, "cannot notify the cluster of damage in its bucket");
    }
}

fn cluster_id(cluster: u128) -> String {
    format!("{cluster:032x}")
}
