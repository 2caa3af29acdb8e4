//! The simulated object store: one bucket that all machines share, independent of the simulated network.
//!
//! Injected faults: requests fail before they have an effect, or after it (the reply is lost); all requests but reads
//! are delayed; the store is unavailable for a while; uploads are denied, time out or exceed a quota. Listings and reads are strongly consistent, as in S3.
//! Conditions may be ignored, one write may arrive long after it has timed out, and listings may keep showing deleted objects.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::ThreadId;
use std::time::Duration;

use async_trait::async_trait;
use futures::stream::BoxStream;
use futures::{FutureExt as _, StreamExt as _};
use object_store::memory::InMemory;
use object_store::path::Path;
use object_store::{
    CopyOptions, Error, GetOptions, GetResult, ListResult, MultipartUpload, ObjectMeta, ObjectStore,
    ObjectStoreExt as _, PutMode, PutMultipartOptions, PutOptions, PutPayload, PutResult, Result,
};
use parking_lot::Mutex;
use shard::cataloging::catalog_checkpoint::{MANIFESTS, ROOTS};

use crate::entropy::Rng;
use crate::world::World;

/// The thread that all runtimes run on. Other threads only compute: they must not wait for a runtime, which is paused while
/// they run.
static RUNTIME_THREAD: OnceLock<ThreadId> = OnceLock::new();

/// Marks the calling thread as the one on which simulated time passes. Called once, first.
pub(crate) fn mark_runtime_thread() {
    RUNTIME_THREAD.get_or_init(|| std::thread::current().id());
}

/// The store's latencies and error rates.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct FaultRates {
    pub(crate) delay_millis: (u64, u64),
    /// Extra delay of the reply to a write that has already taken effect.
    pub(crate) late_millis: (u64, u64),
    /// Requests per thousand that fail without effect.
    pub(crate) refused_per_mille: u64,
    /// Writes per thousand that take effect but report failure.
    pub(crate) lost_replies_per_mille: u64,
    /// Every request fails.
    pub(crate) is_unavailable: bool,
}

impl Default for FaultRates {
    fn default() -> Self {
        Self {
            delay_millis: (2, 15),
            late_millis: (0, 0),
            refused_per_mille: 0,
            lost_replies_per_mille: 0,
            is_unavailable: false,
        }
    }
}

/// A lasting fault of uploads. Reads and deletions go on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum UploadFault {
    /// The store denies every write.
    Denied,
    /// The uploads of jobs time out, and every second one lands.
    JobsTimeOut,
    /// The store refuses the write that would exceed this size, and then all writes until something is deleted.
    Quota { bytes: u64, is_reached: bool },
}

/// A write that times out, and takes effect when the scenario says so.
enum LatePut {
    /// Of the writes whose keys match, the one after `skipped` others.
    Awaited {
        matches: fn(&str) -> bool,
        skipped: u64,
    },
    Held(Path, PutPayload, Box<PutOptions>),
}

struct Inner {
    world: Arc<World>,
    objects: InMemory,
    rates: Mutex<FaultRates>,
    upload_fault: Mutex<Option<UploadFault>>,
    was_too_full_for_a_checkpoint: AtomicBool,
    rng: Mutex<Rng>,
    /// The delay of the next upload of a merged block.
    next_merge_millis: Mutex<Option<u64>>,
    ignores_conditions: AtomicBool,
    late_put: Mutex<Option<LatePut>>,
    /// The deleted objects that listings show; `None` while listings are exact.
    deleted: Mutex<Option<BTreeMap<Path, ObjectMeta>>>,
    writes: AtomicU64,
}

/// Clones share the bucket.
#[derive(Clone)]
pub(crate) struct Bucket(Arc<Inner>);

impl Bucket {
    pub(crate) fn new(world: Arc<World>, seed: u64) -> Self {
        Self(Arc::new(Inner {
            world,
            objects: InMemory::new(),
            rates: Mutex::default(),
            upload_fault: Mutex::default(),
            was_too_full_for_a_checkpoint: AtomicBool::new(false),
            rng: Mutex::new(Rng::of(seed, "bucket")),
            next_merge_millis: Mutex::default(),
            ignores_conditions: AtomicBool::new(false),
            late_put: Mutex::default(),
            deleted: Mutex::default(),
            writes: AtomicU64::new(0),
        }))
    }

    pub(crate) fn ignore_conditions(&self) {
        self.0.ignores_conditions.store(true, Ordering::Relaxed);
    }

    /// From now on, listings keep showing the objects that are deleted, as those of Garage can.
    pub(crate) fn list_deleted_objects(&self) {
        self.0.deleted.lock().get_or_insert_default();
    }

    /// The number of uploads and deletions that have taken effect.
    pub(crate) fn writes(&self) -> u64 {
        self.0.writes.load(Ordering::Relaxed)
    }

    fn remember_deletion(&self, path: &Path) {
        if let Some(deleted) = &mut *self.0.deleted.lock()
            && let Some(Ok(meta)) = self.0.objects.head(path).now_or_never()
        {
            deleted.insert(path.clone(), meta);
        }
    }

