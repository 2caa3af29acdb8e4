//! A node without its client listeners: WAL, ring, shards, blocks, and the tasks that move spans between them.
//!
//! Owns [`Node`]. [`Node::open`] builds the components in dependency order and returns once all acknowledged data is
//! recovered; [`Node::backend`] is the interface for the listeners.
//!
//! ```text
//! receiver ─► writer ─► router ─┬► proposal batcher (one per shard led here: gathers, compresses, proposes) ─► consensus ─► shard
//!                               └► peer ─► peer service of the leader ─► its proposal batcher
//! api ─► reader (a trace: at the leader of its shard) ─► snapshot of catalog and tails ─► search::queries::search, search::trace
//!                                                       tails led elsewhere are scanned there ([`read::snapshots`])
//! flusher (one per generation): cut ─► spool ─► bucket ─► ring ─► log purge
//! ```
//!
//! | task | owns | starts | ends |
//! |---|---|---|---|
//! | replicas of [`storage::shards`]: proposal batcher, lead, flush | their shard | map names them | map drops them, or close |
//! | proposal | one entry in flight | proposal batcher | commit or failure |
//! | reconciliation and repair of [`storage::shards`] | the replicas | open | stop token |
//! | ring duties of [`membership::members`], balancing of [`storage::leaderships`] | nothing | open, with peers | stop token |
//! | leader failover, disk stall detection ([`storage::disk_watchdog`]) | nothing | open, with peers | stop token |
//! | raising of an old ring's level ([`membership::feature_level`]) | its notice | open | the level is reached; stop token |
//! | check of the members' versions ([`membership::member_versions`]) | its notice | open, with peers | the upgrade is finalized; stop token |
//! | admin port, one per connection | sockets | open | stop token |
//! | detection of lasting refusals | their notices | open | stop token |
//! | departure of tenants ([`write::tenants`]) | their notice | open, with multitenancy | stop token |
//! | ending the pauses of writes that stopping nodes have asked for ([`orderly_stop`]) | nothing | open, with peers | stop token |
//! | peer listener, one per connection | sockets | open, with peers | close |
//! | greetings to a scanner, in the task of its connection | its place in the pool | it connects | it stops answering; close |
//! | eviction of idle mirrors and quorum probes of [`read::live_tails`] | nothing | open, with peers | stop token |
//! | preparation of the corrections for split traces (`read::corrections`) | nothing | open | stop token |
//! | memory monitor of the process ([`process::memory`]) | nothing | open | stop token |
//! | ring clock, catalog notifications, corruption check of the ring's log | nothing | open | stop token |
//! | remote write of span metrics ([`remote_write`]), and one task per receiver | series, requests | open; receiver is configured | stop token; receiver is removed from the settings |
//! | searches for erased traces, wipes of the log, rounds of thinning and erasure ([`retention_rules`]) | their findings | open | stop token |
//! | checks of the prefix's owner; following, recording and backing up of [`storage::policies`] and `storage::stored_access` | nothing | open | stop token |
//! | the schedule of [`storage::backups`] | two parts of each object that it copies | open, with `backup` | stop token |
//! | upkeep of [`saved`] work on the ring's leader, and one task per commit of it | the tenants' indexes | open; a change | stop token; the write ends |
//! | detection of [`incidents`], one task per receiver of notifications, and the check of those | the journals | open | stop token |
//! | following the [`sampling`] records; on the ring's leader, the controllers of rates and of strategies | nothing | open | stop token |
//! | merges, repairs, retention, orphans | nothing | open | stop token; see [`storage::housekeeping`] |
//!
//! Invariants: a write is acknowledged only when every sub-batch of the request is committed, which means synced on a
//! majority of voters; a standalone node runs the same code with groups of one voter.

#![allow(
    clippy::disallowed_methods,
    reason = "the server reads clocks and random numbers and passes them to the other crates"
)]

