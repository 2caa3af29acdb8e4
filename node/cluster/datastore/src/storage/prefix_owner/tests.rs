//! Tests who may write below a prefix.

use std::sync::atomic::{AtomicBool, Ordering};

use futures::StreamExt as _;
use object_store::PutPayload;
use object_store::memory::InMemory;
use object_store::throttle::{ThrottleConfig, ThrottledStore};
use shard::cataloging::catalog_checkpoint::{Root, build_checkpoint};

use super::guarded::Guarded;
use super::*;

const LEASE: Duration = Duration::from_secs(20);
const BLOCK: &str = "t/l0/0-1/a.parquet";

fn prefix() -> Path {
    Path::from("t")
}

/// A store for the cluster `id` named `name`, with an empty catalog and a volume that cannot be unmounted.
fn owned(objects: &Arc<dyn ObjectStore>, prefix: &Path, id: u128, name: &str) -> Arc<OwnedStore> {
    let claim = PrefixClaim {
        cluster: id,
        name: name.to_owned(),
        epoch: Box::new(|| None),
        lease: LEASE,
        has_objects: Box::new(|| false),
        may_vanish: false,
    };
    OwnedStore::new(Arc::clone(objects), prefix, claim)
}

fn guarded(owned: Arc<OwnedStore>) -> Guarded<dyn ObjectStore> {
    let client = Arc::clone(&owned.objects);
    Guarded { owned, client }
}

fn settings() -> NodeSettings {
    settings::parse("{node: {cluster: c}, storage: {prefix: t}}").unwrap()
}

async fn put(store: &dyn ObjectStore, key: &str) -> Result<()> {
    store.put(&Path::from(key), "x".into()).await.map(drop)
}

#[tokio::test]
async fn the_first_cluster_owns_the_prefix_permanently() {
    let objects: Arc<dyn ObjectStore> = Arc::new(InMemory::new());
    let first = guarded(owned(&objects, &prefix(), 7, "c"));
    put(&first, BLOCK).await.unwrap();
    // Another node of the same cluster, or the same node after a restart.
    guarded(owned(&objects, &prefix(), 7, "c"))
        .owned
        .confirm()
        .await
        .unwrap();
    let second = guarded(owned(&objects, &prefix(), 8, "c"));
    let refused = put(&second, "t/l0/0-1/b.parquet").await.unwrap_err();
    assert!(second.owned.is_foreign() && !first.owned.is_foreign());
    assert!(
        format!("{refused:?}").contains("belongs to cluster 0000000000000000000000000000000"),
        "{refused:?}"
    );
    assert!(second.delete(&Path::from(BLOCK)).await.is_err());
    assert!(second.copy(&Path::from(BLOCK), &Path::from("t/c")).await.is_err());
    assert!(second.put_multipart(&Path::from("t/c")).await.is_err());
    // Reads are allowed, and the refused writes changed nothing.
    assert!(second.get(&Path::from(BLOCK)).await.is_ok());
    assert_eq!(objects.list(None).count().await, 2);
    first.delete(&Path::from(BLOCK)).await.unwrap();
    // The second cluster can own a different prefix.
    let elsewhere = guarded(owned(&objects, &Path::from("u"), 8, "c"));
    put(&elsewhere, "u/l0/0-1/b.parquet").await.unwrap();
}

