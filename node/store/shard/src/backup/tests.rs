//! Tests that every kept snapshot restores the spans of its time, whatever happens to the source or to a run.

use std::collections::BTreeMap;

use model::TraceId;
use settings::CompactionSettings;

use super::*;
use crate::housekeeping::fixture::faults::{FaultyStore, Refuse};
use crate::housekeeping::fixture::{DAY, Fixture, HOUR, START, tenant};

type Traces = BTreeMap<TraceId, Vec<Vec<u8>>>;

/// A cluster with two flushed traces, and its backup in another bucket.
struct Site {
    source: Fixture,
    bucket: Arc<FaultyStore>,
    backup: Backup,
}

impl Site {
    async fn new() -> Self {
        let bucket = Arc::new(FaultyStore::default());
        let backup = Backup {
            store: Store::new(bucket.clone(), "safe".into()),
            location: "memory://safe".to_owned(),
        };
        let site = Self {
            source: Fixture::new(),
            bucket,
            backup,
        };
        site.flush(1).await;
        site.source.checkpointer().run().await.unwrap();
        site.flush(2).await;
        site
    }

    async fn flush(&self, trace: u8) {
        self.source.flush(&[(&tenant("a*"), &[(trace, 1, START)])]).await;
    }

    /// Merges all blocks, and deletes the replaced objects.
    async fn merge(&self) {
        self.source.advance(2 * HOUR);
        let compactor = self.source.compactor(CompactionSettings::default(), "scratch");
        compactor
            .merge(compactor.next().unwrap(), compactor.merger())
            .await
            .unwrap();
        self.source.checkpointer().run().await.unwrap();
        self.delete_from_source("l0").await;
    }

    async fn delete_from_source(&self, folder: &str) {
        let folder = self.source.store.below(folder);
        for key in transfer::sizes(&folder).await.unwrap().keys() {
            folder.delete(key).await.unwrap();
        }
    }

    fn usual(&self) -> Run<'_> {
        Run {
            source: &self.source.store,
            cluster: 7,
            now_unix_nanos: self.source.now(),
            retention: Duration::from_nanos(DAY),
            accepts_loss: false,
        }
    }

    /// A run that keeps no older snapshot.
    fn pruning(&self) -> Run<'_> {
        Run {
            retention: Duration::ZERO,
            ..self.usual()
        }
    }

    async fn run(&self, run: Run<'_>) -> Result<Completed> {
        self.backup.run(run, &|| self.source.names.next()).await
    }

    async fn traces(&self) -> Traces {
        self.source.traces(&tenant("a*")).await
    }

    async fn restored(&self, number: Option<u64>) -> Traces {
        let empty = Fixture::new();
        let restored = self.backup.restore(number, &empty.store).await.unwrap();
        assert!(restored.rebuilt.report.lost.is_empty());
        Fixture::with(&empty, restored.rebuilt.catalog)
            .traces(&tenant("a*"))
            .await
    }
}

#[tokio::test]
async fn a_run_copies_only_new_objects_and_each_snapshot_has_the_spans_of_its_time() {
    let site = Site::new().await;
    let at_first = site.traces().await;
    assert_eq!(site.run(site.usual()).await.unwrap().transferred.objects, 2);
    assert_eq!(site.run(site.usual()).await.unwrap().transferred.objects, 0);
    site.flush(3).await;
    site.merge().await;
    assert_eq!(site.run(site.usual()).await.unwrap().transferred.objects, 1);
    assert_eq!(site.restored(Some(1)).await, at_first);
    assert_eq!(site.restored(None).await, site.traces().await);
}

#[tokio::test]
async fn replaced_objects_stay_for_the_retention_after_the_next_snapshot_and_the_source_knows() {
    let site = Site::new().await;
    site.run(site.usual()).await.unwrap();
    site.merge().await;
    let merged_at = site.source.view().revision();
    for (pause, is_kept) in [(9 * DAY, true), (DAY - HOUR, true), (HOUR, false)] {
        site.source.advance(pause);
        site.run(site.usual()).await.unwrap();
        assert_eq!(site.bucket.keys().iter().any(|key| key.contains("/l0/")), is_kept);
        assert_eq!(
            Registration::older_than(&site.source.store, merged_at)
                .await
                .unwrap()
                .is_some(),
            is_kept
        );
    }
    assert_eq!(site.restored(Some(2)).await, site.traces().await);
}