pub mod admin_api;
mod background;
mod error;
mod joining;
mod membership;
mod memory_gauges;
mod orderly_stop;
pub mod platform;
mod proposals;
mod read;
mod retention_rules;
mod sampling;
mod saved;
pub mod scanner;
mod storage;
mod write;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use consensus::ring::RingView;
use consensus::{Groups, GroupsOptions, NoPeers};
use futures::future::BoxFuture;
use object_store::ObjectStore;
use settings::NodeSettings;
use shard::recovery::rebuild::Report;
use shard::store::Store;
use wal::Wal;

use admin_api::Admin;
use admin_api::observer::Observer;
use backend::Backend;
use background::Background;
use context::NodeContext;
use joining::peers::Peers;
use membership::Membership;
use membership::members::NodeInfo;
use orderly_stop::OrderlyStop;
use platform::Platform;
use process::memory;
use read::ReadPath;
use remote_write::RemoteWrite;
use storage::Storage;
pub use storage::purge::{NotOwner, purge};
use write::WritePath;

/// Timeout for transferring leaderships at shutdown.
const RESIGN_TIMEOUT: Duration = Duration::from_secs(2);
/// How long shutdown waits for locally proposed entries to be applied: no other node counts them in span metrics.
const FINAL_APPLY_TIMEOUT: Duration = Duration::from_secs(1);

/// A running node.
pub struct Node {
    context: NodeContext,
    membership: Membership,
    /// `None` on a standalone node.
    peers: Option<Peers>,
    storage: Storage,
    write: WritePath,
    read: ReadPath,
    admin: Arc<Admin>,
    admin_address: Option<SocketAddr>,
    remote_write: Arc<RemoteWrite>,
    orderly_stop: Arc<OrderlyStop>,
    background: Background,
}

impl std::fmt::Debug for Node {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Node")
            .field("id", &self.membership.ring.node())
            .finish_non_exhaustive()
    }
}

