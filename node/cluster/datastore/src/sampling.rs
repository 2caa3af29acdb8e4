//! The tasks of sampling. Every node follows the ring's records. The ring's leader also runs the controllers of the crate `sampling`,
//! and stores their changes.
//!
//! Invariant: the controllers keep no state beside the records, so a new leader continues where the former one has stopped.

mod rates;
mod store;
mod strategies;

use std::sync::Arc;
use std::time::Duration;

use context::NodeContext;

use self::rates::RateController;
use self::store::RecordStore;
use self::strategies::StrategyController;
use crate::background::Background;
use crate::membership::ring::RingClient;
use crate::read::reader::Reader;
use crate::storage::shards::Shards;

/// The node starts without its first round of rates if that takes longer.
const FIRST_ROUND_TIMEOUT: Duration = Duration::from_secs(5);

/// Applies the ring's records before it returns. A leader has also stored the rates of its settings by then, so that a node that
/// runs alone samples its first request.
pub(crate) async fn start(
    context: &NodeContext,
    ring: &Arc<RingClient>,
    shards: &Arc<Shards>,
    reader: &Arc<Reader>,
    background: &Background,
) {
    let store = Arc::new(RecordStore::new(Arc::clone(&context.sampler), Arc::clone(ring)));
    store.load();
    let mut rates = RateController::new(context, &store, shards, &reader.usage.reports);
    let _ = tokio::time::timeout(FIRST_ROUND_TIMEOUT, rates.first_round()).await;
    let strategies = StrategyController::new(context, &store, reader);
    background.spawn(|stop| stop.run_until_cancelled_owned(store.follow()));
    background.spawn(|stop| stop.run_until_cancelled_owned(rates.run()));
    background.spawn(|stop| stop.run_until_cancelled_owned(strategies.run()));
}
