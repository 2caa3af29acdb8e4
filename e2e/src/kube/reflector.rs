//! A local cache of a list of Kubernetes objects, kept current by a watch. Polling the list instead costs the API
//! server more CPU time than everything under test uses.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use serde_json::Value;
use tokio::sync::watch;
use tokio::task::JoinHandle;

use super::Kube;

const RETRY_AFTER: Duration = Duration::from_millis(200);

/// Objects by namespace and name.
type Objects = BTreeMap<String, Arc<Value>>;

/// Watches the list until dropped. The cache is empty until the API server's first response.
#[derive(Debug)]
pub(super) struct Reflector {
    objects: watch::Receiver<Objects>,
    task: JoinHandle<()>,
}

impl Drop for Reflector {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl Reflector {
    pub(super) fn start(kube: Kube, path: &str, label_selector: &str) -> Self {
        let (sender, objects) = watch::channel(Objects::new());
        let list = format!("{path}?labelSelector={label_selector}");
        let task = tokio::spawn(async move {
            loop {
                if let Err(error) = list_and_watch(&kube, &list, &sender).await {
                    eprintln!("watch of {list}: {error:#}");
                }
                tokio::time::sleep(RETRY_AFTER).await;
            }
        });
        Self { objects, task }
    }

    pub(super) fn objects(&self) -> Vec<Arc<Value>> {
        self.objects.borrow().values().cloned().collect()
    }
}

/// Returns when the API server ends the watch.
async fn list_and_watch(kube: &Kube, list: &str, objects: &watch::Sender<Objects>) -> anyhow::Result<()> {
    let key = |object: &Value| format!("{}/{}", object["metadata"]["namespace"], object["metadata"]["name"]);
    let found = kube.get(list).await?.context("no such list")?;
    let items = found["items"].as_array().into_iter().flatten();
    objects.send_replace(items.map(|item| (key(item), Arc::new(item.clone()))).collect());
    let version = found["metadata"]["resourceVersion"].as_str().unwrap_or_default();
    let mut changes = kube.watch_list(&format!("{list}&resourceVersion={version}")).await?;
    while let Some(mut event) = changes.next_event().await? {
        let object = event["object"].take();
        match event["type"].as_str() {
            Some("ADDED" | "MODIFIED") => objects.send_modify(|known| drop(known.insert(key(&object), object.into()))),
            Some("DELETED") => objects.send_modify(|known| drop(known.remove(&key(&object)))),
            _ => anyhow::bail!("{object}"),
        }
    }
    Ok(())
}