#[tokio::test]
async fn a_cluster_with_objects_does_not_claim_an_unowned_prefix() {
    let (has_objects, objects) = (Arc::new(AtomicBool::new(false)), Arc::new(InMemory::new()));
    let start = |may_vanish| {
        let has_objects = Arc::clone(&has_objects);
        let claim = PrefixClaim {
            cluster: 7,
            name: "c".to_owned(),
            epoch: Box::new(|| None),
            lease: LEASE,
            has_objects: Box::new(move || has_objects.load(Ordering::Relaxed)),
            may_vanish,
        };
        guarded(OwnedStore::new(
            Arc::clone(&objects) as Arc<dyn ObjectStore>,
            &prefix(),
            claim,
        ))
    };
    let (folder, bucket) = (start(true), start(false));
    for store in [&folder, &bucket] {
        put(store, BLOCK).await.unwrap();
    }
    let text = objects.get(&key(&prefix())).await.unwrap().bytes().await.unwrap();
    for location in [key(&prefix()), Path::from(BLOCK)] {
        objects.delete(&location).await.unwrap();
    }
    // The owner of a directory is checked on each write; a bucket cannot be unmounted.
    let refused = put(&folder, BLOCK).await.unwrap_err();
    let expected = format!(
        "t/owner.json is gone, and with it the objects that the catalog names: is the volume not mounted, or was the \
             bucket emptied? Nothing is written or deleted there until it is back. If it is lost for good, write {} there",
        std::str::from_utf8(&text).unwrap()
    );
    assert!(refused.to_string().contains(&expected), "{refused}");
    assert!(folder.delete(&Path::from(BLOCK)).await.is_err());
    assert!(folder.copy(&Path::from(BLOCK), &Path::from("t/c")).await.is_err());
    assert_eq!(objects.list(None).count().await, 0, "the prefix is not claimed again");
    // After a restart, only the catalog shows that the prefix was in use.
    has_objects.store(true, Ordering::Relaxed);
    for store in [start(true), start(false)] {
        let refused = put(&store, BLOCK).await.unwrap_err().to_string();
        assert!(refused.contains(&expected), "{refused}");
        assert!(
            confirm_at_start(&store.owned).await.is_ok(),
            "the node starts, and its log keeps new spans"
        );
    }
    // Apply the remedy from the error message.
    objects.put(&key(&prefix()), text.into()).await.unwrap();
    for store in [start(true), start(false), folder] {
        put(&store, BLOCK).await.unwrap();
    }
}

#[tokio::test]
async fn a_write_fails_if_its_volume_is_unmounted_meanwhile() {
    let objects: Arc<dyn ObjectStore> = Arc::new(InMemory::new());
    let claim = PrefixClaim {
        cluster: 7,
        name: "c".to_owned(),
        epoch: Box::new(|| None),
        lease: LEASE,
        has_objects: Box::new(|| false),
        may_vanish: true,
    };
    let store = OwnedStore::new(Arc::clone(&objects), &prefix(), claim);
    let write = async { objects.delete(&key(&prefix())).await };
    let refused = store.while_owned(write).await.unwrap_err().to_string();
    assert!(refused.contains("owner.json is gone"), "{refused}");
    let text = serde_json::to_string(&store.as_owner()).unwrap();
    objects.put(&key(&prefix()), text.into()).await.unwrap();
    let mut parts = guarded(store).put_multipart(&Path::from(BLOCK)).await.unwrap();
    parts.put_part("x".into()).await.unwrap();
    objects.delete(&key(&prefix())).await.unwrap();
    let refused = parts.complete().await.unwrap_err().to_string();
    assert!(refused.contains("owner.json is gone"), "{refused}");
}

#[tokio::test]
async fn a_founder_claims_a_vacant_prefix_or_joins_its_owner() {
    let objects: Arc<dyn ObjectStore> = Arc::new(InMemory::new());
    assert!(take(&objects, &prefix(), 7, "c").await.unwrap());
    // A retry of the same claim, then the same node with an empty disk and so a new cluster id.
    assert!(take(&objects, &prefix(), 7, "c").await.unwrap());
    assert!(!take(&objects, &prefix(), 8, "c").await.unwrap());
    assert!(take(&objects, &prefix(), 8, "d").await.is_err());
    // A prefix with blocks is in use even without an owner file.
    put(&*objects, "u/l0/0-1/b.parquet").await.unwrap();
    assert!(take(&objects, &Path::from("u"), 9, "c").await.is_err());
}

#[tokio::test]
async fn one_of_two_concurrent_claims_wins() {
    let objects: Arc<dyn ObjectStore> = Arc::new(InMemory::new());
    let (prefix, all) = (prefix(), [1, 2, 3, 4].map(|n| Owner::new(n, None, None)));
    let outcomes = futures::future::join_all(all.iter().map(|owner| claim(&objects, &prefix, owner))).await;
    let owners: std::collections::BTreeSet<String> = outcomes.into_iter().map(|owner| owner.unwrap().cluster).collect();
    assert_eq!(owners.len(), 1);
}

