//! Garbage collection of orphans: objects that were uploaded but never entered the catalog.
//!
//! ```text
//! list l0/, blocks/, traces/ ─► our keys ─► read barrier in the ring ─► newest view ─► delete old, announced orphans
//! ```
//! Invariants:
//! - Only an object that the newest catalog does not name is deleted. The catalog is taken after the listing, behind a
//!   round trip through the ring, so neither a stale page of the listing nor a stale view can delete an object that is
//!   named.
//! - Only objects with old names are deleted: the catalog refuses names older than [`NAME_AGE_MAX_NANOS`], so a
//!   collected object can no longer enter it. Settings cannot make the wait shorter than that plus
//!   [`NAME_MARGIN_NANOS`].
//! - **Only announced objects are deleted.** If a data directory was restored from an older copy, the bucket holds the
//!   only copy of acknowledged spans that this catalog does not know. Every object is announced in the catalog after
//!   its content is complete and before it is uploaded ([`Command::Announce`]), so the older copy never announced those
//!   objects. An object that it announced and that the newer copy named afterwards holds nothing that the older copy
//!   lacks: a flushed range is still in its log above its watermark, and it still names a merged block's inputs.
//! - Nothing is deleted while an object of the catalog is missing: the newer copy may have deleted the inputs of a
//!   merge whose result this copy announced.
//! - While there are unknown objects, no task deletes anything from the store ([`Safeguard::OlderCopy`]), because the
//!   newest copy of the data directory may still be found.
//! - An object counts as unknown only if it exists: a listing may show deleted objects ([`crate::store::listing`]).
//! - A run deletes at most `drops_per_run_max` objects; the rest waits for the next run.
//! - The [`Safeguards`] apply here too. Any error, in particular a failed listing, ends the run without further
//!   deletions.
//! - Foreign objects, whose key is not exactly one that we would write, are counted and never touched.
//!
//! - An incomplete multipart upload is aborted at the age at which an orphan would be deleted. It can no longer be
//!   completed, so the catalog is not consulted. If the store cannot list such uploads, the bucket needs a lifecycle
//!   rule; the run does not fail.
//!
//! Out of scope: objects that were once in the catalog ([`crate::deletion::retention`]).

use std::collections::{BTreeSet, HashSet};
use std::sync::Arc;

use catalog::{CatalogView, Command, NAME_AGE_MAX_NANOS, ObjectId, RingTime};
use futures::TryStreamExt;
use seeded_bugs::SeededBug;
use settings::RetentionSettings;

use crate::cataloging::catalog_client::CatalogClient;
use crate::deletion::retention::{Safeguard, Safeguards};
use crate::error::Result;
use crate::housekeeping::{HousekeepingMetrics, count, set_gauge};
use crate::store::{Store, is_merged, object_of};

/// An orphan is kept this much longer than the catalog accepts its name, to allow for clock skew and commands in
/// flight.
pub const NAME_MARGIN_NANOS: u64 = 3_600 * 1_000_000_000;
/// Maximum number of unknown objects whose keys are kept for the message; of the others only the ids are.
const UNKNOWN_MAX: usize = 1_000;
const NANOS_PER_MILLI: u64 = 1_000_000;

/// The findings and deletions of one run.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct CollectorRun {
    /// Objects listed.
    pub objects: u64,
    /// Orphans deleted.
    pub orphans_deleted: u64,
    /// Objects whose keys are not in our format.
    pub foreign: u64,
    /// Objects with keys in our format that this catalog neither named nor announced.
    pub unknown: u64,
    /// The key of one unknown object, or the id in its key.
    pub first_unknown_key: Option<Arc<str>>,
    /// Objects that the catalog names and the store lacks.
    pub lost: u64,
    /// Incomplete multipart uploads that were aborted.
    pub uploads_aborted: u64,
    /// The safeguard that stopped some or all deletions.
    pub held: Option<Safeguard>,
}

/// The garbage collector. One run at a time per node; concurrent runs on several nodes are safe.
#[derive(Clone)]
pub struct Collector {
    /// The minimum age of orphans, and the limit on deletions per run.
    pub settings: RetentionSettings,
    pub store: Store,
    pub catalog: Arc<dyn CatalogClient>,
    pub safeguards: Arc<Safeguards>,
    pub metrics: Arc<HousekeepingMetrics>,
}