impl Node {
    /// Opens the data directory. With an empty one, the node joins the configured cluster or bootstraps a new one.
    ///
    /// Errors: a component cannot be opened; the message names it and the cause.
    pub fn open(context: NodeContext, objects: Arc<dyn ObjectStore>) -> BoxFuture<'static, anyhow::Result<Self>> {
        Self::open_on(Platform::machine(), context, objects)
    }

    /// As [`Node::open`], on a given platform. The future is boxed so that it is compiled once, not in every calling
    /// crate.
    pub fn open_on(
        platform: Platform,
        context: NodeContext,
        objects: Arc<dyn ObjectStore>,
    ) -> BoxFuture<'static, anyhow::Result<Self>> {
        Box::pin(Self::assemble(platform, context, objects))
    }

    async fn assemble(platform: Platform, context: NodeContext, objects: Arc<dyn ObjectStore>) -> anyhow::Result<Self> {
        let data_dir = context.settings.node.data_dir.as_path();
        storage::disk::prepare(data_dir, &platform)?;
        let id = membership::identity::load_or_create(data_dir)?;
        let wal = storage::disk::lock_and_open_wal(&context, id, &platform).await?;
        let background = Background::default();
        let (membership, peers) = joining::open(&context, &platform, &wal, id, &objects, &background).await?;
        let storage = Storage::open(&context, &membership, wal, objects, &background).await?;
        let write = WritePath::new(&context, &membership, &storage);
        let read = ReadPath::open(&context, &membership, &storage, &write.router, &background);
        if let Some(delay) = platform.scan_delay.clone() {
            read.reader.scheduler.delay_scans(delay);
        }
        // A simulated node shares its process with others.
        if platform.wal_driver.is_none() {
            let (available, taken) = (memory::available(), context.budgets.taken());
            if taken > available {
                tracing::warn!(
                    available = available.bytes() >> 20,
                    taken = taken.bytes() >> 20,
                    "the memory budgets add up to more than the process may use (MiB): remove them from the settings, \
                     or raise the memory limit"
                );
            }
            let (queries, budget) = (Arc::clone(&read.reader.memory), context.budgets.queries);
            background.spawn(|stop| memory::keep_queries_within(queries, budget, stop));
        }
        read.reader.watch_incidents(&background);
        read.reader.keep_saved_work_tidy(&background);
        memory_gauges::register(&context, &storage, &read);
        if let Some(peers) = &peers {
            joining::serve_shards(peers, &membership, &storage, &write, &read, &background);
        }
        sampling::start(&context, &membership.ring, &storage.shards, &read.reader, &background).await;
        let rules = retention_rules::RuleTasks::start(&storage, &read, &background);
        let worker = storage.maintain(&context, &platform, &membership, rules, &read.reader.usage, &background)?;
        if let Some(peers) = &peers {
            peers.service.serve_jobs(worker);
        }
        let counters = Arc::clone(&context.span_counters);
        let name = NodeInfo::of(&context.settings, id).name;
        let remote_write = RemoteWrite::new(context.clone(), Arc::new(move || counters.collect()), name);
        background.spawn(|stop| Arc::clone(&remote_write).run(stop));
        let admin = Admin::new(&context, &membership, &storage, &read, &remote_write);
        let orderly_stop = OrderlyStop::new(&context, &membership, &storage);
        if let Some(peers) = &peers {
            peers.service.serve_admin(&admin);
            peers.service.serve_stops(&orderly_stop);
            background.spawn(|stop| stop.run_until_cancelled_owned(Arc::clone(&orderly_stop).resume_writes()));
        }
        let admin_address = admin.start(&background).await?;
        write::tenants::follow(&context, &membership.ring, &storage.shards, &background);
        Ok(Self {
            context,
            membership,
            peers,
            storage,
            write,
            read,
            admin,
            admin_address,
            remote_write,
            orderly_stop,
            background,
        })
    }

    /// Rebuilds the cluster with the id `cluster` in an empty data directory, from the contents of its object store
    /// ([`shard::recovery::rebuild`]). The next [`Node::open`] starts that cluster.
    ///
    /// Errors: the cluster is alive and `cluster.rebuild_force` is not set, or a step failed. A retry begins again.
    #[boxed::future]
    pub async fn rebuild_from_store(
        context: &NodeContext,
        objects: &Arc<dyn ObjectStore>,
        cluster: u128,
    ) -> anyhow::Result<Report> {
        let platform = Platform::machine();
        let settings = &context.settings;
        let former = storage::prefix_owner::newest(objects, &object_store_client::prefix(settings)).await?;
        if !settings.cluster.rebuild_force {
            let dead = storage::prefix_owner::ensure_dead(settings, objects).await;
            dead.context("nothing was rebuilt; --force fences a running cluster")?;
        }
        let founding = joining::bootstrap_mode::rebuild_cluster(context, objects, cluster, &former).await?;
        let data_dir = settings.node.data_dir.as_path();
        let snapshot_dir = membership::snapshot_dir(data_dir);
        for dir in [data_dir, &snapshot_dir] {
            shard::disk::permissions::folder(dir)
                .with_context(|| format!("cannot make the folder {}", dir.display()))?;
        }
        let id = membership::identity::load_or_create(data_dir)?;
        let wal = storage::disk::open_wal(context, id, &platform, &data_dir.join("wal"))?;
        let options = GroupsOptions::new(id, settings.node.cluster.clone(), snapshot_dir);
        let groups = Groups::new(options, wal.clone(), platform.vfs, Arc::new(NoPeers))?;
        let founded = joining::bootstrap::rebuild_from_store(context, &groups, &founding).await;
        groups.shutdown().await;
        wal.close();
        founded.map(|()| founding.rebuilt.map(|rebuilt| rebuilt.report).unwrap_or_default())
    }

    /// For a data directory that belongs to no cluster: checks the settings against the bucket, and writes nothing.
    ///
    /// Errors: the bucket is that of a backup, or the backup to restore cannot be read.
    #[boxed::future]
    pub async fn check_new(settings: &NodeSettings, objects: &Arc<dyn ObjectStore>) -> anyhow::Result<()> {
        joining::bootstrap_mode::check_unowned(settings, objects).await
    }

    /// Opens the log of a data directory on which no node runs, to salvage its entries.
    ///
    /// Errors: the directory has no log, or a node runs on it.
    pub fn log_of(context: &NodeContext) -> anyhow::Result<Wal> {
        let data_dir = context.settings.node.data_dir.as_path();
        let dir = data_dir.join("wal");
        anyhow::ensure!(dir.is_dir(), "there is no log in {}", data_dir.display());
        storage::disk::open_wal(
            context,
            membership::identity::load_or_create(data_dir)?,
            &Platform::machine(),
            &dir,
        )
    }

    /// The id of the cluster that owns the object store prefix.
    ///
    /// Errors: the prefix has no owner, the owner's name differs from `node.cluster`, or the store is unreachable.
    pub async fn owner_of(settings: &NodeSettings, objects: &Arc<dyn ObjectStore>) -> anyhow::Result<u128> {
        storage::prefix_owner::of(objects, &object_store_client::prefix(settings), &settings.node.cluster).await
    }

    /// Makes `store` and `backup` refuse writes and deletions as soon as the prefix of `store` gets another owner than it has now.
    ///
    /// Errors: the prefix has no owner, its owner is not of `cluster`, or the store is unreachable.
    #[boxed::future]
    pub async fn guard_backup(
        settings: &NodeSettings,
        cluster: u128,
        store: &mut Store,
        backup: &mut Store,
    ) -> anyhow::Result<()> {
        use storage::prefix_owner::{OwnedStore, Owner, newest};
        let epoch = newest(store.inner(), &store.path("")).await?.epoch();
        let ownership = OwnedStore::for_command(settings, store.inner(), &Owner::new(cluster, None, epoch))?;
        ownership.check().await?;
        *backup = ownership.guard(backup);
        *store = ownership.guard(store);
        Ok(())
    }

    /// Whether the data directory of these settings belongs to a cluster already: it may then hold the only copy of
    /// some spans, so the node starts even if the object store is unreachable.
    pub fn is_known(settings: &NodeSettings) -> bool {
        !matches!(membership::identity::cluster(&settings.node.data_dir), Ok(0))
    }

    pub fn id(&self) -> model::NodeId {
        self.membership.ring.node()
    }

    /// `None` without `listen.admin`.
    pub fn admin_address(&self) -> Option<SocketAddr> {
        self.admin_address
    }

    /// The address that peers connect to; `None` on a standalone node.
    pub fn peer_address(&self) -> Option<Arc<str>> {
        let peers = self.peers.as_ref()?;
        Some(Arc::clone(&peers.transport.identity().address))
    }

    /// The pool to which all queries are charged.
    pub fn query_memory(&self) -> Arc<model::shared_memory::SharedMemory> {
        Arc::clone(&self.read.reader.memory)
    }

    /// A read-only view of the cluster from this node.
    pub fn observer(&self) -> Observer {
        Observer {
            ring: Arc::clone(&self.membership.ring),
            shards: Arc::clone(&self.storage.shards),
            peers: self.membership.transport(),
        }
    }

    /// The node's interface for the listeners. Closing it closes the node.
    pub fn backend(self) -> Backend {
        let Self {
            context,
            membership: Membership { groups, .. },
            peers,
            storage: Storage { wal, shards, .. },
            write: WritePath { writer, .. },
            read: ReadPath { reader, .. },
            admin,
            remote_write,
            orderly_stop,
            background,
            ..
        } = self;
        let counters = Arc::clone(&context.span_counters);
        let warm_up = Arc::clone(&reader);
        let querier = Arc::downgrade(&reader);
        writer.importer.querier.get_or_init(|| querier as _);
        let close = move || -> BoxFuture<'static, ()> {
            Box::pin(async move {
                orderly_stop.flush().await;
                background.close().await;
                if peers.is_some() {
                    groups.resign(RESIGN_TIMEOUT).await;
                }
                if counters.is_used() {
                    shards.wait_until_applied(FINAL_APPLY_TIMEOUT).await;
                }
                shards.close().await;
                counters.end();
                remote_write.finish().await;
                if let Some(peers) = peers {
                    peers.close().await;
                }
                groups.shutdown().await;
                wal.close();
            })
        };
        Backend {
            ingest: writer,
            querier: reader,
            admin,
            warm_up: Box::pin(async move { warm_up.warm_up().await }),
            close: Box::new(close),
        }
    }
}

/// An immutable snapshot of the ring's state.
type View = Arc<RingView>;