#[tokio::test]
async fn a_cluster_is_founded_on_a_prefix_without_owner_and_blocks() {
    let objects: Arc<dyn ObjectStore> = Arc::new(InMemory::new());
    for foreign in ["t/readme", "t/cluster.json", "t/l0x/a", "u/l0/a", "u/owner.json"] {
        put(&*objects, foreign).await.unwrap();
    }
    ensure_vacant(&objects, &prefix()).await.unwrap();
    for block in [BLOCK, "t/blocks/a.parquet", "t/traces/a.index"] {
        put(&*objects, block).await.unwrap();
        let refused = ensure_vacant(&objects, &prefix()).await.unwrap_err().to_string();
        assert!(
            refused.contains(block) && refused.contains("storage.prefix"),
            "{refused}"
        );
        objects.delete(&Path::from(block)).await.unwrap();
    }
    owned(&objects, &prefix(), 7, "c").confirm().await.unwrap();
    let refused = ensure_vacant(&objects, &prefix()).await.unwrap_err().to_string();
    assert!(refused.contains("belongs to cluster 0000"), "{refused}");
}

#[tokio::test]
async fn a_cluster_keeps_its_name() {
    let objects: Arc<dyn ObjectStore> = Arc::new(InMemory::new());
    let named = |name: &str| owned(&objects, &prefix(), 7, name);
    check_name(&*objects, &prefix(), "b").await.unwrap();
    named("a").confirm().await.unwrap();
    named("a").confirm().await.unwrap();
    check_name(&*objects, &prefix(), "a").await.unwrap();
    let other = named("b");
    let refused = confirm_at_start(&other).await.unwrap_err();
    let joining = check_name(&*objects, &prefix(), "b").await.unwrap_err();
    for message in [format!("{refused:#}"), format!("{joining:#}")] {
        let expected = "belongs to the cluster named a, and node.cluster is b: set it to a";
        assert!(message.contains(expected), "{message}");
    }
    assert!(put(&guarded(other), BLOCK).await.is_err());
    // An owner file from before names were recorded accepts any name.
    let text = format!("{{\"cluster\":\"{:032x}\"}}", 7);
    objects.put(&key(&prefix()), text.into()).await.unwrap();
    named("b").confirm().await.unwrap();
    check_name(&*objects, &prefix(), "b").await.unwrap();
}

#[tokio::test]
async fn an_unreadable_owner_file_is_an_error() {
    let objects: Arc<dyn ObjectStore> = Arc::new(InMemory::new());
    let long = "9".repeat(OWNER_BYTES_MAX as usize + 1);
    for text in ["", "{}", "nonsense", &long] {
        let payload = PutPayload::from(text.to_owned());
        objects.put(&key(&prefix()), payload).await.unwrap();
        let store = guarded(owned(&objects, &prefix(), 7, "c"));
        assert!(put(&store, BLOCK).await.is_err(), "{text}");
        assert!(ensure_vacant(&objects, &prefix()).await.is_err(), "{text}");
    }
}

/// A node of cluster 7, whose catalog lists objects.
fn node(objects: &Arc<dyn ObjectStore>, epoch: Option<u64>) -> Guarded<dyn ObjectStore> {
    let claim = PrefixClaim {
        cluster: 7,
        name: "c".to_owned(),
        epoch: Box::new(move || epoch),
        lease: LEASE,
        has_objects: Box::new(|| true),
        may_vanish: false,
    };
    guarded(OwnedStore::new(Arc::clone(objects), &prefix(), claim))
}

async fn with_root_of(cluster: u128) -> Arc<dyn ObjectStore> {
    let objects: Arc<dyn ObjectStore> = Arc::new(InMemory::new());
    let root = build_checkpoint(cluster, catalog::Catalog::default().view(), 0).root;
    Store::new(Arc::clone(&objects), prefix())
        .upload(&Root::key(0), root.encode())
        .await
        .unwrap();
    objects
}

async fn rebuild(objects: &Arc<dyn ObjectStore>) -> u64 {
    let former = newest(objects, &prefix()).await.unwrap();
    let owner = take_over(&settings(), objects, &former, 0).await.unwrap();
    owner.epoch.unwrap()
}

