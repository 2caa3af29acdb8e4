//! Runs a query, whichever API it came through.
//!
//! Owns [`Api`], the state that all handlers share. A query's path: [`authorization`] → its [`caller`] → [`queries`] →
//! [`execution`], behind a permit of the [`query_queue`] and a deadline → the [`Querier`] → [`partial`] and the
//! [`query_log`] → [`encoding`]. A caller may ask for other [`clusters`], which answer it as [`forwarded`].
//!
//! Not here: routes, and the parameters and formats of a single API.

mod authorization;
pub(super) mod caller;
pub(super) mod clusters;
mod coalescer;
pub(super) mod consistency;
mod encoding;
pub(super) mod execution;
mod forwarded;
pub(super) mod origin;
pub(super) mod partial;
pub(super) mod previews;
mod queries;
pub(super) mod query_log;
mod query_queue;
mod requester;
pub(super) mod shared_answers;
mod topmost;
mod verdicts;

use std::sync::Arc;

use arc_swap::ArcSwap;
use model::Clock;
use settings::{LimitSettings, NodeSettings};

use crate::readiness::Readiness;
use access::Access;
use access::tenant::Tenancy;
use backend::admin::AdminService;
use backend::querier::Querier;
use context::NodeContext;
use context::redactors::Redactors;
use context::span_counters::SpanCounters;
use process::cpu::CpuPool;
use telemetry::metrics::Metrics;
use telemetry::notice::Notices;

/// The state of the query API. One per node.
pub struct Api {
    pub(crate) querier: Arc<dyn Querier>,
    pub(crate) tenancy: Arc<Tenancy>,
    pub(crate) access: Arc<Access>,
    pub(crate) settings: Arc<NodeSettings>,
    pub(crate) limits: Arc<ArcSwap<LimitSettings>>,
    /// For the reloaded sections of the settings.
    pub(super) context: NodeContext,
    redaction: Arc<Redactors>,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) metrics: Arc<Metrics>,
    pub(crate) notices: Arc<Notices>,
    pub(crate) readiness: Arc<Readiness>,
    pub(crate) cpu: CpuPool,
    /// Encodes large answers, so that they do not delay ingest.
    pub(crate) encoding_pool: CpuPool,
    pub(crate) queue: query_queue::QueryQueue,
    forwarded_queue: query_queue::QueryQueue,
    pub(crate) remote_clients: Arc<remote_clusters::Clients>,
    shared_answers: shared_answers::SharedAnswers,
    pub(super) span_counters: Arc<SpanCounters>,
    /// `None` without a node behind the port, as in tests.
    pub(crate) admin: Option<Arc<dyn AdminService>>,
    /// Held while a posted file is read and converted.
    pub(super) file_turn: Arc<tokio::sync::Semaphore>,
    /// Converts posted files, which may take seconds.
    pub(super) file_pool: CpuPool,
}

impl std::fmt::Debug for Api {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Api")
            .field("readiness", &self.readiness)
            .finish_non_exhaustive()
    }
}

impl Api {
    /// `cpu` is the pool for query work, which has a lower priority than the context's.
    pub fn new(context: &NodeContext, querier: Arc<dyn Querier>, readiness: Arc<Readiness>, cpu: CpuPool) -> Self {
        let half = std::thread::available_parallelism().map_or(1, |count| count.get().div_ceil(2));
        let queue = |waiting_for_node| {
            let waiting = context.metrics.queued_queries.clone();
            query_queue::QueryQueue::new(context.settings.query.concurrent_max, waiting, waiting_for_node)
        };
        Self {
            querier,
            tenancy: Arc::clone(&context.tenancy),
            access: Arc::clone(&context.access),
            settings: Arc::clone(&context.settings),
            limits: Arc::clone(&context.limits),
            context: context.clone(),
            redaction: Arc::clone(&context.redaction),
            clock: Arc::clone(&context.cluster_clock) as _,
            metrics: Arc::clone(&context.metrics),
            notices: Arc::clone(&context.notices),
            readiness,
            file_pool: cpu.with_own_limit(1),
            encoding_pool: cpu.with_own_limit(half),
            cpu,
            shared_answers: coalescer::Coalescer::default(),
            queue: queue(context.metrics.queries_waiting_for_node.clone()),
            forwarded_queue: queue(Default::default()),
            remote_clients: Arc::default(),
            admin: None,
            span_counters: Arc::clone(&context.span_counters),
            file_turn: Arc::new(tokio::sync::Semaphore::new(1)),
        }
    }
}