impl std::fmt::Debug for Collector {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Collector")
            .field("settings", &self.settings)
            .finish_non_exhaustive()
    }
}

impl Collector {
    /// Lists everything below the prefix, reports the findings to the [`Safeguards`], and deletes confirmed orphans.
    ///
    /// Errors: those of the object store or the ring; the next run continues after the deletions made so far. Cancel:
    /// the same.
    #[boxed::future]
    pub async fn run(&self) -> Result<CollectorRun> {
        let run = self.run_counted().await;
        match &run {
            Ok(run) => count(&self.metrics.runs_held, run.held.is_some().into()),
            Err(_) => count(&self.metrics.runs_failed, 1),
        }
        run
    }

    async fn run_counted(&self) -> Result<CollectorRun> {
        let now = self.catalog.now();
        let before = self.catalog.view();
        let mut listed = self.list(now, &before).await?;
        let deleted_inputs = self.deleted_inputs(&listed, &before).await?;
        listed.lost.extend(deleted_inputs);
        let view = match listed.matches_catalog() {
            true => self.catalog.view(),
            false => self.catalog.confirmed_view().await?,
        };
        let mut run = listed.recheck(&view);
        set_gauge(&self.metrics.foreign_objects, run.foreign);
        set_gauge(&self.metrics.unknown_objects, run.unknown);
        self.safeguards.surveyed(run.unknown);
        let may_delete = || {
            // A clock may jump during a long run.
            self.safeguards.check_store(self.catalog.now())?;
            match run.lost {
                0 => Ok(()),
                lost => Err(Safeguard::Lost { lost }),
            }
        };
        for (key, object) in listed.old {
            if !view.is_announced(object) || seeded_bugs::is(SeededBug::KeepOrphans) {
                continue;
            }
            if let Err(safeguard) = may_delete() {
                run.held = Some(safeguard);
                break;
            }
            self.store.delete(&key).await?;
            tracing::info!(%key, "deleted an orphaned object");
            run.orphans_deleted += 1;
            count(&self.metrics.orphans_deleted, 1);
            let objects = vec![object];
            self.catalog.change(Command::Withdraw { objects }).await?;
        }
        run.held = run.held.or(may_delete().err());
        let absent: Vec<_> = listed
            .announced_and_absent
            .into_iter()
            .filter(|object| view.is_announced(*object))
            .collect();
        // A withdrawal deletes nothing, so unknown objects do not hold it up. Lost ones may come back, and these with them.
        let are_gone_for_good = run.lost == 0 && self.safeguards.check(self.catalog.now()).is_ok();
        if are_gone_for_good && !absent.is_empty() {
            self.catalog.change(Command::Withdraw { objects: absent }).await?;
        }
        if run.held.is_none() {
            match self.abort_old_uploads(now).await {
                Ok(aborted) => run.uploads_aborted = aborted,
                Err(error) => {
                    let advice = "the bucket needs a lifecycle rule that ends unfinished uploads";
                    tracing::info!(error = &error as &dyn std::error::Error, "{advice}");
                }
            }
        }
        Ok(run)
    }

    async fn abort_old_uploads(&self, now: RingTime) -> Result<u64> {
        let mut aborted = 0;
        for (key, upload) in self.store.unfinished().await? {
            let age = now.unix_nanos.saturating_sub(upload.begun_unix_nanos);
            if object_of(&key).is_some() && age > self.age_min() {
                self.store.abort_upload(&upload).await?;
                tracing::info!(%key, "aborted an incomplete multipart upload");
                aborted += 1;
            }
        }
        Ok(aborted)
    }

    /// Lists every object and compares it with the earlier catalog view `before`.
    async fn list(&self, now: RingTime, before: &CatalogView) -> Result<Listed> {
        let mut listed = Listed {
            lost: before.objects().map(|object| object.id).collect(),
            announced_and_absent: before.announced().filter(|object| self.is_old(*object, now)).collect(),
            ..Listed::default()
        };
        let is_unknown = |object: ObjectId| !before.knows_object(object) && !before.is_announced(object);
        let mut objects = self.store.list_data(|key| {
            object_of(key).is_some_and(is_unknown) && !seeded_bugs::is(SeededBug::CollectorTrustsListing)
        });
        while let Some((key, _)) = objects.try_next().await? {
            listed.objects += 1;
            let Some(object) = object_of(&key) else {
                listed.foreign += 1;
                continue;
            };
            listed.lost.remove(&object);
            listed.announced_and_absent.remove(&object);
            if before.knows_object(object) {
                continue;
            }
            let (candidates, max) = match before.is_announced(object) {
                true if self.is_old(object, now) => (&mut listed.old, self.settings.drops_per_run_max as usize),
                true => continue,
                false => (&mut listed.unknown, UNKNOWN_MAX),
            };
            if candidates.len() < max {
                candidates.push((key, object));
            } else if !before.is_announced(object) {
                listed.more_unknown.push(object);
            }
        }
        Ok(listed)
    }

