//! Consistency check of the object store against its catalog checkpoint. Works with or without running nodes.
//!
//! The store is compared with the newest root ([`crate::cataloging::catalog_checkpoint`]), so later flushes, merges and deletions
//! are not checked. Nothing is written.

pub mod absence;
mod absent_words;

use std::collections::{BTreeMap, BTreeSet};
use std::hash::Hasher as _;
use std::sync::Arc;

use block::{Block, Columns, RangeReader, StoreReader};
use catalog::{BlockRecord, CatalogView, GroupKey, LogRange, ObjectRecord};
use futures::TryStreamExt as _;
use object_store::ObjectStoreExt as _;
use twox_hash::XxHash3_64;

use crate::cataloging::catalog_checkpoint;
use crate::error::{Error, Result};
use crate::read::blocks::location_of;
use crate::store::{Store, object_of};

/// How thoroughly objects are checked.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Depth {
    /// Checks that every object of the catalog exists with its recorded length.
    Names,
    /// Reads every object of the catalog and verifies its checksum, its index and each page.
    Bytes,
}

/// The result of a check.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Findings {
    /// Revision and time (nanoseconds since the Unix epoch, the ring's clock) of the newest root. `None`: the store has
    /// no checkpoint to compare with.
    pub root: Option<(u64, u64)>,
    /// Blocks that the catalog names.
    pub blocks: usize,
    /// Objects that hold those blocks.
    pub objects: usize,
    pub bytes: u64,
    pub spans: u64,
    /// Objects with keys in our format that the root does not reference: newer objects, pending deletions, orphans.
    pub unnamed: u64,
    /// Objects under the data prefixes whose keys are not in our format.
    pub foreign: u64,
    /// Each damaged or missing object's key, and the problem.
    pub problems: Vec<(String, String)>,
}

/// Compares the store with its newest root, which must belong to `cluster`.
///
/// Errors: those of the object store. An unusable root or manifest is a finding, not an error.
#[boxed::future]
pub async fn fsck(store: &Store, cluster: u128, depth: Depth) -> Result<Findings> {
    let mut findings = Findings::default();
    let newest = match catalog_checkpoint::read_newest(store, cluster).await {
        Ok(Some(newest)) => newest,
        Ok(None) => return Ok(findings),
        Err(Error::Checkpoint { path, why }) => {
            findings.problems.push((path, why));
            return Ok(findings);
        }
        Err(error) => {
            let Some(path) = error.missing_object() else {
                return Err(error);
            };
            let why = "is listed in the newest root but missing";
            findings.problems.push((path.to_owned(), why.to_owned()));
            return Ok(findings);
        }
    };
    let view = newest.catalog.view();
    findings.root = Some((newest.root.recent.view().revision(), newest.root.taken_unix_nanos));
    let mut lengths = BTreeMap::new();
    let mut listed = store.list_data(|key| object_of(key).is_some());
    while let Some((key, meta)) = listed.try_next().await? {
        match object_of(&key) {
            Some(object) if view.object(object).is_some() => {
                lengths.insert(key, meta.size);
            }
            Some(_) => findings.unnamed += 1,
            None => findings.foreign += 1,
        }
    }
    let mut blocks: BTreeMap<_, Vec<&Arc<BlockRecord>>> = BTreeMap::new();
    for record in view.blocks() {
        blocks.entry(record.object).or_default().push(record);
        findings.blocks += 1;
        findings.spans += record.spans;
    }
    let reader: Arc<dyn RangeReader> = Arc::new(StoreReader::new(Arc::clone(store.inner())));
    for object in view.objects() {
        findings.objects += 1;
        findings.bytes += object.bytes;
        let key = object.path.to_string();
        let problems = match lengths.get(&key) {
            None => vec!["is listed in the catalog but missing".to_owned()],
            Some(found) if *found != object.bytes => vec![format!("has {found} bytes, expected {}", object.bytes)],
            // An error of the store ends the check, because further reads would fail in the same way.
            Some(_) if depth == Depth::Bytes => verify_object(store, &reader, object, &blocks[&object.id]).await?,
            Some(_) => continue,
        };
        let problems = problems.into_iter().map(|why| (key.clone(), why));
        findings.problems.extend(problems);
    }
    findings.problems.extend(overlaps(view));
    Ok(findings)
}

