//! Tests of queries over blocks whose files lie on this machine, so that single pages are read from them.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use block::{LocalFile, RangeReader, StoreReader};
use bytes::Bytes;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use model::ManualClock;
use object_store::{ObjectStore, ObjectStoreExt as _};
use proptest::prelude::*;
use shard::store::circuit_breaker::CircuitBreakerReader;

use crate::against_naive::{any_case, check_stored, ingest, run_cases};
use crate::fixture::{Fixture, NOW, span};

/// The fault that is injected into every third read of a file.
#[derive(Debug, Clone, Copy, PartialEq)]
enum Fault {
    None,
    NotInMemory,
    FlippedBits,
}

#[derive(Debug)]
struct Folder {
    store: Arc<dyn ObjectStore>,
    fault: Fault,
    fetches: AtomicUsize,
    file_reads: Arc<AtomicUsize>,
}

#[derive(Debug)]
struct File(Bytes, Fault, Arc<AtomicUsize>);

impl Folder {
    /// Empties the caches, and reads the blocks as files from now on.
    fn of(fixture: &mut Fixture, fault: Fault) -> Arc<Self> {
        let folder = Arc::new(Self {
            store: Arc::clone(fixture.flusher.store.inner()),
            fault,
            fetches: AtomicUsize::new(0),
            file_reads: Arc::default(),
        });
        let clock = Arc::new(ManualClock::at(NOW));
        fixture.read_through(Arc::new(CircuitBreakerReader::new(Arc::clone(&folder) as _, clock)));
        folder
    }
}

impl RangeReader for Folder {
    fn read<'a>(&'a self, object: &'a Arc<str>, ranges: &'a [Range<u64>]) -> BoxFuture<'a, block::Result<Vec<Bytes>>> {
        self.fetches.fetch_add(1, Ordering::Relaxed);
        Box::pin(async move { StoreReader::new(Arc::clone(&self.store)).read(object, ranges).await })
    }

    fn open_local(&self, object: &str) -> Option<Arc<dyn LocalFile>> {
        let read = async { self.store.get(&object.into()).await?.bytes().await };
        let bytes = read.now_or_never()?.ok()?;
        Some(Arc::new(File(bytes, self.fault, Arc::clone(&self.file_reads))))
    }
}

impl LocalFile for File {
    fn read_now(&self, offset: u64, bytes: &mut [u8]) -> bool {
        let is_faulty = self.2.fetch_add(1, Ordering::Relaxed) % 3 == 2;
        bytes.copy_from_slice(&self.0[offset as usize..][..bytes.len()]);
        if is_faulty && self.1 == Fault::FlippedBits {
            bytes.iter_mut().for_each(|byte| *byte ^= 4);
        }
        !is_faulty || self.1 != Fault::NotInMemory
    }
}

#[test]
fn queries_match_the_naive_evaluator_whatever_happens_to_reads_of_files() {
    let fault = prop_oneof![Just(Fault::None), Just(Fault::NotInMemory), Just(Fault::FlippedBits)];
    run_cases((any_case(), fault), async |(case, fault)| {
        let mut fixture = ingest(&case).await;
        Folder::of(&mut fixture, fault);
        check_stored(&fixture, &case).await
    });
}

#[tokio::test]
async fn an_open_block_is_read_without_a_fetch_unless_its_file_fails() {
    let mut fixture = Fixture::new();
    fixture.send(&Vec::from_iter((1..9).map(|trace| span(trace, 0, 0, 0, 1))));
    fixture.flush().await;
    for fault in [Fault::None, Fault::NotInMemory, Fault::FlippedBits] {
        let folder = Folder::of(&mut fixture, fault);
        assert_eq!(fixture.trace(1).await.len(), 1);
        let opening = folder.fetches.load(Ordering::Relaxed);

        assert_eq!(fixture.find(r#"{ name = "op-1" }"#).await.len(), 8);
        assert_eq!(fixture.trace(3).await.len(), 1);
        let has_fetched = folder.fetches.load(Ordering::Relaxed) > opening;
        assert_eq!(has_fetched, fault != Fault::None, "{fault:?}");
    }
}
