//! A volume provisioner that backs each PersistentVolumeClaim with a local directory.
//!
//! [`Provisioner`] creates a local PersistentVolume for each claim whose pod has got a machine, expands volumes
//! whose claims request more, and removes the directory when its claim is deleted.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Duration;

use serde_json::{Value, json};

use super::Kube;

/// The default StorageClass, whose volumes are tied to one machine.
pub const CLASS: &str = "folders";
/// The StorageClass whose volumes every machine can mount, as it could a network disk.
pub const SHARED_CLASS: &str = "shared-folders";
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// A running provisioner; it stops on drop.
#[derive(Debug)]
pub struct Provisioner {
    task: tokio::task::JoinHandle<()>,
}

impl Drop for Provisioner {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl Provisioner {
    /// Starts provisioning directories in `dir`.
    pub async fn start(kube: Kube, dir: PathBuf) -> anyhow::Result<Self> {
        for name in [CLASS, SHARED_CLASS] {
            let is_default = json!({"storageclass.kubernetes.io/is-default-class": (name == CLASS).to_string()});
            let class = json!({
                "apiVersion": "storage.k8s.io/v1",
                "kind": "StorageClass",
                "metadata": {"name": name, "annotations": is_default},
                "provisioner": "vivace.local/folders",
                "volumeBindingMode": "WaitForFirstConsumer",
                "allowVolumeExpansion": true,
            });
            kube.apply(&class).await?;
        }
        let task = tokio::spawn(async move {
            loop {
                if let Err(error) = reconcile(&kube, &dir).await {
                    eprintln!("volumes: {error:#}");
                }
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        });
        Ok(Self { task })
    }
}

async fn reconcile(kube: &Kube, dir: &std::path::Path) -> anyhow::Result<()> {
    let claims = kube.items("/api/v1/persistentvolumeclaims").await?;
    let volumes = kube.items("/api/v1/persistentvolumes").await?;
    let known: BTreeSet<&str> = volumes
        .iter()
        .filter_map(|volume| volume["metadata"]["name"].as_str())
        .collect();
    for claim in &claims {
        let uid = claim["metadata"]["uid"].as_str().unwrap_or_default();
        let name = format!("folder-{uid}");
        let is_ours = [CLASS, SHARED_CLASS]
            .iter()
            .any(|class| claim["spec"]["storageClassName"] == *class);
        let node = claim["metadata"]["annotations"]["volume.kubernetes.io/selected-node"].as_str();
        if let Some(node) =
            node.filter(|_| is_ours && claim["spec"]["volumeName"].is_null() && !known.contains(name.as_str()))
        {
            std::fs::create_dir_all(dir.join(&name))?;
            kube.apply(&volume(&name, &dir.join(&name).display().to_string(), claim, node))
                .await?;
        }
        let (requested, capacity) = (
            &claim["spec"]["resources"]["requests"]["storage"],
            &claim["status"]["capacity"]["storage"],
        );
        if claim["status"]["phase"] == "Bound" && requested != capacity && known.contains(name.as_str()) {
            // A folder has no size of its own, so expansion only updates the reported capacity.
            let grown = json!({"spec": {"capacity": {"storage": requested}}});
            kube.merge(&format!("/api/v1/persistentvolumes/{name}"), grown).await?;
            let (namespace, claim) = (&claim["metadata"]["namespace"], &claim["metadata"]["name"]);
            let path = format!(
                "/api/v1/namespaces/{}/persistentvolumeclaims/{}/status",
                namespace.as_str().unwrap_or_default(),
                claim.as_str().unwrap_or_default()
            );
            let grown = json!({"status": {"capacity": {"storage": requested}}});
            kube.merge(&path, grown).await?;
        }
    }
    let released = volumes.iter().filter(|volume| volume["status"]["phase"] == "Released");
    for volume in released {
        let name = volume["metadata"]["name"].as_str().unwrap_or_default();
        kube.delete(&format!("/api/v1/persistentvolumes/{name}"), json!({}))
            .await?;
        // A terminating pod may still use the folder; the next pass then removes it.
        let _ = std::fs::remove_dir_all(dir.join(name));
    }
    Ok(())
}

fn volume(name: &str, path: &str, claim: &Value, node: &str) -> Value {
    let class = &claim["spec"]["storageClassName"];
    let term = match class == CLASS {
        true => json!({"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "In", "values": [node]}]}),
        false => json!({"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "Exists"}]}),
    };
    json!({
        "apiVersion": "v1",
        "kind": "PersistentVolume",
        "metadata": {"name": name},
        "spec": {
            "capacity": {"storage": claim["spec"]["resources"]["requests"]["storage"]},
            "accessModes": claim["spec"]["accessModes"],
            "storageClassName": class,
            "persistentVolumeReclaimPolicy": "Retain",
            "local": {"path": path},
            "nodeAffinity": {"required": {"nodeSelectorTerms": [term]}},
            "claimRef": {
                "apiVersion": "v1",
                "kind": "PersistentVolumeClaim",
                "namespace": claim["metadata"]["namespace"],
                "name": claim["metadata"]["name"],
                "uid": claim["metadata"]["uid"],
            },
        },
    })
}
