//! Tests that every kept snapshot restores the spans of its time, whatever happens to the source or to a run.

mod damage;

use std::collections::BTreeMap;
use std::time::Duration;

use block::StoreReader;
use model::TraceId;
use settings::CompactionSettings;

use super::*;
use crate::fixture::faults::{FaultyStore, Refuse};
use crate::fixture::{DAY, Fixture, HOUR, START, tenant};
use crate::recovery::repair::tests::Repairing;
use crate::store::transfer::Fault;
use crate::store::transfer::marks::{Mark, marked_objects};

pub(crate) type Traces = BTreeMap<TraceId, Vec<Vec<u8>>>;

/// A cluster with two flushed traces, and its backup in another bucket.
pub(crate) struct Site {
    pub(crate) source: Fixture,
    pub(crate) bucket: Arc<FaultyStore>,
    pub(crate) backup: Backup,
}

pub(crate) async fn flip(store: &Store, key: &str, bit: usize) {
    let mut bytes = store.get(key).await.unwrap().to_vec();
    let at = bit / 8 % bytes.len();
    bytes[at] ^= 1 << (bit % 8);
    store.upload(key, bytes.into()).await.unwrap();
}

/// A bit of a block's first page.
pub(crate) const IN_A_PAGE: usize = 8 * 40;

impl Site {
    pub(crate) async fn new() -> Self {
        let bucket = Arc::new(FaultyStore::default());
        let backup = Backup {
            store: Store::new(bucket.clone(), "safe".into()),
            reader: Arc::new(StoreReader::new(bucket.clone())),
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

    /// The keys of the live objects, oldest first.
    pub(crate) fn keys(&self) -> Vec<Arc<str>> {
        let view = self.source.view();
        view.objects().map(|object| Arc::clone(&object.path)).collect()
    }

    pub(crate) async fn flush(&self, trace: u8) {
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
            source: Source {
                store: &self.source.store,
                location: "memory://ours",
                cluster: 7,
                takes_over: None,
            },
            now_unix_nanos: self.source.now(),
            retention: Duration::from_nanos(DAY),
            expiry_unix_nanos: Some(self.source.now()),
            verification: Verification::Share {
                period: Duration::from_nanos(7 * DAY),
            },
            accepts_loss: false,
        }
    }

    pub(crate) async fn snapshot(&self) -> CompletedBackup {
        self.run(self.usual()).await.unwrap()
    }

    /// A run that keeps no older snapshot.
    fn pruning(&self) -> Run<'_> {
        Run {
            retention: Duration::ZERO,
            ..self.usual()
        }
    }

    async fn run(&self, run: Run<'_>) -> Result<CompletedBackup> {
        self.backup.run(run, &|| self.source.names.next()).await
    }

    pub(crate) async fn traces(&self) -> Traces {
        self.source.traces(&tenant("a*")).await
    }

    /// A new cluster that has the snapshot's catalog, and no object yet.
    pub(crate) async fn begin_restore(&self, number: Option<u64>) -> Result<Repairing> {
        let empty = Fixture::new();
        empty.advance(self.source.now() - START);
        let restore = Restore {
            number,
            target: &empty.store,
            cluster: 8,
            now_unix_nanos: self.source.now(),
            accepts_lost_policies: false,
        };
        let rebuilt = self.backup.restore(restore).await?;
        Ok(Repairing::new(&empty, rebuilt.catalog, &self.backup))
    }

    async fn restored(&self, number: Option<u64>) -> Traces {
        let restoring = self.begin_restore(number).await.unwrap();
        assert!(restoring.settle().await.restore.unwrap().is_finished);
        restoring.traces().await
    }
}

#[tokio::test]
async fn a_run_copies_only_new_objects_and_each_snapshot_has_the_spans_of_its_time() {
    let site = Site::new().await;
    let at_first = site.traces().await;
    assert_eq!(site.run(site.usual()).await.unwrap().objects_copied, 2);
    assert_eq!(site.run(site.usual()).await.unwrap().objects_copied, 0);
    site.flush(3).await;
    site.merge().await;
    assert_eq!(site.run(site.usual()).await.unwrap().objects_copied, 1);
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
        assert!([before, site.traces().await].contains(&site.restored(None).await));
        *site.bucket.refuse.lock() = Refuse::Nothing;
        site.run(site.pruning()).await.unwrap();
        assert_eq!(site.restored(None).await, site.traces().await);
    }
}

