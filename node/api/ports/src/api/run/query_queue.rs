//! The query concurrency limit and fair queue, per tenant and per node.
//!
//! Owns [`QueryQueue`]. A permit is granted to the waiting tenant with the fewest running queries, with ties going to
//! the least recently served; within a tenant the order is FIFO. So one tenant's backlog never blocks another tenant,
//! whether at its own limit or at the node's. A query that finds its tenant's queue full gets a retryable error.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;

use model::TenantId;
use parking_lot::Mutex;
use prometheus_client::metrics::gauge::Gauge;
use tokio::sync::oneshot;

use backend::api_error::{ApiError, Kind};

/// Grants permits to run queries. Cheap to clone.
#[derive(Debug, Clone)]
pub(crate) struct QueryQueue {
    state: Arc<Mutex<State>>,
    waiting: Gauge,
    waiting_for_node: Gauge,
}

#[derive(Debug)]
struct State {
    concurrent_max: usize,
    running: usize,
    /// Only tenants that have a query running or waiting.
    queues: HashMap<TenantId, TenantQueue>,
    /// A logical clock that orders permits and identifies waiters.
    clock: u64,
}

#[derive(Debug, Default)]
struct TenantQueue {
    concurrent_max: usize,
    running: usize,
    waiting: VecDeque<(u64, oneshot::Sender<QueryPermit>)>,
    served_at: u64,
}

/// A permit to run one query; released on drop.
#[derive(Debug)]
pub(crate) struct QueryPermit {
    owner: QueryQueue,
    tenant: TenantId,
    /// Whether it counts towards the node's limit as well as the tenant's.
    holds_node: bool,
}

impl Drop for QueryPermit {
    fn drop(&mut self) {
        {
            let mut state = self.owner.state.lock();
            state.running -= usize::from(self.holds_node);
            if let Some(queue) = state.queues.get_mut(&self.tenant) {
                queue.running -= 1;
            }
            state.remove_if_idle(&self.tenant);
        }
        self.owner.admit();
    }
}

/// A place in the queue; released on drop, also if the client disconnects.
struct Waiting<'a> {
    owner: &'a QueryQueue,
    tenant: &'a TenantId,
    id: u64,
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.owner.waiting.dec();
        let mut state = self.owner.state.lock();
        if let Some(queue) = state.queues.get_mut(self.tenant) {
            queue.waiting.retain(|(id, _)| *id != self.id);
        }
        state.remove_if_idle(self.tenant);
        self.owner.waiting_for_node.set(state.waiting_for_node());
    }
}

impl State {
    /// The tenant that gets the next permit.
    fn next(&self) -> Option<TenantId> {
        if self.running >= self.concurrent_max {
            return None;
        }
        let is_eligible = |queue: &TenantQueue| !queue.waiting.is_empty() && queue.running < queue.concurrent_max;
        let next = self.queues.iter().filter(|(_, queue)| is_eligible(queue));
        next.min_by_key(|(_, queue)| (queue.running, queue.served_at))
            .map(|(tenant, _)| tenant.clone())
    }

    /// The waiting queries that their tenants' own limits would let run.
    fn waiting_for_node(&self) -> i64 {
        let within_limit = |queue: &TenantQueue| {
            queue
                .waiting
                .len()
                .min(queue.concurrent_max.saturating_sub(queue.running))
        };
        i64::try_from(self.queues.values().map(within_limit).sum::<usize>()).unwrap_or(i64::MAX)
    }

    fn remove_if_idle(&mut self, tenant: &TenantId) {
        if self
            .queues
            .get(tenant)
            .is_some_and(|queue| queue.running == 0 && queue.waiting.is_empty())
        {
            self.queues.remove(tenant);
        }
    }
}

impl QueryQueue {
    /// `waiting` counts the queries that wait for a permit, and `waiting_for_node` those that only the node's limit holds
    /// back.
    pub(crate) fn new(concurrent_max: u32, waiting: Gauge, waiting_for_node: Gauge) -> Self {
        let state = State {
            concurrent_max: concurrent_max as usize,
            running: 0,
            queues: HashMap::new(),
            clock: 0,
        };
        Self {
            state: Arc::new(Mutex::new(state)),
            waiting,
            waiting_for_node,
        }
    }

