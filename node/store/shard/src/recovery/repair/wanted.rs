//! The objects that await a repair, with their order and their backoff. Pure; times are monotonic.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use catalog::{CatalogView, ObjectId};
use model::TenantId;
use model::backoff::Backoff;

use crate::store::transfer::{Fault, STREAMS};

const BACKOFF: Backoff = Backoff::new(Duration::from_secs(5), Duration::from_secs(3_600));
/// A job is short, so that merges of new spans get their turns at the slots.
const JOB_OBJECTS_MAX: usize = 64;
/// A larger job ends once each of its streams has an object.
const JOB_BYTES: u64 = 256 << 20;

/// An object that could not be repaired, and its spans.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Loss {
    pub key: Arc<str>,
    pub fault: Fault,
    pub spans: u64,
    pub tenants: BTreeSet<TenantId>,
    pub min_unix_nanos: u64,
    pub max_unix_nanos: u64,
}

#[derive(Debug)]
struct Object {
    bytes: u64,
    /// The end of its latest span.
    max_unix_nanos: u64,
    /// Why the last attempt has failed.
    fault: Option<Fault>,
    backoff: Backoff,
    /// `None` while it is in the queue or in a job.
    retry_at: Option<Duration>,
}

/// An object's place in the queue, which is taken from its end.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Turn {
    is_first_attempt: bool,
    max_unix_nanos: u64,
    object: ObjectId,
}

#[derive(Debug, Default)]
pub(super) struct Wanted {
    objects: BTreeMap<ObjectId, Object>,
    queue: BTreeSet<Turn>,
}

impl Object {
    fn turn(&self, object: ObjectId) -> Turn {
        Turn {
            is_first_attempt: self.fault.is_none(),
            max_unix_nanos: self.max_unix_nanos,
            object,
        }
    }
}

impl Wanted {
    /// Adds those of the objects that are new and live. Visits every block if there are any.
    pub(super) fn add(&mut self, view: &CatalogView, objects: impl IntoIterator<Item = ObjectId>) {
        let new = objects.into_iter().filter(|id| !self.objects.contains_key(id));
        let mut new = BTreeMap::from_iter(new.filter_map(|id| {
            let object = Object {
                bytes: view.object(id)?.bytes,
                max_unix_nanos: 0,
                fault: None,
                backoff: BACKOFF,
                retry_at: None,
            };
            Some((id, object))
        }));
        if new.is_empty() {
            return;
        }
        for record in view.blocks() {
            if let Some(object) = new.get_mut(&record.object) {
                object.max_unix_nanos = object.max_unix_nanos.max(record.ages_from_unix_nanos());
            }
        }
        self.queue.extend(new.iter().map(|(id, object)| object.turn(*id)));
        self.objects.append(&mut new);
    }

    /// Forgets the objects that have left the catalog, and queues those whose backoff has ended.
    pub(super) fn refresh(&mut self, view: &CatalogView, now: Duration) {
        self.objects.retain(|id, _| view.object(*id).is_some());
        self.queue.retain(|turn| self.objects.contains_key(&turn.object));
        for (id, object) in &mut self.objects {
            if object.retry_at.take_if(|at| *at <= now).is_some() {
                self.queue.insert(object.turn(*id));
            }
        }
    }

    /// The objects of the next job.
    pub(super) fn take_job(&mut self) -> Vec<ObjectId> {
        let mut job = Vec::new();
        let mut bytes = 0;
        while job.len() < JOB_OBJECTS_MAX
            && (bytes < JOB_BYTES || job.len() < STREAMS)
            && let Some(turn) = self.queue.pop_last()
        {
            bytes += self.objects[&turn.object].bytes;
            job.push(turn.object);
        }
        job
    }

    pub(super) fn remove(&mut self, id: ObjectId) {
        if let Some(object) = self.objects.remove(&id) {
            self.queue.remove(&object.turn(id));
        }
    }

    pub(super) fn fail(&mut self, id: ObjectId, fault: Fault, now: Duration) {
        if let Some(object) = self.objects.get_mut(&id) {
            self.queue.remove(&object.turn(id));
            object.fault = Some(fault);
            object.retry_at = Some(now + object.backoff.next_pause());
        }
    }

    pub(super) fn has_queued(&self) -> bool {
        !self.queue.is_empty()
    }

    pub(super) fn has_untried(&self) -> bool {
        self.queue.last().is_some_and(|turn| turn.is_first_attempt)
    }

    pub(super) fn len(&self) -> usize {
        self.objects.len()
    }

    pub(super) fn bytes(&self) -> u64 {
        self.objects.values().map(|object| object.bytes).sum()
    }

    /// The result of the last attempt of each object.
    pub(super) fn faults(&self) -> impl Iterator<Item = Option<&Fault>> {
        self.objects.values().map(|object| object.fault.as_ref())
    }

    /// Up to `count` of the objects whose last attempt has failed. Visits every block if there are any.
    pub(super) fn losses(&self, view: &CatalogView, count: usize) -> Vec<Loss> {
        let failed = self.objects.iter().rev().filter_map(|(id, object)| {
            let loss = Loss {
                key: Arc::clone(&view.object(*id)?.path),
                fault: object.fault.clone()?,
                spans: 0,
                tenants: BTreeSet::new(),
                min_unix_nanos: u64::MAX,
                max_unix_nanos: 0,
            };
            Some((*id, loss))
        });
        let mut losses = BTreeMap::from_iter(failed.take(count));
        if losses.is_empty() {
            return Vec::new();
        }
        for record in view.blocks() {
            if let Some(loss) = losses.get_mut(&record.object) {
                loss.spans += record.spans;
                loss.tenants.insert(record.tenant.clone());
                loss.min_unix_nanos = loss.min_unix_nanos.min(record.min_unix_nanos);
                loss.max_unix_nanos = loss.max_unix_nanos.max(record.max_unix_nanos);
            }
        }
        losses.into_values().collect()
    }
}