#[tokio::test]
async fn an_emptied_source_makes_a_snapshot_only_by_force() {
    let site = Site::new().await;
    site.snapshot().await;
    let before = site.traces().await;
    site.delete_from_source("").await;
    let refusal = site.run(site.pruning()).await.unwrap_err().to_string();
    assert!(refusal.contains("--force"), "{refusal}");
    assert_eq!(site.restored(None).await, before);

    let forced = Run {
        accepts_loss: true,
        ..site.usual()
    };
    site.run(forced).await.unwrap();
    site.snapshot().await;
    assert_eq!(site.restored(Some(1)).await, before);
}

#[tokio::test]
async fn a_lost_merge_stops_no_backup_and_keeps_the_snapshot_of_its_inputs_until_it_is_given_up() {
    let site = Site::new().await;
    site.snapshot().await;
    let before = site.traces().await;
    site.merge().await;
    site.delete_from_source("blocks").await;
    site.flush(3).await;
    for _ in 0..2 {
        let completed = site.run(site.pruning()).await.unwrap();
        assert!(completed.problem().unwrap().contains("--force"));
        assert_eq!(completed.snapshot.spans, 3);
    }
    assert_eq!(site.restored(Some(1)).await, before);
    let registration = Registration::read(&site.source.store, &site.backup.location).await;
    assert_eq!(registration.unwrap().unwrap().last_success_unix_nanos, Some(START));

    let forced = Run {
        accepts_loss: true,
        ..site.pruning()
    };
    site.run(forced).await.unwrap();
    assert_eq!(site.snapshot().await.problem(), None);
    assert!(matches!(site.backup.open(Some(1)).await, Err(BackupError::NoSnapshot)));
    assert_eq!(site.backup.verify(None).await.unwrap().len(), 1);
}

#[tokio::test]
async fn a_flush_that_is_lost_or_damaged_before_a_root_names_it_is_reported() {
    for fault in [Fault::Missing, Fault::Damaged] {
        let site = Site::new().await;
        site.flush(3).await;
        match fault {
            Fault::Missing => site.source.store.delete(&site.keys()[1]).await.unwrap(),
            // Longer than a page's header, which has no checksum of its own and is never read.
            _ => {
                for byte in 0..64 {
                    flip(&site.source.store, &site.keys()[1], IN_A_PAGE + 8 * byte).await;
                }
            }
        }
        let defects = site.snapshot().await.defects;
        assert_eq!(Vec::from_iter(defects.iter().map(|defect| &defect.fault)), [&fault]);
        assert_eq!(site.backup.verify(None).await.unwrap().len(), 1);
    }
}

