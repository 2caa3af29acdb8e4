//! The read path: chooses the shards and blocks that a query reads, reads them locally or from peers, and merges the
//! results.

mod answers;
mod archive;
mod capacity;
mod compare;
mod corrections;
mod counts;
mod cutoff;
mod erasure_status;
mod export;
mod incident_views;
mod incidents;
mod links;
mod live_scans;
pub(crate) mod live_tails;
mod metrics;
mod pins;
mod query_snapshot;
pub(crate) mod reader;
mod rule_host;
mod saved_work;
pub(crate) mod scan_peers;
mod scan_service;
mod scanners;
mod snapshots;
mod survey;
mod tags;
pub(crate) mod tenant_memory;
mod trace_assembly;
mod trace_lookup;
mod warm_up;

use std::sync::Arc;

use parking_lot::Mutex;

use self::live_tails::LiveTails;
use self::reader::Reader;
use super::membership::Membership;
use super::storage::Storage;
use super::write::router::Router;
use crate::background::Background;
use context::NodeContext;

/// The components that answer queries from clients and peers.
pub(crate) struct ReadPath {
    pub(crate) tails: Arc<LiveTails>,
    pub(crate) reader: Arc<Reader>,
}

impl ReadPath {
    pub(crate) fn open(
        context: &NodeContext,
        membership: &Membership,
        storage: &Storage,
        router: &Arc<Router>,
        background: &Background,
    ) -> Self {
        let tails = Arc::new(LiveTails {
            ring: Arc::clone(&membership.ring),
            shards: Arc::clone(&storage.shards),
            peers: membership.transport(),
            options: shard::live::shard_state::ShardOptions {
                spool_dir: storage.spool_dir.clone(),
                rules: context.classification_rules(),
                // The budget of all mirrors is checked after each page.
                live_bytes_max: usize::MAX,
                wait_for_disk: Arc::new(|| ()),
                clock: Arc::clone(&context.clock),
                new_block_id: Arc::clone(&storage.new_block_id),
            },
            // Mirrors may use half as much memory as the local heads.
            bytes_max: storage.heads_max / 2,
            slots: Mutex::default(),
            losses: Default::default(),
            leaders: Default::default(),
            pins: Default::default(),
            metrics: Arc::clone(&context.metrics),
            notices: Arc::clone(&context.notices),
        });
        if !tails.is_standalone() {
            background.spawn(|stop| Arc::clone(&tails).evict_idle(stop));
            background.spawn(|stop| Arc::clone(&tails).probe_lost_quorums(stop));
        }
        let reader = Arc::new(Reader::new(
            context.clone(),
            Arc::clone(&tails),
            Arc::clone(router),
            storage,
        ));
        reader.register_pool_gauges();
        background.spawn(|stop| Arc::clone(&reader).prepare_corrections(stop));
        Self { tails, reader }
    }
}