#[tokio::test]
async fn an_epoch_has_one_successor() {
    let objects = with_root_of(7).await;
    let former = newest(&objects, &prefix()).await.unwrap();
    let first = rebuild(&objects).await;
    let refused = take_over(&settings(), &objects, &former, 0).await.unwrap_err();
    assert!(refused.to_string().contains("another rebuild"), "{refused}");
    // The first rebuild was interrupted before it had written the file.
    objects.delete(&key(&prefix())).await.unwrap();
    assert!(rebuild(&objects).await > first);
    assert!(put(&node(&objects, Some(first)), BLOCK).await.is_err());
}

#[tokio::test]
async fn a_rivals_claim_does_not_stop_an_owner_that_has_lost_its_file() {
    let objects = with_root_of(7).await;
    let claim = Path::from(format!("t/owner.json.claims/9-{:032x}.accept", 8));
    let rival = Owner::new(8, Some("c"), None);
    objects.put(&claim, rival.to_json().into()).await.unwrap();
    let owner = node(&objects, None);
    put(&owner, BLOCK).await.unwrap();
    owner.owned.renew().await.unwrap();
    assert!(objects.head(&claim).await.is_err());
}

#[tokio::test]
async fn without_the_file_the_catalogs_root_names_the_owner() {
    for (cluster, is_ours) in [(7, true), (8, false)] {
        let objects = with_root_of(cluster).await;
        assert_eq!(of(&objects, &prefix(), "c").await.unwrap(), cluster);
        assert!(!take(&objects, &prefix(), 9, "c").await.unwrap());
        assert_eq!(put(&node(&objects, None), BLOCK).await.is_ok(), is_ours);
        assert_eq!(objects.head(&key(&prefix())).await.is_ok(), is_ours);
    }
}

#[tokio::test(start_paused = true)]
async fn a_rebuild_fences_the_former_epoch_even_if_its_file_comes_back() {
    let objects = with_root_of(7).await;
    let old = node(&objects, None);
    put(&old, BLOCK).await.unwrap();
    let epoch = rebuild(&objects).await;
    // A renewal that was under way.
    objects
        .put(&key(&prefix()), old.owned.as_owner().to_json().into())
        .await
        .unwrap();
    assert!(put(&node(&objects, None), BLOCK).await.is_err());
    let new = node(&objects, Some(epoch));
    put(&new, BLOCK).await.unwrap();
    tokio::time::sleep(LEASE).await;
    assert!(old.delete(&Path::from(BLOCK)).await.is_err() && old.owned.renew().await.is_err());
    assert!(old.owned.loss().is_some() && new.owned.loss().is_none());
    objects.delete(&key(&prefix())).await.unwrap();
    assert!(put(&old, BLOCK).await.is_err());
    put(&new, BLOCK).await.unwrap();
    assert!(rebuild(&objects).await > epoch);
}

#[tokio::test(start_paused = true)]
async fn only_the_owner_answers_a_ping() {
    let (objects, prefix) = (with_root_of(7).await, prefix());
    let epoch = rebuild(&objects).await;
    for epoch in [None, Some(epoch)] {
        let checking = async {
            tokio::time::sleep(LEASE / 2).await;
            node(&objects, epoch).owned.show_life().await
        };
        let (is_alive, _) = tokio::join!(is_alive(&*objects, &prefix, LEASE), checking);
        assert_eq!(is_alive.unwrap(), epoch.is_some());
        assert!(objects.head(&prefix.clone().join(PING)).await.is_err());
    }
}

