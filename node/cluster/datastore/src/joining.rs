//! Takes this node into its cluster: founds or joins the ring, and answers the requests of the other nodes.

pub(crate) mod bootstrap;
pub(crate) mod bootstrap_mode;
pub(crate) mod peer_service;
pub(crate) mod peers;

use std::sync::Arc;

use consensus::{Groups, GroupsOptions, NoPeers, PeerNetwork};
use context::NodeContext;
use model::NodeId;
use net::certificates::{self, expiry::ExpiryMonitor};
use object_store::ObjectStore;
use settings::ByteSize;
use wal::{Wal, WalError};

use self::peer_service::{PeerServiceParts, ShardServices};
use self::peers::Peers;
use crate::background::Background;
use crate::membership::{Membership, feature_level, identity, member_versions, ring, snapshot_dir};
use crate::platform::{self, Platform};
use crate::read::ReadPath;
use crate::storage::{Storage, disk_watchdog, leaderships};
use crate::write::WritePath;

/// Opens the ring of the cluster that this disk belongs to. With an empty disk, joins the configured cluster or
/// bootstraps a new one. A standalone node has no peers.
pub(crate) async fn open(
    context: &NodeContext,
    platform: &Platform,
    wal: &Wal,
    id: NodeId,
    objects: &Arc<dyn ObjectStore>,
    background: &Background,
) -> anyhow::Result<(Membership, Option<Peers>)> {
    let settings = &context.settings;
    let cluster_id = identity::cluster(&settings.node.data_dir)?;
    let mut peers = Peers::open(settings, platform, id, cluster_id).await?;
    let founding = match cluster_id {
        0 => {
            let peers = peers.as_ref().map(|peers| &peers.transport);
            bootstrap_mode::for_empty_disk(context, objects, &object_store_client::prefix(settings), peers).await?
        }
        _ => None,
    };
    let groups = open_groups(context, platform, wal, id, peers.as_ref())?;
    if let Some(peers) = &mut peers {
        peers.serve(groups.clone());
        if let Some(tls) = peers.transport.tls() {
            let monitor = ExpiryMonitor::new(&context.clock, &context.metrics, &context.notices);
            let watched = Arc::clone(&tls);
            background.spawn(|stop| monitor.watch(move || watched.certificate_files(), stop));
            let metrics = Arc::clone(&context.metrics);
            let notices = Arc::clone(&context.notices);
            let reload = move || tls.reload();
            background.spawn(|stop| certificates::watch("cluster.tls", reload, metrics, notices, stop));
        }
        let groups = groups.clone();
        background.spawn(|stop| async move { stop.run_until_cancelled(groups.run_timers()).await });
    }
    let ring = bootstrap::open_ring(context, &groups, peers.as_ref(), founding, background).await?;
    let wal_driver = platform.wal_driver.clone();
    let abort = move |error: &WalError| platform::abort(wal_driver.as_deref(), error);
    background.spawn(|stop| ring::exit_if_damaged(Arc::clone(&ring), abort, stop));
    let raising = feature_level::raise_to_oldest(Arc::clone(&ring), Arc::clone(&context.notices));
    background.spawn(|stop| stop.run_until_cancelled_owned(raising));
    if let Some(peers) = &peers {
        let notices = Arc::clone(&context.notices);
        let watching = member_versions::watch(Arc::clone(&ring), peers.transport.clone(), notices);
        background.spawn(|stop| stop.run_until_cancelled_owned(watching));
    }
    let count = u32::try_from(ring.ring_view().state.map.shards.len()).unwrap_or(u32::MAX);
    let configured = settings.shards.count;
    let is_ignored = match peers {
        None => count != configured,
        Some(_) => count > configured && !settings.shards.follow_nodes,
    };
    if is_ignored {
        let why = "shards.count is ignored: only a cluster of several nodes adds shards, and only shards that follow \
                   the nodes become fewer";
        tracing::warn!(count, configured, "{why}");
    }
    let transport = peers.as_ref().map(|peers| peers.transport.clone());
    Ok((
        Membership {
            groups,
            ring,
            transport,
        },
        peers,
    ))
}

/// Starts serving peers' requests for local shards, and the tasks that transfer leaderships.
pub(crate) fn serve_shards(
    peers: &Peers,
    membership: &Membership,
    storage: &Storage,
    write: &WritePath,
    read: &ReadPath,
    background: &Background,
) {
    peers.service.open(PeerServiceParts {
        ring: Arc::clone(&membership.ring),
        peers: peers.transport.clone(),
        shards: Some(ShardServices {
            router: Arc::clone(&write.router),
            reader: Arc::clone(&read.reader),
            tails: Arc::clone(&read.tails),
        }),
    });
    let parts = || {
        (
            Arc::clone(&membership.ring),
            Arc::clone(&storage.shards),
            storage.wal.clone(),
        )
    };
    let (ring, shards, wal) = parts();
    background.spawn(|stop| disk_watchdog::run(ring, shards, wal, stop));
    let (ring, shards, wal) = parts();
    background.spawn(|stop| leaderships::balance_leaderships(ring, shards, wal, stop));
}

fn open_groups(
    context: &NodeContext,
    platform: &Platform,
    wal: &Wal,
    id: NodeId,
    peers: Option<&Peers>,
) -> anyhow::Result<Groups> {
    let network: Arc<dyn PeerNetwork> = match peers {
        Some(peers) => Arc::new(peers.transport.clone()),
        None => Arc::new(NoPeers),
    };
    let settings = &context.settings;
    let budgets = &context.budgets;
    let snapshot_dir = snapshot_dir(&settings.node.data_dir);
    let mut options = GroupsOptions::new(id, settings.node.cluster.clone(), snapshot_dir);
    // The largest entry must fit, or its request would be retried forever.
    let budget = |size: ByteSize| size.as_usize().max(consensus::ENTRY_BYTES_MAX + (64 << 10));
    options.group_in_flight_bytes_max = budget(budgets.in_flight_per_shard);
    options.node_in_flight_bytes_max = budget(budgets.in_flight);
    options.apply_paused = platform.apply_paused.clone();
    Ok(Groups::new(options, wal.clone(), Arc::clone(&platform.vfs), network)?)
}