/// Reads an entire object and returns its problems.
async fn verify_object(
    store: &Store,
    reader: &Arc<dyn RangeReader>,
    object: &ObjectRecord,
    blocks: &[&Arc<BlockRecord>],
) -> Result<Vec<String>> {
    let mut problems = Vec::new();
    let path: Arc<str> = store.path(&object.path).to_string().into();
    let failed = Error::store("read", &path);
    let mut hash = XxHash3_64::new();
    let read = store.inner().get(&store.path(&object.path)).await.map_err(failed)?;
    let mut parts = read.into_stream();
    while let Some(part) = parts.try_next().await.map_err(failed)? {
        hash.write(&part);
    }
    if hash.finish() != object.checksum {
        problems.push("its checksum differs from the one in the catalog".to_owned());
    }
    for record in blocks {
        if let Err(error) = read_block(reader, &path, record).await {
            match error.kind() {
                block::Kind::Unavailable => return Err(error.into()),
                _ => problems.push(Error::from(error).with_causes()),
            }
        }
    }
    Ok(problems)
}

/// Verifies the index, the filters and every page of a block.
pub(crate) async fn read_block(
    reader: &Arc<dyn RangeReader>,
    path: &Arc<str>,
    record: &BlockRecord,
) -> block::Result<()> {
    let location = location_of(record);
    let block = Block::open(Arc::clone(reader), path, &location, &record.tenant).await?;
    block.filters(&location).await?;
    for group in 0..block.index().fences().len() {
        block.row_group(group, Columns::All).await?.verify()?;
    }
    Ok(())
}

/// Finds flushed objects whose log ranges overlap or extend beyond the watermark.
fn overlaps(view: &CatalogView) -> Vec<(String, String)> {
    let mut ranges: BTreeMap<GroupKey, BTreeSet<(u64, u64, Arc<str>)>> = BTreeMap::new();
    for record in view.blocks() {
        let Some(LogRange { group, from, to }) = record.source else {
            continue;
        };
        let path = view.object(record.object).map(|object| Arc::clone(&object.path));
        let ranges = ranges.entry(group).or_default();
        ranges.insert((from.0, to.0, path.unwrap_or_default()));
    }
    let mut problems = Vec::new();
    for (group, ranges) in ranges {
        let watermark = view.watermark(group).map_or(u64::MAX, |watermark| watermark.0);
        let mut covered = 0;
        for (from, to, path) in ranges {
            if from < covered {
                let why =
                    format!("holds entries of generation {group} from {from} on, which others hold up to {covered}");
                problems.push((path.to_string(), why));
            } else if to > watermark {
                let why = format!("holds entries of generation {group} up to {to}, which is covered up to {watermark}");
                problems.push((path.to_string(), why));
            }
            covered = covered.max(to);
        }
    }
    problems
}

#[cfg(test)]
mod tests {
    //! Tests the findings for a damaged store.

    use bytes::Bytes;

    use super::*;
    use crate::cataloging::catalog_client::CatalogClient as _;
    use crate::fixture::{Fixture, GROUP, START, tenant};
    use catalog::{Catalog, Command};

    /// Flushes one trace, and returns its object's key.
    async fn flush(fixture: &Fixture, trace: u8) -> Arc<str> {
        let a = tenant("a");
        let (object, records) = fixture.upload(&[(&a, &[(trace, 1, START), (trace, 2, START)])]).await;

        let path = Arc::clone(&object.path);
        fixture.commit((object, records)).await.unwrap();
        path
    }