    /// The catalog's objects that are gone although they may be listed, among those that a merged orphan may have replaced.
    async fn deleted_inputs(&self, listed: &Listed, view: &CatalogView) -> Result<Vec<ObjectId>> {
        let merged = listed.old.iter().filter(|(key, _)| is_merged(key));
        let Some(newest_millis) = merged.map(|(_, orphan)| orphan.0.unix_millis()).max() else {
            return Ok(Vec::new());
        };
        // Another node may have named an input, by a clock that is ahead.
        let latest_millis = newest_millis.saturating_add(NAME_MARGIN_NANOS / NANOS_PER_MILLI);
        let inputs = view
            .objects()
            .filter(|object| object.id.0.unix_millis() <= latest_millis);
        let keys = inputs.map(|object| object.path.to_string()).collect();
        let absent = self.store.absent(keys).await?;
        Ok(absent.iter().filter_map(|key| object_of(key)).collect())
    }

    fn is_old(&self, object: ObjectId, now: RingTime) -> bool {
        let named_unix_nanos = object.0.unix_millis().saturating_mul(NANOS_PER_MILLI);
        now.unix_nanos.saturating_sub(named_unix_nanos) > self.age_min()
    }

    /// The age in nanoseconds after which an object can no longer enter the catalog.
    fn age_min(&self) -> u64 {
        let wanted = u64::try_from(self.settings.orphan_age.duration().as_nanos()).unwrap_or(u64::MAX);
        match seeded_bugs::is(SeededBug::CollectYoung) {
            true => 0,
            false => wanted.max(NAME_AGE_MAX_NANOS + NAME_MARGIN_NANOS),
        }
    }
}

/// The differences between a listing and the catalog view taken before it.
#[derive(Debug, Default)]
struct Listed {
    objects: u64,
    foreign: u64,
    /// Orphans: announced long ago and never added to the catalog.
    old: Vec<(String, ObjectId)>,
    /// Objects with keys in our format that are neither announced nor in the catalog.
    unknown: Vec<(String, ObjectId)>,
    /// Unknown objects beyond [`UNKNOWN_MAX`].
    more_unknown: Vec<ObjectId>,
    /// Objects of the catalog that the listing lacks.
    lost: HashSet<ObjectId>,
    /// Objects that were announced long ago and that the listing lacks.
    announced_and_absent: BTreeSet<ObjectId>,
}

impl Listed {
    /// Whether the listing matches the catalog, so that no newer view is needed.
    fn matches_catalog(&self) -> bool {
        self.old.is_empty() && self.unknown.is_empty() && self.lost.is_empty() && self.announced_and_absent.is_empty()
    }

    /// Rechecks the findings against a catalog newer than the listing: an object announced or dropped meanwhile is
    /// neither unknown nor lost.
    fn recheck(&self, view: &CatalogView) -> CollectorRun {
        let is_unknown = |object: ObjectId| !view.knows_object(object) && !view.is_announced(object);
        let mut unknown = self.unknown.iter().filter(|(_, object)| is_unknown(*object));
        let mut more = self.more_unknown.iter().filter(|object| is_unknown(**object));
        let first_unknown_key = unknown.next().map(|(key, _)| Arc::from(key.as_str()));
        let first_unknown_key = first_unknown_key.or_else(|| more.next().map(|object| object.0.to_string().into()));
        CollectorRun {
            objects: self.objects,
            foreign: self.foreign,
            unknown: (first_unknown_key.iter().count() + unknown.count() + more.count()) as u64,
            first_unknown_key,
            lost: self
                .lost
                .iter()
                .filter(|object| view.object(**object).is_some())
                .count() as u64,
            ..CollectorRun::default()
        }
    }
}

#[cfg(test)]
mod older_copy;
#[cfg(test)]
mod tests;