    /// The listing that a client gets.
    fn list_below(&self, prefix: &Path) -> BoxStream<'static, Result<ObjectMeta>> {
        let Some(mut listed) = self.0.deleted.lock().clone() else {
            return self.0.objects.list(Some(prefix));
        };
        listed.extend(self.listing().into_iter().map(|meta| (meta.location.clone(), meta)));
        listed.retain(|path, _| path.prefix_matches(prefix));
        futures::stream::iter(listed.into_values().map(Ok)).boxed()
    }

    /// See [`LatePut`].
    pub(crate) fn hold_put(&self, matches: fn(&str) -> bool, skipped: u64) {
        *self.0.late_put.lock() = Some(LatePut::Awaited { matches, skipped });
    }

    pub(crate) fn holds_a_put(&self) -> bool {
        matches!(*self.0.late_put.lock(), Some(LatePut::Held(..)))
    }

    /// Gives the held write its effect, or stops waiting for one.
    pub(crate) fn land_held_put(&self) -> Result<()> {
        if let Some(LatePut::Held(path, payload, options)) = self.0.late_put.lock().take() {
            self.0.world.note("bucket", &format!("put {path} arrives late"));
            let put = self.0.objects.put_opts(&path, payload, *options);
            put.now_or_never().transpose()?;
        }
        Ok(())
    }

    /// Whether this write is the one to hold.
    fn holds(&self, path: &Path, payload: &PutPayload, options: &PutOptions) -> bool {
        let mut late_put = self.0.late_put.lock();
        match &mut *late_put {
            Some(LatePut::Awaited { matches, skipped }) if matches(path.as_ref()) => match skipped.checked_sub(1) {
                Some(left) => *skipped = left,
                None => {
                    *late_put = Some(LatePut::Held(path.clone(), payload.clone(), Box::new(options.clone())));
                    return true;
                }
            },
            _ => {}
        }
        false
    }

    pub(crate) fn set_fault_rates(&self, rates: FaultRates) {
        *self.0.rates.lock() = rates;
    }

    pub(crate) fn set_upload_fault(&self, fault: Option<UploadFault>) {
        *self.0.upload_fault.lock() = fault;
    }

    pub(crate) fn was_too_full_for_a_checkpoint(&self) -> bool {
        self.0.was_too_full_for_a_checkpoint.load(Ordering::Relaxed)
    }

    /// The true listing, without faults, for the checker.
    pub(crate) fn listing(&self) -> Vec<ObjectMeta> {
        let listed = self.0.objects.list(None).collect::<Vec<_>>().now_or_never();
        listed.into_iter().flatten().flatten().collect()
    }

    pub(crate) fn used_bytes(&self) -> u64 {
        self.listing().iter().map(|object| object.size).sum()
    }

    /// Fails an upload by the lasting fault, before it has any effect. Returns whether it times out afterwards.
    fn admit_upload(&self, path: &Path, upload_bytes: u64) -> Result<bool> {
        let is_of_job = ["blocks/", "traces/"]
            .iter()
            .any(|folder| path.as_ref().starts_with(folder));
        match &mut *self.0.upload_fault.lock() {
            Some(UploadFault::Denied) => Err(refused("AccessDenied")),
            Some(UploadFault::JobsTimeOut) if is_of_job => match self.0.rng.lock().per_mille(500) {
                true => Ok(true),
                false => Err(failed("timed out")),
            },
            Some(UploadFault::Quota { bytes, is_reached }) => {
                *is_reached |= self.used_bytes() + upload_bytes > *bytes;
                let is_of_checkpoint = [ROOTS, MANIFESTS]
                    .iter()
                    .any(|folder| path.as_ref().starts_with(folder));
                if *is_reached && is_of_checkpoint {
                    self.0.was_too_full_for_a_checkpoint.store(true, Ordering::Relaxed);
                }
                match is_reached {
                    true => Err(refused("QuotaExceeded")),
                    false => Ok(false),
                }
            }
            _ => Ok(false),
        }
    }

    /// Delays the next upload of a merged block, and no other request.
    pub(crate) fn delay_next_merge(&self, millis: u64) {
        *self.0.next_merge_millis.lock() = Some(millis);
    }

    /// Whether that upload has not begun yet.
    pub(crate) fn delays_next_merge(&self) -> bool {
        self.0.next_merge_millis.lock().is_some()
    }

    /// The true contents, without faults, for the checker.
    pub(crate) fn objects(&self) -> &InMemory {
        &self.0.objects
    }

    /// Delays a request and may fail it before it has any effect.
    async fn send_request(&self, what: &str, path: &Path) -> Result<()> {
        let delay = {
            let rates = *self.0.rates.lock();
            let mut rng = self.0.rng.lock();
            rng.between(rates.delay_millis.0, rates.delay_millis.1)
        };
        self.pause(delay).await;
        self.admit(what, path)
    }

    fn admit(&self, what: &str, path: &Path) -> Result<()> {
        let is_refused = {
            let rates = *self.0.rates.lock();
            rates.is_unavailable || self.0.rng.lock().per_mille(rates.refused_per_mille)
        };
        self.0.world.note(
            "bucket",
            &format!("{what} {path}{}", if is_refused { " refused" } else { "" }),
        );
        if is_refused {
            Err(failed("503 SlowDown"))
        } else {
            Ok(())
        }
    }

    /// Delays the reply to a write and may lose it.
    async fn send_reply(&self) -> Result<()> {
        let (delay, is_lost) = {
            let rates = *self.0.rates.lock();
            let mut rng = self.0.rng.lock();
            let mut delay = rng.between(rates.delay_millis.0, rates.delay_millis.1);
            if rates.late_millis.1 > 0 {
                delay += rng.between(rates.late_millis.0, rates.late_millis.1);
            }
            (delay, rng.per_mille(rates.lost_replies_per_mille))
        };
        self.pause(delay).await;
        if is_lost {
            Err(failed("connection reset"))
        } else {
            Ok(())
        }
    }

    async fn pause(&self, millis: u64) {
        if RUNTIME_THREAD.get() == Some(&std::thread::current().id()) {
            tokio::time::sleep(Duration::from_millis(millis)).await;
        }
    }
}

