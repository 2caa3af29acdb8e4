//! Tests that a purge deletes the named owner's objects and no others, whenever it is interrupted or fenced.

use std::time::Duration;

use futures::StreamExt as _;
use object_store::ObjectStoreExt as _;
use object_store::memory::InMemory;
use object_store::throttle::{ThrottleConfig, ThrottledStore};

use super::*;

const CLUSTER: &str = "00000000000000000000000000000007";
const SECOND: Duration = Duration::from_secs(1);

fn record(epoch: u64) -> String {
    format!(r#"{{"cluster": "{CLUSTER}", "epoch": {epoch}}}"#)
}

async fn put(objects: &Arc<dyn ObjectStore>, key: &str, text: String) {
    objects.put(&key.into(), text.into()).await.unwrap();
}

async fn count(objects: &Arc<dyn ObjectStore>) -> usize {
    objects.list(None).count().await
}

async fn purge_as(objects: &Arc<dyn ObjectStore>, prefix: &str, epoch: &str) -> anyhow::Result<usize> {
    let settings = settings::parse(&format!("storage: {{prefix: '{prefix}'}}")).unwrap();
    purge(&settings, objects, Some(format!("{CLUSTER}{epoch}"))).await
}

/// A prefix with 100 blocks, whose cluster was rebuilt with the epochs 9 and 10. The file names `file_epoch`, or is missing.
async fn rebuilt_twice(file_epoch: Option<u64>) -> Arc<dyn ObjectStore> {
    let objects: Arc<dyn ObjectStore> = Arc::new(InMemory::new());
    for block in 0..100 {
        put(&objects, &format!("a/blocks/t/{block}.parquet"), String::new()).await;
    }
    put(&objects, &format!("a/{}", Root::key(1)), String::new()).await;
    put(&objects, &format!("a/fences/{CLUSTER}"), record(9)).await;
    put(&objects, &format!("a/fences/{CLUSTER}-9"), record(10)).await;
    if let Some(epoch) = file_epoch {
        put(&objects, "a/owner.json", record(epoch)).await;
    }
    objects
}

/// Each deletion and each listing takes a second.
fn slowed(objects: &Arc<dyn ObjectStore>) -> Arc<dyn ObjectStore> {
    let config = ThrottleConfig {
        wait_delete_per_call: SECOND,
        wait_list_per_call: SECOND,
        ..ThrottleConfig::default()
    };
    Arc::new(ThrottledStore::new(Arc::clone(objects), config))
}

#[tokio::test]
async fn only_the_named_owners_objects_are_deleted() {
    let objects: Arc<dyn ObjectStore> = Arc::new(InMemory::new());
    let keys = [
        "owner.json",
        "owner.json.claims/1-00000000000000000000000000000009.accept",
        "fences/00000000000000000000000000000008-5",
        "l0/0-1/a.parquet",
        "blocks/t/a.parquet",
        "traces/t/a.index",
        &Root::key(1),
        "catalog/manifests/t/1-a",
        "catalog/reserve/0",
        policies::KEY,
        "incidents/t.json",
        "catalog/saved/t/index.json",
        "catalog/saved/t/00ff.otlp.zst",
    ];
    let prefixes = ["a", "ab", "a/main", "a/traces", "a/blocks", "a/catalog", "a/incidents"];
    for (prefix, key) in prefixes.iter().flat_map(|prefix| keys.map(|key| (prefix, key))) {
        put(&objects, &format!("{prefix}/{key}"), record(2)).await;
    }
    for epoch in ["", "-1", "-3", "-02", "0-2", "x"] {
        assert!(purge_as(&objects, "a", epoch).await.unwrap_err().is::<NotOwner>());
    }
    assert!(purge_as(&objects, "", "-2").await.is_err());
    assert_eq!(purge_as(&objects, "a", "-2").await.unwrap(), keys.len());
    assert_eq!(purge_as(&objects, "a", "-2").await.unwrap(), 0);
    assert_eq!(count(&objects).await, keys.len() * (prefixes.len() - 1));
    objects.delete(&"ab/owner.json".into()).await.unwrap();
    let settings = settings::parse("storage: {prefix: ab}").unwrap();
    assert!(purge(&settings, &objects, None).await.unwrap_err().is::<NotOwner>());
}

#[tokio::test]
async fn a_fenced_owner_deletes_nothing_whatever_the_file_says() {
    for file_epoch in [None, Some(9), Some(10)] {
        let objects = rebuilt_twice(file_epoch).await;
        let before = count(&objects).await;
        for epoch in ["", "-9"] {
            let refusal = purge_as(&objects, "a", epoch).await.unwrap_err();
            assert!(
                refusal.is::<NotOwner>() && refusal.to_string().contains("7-10,"),
                "{refusal}"
            );
        }
        assert_eq!(purge_as(&objects, "a", "-10").await.unwrap(), before);
    }
}

#[tokio::test(start_paused = true)]
async fn an_interrupted_purge_can_be_repeated_only_by_the_owner() {
    for file_epoch in [None, Some(9), Some(10)] {
        for seconds in 0.. {
            let objects = rebuilt_twice(file_epoch).await;
            let slow = slowed(&objects);
            let interrupted = tokio::time::timeout(SECOND * seconds + SECOND / 2, purge_as(&slow, "a", "-10"));
            if let Ok(finished) = interrupted.await {
                finished.unwrap();
                break;
            }
            assert!(purge_as(&objects, "a", "-9").await.unwrap_err().is::<NotOwner>());
            purge_as(&objects, "a", "-10").await.unwrap();
            assert_eq!(count(&objects).await, 0);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_purge_stops_at_a_new_fence() {
    for seconds in 0..8 {
        let objects = rebuilt_twice(Some(10)).await;
        let before = count(&objects).await;
        let fence = async {
            tokio::time::sleep(SECOND * seconds + SECOND / 2).await;
            put(&objects, &format!("a/fences/{CLUSTER}-10"), record(11)).await;
            put(&objects, "a/l0/0-2/new.parquet", String::new()).await;
            count(&objects).await
        };
        let slow = slowed(&objects);
        let (outcome, at_fence) = tokio::join!(purge_as(&slow, "a", "-10"), fence);
        let left = count(&objects).await;
        assert!(at_fence - left <= BATCH_OBJECTS, "{seconds}");
        assert_eq!(outcome.unwrap_err().is::<NotOwner>(), left == before + 2);
        objects.head(&"a/l0/0-2/new.parquet".into()).await.unwrap();
        objects.head(&"a/owner.json".into()).await.unwrap();
    }
}
