//! The bootstrap mode of a node with an empty disk: found a new cluster, join one, or rebuild a cluster that has lost
//! all its disks.
//!
//! Invariants:
//! - A rebuild requires an explicit setting (`cluster.rebuild`), a prefix that has an owner, and that no node of that
//!   owner responds at any join address. It writes nothing to the object store.
//! - A new cluster may start with another cluster's blocks (`cluster.restore_from`). It claims its own prefix before it
//!   copies, and writes nothing below the source prefix.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, bail};
use object_store::ObjectStore;
use object_store::path::Path;
use shard::catalog_checkpoint::has_root;
use shard::rebuild::{RebuildOptions, Rebuilt, rebuild};
use shard::restore::restore;
use shard::store::Store;

use super::identity;
use crate::Node;
use crate::storage::prefix_owner;
use context::NodeContext;
use peer::PeerTransport;

/// How long to wait for a node of the owning cluster before that cluster counts as lost: all its nodes may be starting.
const DISCOVERY_TIMEOUT: Duration = Duration::from_secs(30);
const POLL: Duration = Duration::from_millis(500);

/// The cluster that a node bootstraps.
pub(crate) struct NewCluster {
    pub(crate) cluster: u128,
    /// The contents of the object store, if the cluster existed before.
    pub(crate) rebuilt: Option<Rebuilt>,
}

impl NewCluster {
    fn new(cluster: u128) -> Self {
        Self { cluster, rebuilt: None }
    }
}

/// The cluster to bootstrap; `None` if the node is to join one.
///
/// Errors: the node can neither found nor join a cluster; the message gives the reason.
pub(crate) async fn for_empty_disk(
    context: &NodeContext,
    objects: &Arc<dyn ObjectStore>,
    prefix: &Path,
    peers: Option<&PeerTransport>,
) -> anyhow::Result<Option<NewCluster>> {
    let settings = &context.settings;
    let (cluster, name) = (&settings.cluster, &settings.node.cluster);
    let lost = match peers.filter(|_| !cluster.join.is_empty()) {
        None => {
            let lost = match cluster.rebuild {
                true => prefix_owner::of(&**objects, prefix, name).await.ok(),
                false => None,
            };
            match (lost, &cluster.restore_from) {
                (Some(lost), _) => lost,
                (None, None) => {
                    prefix_owner::ensure_vacant(&**objects, prefix).await?;
                    return Ok(Some(NewCluster::new(identity::new_cluster())));
                }
                (None, Some(source)) => {
                    let id = identity::founding(&settings.node.data_dir)?;
                    if !prefix_owner::take(objects, prefix, id, name).await? {
                        prefix_owner::ensure_vacant(&**objects, prefix).await?;
                    }
                    return restore_cluster(context, objects, prefix, source, id).await.map(Some);
                }
            }
        }
        Some(_) if cluster.founder.is_none() || cluster.founder != cluster.name => {
            prefix_owner::check_name(&**objects, prefix, name).await?;
            return Ok(None);
        }
        Some(peers) => {
            // Persist the id first: after a crash between claiming the prefix and bootstrapping, the node resumes with the
            // same id.
            let id = identity::founding(&settings.node.data_dir)?;
            if prefix_owner::take(objects, prefix, id, name).await? {
                return Ok(Some(match &cluster.restore_from {
                    Some(source) => restore_cluster(context, objects, prefix, source, id).await?,
                    None => NewCluster::new(id),
                }));
            }
            let owner = prefix_owner::of(&**objects, prefix, name).await?;
            if any_member_responds(peers, &cluster.join, owner).await {
                return Ok(None);
            }
            if !cluster.rebuild {
                bail!(
                    "the prefix \"{prefix}\" of the object store belongs to cluster {owner:032x}, this disk is empty, \
                     and no node of that cluster answers: start one that has its disk; if all are lost, \
                     cluster.rebuild or `vivace catalog rebuild` rebuilds the cluster from the object store"
                );
            }
            owner
        }
    };
    tracing::warn!(
        cluster = format!("{lost:032x}"),
        "all disks of the cluster are lost; rebuilding it from the object store"
    );
    let store = Store::new(Arc::clone(objects), prefix.clone());
    // The cluster lost its disks while it was still restoring.
    if let Some(source) = &cluster.restore_from
        && !has_root(&store).await?
    {
        return restore_cluster(context, objects, prefix, source, lost).await.map(Some);
    }
    let new_block_id = Node::block_ids(Arc::clone(&context.clock));
    let rebuilt = rebuild(&store, lost, options(context), &*new_block_id).await;
    let rebuilt = rebuilt.map_err(|error| {
        let advice = match &error {
            shard::Error::Checkpoint { .. } => {
                "; cluster.rebuild_without_root, or `vivace catalog rebuild --without-root`, rebuilds without the \
                 catalog checkpoint"
            }
            _ => "",
        };
        anyhow::Error::new(error).context(format!("cluster.rebuild: nothing was written{advice}"))
    })?;
    tracing::info!(report = ?rebuilt.report, "the catalog was read from the object store");
    Ok(Some(NewCluster {
        cluster: lost,
        rebuilt: Some(rebuilt),
    }))
}

fn options(context: &NodeContext) -> RebuildOptions {
    RebuildOptions {
        without_root: context.settings.cluster.rebuild_without_root,
    }
}

/// Copies the blocks below `source` for a new cluster, or for one whose bootstrapping was interrupted.
///
/// Errors: the blocks cannot be copied. A retry resumes the restore.
async fn restore_cluster(
    context: &NodeContext,
    objects: &Arc<dyn ObjectStore>,
    prefix: &Path,
    source: &str,
    cluster: u128,
) -> anyhow::Result<NewCluster> {
    let from = Path::from(source);
    if from == *prefix {
        bail!("cluster.restore_from and storage.prefix are both \"{prefix}\": a new cluster needs a prefix of its own");
    }
    let failure = || format!("cluster.restore_from: the blocks below \"{source}\" cannot be copied");
    let owner = prefix_owner::of_any_name(&**objects, &from)
        .await
        .with_context(failure)?;
    tracing::info!(
        source,
        owner = format!("{owner:032x}"),
        "copying the blocks of another cluster"
    );
    let [from, to] = [&from, prefix].map(|prefix| Store::new(Arc::clone(objects), prefix.clone()));
    let new_block_id = Node::block_ids(Arc::clone(&context.clock));
    let rebuilt = restore(&from, &to, owner, options(context), &*new_block_id).await;
    let rebuilt = rebuilt.with_context(failure)?;
    tracing::info!(report = ?rebuilt.report, "the blocks were copied");
    Ok(NewCluster {
        cluster,
        rebuilt: Some(rebuilt),
    })
}

/// Whether a node of `cluster` responds at one of the addresses.
async fn any_member_responds(peers: &PeerTransport, addresses: &[String], cluster: u128) -> bool {
    let addresses: Vec<Arc<str>> = addresses.iter().map(|address| address.as_str().into()).collect();
    let polling = async {
        loop {
            for address in &addresses {
                if let Ok(responder) = peers.identify(address).await
                    && responder.cluster == cluster
                {
                    return;
                }
            }
            tokio::time::sleep(POLL).await;
        }
    };
    tokio::time::timeout(DISCOVERY_TIMEOUT, polling).await.is_ok()
}