fn failed(why: &'static str) -> Error {
    Error::Generic {
        store: "bucket",
        source: why.into(),
    }
}

/// A refusal in the real client's wording.
fn refused(code: &str) -> Error {
    let response = anyhow::anyhow!("Server returned non-2xx status code: 403 Forbidden: <Code>{code}</Code>");
    Error::Generic {
        store: "bucket",
        source: response.context("Error performing PUT").into(),
    }
}

impl fmt::Debug for Bucket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Bucket")
    }
}

impl fmt::Display for Bucket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Bucket")
    }
}

#[async_trait]
impl ObjectStore for Bucket {
    async fn put_opts(&self, location: &Path, payload: PutPayload, mut options: PutOptions) -> Result<PutResult> {
        if self.0.ignores_conditions.load(Ordering::Relaxed) {
            options.mode = PutMode::Overwrite;
        }
        if self.holds(location, &payload, &options) {
            return Err(failed("timed out"));
        }
        let is_merged = location.parts().any(|part| part.as_ref() == "blocks");
        let delay = self.0.next_merge_millis.lock().take_if(|_| is_merged);
        if let Some(millis) = delay {
            self.pause(millis).await;
        }
        self.send_request("put", location).await?;
        let times_out = self.admit_upload(location, payload.content_length() as u64)?;
        let put = self.0.objects.put_opts(location, payload, options).await;
        self.0.writes.fetch_add(1, Ordering::Relaxed);
        self.send_reply().await?;
        if times_out { Err(failed("timed out")) } else { put }
    }

    async fn put_multipart_opts(
        &self,
        location: &Path,
        options: PutMultipartOptions,
    ) -> Result<Box<dyn MultipartUpload>> {
        // Blocks of a simulation are smaller than a part.
        self.send_request("multipart put", location).await?;
        self.0.objects.put_multipart_opts(location, options).await
    }

    /// Never delayed: a thread that reads a range that the runtime thread is already reading waits for that read, and
    /// while it waits no time passes.
    async fn get_opts(&self, location: &Path, options: GetOptions) -> Result<GetResult> {
        self.admit("get", location)?;
        self.0.objects.get_opts(location, options).await
    }

    fn delete_stream(&self, locations: BoxStream<'static, Result<Path>>) -> BoxStream<'static, Result<Path>> {
        let this = self.clone();
        locations
            .then(move |location| {
                let this = this.clone();
                async move {
                    let location = location?;
                    this.send_request("delete", &location).await?;
                    this.remember_deletion(&location);
                    this.0.writes.fetch_add(1, Ordering::Relaxed);
                    let one = futures::stream::iter([Ok(location.clone())]).boxed();
                    for deleted in this.0.objects.delete_stream(one).collect::<Vec<_>>().await {
                        deleted?;
                    }
                    if let Some(UploadFault::Quota { is_reached, .. }) = &mut *this.0.upload_fault.lock() {
                        *is_reached = false;
                    }
                    this.send_reply().await?;
                    Ok(location)
                }
            })
            .boxed()
    }

    fn list(&self, prefix: Option<&Path>) -> BoxStream<'static, Result<ObjectMeta>> {
        let this = self.clone();
        let prefix = prefix.cloned();
        let listed = async move {
            let root = prefix.clone().unwrap_or_default();
            match this.send_request("list", &root).await {
                Ok(()) => this.list_below(&root),
                Err(error) => futures::stream::iter([Err(error)]).boxed(),
            }
        };
        futures::stream::once(listed).flatten().boxed()
    }

    async fn list_with_delimiter(&self, prefix: Option<&Path>) -> Result<ListResult> {
        self.send_request("list", &prefix.cloned().unwrap_or_default()).await?;
        self.0.objects.list_with_delimiter(prefix).await
    }

    async fn copy_opts(&self, from: &Path, to: &Path, options: CopyOptions) -> Result<()> {
        self.send_request("copy", to).await?;
        self.0.objects.copy_opts(from, to, options).await
    }
}
