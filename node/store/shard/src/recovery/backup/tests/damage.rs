//! A seeded test that damages or deletes objects of every kind, in the bucket and in the backup.
//!
//! The cluster then repairs and backs up as its leader would, loses its bucket, and is restored. Every flushed span is back, or
//! lies in an object that the restore names, or the restore fails.

use std::collections::BTreeSet;

use catalog::ObjectId;
use proptest::prelude::*;
use proptest::sample::Index as Pick;

use super::*;

/// The kinds of objects, by a part of their keys.
const IN_BUCKET: [&str; 6] = ["l0/", "blocks/", "roots/", "manifests/", "backups/", "policies"];
const IN_BACKUP: [&str; 6] = [
    "l0/",
    "blocks/",
    "backup-index/",
    "catalog/root",
    "snapshot.json",
    "policies",
];

#[derive(Debug, Clone, Copy)]
enum Harm {
    Delete,
    Flip { bit: usize },
    Truncate,
}

#[derive(Debug, Clone, Copy)]
struct Strike {
    is_in_backup: bool,
    kind: &'static str,
    object: Pick,
    harm: Harm,
}

fn strike() -> impl Strategy<Value = Strike> {
    let harm = prop_oneof![
        Just(Harm::Delete),
        Just(Harm::Truncate),
        (0..1_usize << 20).prop_map(|bit| Harm::Flip { bit })
    ];
    (any::<bool>(), 0..IN_BUCKET.len(), any::<Pick>(), harm).prop_map(|(is_in_backup, kind, object, harm)| Strike {
        is_in_backup,
        kind: if is_in_backup { IN_BACKUP[kind] } else { IN_BUCKET[kind] },
        object,
        harm,
    })
}

impl Site {
    /// A cluster with a merged block in a manifest, flushes, policies and two snapshots.
    async fn with_every_kind() -> Self {
        let site = Self::new().await;
        site.source.store.upload(POLICIES_KEY, "{}".into()).await.unwrap();
        site.merge().await;
        site.snapshot().await;
        site.source.advance(3 * DAY);
        site.flush(3).await;
        site.flush(4).await;
        site.source.checkpointer().run().await.unwrap();
        site.snapshot().await;
        site
    }

    async fn suffer(&self, strike: Strike) {
        let store = if strike.is_in_backup {
            &self.backup.store
        } else {
            &self.source.store
        };
        let mut keys = transfer::sizes(store).await.unwrap();
        keys.retain(|key, bytes| key.contains(strike.kind) && *bytes > 0);
        let keys = Vec::from_iter(keys.into_keys());
        if keys.is_empty() {
            return;
        }
        let key = strike.object.get(&keys);
        match strike.harm {
            Harm::Delete => store.delete(key).await.unwrap(),
            Harm::Flip { bit } => flip(store, key, bit).await,
            Harm::Truncate => {
                let bytes = store.get(key).await.unwrap();
                store.upload(key, bytes.slice(..bytes.len() / 2)).await.unwrap();
            }
        }
    }

    /// The live objects of which `store` has no intact copy.
    async fn broken_in(&self, store: &Store) -> BTreeSet<Arc<str>> {
        let mut broken = BTreeSet::new();
        for object in Vec::from_iter(self.source.view().objects().cloned()) {
            let copy = store.get_optional(&object.path).await.unwrap();
            if copy.is_none_or(|copy| twox_hash::XxHash3_64::oneshot(&copy) != object.checksum) {
                broken.insert(Arc::clone(&object.path));
            }
        }
        broken
    }

    /// Two intervals of the leader's backups and repairs. Returns the last run.
    async fn heal(&self) -> CompletedBackup {
        let leader = Repairing::new(&self.source, Catalog::of((*self.source.view()).clone()), &self.backup);
        let checkpointer = self.source.checkpointer();
        let mut last = None;
        for _ in 0..2 {
            self.source.advance(HOUR);
            if Mark::Checkpoint.is_set(&self.source.store).await.unwrap() {
                checkpointer.repair(ObjectId(self.source.names.next())).await.unwrap();
            }
            // A damaged root of the same revision fails this, and then the run.
            let _ = checkpointer.run().await;
            last = Some(self.run(self.usual()).await);
            leader.repairs.request_listing();
            leader.settle().await;
        }
        last.unwrap().unwrap()
    }
}

async fn check(before_healing: &[Strike], before_restore: &[Strike]) {
    let site = Site::with_every_kind().await;
    let flushed = site.traces().await;
    for strike in before_healing {
        site.suffer(*strike).await;
    }
    let data = site.backup.data();
    let beyond_repair = &site.broken_in(&site.source.store).await & &site.broken_in(&data).await;
    let completed = site.heal().await;
    assert_eq!(site.broken_in(&site.source.store).await, beyond_repair);
    assert_eq!(site.broken_in(&data).await, beyond_repair);
    let reported = BTreeSet::from_iter(completed.defects.iter().map(|defect| Arc::clone(&defect.key)));
    assert_eq!(reported, beyond_repair);

    for strike in before_restore {
        site.suffer(Strike {
            is_in_backup: true,
            ..*strike
        })
        .await;
    }
    let is_verified = site.backup.verify(None).await.is_ok_and(|findings| findings.is_empty());
    let restoring = match site.begin_restore(None).await {
        Ok(restoring) => restoring,
        Err(error) => return assert!(!is_verified && !before_restore.is_empty(), "{error}"),
    };
    let progress = restoring.settle().await;
    let named = BTreeSet::from_iter(progress.losses.iter().map(|loss| Arc::clone(&loss.key)));
    assert_eq!(named, site.broken_in(&data).await);
    assert_eq!(progress.restore.unwrap().is_finished, named.is_empty());
    if named.is_empty() {
        assert_eq!(restoring.traces().await, flushed);
    }
    assert!(named.is_empty() || !is_verified);
    let lost: u64 = progress.losses.iter().map(|loss| loss.spans).sum();
    let view = restoring.fixture.view();
    let is_back = |object| !named.contains(&view.object(object).unwrap().path);
    let back: u64 = view
        .blocks()
        .filter(|block| is_back(block.object))
        .map(|block| block.spans)
        .sum();
    assert_eq!(back + lost, flushed.len() as u64);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(200))]

    #[test]
    fn every_flushed_span_comes_back_or_is_reported_as_lost(
        before_healing in prop::collection::vec(strike(), 0..6),
        before_restore in prop::collection::vec(strike(), 0..3),
    ) {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(check(&before_healing, &before_restore));
    }
}
