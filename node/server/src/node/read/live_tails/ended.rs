//! A generation that ends while a query waits for its live spans.
//!
//! A retired generation never has a leader again: blocks have all of it, and the catalog, which a query reads after the
//! live spans, names them. Waiting would only take the time of the query.

use catalog::GroupKey;
use tokio::sync::watch;

use crate::node::View;

/// The outcome of `reading`; `None` when the map has stopped naming the generation before there was one.
pub(super) async fn unless_ended<T>(
    mut views: watch::Receiver<View>,
    key: GroupKey,
    reading: impl Future<Output = T>,
) -> Option<T> {
    let is_ended = |view: &View| view.state.map.live_generations().all(|(live, _)| live != key);
    tokio::select! {
        biased;
        outcome = reading => Some(outcome),
        Ok(_) = views.wait_for(is_ended) => None,
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::sync::Arc;

    use consensus::ring::{HashRange, RingView, Sealed};
    use futures::FutureExt as _;
    use model::{Generation, NodeId, ShardId};

    use super::*;

    #[tokio::test]
    async fn queries_do_not_wait_for_a_retired_generation() {
        let key = GroupKey {
            shard: ShardId(0),
            generation: Generation(1),
        };
        let sealed = Sealed {
            range: HashRange::of_shard(0, 1),
            members: BTreeSet::from([NodeId(1)]),
            last: None,
        };
        let mut with = RingView::default();
        Arc::make_mut(&mut with.state.map).sealed.insert(key, sealed);
        let (views, view) = watch::channel(Arc::new(with));
        assert_eq!(unless_ended(view.clone(), key, async { 7 }).await, Some(7));

        let mut waiting = Box::pin(unless_ended(view, key, std::future::pending::<u8>()));
        assert_eq!((&mut waiting).now_or_never(), None, "it still has live spans");
        views.send_replace(Arc::default());
        assert_eq!(waiting.now_or_never(), Some(None));
    }
}