    /// Waits for a permit of this tenant.
    pub(crate) async fn acquire(
        &self,
        tenant: &TenantId,
        concurrent: u32,
        queued: u32,
    ) -> Result<QueryPermit, ApiError> {
        let (mut granted, id) = {
            let mut state = self.state.lock();
            state.clock += 1;
            let id = state.clock;
            let has_capacity = state.running < state.concurrent_max;
            let queue = state.queues.entry(tenant.clone()).or_default();
            queue.concurrent_max = concurrent as usize;
            let waits = !has_capacity || queue.running >= queue.concurrent_max;
            if waits && queue.waiting.len() >= queued as usize {
                state.remove_if_idle(tenant);
                return Err(ApiError::over_limit(
                    Kind::Throttled,
                    "too many outstanding requests of this tenant",
                    ("queries_queued_max", queued),
                    "send it again",
                ));
            }
            let (grant, granted) = oneshot::channel();
            queue.waiting.push_back((id, grant));
            (granted, id)
        };
        self.admit();
        self.waiting.inc();
        // A permit granted after cancellation is released when it is dropped.
        let _waiting = Waiting {
            owner: self,
            tenant,
            id,
        };
        (&mut granted)
            .await
            .map_err(|_| ApiError::new(Kind::Unavailable, "the node is stopping"))
    }

    /// Waits for a permit of each tenant, given with its `concurrent` and `queued`. Together they count once for the node.
    ///
    /// Queries cannot wait for each other in a circle: `places` is sorted by tenant, and none waits with a place of the node.
    pub(crate) async fn acquire_all(&self, places: &[(&TenantId, u32, u32)]) -> Result<Vec<QueryPermit>, ApiError> {
        let mut permits = Vec::<QueryPermit>::new();
        for (tenant, concurrent, queued) in places {
            if let Some(former) = permits.last_mut() {
                former.holds_node = false;
                self.state.lock().running -= 1;
                self.admit();
            }
            permits.push(self.acquire(tenant, *concurrent, *queued).await?);
        }
        Ok(permits)
    }

    fn admit(&self) {
        loop {
            let (permit, grant) = {
                let mut state = self.state.lock();
                let Some(tenant) = state.next() else {
                    self.waiting_for_node.set(state.waiting_for_node());
                    return;
                };
                state.clock += 1;
                let served_at = state.clock;
                let Some(queue) = state.queues.get_mut(&tenant) else {
                    return;
                };
                let Some((_, grant)) = queue.waiting.pop_front() else {
                    return;
                };
                queue.running += 1;
                queue.served_at = served_at;
                state.running += 1;
                let permit = QueryPermit {
                    owner: self.clone(),
                    tenant,
                    holds_node: true,
                };
                (permit, grant)
            };
            // If the waiter is gone, `send` returns the permit, and dropping it passes it on.
            drop(grant.send(permit));
        }
    }
}

#[cfg(test)]
mod tests {
    //! Tests the limits and the fairness of the queue.

    use futures::FutureExt as _;

    use super::*;

    fn queue_of(concurrent_max: u32) -> QueryQueue {
        QueryQueue::new(concurrent_max, Gauge::default(), Gauge::default())
    }

    #[tokio::test]
    async fn queries_behind_their_tenants_limit_are_no_load_of_the_node() {
        let queue = queue_of(2);
        let [noisy, quiet] = ["a", "b"].map(|name| TenantId::new(name).unwrap());
        let _running = queue.acquire(&noisy, 1, 100).await.unwrap();
        let mut backlog = Vec::from_iter((0..50).map(|_| Box::pin(queue.acquire(&noisy, 1, 100))));
        assert!(backlog.iter_mut().all(|one| one.now_or_never().is_none()));
        assert_eq!((queue.waiting.get(), queue.waiting_for_node.get()), (50, 0));
        let _last_permit = queue.acquire(&quiet, 3, 100).await.unwrap();
        let mut held = Vec::from_iter((0..5).map(|_| Box::pin(queue.acquire(&quiet, 3, 100))));
        assert!(held.iter_mut().all(|one| one.now_or_never().is_none()));
        assert_eq!((queue.waiting.get(), queue.waiting_for_node.get()), (55, 2));
        drop(held);
        assert_eq!(queue.waiting_for_node.get(), 0);
    }

