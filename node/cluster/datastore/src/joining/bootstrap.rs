//! Cluster bootstrap: a node whose disk has a cluster id rejoins that cluster; a node with an empty disk joins the
//! configured cluster or bootstraps a new one.
//!
//! Invariants: a disk belongs to one cluster permanently, and the cluster id is persisted ([`identity`]) before
//! anything is acknowledged. A cluster that has lost all its disks is bootstrapped again under the same id
//! ([`rebuild_from_store`]). The disk belongs to that cluster only after the last step, and a repeated attempt begins with an
//! empty ring.

use std::collections::BTreeSet;
use std::sync::Arc;

use admin_protocol::feature_level;
use anyhow::Context as _;
use catalog::Catalog;
use consensus::ring::{Body, HashRange, NodeRecord, NodeState, RingMachine, ShardRecord};
use consensus::{GroupId, Groups, Kind};
use model::{Generation, ShardId};
use seeded_bugs::SeededBug;
use shard::recovery::rebuild::Rebuilt;

use super::bootstrap_mode::NewCluster;
use super::peer_service::PeerServiceParts;
use super::peers::Peers;
use crate::background::Background;
use crate::membership::members::{self, NodeInfo};
use crate::membership::ring::{self, RING_IS_DAMAGED, RingClient};
use crate::membership::{RECOVERY_TIMEOUT, identity};
use context::NodeContext;

/// The address recorded for a node without `listen.peer`; it is replaced when the node starts with peers.
const STANDALONE_ADDRESS: &str = "alone";
/// Bytes of catalog in one entry of the ring's log.
const RESTORE_ENTRY_BYTES: usize = 512 << 10;

/// Opens the ring. If the disk belongs to no cluster yet, bootstraps the cluster `founding`, or joins the configured one if
/// that is `None`.
pub(crate) async fn open_ring(
    context: &NodeContext,
    groups: &Groups,
    peers: Option<&Peers>,
    founding: Option<NewCluster>,
    background: &Background,
) -> anyhow::Result<Arc<RingClient>> {
    let settings = &context.settings;
    let data_dir = settings.node.data_dir.as_path();
    if let Some(founding) = &founding {
        discard_interrupted_attempt(groups, founding).await?;
    }
    let (machine, view) = RingMachine::new();
    let answers = machine.results();
    let group = match groups.open(GroupId::Ring, machine).await {
        Err(error) if error.kind() == Kind::Corrupt => return Err(error).context(RING_IS_DAMAGED),
        group => group?,
    };
    let id = group.node();
    let transport = peers.map(|peers| peers.transport.clone());
    let clock = Arc::clone(&context.clock);
    let ring = Arc::new(RingClient::new(group.clone(), view, answers, clock, transport.clone()));
    if let Some(peers) = peers {
        // Ring requests are served before the shards are open: a majority may need this node's vote.
        peers.service.open(PeerServiceParts {
            ring: Arc::clone(&ring),
            peers: peers.transport.clone(),
            shards: None,
        });
    }
    let info = NodeInfo::of(settings, id);
    let is_new = identity::cluster(data_dir)? == 0;
    let seeds: Vec<Arc<str>> = settings
        .cluster
        .join
        .iter()
        .map(|address| address.as_str().into())
        .collect();
    match (&transport, founding) {
        (Some(transport), None) if is_new => {
            members::join(transport, &seeds, &info, &background.stop).await?;
            identity::store_cluster_id(data_dir, transport.cluster())?;
        }
        (_, Some(founding)) if is_new => {
            group.found(&BTreeSet::from([id])).await?;
            group.wait_recovered(RECOVERY_TIMEOUT).await?;
            if !ring.ring_view().state.is_bootstrapped() {
                let address = match &transport {
                    Some(transport) => Arc::clone(&transport.identity().address),
                    None => STANDALONE_ADDRESS.into(),
                };
                found_cluster(
                    context,
                    &ring,
                    founding.cluster,
                    founding.rebuilt.as_ref(),
                    address,
                    &info,
                )
                .await?;
            }
            founding.records.restore(&ring).await?;
            let cluster = ring.ring_view().state.cluster;
            identity::store_cluster_id(data_dir, cluster)?;
            if let Some(transport) = &transport {
                transport.set_cluster(cluster);
            }
        }
        _ => {}
    }
    let discovery = transport.as_ref().map(|transport| {
        for node in ring.ring_view().state.nodes.values() {
            transport.address_book().record(node.id, &node.address);
        }
        background.spawn(|stop| members::discover(Arc::clone(&ring), transport.clone(), seeds, stop))
    });
    let mut views = ring.views();
    // A new node reads the ring up to its own admission, so that it knows whether the store requires tokens.
    let is_current =
        views.wait_for(|view| view.state.is_bootstrapped() && (!is_new || view.state.nodes.contains_key(&id)));
    let founded = tokio::time::timeout(RECOVERY_TIMEOUT, is_current).await;
    founded.context("cannot recover the ring: a majority of its voters is unreachable")??;
    drop(views);
    if let Some(discovery) = discovery {
        discovery.abort();
    }
    let logged_cluster = ring.ring_view().state.cluster;
    anyhow::ensure!(
        logged_cluster == identity::cluster(data_dir)?,
        "the log belongs to another cluster than its data directory"
    );
    if transport.is_none() {
        group.wait_recovered(RECOVERY_TIMEOUT).await?;
    }
    background.spawn(|stop| ring::tick_clock(Arc::clone(&ring), stop));
    background.spawn(|stop| ring::forward_views(Arc::clone(&ring), stop));
    if let Some(transport) = transport {
        let wanted = members::DesiredSettings {
            replicas: settings.cluster.replicas,
            voters: settings.cluster.voters,
            shards: settings.shards.count,
            follow_nodes: settings.shards.follow_nodes,
        };
        background.spawn(|stop| members::announce(Arc::clone(&ring), transport.clone(), info, stop));
        background.spawn(|stop| members::run(Arc::clone(&ring), transport, wanted, stop));
    }
    Ok(ring)
}

