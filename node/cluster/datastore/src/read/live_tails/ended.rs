//! Stops a query's wait for live spans when their generation is retired.
//!
//! A retired generation never has a leader again. All its spans are in blocks, and the query finds those in the
//! catalog, which it reads after the live spans.

use catalog::GroupKey;
use tokio::sync::watch;

use crate::View;

/// The result of `reading`, or `None` if the generation leaves the shard map first.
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

    use consensus::ring::{HashRange, RingView, SealedGeneration};
    use futures::FutureExt as _;
    use model::{Generation, NodeId, ShardId};

    use super::*;

    #[tokio::test]
    async fn queries_do_not_wait_for_a_retired_generation() {
        let key = GroupKey {
            shard: ShardId(0),
            generation: Generation(1),
        };
        let sealed = SealedGeneration {
            range: HashRange::of_shard(0, 1),
            members: BTreeSet::from([NodeId(1)]),
            last: None,
        };
        let mut with = RingView::default();
        Arc::make_mut(&mut with.state.map).sealed.insert(key, sealed);
        let (views, view) = watch::channel(Arc::new(with));
        assert_eq!(unless_ended(view.clone(), key, async { 7 }).await, Some(7));

        let mut waiting = Box::pin(unless_ended(view, key, std::future::pending::<u8>()));
        assert_eq!((&mut waiting).now_or_never(), None, "the generation is not retired yet");
        views.send_replace(Arc::default());
        assert_eq!(waiting.now_or_never(), Some(None));
    }
}
