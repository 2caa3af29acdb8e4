//! Imports saved traces from a file, a folder or a bucket. [`crate::saved`] knows the formats.
//!
//! ```text
//! file ─► a blocking thread: saved::read ─► bounded queue ─► shift ─► import
//! ```
//! Small files share a request, because each request becomes a block. The files of an export go to the tenant that they came
//! from. A span past the retention fails the command.

use std::collections::{BTreeMap, HashSet};
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use anyhow::{Context as _, Result, ensure};
use bytes::{Buf as _, Bytes};
use futures::TryStreamExt as _;
use model::TraceId;
use object_store::path::Path as ObjectPath;
use object_store::{ObjectMeta, ObjectStore, ObjectStoreExt as _};
use tokio::runtime::Handle;
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use wire::ingest::Rejection;

use crate::export::{PROGRESS_FILE, tenant_of};
use crate::import::{Import, SEEN_MAX, TenantImport, ensure_complete, spans};
use crate::saved::{self, Item, is_auxiliary};
use crate::shift::Shift;
use crate::window::timestamp;

/// Objects are read in ranges, so that no request outlasts the store's timeout while the node throttles the import.
const RANGE_BYTES: u64 = 8 << 20;
/// Small messages are joined up to this size before they are queued.
const QUEUED_BYTES: usize = 256 << 10;
const QUEUE_LENGTH: usize = 4;

#[derive(Debug)]
pub enum Location {
    /// A file, a pipe or a folder.
    Local(PathBuf),
    /// An object, or a prefix.
    Bucket(Arc<dyn ObjectStore>, ObjectPath),
}

#[derive(Debug)]
pub struct Source {
    pub location: Location,
    /// The time at which the newest span is to end, in unix nanoseconds.
    pub shift_to: Option<u64>,
    pub progress: Arc<Progress>,
}

/// For a progress bar. Bytes are those of the files, compressed if they are.
#[derive(Debug, Default)]
pub struct Progress {
    /// 0 for a pipe.
    pub bytes: AtomicU64,
    pub bytes_read: AtomicU64,
    pub spans: AtomicU64,
}

#[derive(Clone)]
struct File {
    name: String,
    /// `None` for a pipe.
    bytes: Option<u64>,
    /// Changes with the contents.
    version: String,
    place: Place,
}

#[derive(Clone)]
enum Place {
    Local(PathBuf),
    Object(Arc<dyn ObjectStore>, ObjectPath),
}

impl Source {
    /// Imports all files and reports on `out`. Fails at the end if any data was not imported.
    #[boxed::future]
    pub async fn import(&self, import: &mut Import, out: &mut (dyn Write + Send)) -> Result<()> {
        let tenants = by_tenant(self.files().await?).await?;
        let files: Vec<&File> = tenants.values().flatten().collect();
        ensure!(!files.is_empty(), "--from has no files with traces");
        let bytes: u64 = files.iter().filter_map(|file| file.bytes).sum();
        let passes = 1 + u64::from(self.shift_to.is_some());
        self.progress.bytes.store(passes * bytes, Relaxed);
        let mut shift = Shift::default();
        if let Some(now) = self.shift_to {
            for file in files {
                ensure!(
                    file.bytes.is_some(),
                    "--shift-to-now reads twice, which a pipe does not allow: save it to a file"
                );
                let (mut items, reading) = file.read(&self.progress);
                while let Some(item) = items.recv().await {
                    if let Item::Spans(message) = item {
                        shift.observe(&message);
                    }
                }
                reading.await?;
            }
            if shift.newest > 0 {
                writeln!(out, "moving {:.0} to {:.0}", timestamp(shift.newest), timestamp(now))?;
            }
        }
        let (mut problems, batch_bytes) = (0, import.batch_bytes);
        let is_overridden = import.destination.as_ref().is_some_and(|node| node.tenant.is_some());
        for (tenant, files) in &tenants {
            let mut sink = TenantImport::begin(import, tenant.as_deref(), out).await?;
            ensure!(
                tenants.len() == 1 || is_overridden || tenant.as_ref().is_none_or(|name| *name == sink.totals.tenant),
                "the exports of several tenants would be stored for tenant {}: enable multitenancy, or import one folder at a time",
                sink.totals.tenant
            );
            self.import_files(files, &shift, batch_bytes, &mut sink).await?;
            if let Some(count) = sink.totals.rejected.get(Rejection::TooOld.label()).copied() {
                sink.report(&format!(
                    "{count} spans ended before {:.0}, past the retention: raise it, or add --shift-to-now",
                    timestamp(sink.totals.oldest_unix_nanos)
                ))?;
            }
            problems += sink.finish().await?;
        }
        ensure_complete(problems)
    }