/// Bootstraps a cluster again on an empty disk, from the contents of its object store.
///
/// Errors: a write failed. A retry begins again.
pub(crate) async fn rebuild_from_store(
    context: &NodeContext,
    groups: &Groups,
    founding: &NewCluster,
) -> anyhow::Result<()> {
    let settings = &context.settings;
    discard_interrupted_attempt(groups, founding).await?;
    let (machine, view) = RingMachine::new();
    let answers = machine.results();
    let group = groups.open(GroupId::Ring, machine).await?;
    let clock = Arc::clone(&context.clock);
    let ring = RingClient::new(group.clone(), view, answers, clock, None);
    group.found(&BTreeSet::from([group.node()])).await?;
    group.wait_recovered(RECOVERY_TIMEOUT).await?;
    if !ring.ring_view().state.is_bootstrapped() {
        let info = NodeInfo::of(settings, group.node());
        found_cluster(
            context,
            &ring,
            founding.cluster,
            founding.rebuilt.as_ref(),
            STANDALONE_ADDRESS.into(),
            &info,
        )
        .await?;
    }
    founding.records.restore(&ring).await?;
    identity::store_cluster_id(&settings.node.data_dir, founding.cluster)
}

/// Deletes the ring that an interrupted rebuild or restore has left. Its catalog is outdated, and has other ids for the same blocks.
///
/// A disk with the log of a shard has served spans, and has only lost its cluster id. Its ring stays.
async fn discard_interrupted_attempt(groups: &Groups, founding: &NewCluster) -> anyhow::Result<()> {
    let has_shards = groups.on_disk().iter().any(|group| *group != GroupId::Ring);
    if founding.rebuilt.is_some() && !has_shards && !seeded_bugs::is(SeededBug::RebuildKeepsPartialLog) {
        groups.delete(GroupId::Ring).await?;
    }
    Ok(())
}

/// Bootstraps a single-node cluster that holds all shards, with the rebuilt catalog if there is one.
async fn found_cluster(
    context: &NodeContext,
    ring: &RingClient,
    cluster: u128,
    rebuilt: Option<&Rebuilt>,
    address: Arc<str>,
    info: &NodeInfo,
) -> anyhow::Result<()> {
    for part in rebuilt
        .iter()
        .flat_map(|rebuilt| rebuilt.catalog.view().parts(RESTORE_ENTRY_BYTES))
    {
        ring.propose(Body::Restore(Catalog::of(part))).await?;
    }
    let id = ring.node();
    // A rebuilt cluster must not reuse a generation number.
    let generation = rebuilt.map_or(Generation(1), |rebuilt| rebuilt.next_generation);
    let count = context.settings.shards.count;
    let shard = |index| ShardRecord {
        id: ShardId(index),
        range: HashRange::of_shard(index, count),
        generation,
        members: BTreeSet::from([id]),
        preferred: id,
        inherits: false,
    };
    let node = NodeRecord {
        id,
        pod: Arc::clone(&info.name),
        zone: Arc::clone(&info.zone),
        address,
        state: NodeState::Active,
        feature_level: feature_level::NEWEST,
        joined_unix_nanos: 0,
    };
    ring.propose(Body::Bootstrap {
        cluster,
        nodes: vec![node],
        shards: (0..count).map(shard).collect(),
    })
    .await?;
    // A new cluster has no older program to roll back to.
    ring.propose(Body::RaiseFeatureLevel(feature_level::NEWEST)).await?;
    Ok(())
}