    #[test]
    fn a_query_over_several_tenants_counts_for_each_and_once_for_the_node() {
        let queue = queue_of(2);
        let [a, b, c] = ["a", "b", "c"].map(|name| TenantId::new(name).unwrap());
        let is_admitted = |tenant| queue.acquire(tenant, 1, 0).now_or_never().unwrap().is_ok();
        let permits = queue.acquire_all(&[(&a, 1, 0), (&b, 1, 0)]).now_or_never().unwrap();
        assert_eq!([&a, &b, &c].map(is_admitted), [false, false, true]);
        drop(permits);
        assert_eq!([&a, &b, &c].map(is_admitted), [true; 3]);
        assert_eq!(queue.state.lock().running, 0);
    }

    #[tokio::test]
    async fn running_and_queued_queries_of_a_tenant_are_limited() {
        let queue = queue_of(100);
        let tenant = TenantId::single();
        let first = queue.acquire(&tenant, 2, 1).await.unwrap();
        let _second = queue.acquire(&tenant, 2, 1).await.unwrap();
        let mut third = Box::pin(queue.acquire(&tenant, 2, 1));
        assert!((&mut third).now_or_never().is_none(), "waits");
        let fourth = queue.acquire(&tenant, 2, 1).await.unwrap_err();
        let words = "too many outstanding requests of this tenant; queries_queued_max is 1: send it again";
        assert_eq!((fourth.kind, &*fourth.message), (Kind::Throttled, words));
        assert_eq!(queue.waiting.get(), 1);
        drop(first);
        let third = third.await.unwrap();
        assert_eq!(queue.waiting.get(), 0);
        let other = TenantId::new("other").unwrap();
        assert!(queue.acquire(&other, 2, 1).await.is_ok(), "tenants do not share");
        drop(third);
    }

    #[tokio::test]
    async fn a_cancelled_query_releases_its_place_in_the_queue() {
        let queue = queue_of(100);
        let tenant = TenantId::single();
        let _first = queue.acquire(&tenant, 1, 1).await.unwrap();
        for _ in 0..10 {
            let mut waiting = Box::pin(queue.acquire(&tenant, 1, 1));
            assert!(
                (&mut waiting).now_or_never().is_none(),
                "waits instead of being refused"
            );
        }
    }

    #[tokio::test]
    async fn running_queries_of_the_node_are_limited() {
        let queue = queue_of(1);
        let (one, other) = (TenantId::new("a").unwrap(), TenantId::new("b").unwrap());
        let first = queue.acquire(&one, 5, 5).await.unwrap();
        let mut second = Box::pin(queue.acquire(&other, 5, 5));
        assert!((&mut second).now_or_never().is_none());
        drop(first);
        assert!(second.await.is_ok());
    }

    #[tokio::test]
    async fn a_backlog_of_one_tenant_does_not_block_another() {
        let queue = queue_of(2);
        let (noisy, other) = (TenantId::new("a").unwrap(), TenantId::new("b").unwrap());
        let first = queue.acquire(&noisy, 20, 100).await.unwrap();
        let _second = queue.acquire(&noisy, 20, 100).await.unwrap();
        let mut waiting: Vec<_> = (0..50).map(|_| Box::pin(queue.acquire(&noisy, 20, 100))).collect();
        for one in &mut waiting {
            assert!(one.now_or_never().is_none());
        }
        let mut late = Box::pin(queue.acquire(&other, 20, 100));
        assert!((&mut late).now_or_never().is_none());
        drop(first);
        // The first released permit is granted to the other tenant, although fifty queries were queued earlier.
        let late = late.await.unwrap();
        assert!(waiting.iter_mut().all(|one| one.now_or_never().is_none()));
        drop(late);
        assert!(waiting.remove(0).await.is_ok());
    }

    #[tokio::test]
    async fn a_permit_granted_to_a_cancelled_query_is_released() {
        let queue = queue_of(1);
        let tenant = TenantId::single();
        let first = queue.acquire(&tenant, 5, 5).await.unwrap();
        let mut cancelled = Box::pin(queue.acquire(&tenant, 5, 5));
        assert!((&mut cancelled).now_or_never().is_none());
        drop(first);
        drop(cancelled);
        assert!(queue.acquire(&tenant, 5, 5).now_or_never().is_some());
    }

    #[tokio::test]
    async fn idle_tenants_are_removed() {
        let queue = queue_of(10);
        for number in 0..100 {
            let tenant = TenantId::new(&format!("t{number}")).unwrap();
            let permit = queue.acquire(&tenant, 1, 0).await.unwrap();
            assert!(queue.acquire(&tenant, 1, 0).await.is_err());
            drop(permit);
        }
        assert!(queue.state.lock().queues.is_empty());
    }
}