    async fn import_files(
        &self,
        files: &[File],
        shift: &Shift,
        batch_bytes: usize,
        sink: &mut TenantImport<'_>,
    ) -> Result<()> {
        let (mut seen, mut parts, mut unfinished_bytes) = (HashSet::<TraceId>::new(), Vec::new(), 0);
        for file in files {
            let part = format!("{:?} {:?} {}", file.name, file.bytes, file.version);
            if file.bytes.is_some() && sink.is_finished(&part) {
                self.progress.bytes_read.fetch_add(file.bytes.unwrap_or(0), Relaxed);
                writeln!(sink.out, "{}: finished by an earlier run", file.name)?;
                continue;
            }
            let (mut items, reading) = file.read(&self.progress);
            let (mut count, mut first) = (0, None);
            while let Some(item) = items.recv().await {
                let mut message = match item {
                    Item::Spans(message) => message,
                    Item::Problem(problem) => {
                        sink.report(&format!("{}: {problem}", file.name))?;
                        continue;
                    }
                };
                if let Some(now) = self.shift_to {
                    let shifted = shift.apply(&mut message, now, sink.totals.oldest_unix_nanos);
                    shifted.with_context(|| format!("{}: invalid OTLP", file.name))?;
                }
                if seen.len() >= SEEN_MAX {
                    seen.clear();
                }
                let before = count;
                for id in spans(&message).map(|span| TraceId(span.trace_id.try_into().unwrap_or_default())) {
                    count += 1;
                    first.get_or_insert(id);
                    sink.traces += u64::from(seen.insert(id));
                }
                self.progress.spans.fetch_add(count - before, Relaxed);
                unfinished_bytes += message.len();
                sink.push_spans(&message).await?;
            }
            reading.await?;
            if let Some(first) = first {
                writeln!(sink.out, "{}: {count} spans, the first of trace {first}", file.name)?;
            }
            parts.push(part);
            if unfinished_bytes >= 4 * batch_bytes {
                sink.finish_parts(&std::mem::take(&mut parts)).await?;
                unfinished_bytes = 0;
            }
        }
        sink.finish_parts(&parts).await
    }

    /// The files to import and the progress files of exports, by name.
    async fn files(&self) -> Result<Vec<File>> {
        let mut files = Vec::new();
        match &self.location {
            Location::Local(path) => add_local(path, &mut files)?,
            Location::Bucket(store, path) => {
                let mut objects: Vec<ObjectMeta> = store.list(Some(path)).try_collect().await?;
                objects.retain(|object| {
                    let relative = object.location.as_ref().strip_prefix(path.as_ref());
                    // Some tools write an empty object for each folder.
                    object.size > 0 && is_wanted(relative.unwrap_or_default())
                });
                if objects.is_empty() && !path.as_ref().is_empty() {
                    objects.push(
                        store
                            .head(path)
                            .await
                            .context("--from is no object, and no prefix with objects")?,
                    );
                }
                files.extend(objects.into_iter().map(|object| File {
                    name: object.location.to_string(),
                    bytes: Some(object.size),
                    version: object.last_modified.to_string(),
                    place: Place::Object(Arc::clone(store), object.location),
                }));
            }
        }
        files.sort_by(|one, other| one.name.cmp(&other.name));
        Ok(files)
    }
}

fn is_wanted(relative: &str) -> bool {
    !is_auxiliary(relative.strip_suffix(PROGRESS_FILE).unwrap_or(relative))
}