#[tokio::test]
async fn a_run_that_fails_after_any_write_leaves_a_whole_snapshot() {
    for writes in 1.. {
        let site = Site::new().await;
        site.run(site.usual()).await.unwrap();
        let before = site.traces().await;
        site.flush(3).await;
        site.merge().await;
        let bucket = Arc::clone(&site.bucket);
        let mut done = 0;
        *site.bucket.after_put.lock() = Some(Box::new(move |_| {
            done += 1;
            if done == writes {
                *bucket.refuse.lock() = Refuse::Puts;
            }
        }));
        if site.run(site.pruning()).await.is_ok() {
            assert!(writes > 2);
            break;
        }
        assert_eq!(site.restored(None).await, before);
        *site.bucket.refuse.lock() = Refuse::Nothing;
        site.run(site.pruning()).await.unwrap();
        assert_eq!(site.restored(None).await, site.traces().await);
    }
}

#[tokio::test]
async fn a_source_that_has_lost_data_makes_a_snapshot_only_by_force() {
    for folder in ["", "blocks"] {
        let site = Site::new().await;
        site.run(site.usual()).await.unwrap();
        let before = site.traces().await;
        site.merge().await;
        site.delete_from_source(folder).await;
        let refusal = site.run(site.pruning()).await.unwrap_err().to_string();
        assert!(refusal.contains("--force"), "{refusal}");
        assert_eq!(site.restored(None).await, before);

        site.run(Run {
            accepts_loss: true,
            ..site.usual()
        })
        .await
        .unwrap();
        site.run(site.usual()).await.unwrap();
        assert_eq!(site.restored(Some(1)).await, before);
    }
}

#[tokio::test]
async fn a_run_that_is_overtaken_commits_no_stale_snapshot() {
    let site = Site::new().await;
    let stale = site.run(site.usual()).await.unwrap().snapshot;
    let stale = Index::default().with(stale, Vec::new(), Duration::ZERO);
    for _ in 0..5 {
        assert!(!stale.commit(&site.backup.store).await.unwrap());
        site.run(site.usual()).await.unwrap();
    }
}

#[tokio::test]
async fn a_restored_cluster_continues_the_backup_only_if_the_original_has_not() {
    for original_runs in [false, true] {
        let site = Site::new().await;
        site.run(site.usual()).await.unwrap();
        let other = Fixture::new();
        let of_other = Run {
            source: &other.store,
            cluster: 8,
            ..site.usual()
        };
        assert!(matches!(site.run(of_other).await, Err(BackupError::OtherCluster(_))));
        site.backup.restore(None, &other.store).await.unwrap();
        if original_runs {
            site.run(site.usual()).await.unwrap();
        }
        assert_eq!(site.run(of_other).await.is_err(), original_runs);
    }
}

#[tokio::test]
async fn policies_that_the_source_has_lost_stay_in_the_backup() {
    let site = Site::new().await;
    site.source.store.upload(POLICIES_KEY, "rules".into()).await.unwrap();
    site.run(site.pruning()).await.unwrap();
    site.source.store.delete(POLICIES_KEY).await.unwrap();
    site.run(site.pruning()).await.unwrap();
    let restored = site.backup.restore(None, &Fixture::new().store).await.unwrap();
    assert_eq!(restored.folder.get(POLICIES_KEY).await.unwrap(), "rules");
}

#[tokio::test]
async fn a_damaged_copy_is_reported_by_a_verification_and_by_a_restore() {
    let site = Site::new().await;
    site.run(site.usual()).await.unwrap();
    assert!(site.backup.verify().await.unwrap().is_empty());
    let key = Arc::clone(&site.source.view().objects().next().unwrap().path);
    let mut bytes = site.backup.data().get(&key).await.unwrap().to_vec();
    bytes[9] ^= 1;
    site.backup.data().upload(&key, bytes.into()).await.unwrap();
    assert_eq!(site.backup.verify().await.unwrap(), [format!("{DATA}/{key}")]);
    let restored = site.backup.restore(None, &Fixture::new().store).await.unwrap();
    assert_eq!(restored.rebuilt.report.lost, [key]);
}