#[tokio::test]
async fn a_run_that_is_overtaken_commits_no_stale_snapshot() {
    let site = Site::new().await;
    let stale = site.run(site.usual()).await.unwrap().snapshot;
    let stale = Index::default().with(stale, Vec::new(), |_| 0);
    for _ in 0..5 {
        assert!(!stale.commit(&site.backup.store, 1).await.unwrap());
        site.run(site.usual()).await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn of_two_runs_at_once_one_commits_in_a_store_that_ignores_conditions() {
    for slow_write in 0..6 {
        let site = Site::new().await;
        let first = site.snapshot().await.snapshot;
        *site.bucket.ignores_conditions.lock() = true;
        let delay = |write| Duration::from_millis(if write == slow_write { 60_000 } else { 10 });
        site.bucket.put_delays.lock().extend((0..20).map(delay));
        let [one, other] = [1, 2].map(|spans| {
            let (number, former) = (first.number + 1, first.clone());
            Index::default().with(
                Snapshot {
                    number,
                    spans,
                    ..former
                },
                Vec::new(),
                |_| 0,
            )
        });
        let store = &site.backup.store;
        let (has_one, has_other) = tokio::join!(one.commit(store, 1), other.commit(store, 2));
        let newest = site.backup.snapshots().await.unwrap().pop().unwrap();
        let winners = [has_one.unwrap(), has_other.unwrap()];
        assert_eq!(winners, [newest.spans == 1, newest.spans == 2], "{slow_write}");
    }
}

#[tokio::test]
async fn a_restored_cluster_continues_the_backup_only_in_the_originals_place_or_by_order() {
    let original = format!("{:032x}", 7);
    for (location, original_runs, takes_over, continues) in [
        ("memory://ours", false, None, true),
        ("memory://ours", true, None, false),
        ("memory://trial", false, None, false),
        ("memory://trial", false, Some("another"), false),
        ("memory://trial", true, Some(original.as_str()), true),
    ] {
        let site = Site::new().await;
        site.snapshot().await;
        let restored = site.begin_restore(None).await.unwrap();
        if original_runs {
            site.snapshot().await;
        }
        let source = Source {
            store: &restored.fixture.store,
            location,
            cluster: 8,
            takes_over,
        };
        let before = site.bucket.keys();
        let outcome = site
            .run(Run {
                source,
                ..site.pruning()
            })
            .await;
        assert_eq!(outcome.is_ok(), continues, "{source:?}: {outcome:?}");
        assert_eq!(site.bucket.keys() == before, !continues);
        assert_eq!(site.run(site.usual()).await.is_ok(), !continues);
    }
}

#[tokio::test]
async fn policies_that_the_source_has_lost_stay_in_the_backup() {
    const RULES: &str = r#"{"format":1}"#;
    for left in [None, Some("damaged")] {
        let site = Site::new().await;
        site.source.store.upload(POLICIES_KEY, RULES.into()).await.unwrap();
        site.run(site.pruning()).await.unwrap();
        match left {
            None => site.source.store.delete(POLICIES_KEY).await.unwrap(),
            Some(left) => drop(site.source.store.upload(POLICIES_KEY, left.into()).await.unwrap()),
        }
        site.run(site.pruning()).await.unwrap();
        let restored = site.begin_restore(None).await.unwrap();
        assert_eq!(restored.fixture.store.get(POLICIES_KEY).await.unwrap(), RULES);
    }
}

#[tokio::test]
async fn a_run_replaces_a_damaged_copy_and_marks_a_damaged_original() {
    let site = Site::new().await;
    site.source.checkpointer().run().await.unwrap();
    site.snapshot().await;
    let keys = site.keys();
    flip(&site.backup.data(), &keys[0], IN_A_PAGE).await;
    flip(&site.source.store, &keys[1], IN_A_PAGE).await;
    assert_eq!(
        site.backup.verify(None).await.unwrap(),
        [format!("{DATA}/{} is damaged", keys[0])]
    );

    let completed = site.snapshot().await;
    assert_eq!((completed.objects_repaired, completed.problem()), (1, None));
    assert!(site.backup.verify(None).await.unwrap().is_empty());
    assert!(marked_objects(&site.backup.data()).await.unwrap().is_empty());
    let marked = Vec::from_iter(marked_objects(&site.source.store).await.unwrap());
    assert_eq!(marked, [Store::object_of_key(&keys[1]).unwrap()]);
}

#[tokio::test]
async fn runs_verify_bounded_shares_that_cover_every_object_within_the_period() {
    const OBJECTS: u64 = 1_000;
    let (mut object, mut records) = Fixture::new().upload(&[(&tenant("a"), &[(1, 1, START)])]).await;
    let mut catalog = Catalog::new();
    for number in 1..=OBJECTS {
        object.id.0.0 = number.into();
        object.bytes = 1 << 30;
        records[0].id.0 = number.into();
        records[0].object = object.id;
        catalog
            .absorb(&CatalogView::of_object(object.clone(), records.clone()))
            .unwrap();
    }
    let hour = Duration::from_nanos(HOUR);
    let verification = Verification::Share { period: 168 * hour };
    let mut cursor = verification::Cursor::default();
    let mut verified = std::collections::BTreeSet::new();
    for _ in 0..168 {
        let share = cursor.advance(catalog.view(), verification, hour);
        assert!(share.len() <= 6, "{}", share.len());
        verified.extend(share.iter().map(|object| object.id));
    }
    assert_eq!(verified.len() as u64, OBJECTS);
    assert!(cursor.advance(catalog.view(), verification, 999 * hour).len() <= 144);
}

#[tokio::test]
async fn an_archived_copy_fails_the_run_by_its_name_until_it_is_replaced() {
    let site = Site::new().await;
    site.snapshot().await;
    let archived = site.backup.data().path(&site.keys()[0]);
    site.bucket.archived.lock().insert(archived);
    let problem = site.snapshot().await.problem().unwrap();
    assert!(
        problem.contains("archive storage class") && problem.contains("--repair"),
        "{problem}"
    );
    let progress = site.begin_restore(None).await.unwrap().settle().await;
    assert!(progress.is_under_way && progress.losses[0].fault == Fault::Archived);

    let repair = Run {
        verification: Verification::All,
        ..site.usual()
    };
    assert_eq!(site.run(repair).await.unwrap().problem(), None);
    assert_eq!(site.restored(None).await, site.traces().await);
}

#[tokio::test]
async fn a_held_snapshot_keeps_its_objects_and_erasures_wait_until_the_hold_has_ended() {
    let site = Site::new().await;
    site.snapshot().await;
    let before = site.traces().await;
    site.merge().await;
    let merged_at = site.source.view().revision();
    let is_awaited = async || {
        Registration::older_than(&site.source.store, merged_at)
            .await
            .unwrap()
            .is_some()
    };
    let restoring = site.begin_restore(Some(1)).await.unwrap();
    for _ in 0..2 {
        site.run(site.pruning()).await.unwrap();
        assert!(is_awaited().await);
    }
    assert_eq!(restoring.traces().await, before, "read from the backup");

    site.source.advance(HOUR);
    site.run(site.pruning()).await.unwrap();
    assert!(!is_awaited().await);
    assert!(
        !site
            .bucket
            .keys()
            .iter()
            .any(|key| key.contains("/l0/") || key.contains("holds"))
    );
    assert_eq!(restoring.settle().await.objects_missing, 2);
}

#[tokio::test]
async fn a_restore_needs_no_write_to_the_backup() {
    let site = Site::new().await;
    site.snapshot().await;
    *site.bucket.refuse.lock() = Refuse::Puts;
    assert_eq!(site.restored(None).await, site.traces().await);
}

#[tokio::test]
async fn refused_deletions_fail_no_run_and_erasures_wait_for_them() {
    let site = Site::new().await;
    site.snapshot().await;
    site.merge().await;
    let merged_at = site.source.view().revision();
    for refuse in [Refuse::Deletes; 5].into_iter().chain([Refuse::Nothing]) {
        *site.bucket.refuse.lock() = refuse;
        let completed = site.run(site.pruning()).await.unwrap();
        let awaited = Registration::older_than(&site.source.store, merged_at).await.unwrap();
        let is_refused = refuse == Refuse::Deletes;
        assert_eq!(
            [completed.expiry_warning().is_some(), awaited.is_some()],
            [is_refused; 2]
        );
    }
    assert_eq!(
        site.bucket
            .keys()
            .iter()
            .filter(|key| key.contains("backup-index"))
            .count(),
        3
    );
}

#[tokio::test]
async fn a_snapshot_outlives_its_index_and_one_of_version_0_4_falls_back_to_an_older_one() {
    let site = Site::new().await;
    site.snapshot().await;
    let at_first = site.traces().await;
    site.flush(3).await;
    let second = site.snapshot().await.snapshot;
    flip(&site.backup.store, &index::key(2), 0).await;
    assert_eq!(site.restored(None).await, site.traces().await);

    let record = format!("{}/snapshot.json", second.folder);
    site.backup.data().delete(&record).await.unwrap();
    let restoring = site.begin_restore(None).await.unwrap();
    assert_eq!(restoring.settle().await.restore.unwrap().passed_over, Some(2));
    assert_eq!(restoring.traces().await, at_first);
    assert_eq!(site.snapshot().await.snapshot.number, 3);
}

#[tokio::test]
async fn a_checkpoint_that_stops_a_run_is_marked_and_written_again() {
    let site = Site::new().await;
    let checkpointer = site.source.checkpointer();
    checkpointer.run().await.unwrap();
    flip(&site.source.store, &Root::key(site.source.view().revision()), 0).await;
    assert!(site.run(site.usual()).await.is_err());
    assert!(Mark::Checkpoint.is_set(&site.source.store).await.unwrap());
    checkpointer
        .repair(catalog::ObjectId(site.source.names.next()))
        .await
        .unwrap();
    site.snapshot().await;
    assert_eq!(site.restored(None).await, site.traces().await);
}

#[tokio::test]
async fn a_snapshot_has_the_incidents_of_its_time_and_reports_their_loss() {
    let site = Site::new().await;
    let key = "incidents/a=archive.json";
    let versions = ["first", "second"].map(|text| sealed_json::encode(&serde_json::json!({ "records": [text] })));
    for version in &versions {
        site.source.store.upload(key, version.clone()).await.unwrap();
        site.snapshot().await;
    }
    let target = Fixture::new().store;
    let restore = Restore {
        number: Some(1),
        target: &target,
        cluster: 8,
        now_unix_nanos: site.source.now(),
        accepts_lost_policies: false,
    };
    site.backup.restore(restore).await.unwrap();
    assert_eq!(target.get(key).await.unwrap(), versions[0]);

    let data = site.backup.data();
    let copy = format!("{}/{key}", site.backup.open(None).await.unwrap().snapshot.folder);
    assert_eq!(site.backup.verify(None).await.unwrap(), [""; 0]);
    flip(&data, &copy, 8 * 14).await;
    assert!(site.backup.verify(None).await.unwrap()[0].contains(&copy));
    data.delete(&copy).await.unwrap();
    assert!(site.backup.verify(None).await.unwrap()[0].ends_with("are missing"));
}