#[tokio::test]
async fn an_owner_of_version_0_2_is_fenceable_only_after_its_upgrade() {
    let (objects, prefix) = (with_root_of(7).await, prefix());
    assert!(ensure_fenceable(&*objects, &prefix, 7).await.is_err());
    let former = format!(r#"{{"cluster":"{:032x}","name":"c"}}"#, 7);
    objects.put(&key(&prefix), former.into()).await.unwrap();
    let refused = ensure_fenceable(&*objects, &prefix, 7).await.unwrap_err();
    assert!(refused.to_string().contains(OWNER_NOT_FENCEABLE), "{refused}");
    node(&objects, None).owned.renew().await.unwrap();
    ensure_fenceable(&*objects, &prefix, 7).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_slow_renewal_does_not_lift_a_fence() {
    let objects = with_root_of(7).await;
    put(&node(&objects, None), BLOCK).await.unwrap();
    let config = ThrottleConfig {
        wait_put_per_call: LEASE,
        ..ThrottleConfig::default()
    };
    let throttled: Arc<dyn ObjectStore> = Arc::new(ThrottledStore::new(Arc::clone(&objects), config));
    let old = node(&throttled, None);
    let rebuilding = async {
        tokio::time::sleep(LEASE / 2).await;
        rebuild(&objects).await
    };
    let (renewal, epoch) = tokio::join!(old.owned.renew(), rebuilding);
    assert_eq!(
        read_written(&*objects, &key(&prefix())).await.unwrap().epoch,
        Some(epoch)
    );
    assert!(renewal.is_err());
}

#[tokio::test(start_paused = true)]
async fn a_hibernated_owner_is_not_dead_until_it_has_woken_up() {
    let objects = with_root_of(7).await;
    let mut settings = NodeSettings::default();
    settings.storage.prefix = prefix().to_string();
    node(&objects, None).owned.hibernate(1).await.unwrap();
    // Another node becomes the leader while the cluster stops.
    let other = node(&objects, None).owned;
    other.show_life().await.unwrap();
    other.renew().await.unwrap();
    for outcome in [
        ensure_dead(&settings, &objects).await,
        ensure_fenceable(&*objects, &prefix(), 7).await,
    ] {
        assert!(outcome.unwrap_err().to_string().contains(OWNER_HIBERNATED));
    }
    node(&objects, None).owned.hibernate(2).await.unwrap();
    for is_awake in [false, true] {
        tokio::time::sleep(owned_store::AWAKE_AFTER).await;
        other.show_life().await.unwrap();
        assert_eq!(ensure_dead(&settings, &objects).await.is_ok(), is_awake);
        assert_eq!(
            read_written(&*objects, &key(&prefix())).await.unwrap().fenceable,
            is_awake
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_rebuild_succeeds_after_one_that_was_killed_at_any_request() {
    for killed_after_secs in 0..20 {
        let objects = with_root_of(7).await;
        put(&node(&objects, None), BLOCK).await.unwrap();
        let second = Duration::from_secs(1);
        let config = ThrottleConfig {
            wait_put_per_call: second,
            wait_delete_per_call: second,
            wait_list_per_call: second,
            ..ThrottleConfig::default()
        };
        let slow: Arc<dyn ObjectStore> = Arc::new(ThrottledStore::new(Arc::clone(&objects), config));
        let killed = tokio::time::timeout(second * killed_after_secs + second / 2, rebuild(&slow)).await;
        let epoch = rebuild(&objects).await;
        assert!(killed.ok() < Some(epoch));
        put(&node(&objects, Some(epoch)), BLOCK).await.unwrap();
        assert!(put(&node(&objects, None), BLOCK).await.is_err());
    }
}

#[tokio::test(start_paused = true)]
async fn of_two_running_rebuilds_of_one_epoch_one_succeeds() {
    for (one_millis, other_millis) in [(0, 0), (10, 10), (10, 15), (100, 30), (1, 900), (700, 700)] {
        let objects = with_root_of(7).await;
        let former = newest(&objects, &prefix()).await.unwrap();
        let attempt = async |millis| {
            let config = ThrottleConfig {
                wait_put_per_call: Duration::from_millis(millis),
                ..ThrottleConfig::default()
            };
            let slow: Arc<dyn ObjectStore> = Arc::new(ThrottledStore::new(Arc::clone(&objects), config));
            take_over(&settings(), &slow, &former, 0).await.is_ok()
        };
        let (has_one, has_other) = tokio::join!(attempt(one_millis), attempt(other_millis));
        assert_ne!(has_one, has_other, "{one_millis} and {other_millis}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_newest_epoch_is_found_whichever_records_are_stale_or_gone() {
    // Each bit of `expired` deletes one of the two older fences.
    for (expired, file) in (0..4).flat_map(|expired| (0..5).map(move |file| (expired, file))) {
        let objects = with_root_of(7).await;
        let mut epochs = vec![None];
        for _ in 0..3 {
            epochs.push(Some(rebuild(&objects).await));
        }
        let owners = Vec::from_iter(epochs.iter().map(|epoch| Owner::new(7, Some("c"), *epoch)));
        for (bit, owner) in owners.iter().enumerate() {
            if (expired >> bit) & 1 == 1 {
                objects.delete(&format!("t/{}", owner.fence()).into()).await.unwrap();
            }
        }
        objects.delete(&key(&prefix())).await.unwrap();
        if let Some(owner) = owners.get(file) {
            objects.put(&key(&prefix()), owner.to_json().into()).await.unwrap();
        }
        for owner in &owners {
            let is_newest = owner.epoch == epochs[3];
            let command = OwnedStore::for_command(&settings(), &objects, owner).unwrap();
            assert_eq!(command.check().await.is_ok(), is_newest, "{expired} {file}");
            assert_eq!(put(&node(&objects, owner.epoch), BLOCK).await.is_ok(), is_newest);
        }
        assert!(!take(&objects, &prefix(), 7, "c").await.unwrap());
    }
}

#[tokio::test]
async fn without_the_file_and_the_fences_the_revision_of_the_root_names_the_epoch() {
    const EPOCH: u64 = 1_800_000_000_000_000;
    let objects = with_root_of(7).await;
    let store = Store::new(Arc::clone(&objects), prefix());
    let root = store.get(&Root::key(0)).await.unwrap();
    store.upload(&Root::key(EPOCH + 500), root).await.unwrap();
    for (epoch, is_owner) in [(None, false), (Some(EPOCH - EPOCH_STEP), false), (Some(EPOCH), true)] {
        let command = OwnedStore::for_command(&settings(), &objects, &Owner::new(7, None, epoch)).unwrap();
        assert_eq!(command.check().await.is_ok(), is_owner);
        assert_eq!(put(&node(&objects, epoch), BLOCK).await.is_ok(), is_owner);
    }
}

#[tokio::test(start_paused = true)]
async fn an_upload_that_outlasts_a_fenced_lease_fails() {
    let objects = with_root_of(7).await;
    let slow_upload = async {
        rebuild(&objects).await;
        tokio::time::sleep(LEASE).await;
        put(&*objects, BLOCK).await
    };
    let refused = node(&objects, None).owned.while_owned(slow_upload).await;
    assert!(refused.unwrap_err().to_string().contains("fenced"));
}

#[tokio::test(start_paused = true)]
async fn a_fenced_command_deletes_nothing_in_the_backup() {
    let objects = with_root_of(7).await;
    let ownership = OwnedStore::for_command(&settings(), &objects, &Owner::new(7, None, None)).unwrap();
    let backup = ownership.guard(&Store::new(Arc::new(InMemory::new()), "safe".into()));
    backup.upload("snapshot", "x".into()).await.unwrap();
    assert!(
        objects.head(&key(&prefix())).await.is_err(),
        "a command writes no owner file"
    );
    rebuild(&objects).await;
    tokio::time::sleep(notice_time(&settings())).await;
    assert!(backup.delete("snapshot").await.is_err());
    assert_eq!(backup.get("snapshot").await.unwrap(), "x");
}

#[tokio::test(start_paused = true)]
async fn a_new_owner_answers_pings_before_its_node_runs_and_fails_if_it_is_fenced() {
    let (objects, settings) = (with_root_of(7).await, settings());
    let ownership = OwnedStore::for_command(&settings, &objects, &Owner::new(7, None, None)).unwrap();
    let ping = ownership.keep_while(&settings, ensure_dead(&settings, &objects)).await;
    assert!(ping.unwrap_err().to_string().contains(PREFIX_IN_USE));
    let overtaken = ownership.keep_while(&settings, async { Ok(rebuild(&objects).await) });
    assert!(overtaken.await.unwrap_err().to_string().contains("another rebuild"));
}