    async fn found(fixture: &Fixture, depth: Depth) -> Findings {
        fsck(&fixture.store, 7, depth).await.unwrap()
    }

    #[tokio::test]
    async fn an_intact_store_has_no_problems() {
        let fixture = Fixture::new();
        assert_eq!(found(&fixture, Depth::Bytes).await, Findings::default());
        flush(&fixture, 1).await;
        flush(&fixture, 2).await;
        fixture.checkpointer().run().await.unwrap();
        flush(&fixture, 3).await;
        fixture
            .store
            .upload("l0/notes.txt", Bytes::from_static(b"x"))
            .await
            .unwrap();
        let findings = found(&fixture, Depth::Bytes).await;
        assert_eq!((findings.blocks, findings.objects, findings.spans), (2, 2, 4));
        assert_eq!((findings.unnamed, findings.foreign), (1, 1));
        assert_eq!(findings.problems, []);
        assert_eq!(
            findings.root.unwrap().0,
            fixture.view().revision() - 2,
            "the root predates the last flush"
        );
    }

    #[tokio::test]
    async fn missing_truncated_and_changed_objects_are_found() {
        let fixture = Fixture::new();
        let [deleted, short, changed] = [
            flush(&fixture, 1).await,
            flush(&fixture, 2).await,
            flush(&fixture, 3).await,
        ];
        fixture.checkpointer().run().await.unwrap();
        fixture.store.delete(&deleted).await.unwrap();
        let contents = fixture.store.get(&short).await.unwrap();
        fixture.store.upload(&short, contents.slice(1..)).await.unwrap();
        let mut contents = fixture.store.get(&changed).await.unwrap().to_vec();
        let view = fixture.view();
        let mut records = view.blocks();
        let index = records
            .find(|record| view.object(record.object).unwrap().path == changed)
            .unwrap()
            .index;
        contents[index.offset as usize + 90] ^= 4;
        fixture.store.upload(&changed, contents.into()).await.unwrap();
        let keys = |findings: Findings| -> Vec<String> { findings.problems.into_iter().map(|(key, _)| key).collect() };
        assert_eq!(keys(found(&fixture, Depth::Names).await), [&*deleted, &*short]);
        let findings = found(&fixture, Depth::Bytes).await;
        let reasons: Vec<&str> = findings.problems[2..].iter().map(|(_, why)| why.as_str()).collect();
        assert!(
            reasons[0].contains("checksum") && reasons[1].contains("block"),
            "{reasons:?}"
        );
        assert_eq!(keys(findings), [&*deleted, &*short, &*changed, &*changed]);
    }

    #[tokio::test]
    async fn overlapping_log_ranges_are_found() {
        let fixture = Fixture::new();
        flush(&fixture, 1).await;
        flush(&fixture, 2).await;
        let view = fixture.view();
        let objects: Vec<_> = view.objects().cloned().collect();
        let records = view.blocks();
        let part = |record: &BlockRecord, from: u64, to: u64| {
            let source = Some(LogRange {
                group: GROUP,
                from: model::LogIndex(from),
                to: model::LogIndex(to),
            });
            let record = BlockRecord {
                source,
                ..record.clone()
            };
            let object = objects.iter().find(|object| object.id == record.object).unwrap();
            CatalogView::of_object((**object).clone(), vec![record])
        };
        let mut catalog = Catalog::of(view.with_only([]));
        for (record, (from, to)) in records.zip([(0, 2), (1, 2)]) {
            catalog.absorb(&part(record, from, to)).unwrap();
        }
        let corrupted = Fixture::with(&fixture, catalog);
        let unchanged = Command::Withdraw { objects: Vec::new() };
        corrupted.catalog.change(unchanged).await.unwrap();
        corrupted.checkpointer().run().await.unwrap();
        let findings = found(&fixture, Depth::Names).await;
        assert_eq!(findings.problems.len(), 1, "{findings:?}");
        assert!(findings.problems[0].1.contains("others hold up to 2"), "{findings:?}");
    }
}