fn add_local(path: &Path, files: &mut Vec<File>) -> Result<()> {
    let context = || format!("cannot read {}", path.display());
    let metadata = path.metadata().with_context(context)?;
    if !metadata.is_dir() {
        files.push(File {
            name: path.display().to_string(),
            bytes: metadata.is_file().then_some(metadata.len()),
            version: format!("{:?}", metadata.modified().ok()),
            place: Place::Local(path.to_owned()),
        });
        return Ok(());
    }
    for entry in path.read_dir().with_context(context)? {
        let entry = entry.with_context(context)?;
        if is_wanted(&entry.file_name().to_string_lossy()) {
            add_local(&entry.path(), files)?;
        }
    }
    Ok(())
}

/// Groups files by the tenant that the progress file in their folder names.
async fn by_tenant(files: Vec<File>) -> Result<BTreeMap<Option<String>, Vec<File>>> {
    let folder = |file: &File| Path::new(&file.name).parent().map(Path::to_owned);
    let (exports, files): (Vec<File>, Vec<File>) =
        files.into_iter().partition(|file| file.name.ends_with(PROGRESS_FILE));
    let mut tenants = BTreeMap::new();
    for file in exports {
        let progress = match &file.place {
            Place::Local(path) => tokio::fs::read(path).await?.into(),
            Place::Object(store, path) => store.get(path).await?.bytes().await?,
        };
        tenants.insert(folder(&file), tenant_of(&progress));
    }
    let mut groups = BTreeMap::<_, Vec<File>>::new();
    for file in files {
        let tenant = tenants.get(&folder(&file)).cloned().flatten();
        groups.entry(tenant).or_default().push(file);
    }
    Ok(groups)
}

impl File {
    /// Reads on another thread, which ends when the receiver is dropped.
    fn read(&self, progress: &Arc<Progress>) -> (mpsc::Receiver<Item>, JoinHandle<()>) {
        let (sender, receiver) = mpsc::channel(QUEUE_LENGTH);
        let (file, progress, runtime) = (self.clone(), Arc::clone(progress), Handle::current());
        let reading = tokio::task::spawn_blocking(move || {
            let send = |item| sender.blocking_send(item).is_ok();
            let input = match file.open(runtime) {
                Ok(input) => input,
                Err(error) => {
                    send(Item::Problem(error.to_string()));
                    return;
                }
            };
            let mut joined = Vec::new();
            saved::read(&mut Counting { input, progress }, u64::MAX, &mut |item| match item {
                Item::Spans(message) if joined.len() + message.len() > QUEUED_BYTES => {
                    send(Item::Spans(std::mem::replace(&mut joined, message)))
                }
                Item::Spans(message) => {
                    joined.extend(message);
                    true
                }
                problem => send(problem),
            });
            send(Item::Spans(joined));
        });
        (receiver, reading)
    }

    fn open(self, runtime: Handle) -> io::Result<Box<dyn Read>> {
        Ok(match self.place {
            Place::Local(path) => Box::new(std::fs::File::open(path)?),
            Place::Object(store, path) => Box::new(ObjectReader {
                store,
                path,
                runtime,
                unread: 0..self.bytes.unwrap_or(0),
                buffer: Bytes::new(),
            }),
        })
    }
}

struct Counting {
    input: Box<dyn Read>,
    progress: Arc<Progress>,
}

impl Read for Counting {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let length = self.input.read(buffer)?;
        self.progress.bytes_read.fetch_add(length as u64, Relaxed);
        Ok(length)
    }
}

struct ObjectReader {
    store: Arc<dyn ObjectStore>,
    path: ObjectPath,
    runtime: Handle,
    unread: std::ops::Range<u64>,
    buffer: Bytes,
}

impl Read for ObjectReader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.buffer.is_empty() && !self.unread.is_empty() {
            let range = self.unread.start..self.unread.end.min(self.unread.start + RANGE_BYTES);
            self.buffer = self.runtime.block_on(self.store.get_range(&self.path, range.clone()))?;
            self.unread.start = range.end;
        }
        (&mut self.buffer).reader().read(buffer)
    }
}
