//! A queue that releases its items in batches: when the earliest deadline has come, or when there are enough bytes.
//!
//! Unlike a channel it wakes its consumer once a batch, not once an item. Each item carries the channel for its result.
//!
//! Invariants: items keep their order; an item whose caller has stopped waiting is dropped, so the queue is bounded by
//! the callers' own budgets.

use std::collections::VecDeque;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{Notify, oneshot};
use tokio::time::Instant;

/// The queue for many producers and one consumer.
#[derive(Debug)]
pub struct BatchQueue<T, R> {
    /// A batch is due at this size, and exceeds it only with a single item.
    bytes_max: usize,
    state: Mutex<State<T, R>>,
    changed: Notify,
}

#[derive(Debug)]
struct State<T, R> {
    items: VecDeque<Queued<T, R>>,
    bytes: usize,
    /// The earliest deadline; `None` without items.
    due: Option<Instant>,
    /// The size at which abandoned items are next looked for.
    prune_at_bytes: usize,
    is_closed: bool,
}

#[derive(Debug)]
struct Queued<T, R> {
    item: T,
    done: oneshot::Sender<R>,
    bytes: usize,
    due: Instant,
}

impl<T, R> BatchQueue<T, R> {
    pub fn new(bytes_max: usize) -> Self {
        Self {
            bytes_max,
            state: Mutex::new(State {
                items: VecDeque::new(),
                bytes: 0,
                due: None,
                prune_at_bytes: bytes_max,
                is_closed: false,
            }),
            changed: Notify::new(),
        }
    }

    /// Adds an item. `due` gets the bytes queued with this item and returns its deadline.
    ///
    /// Errors: the queue is closed; the item is returned.
    pub fn push(&self, item: T, bytes: usize, due: impl FnOnce(usize) -> Instant) -> Result<oneshot::Receiver<R>, T> {
        let mut state = self.state.lock();
        if state.is_closed {
            return Err(item);
        }
        if state.bytes > state.prune_at_bytes {
            state.items.retain(|queued| !queued.done.is_closed());
            state.recount(self.bytes_max);
        }
        let was_full = state.bytes >= self.bytes_max;
        state.bytes += bytes;
        let due = due(state.bytes);
        let (done, result) = oneshot::channel();
        state.items.push_back(Queued { item, done, bytes, due });
        let is_earlier = state.due.is_none_or(|known| due < known);
        if is_earlier {
            state.due = Some(due);
        }
        if is_earlier || (state.bytes >= self.bytes_max && !was_full) {
            self.changed.notify_one();
        }
        Ok(result)
    }

    /// Waits until a batch is due; false once the queue is closed and empty.
    ///
    /// Cancel: safe.
    pub async fn wait(&self) -> bool {
        loop {
            let due = {
                let state = self.state.lock();
                let is_due = |due| state.is_closed || state.bytes >= self.bytes_max || due <= Instant::now();
                match state.due {
                    Some(due) if is_due(due) => return true,
                    None if state.is_closed => return false,
                    due => due,
                }
            };
            match due {
                Some(due) => drop(tokio::time::timeout_at(due, self.changed.notified()).await),
                None => self.changed.notified().await,
            }
        }
    }

    /// The time since the earliest deadline; zero if that has not come.
    pub fn overdue(&self) -> Duration {
        self.state.lock().due.map_or(Duration::ZERO, |due| due.elapsed())
    }

    /// Makes the queued items due at once.
    pub fn hasten(&self) {
        let (now, mut state) = (Instant::now(), self.state.lock());
        if state.due.is_some_and(|due| now < due) {
            state.due = Some(now);
            self.changed.notify_one();
        }
    }

    /// Removes the next batch, due or not. It is empty if all its callers have stopped waiting.
    pub fn take(&self) -> (Vec<T>, Vec<oneshot::Sender<R>>) {
        let mut state = self.state.lock();
        let (mut items, mut results, mut bytes) = (Vec::new(), Vec::new(), 0);
        while let Some(queued) = state
            .items
            .pop_front_if(|next| items.is_empty() || bytes + next.bytes <= self.bytes_max)
        {
            if !queued.done.is_closed() {
                bytes += queued.bytes;
                items.push(queued.item);
                results.push(queued.done);
            }
        }
        state.recount(self.bytes_max);
        (items, results)
    }

    /// Refuses further items; the queued ones are due at once.
    pub fn close(&self) {
        self.state.lock().is_closed = true;
        self.changed.notify_one();
    }
}

impl<T, R> State<T, R> {
    fn recount(&mut self, bytes_max: usize) {
        self.bytes = self.items.iter().map(|queued| queued.bytes).sum();
        self.due = self.items.iter().map(|queued| queued.due).min();
        self.prune_at_bytes = bytes_max.max(2 * self.bytes);
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    fn after(millis: u64) -> impl FnOnce(usize) -> Instant {
        move |_| Instant::now() + Duration::from_millis(millis)
    }

    #[tokio::test(start_paused = true)]
    async fn a_batch_is_due_at_its_earliest_deadline_or_when_it_is_full() {
        let (queue, begun) = (BatchQueue::<_, ()>::new(100), Instant::now());
        let _waiting = [("a", 50), ("b", 20)].map(|(item, millis)| queue.push(item, 10, after(millis)));
        assert!(queue.wait().await);
        assert_eq!((begun.elapsed().as_millis(), queue.take().0), (20, vec!["a", "b"]));
        let _waiting = ["c", "d", "e"].map(|item| queue.push(item, 40, after(50)));
        assert_eq!(queue.wait().now_or_never(), Some(true));
        assert_eq!(queue.take().0, ["c", "d"]);
        assert_eq!(queue.wait().now_or_never(), None, "the rest keeps its deadline");
        queue.close();
        assert!(queue.push("f", 1, after(0)).is_err());
        assert!(queue.wait().await);
        assert_eq!(queue.take().0, ["e"]);
        assert!(!queue.wait().await);
    }

    #[tokio::test(start_paused = true)]
    async fn a_hastened_batch_is_due_at_once_and_the_next_one_is_not() {
        let queue = BatchQueue::<_, ()>::new(100);
        let _waiting = queue.push("a", 10, after(50));
        queue.hasten();
        tokio::time::advance(Duration::from_millis(3)).await;
        assert_eq!(queue.wait().now_or_never(), Some(true));
        assert_eq!((queue.overdue().as_millis(), queue.take().0), (3, vec!["a"]));
        queue.hasten();
        let _waiting = queue.push("b", 10, after(50));
        assert_eq!((queue.wait().now_or_never(), queue.overdue()), (None, Duration::ZERO));
    }

    #[tokio::test]
    async fn abandoned_items_do_not_pile_up_behind_a_stuck_consumer() {
        let queue = BatchQueue::<_, ()>::new(100);
        let _waiting = queue.push(0, 10, after(0));
        (1..10_000).for_each(|item| drop(queue.push(item, 10, after(0))));
        assert!(queue.state.lock().items.len() <= 12);
        assert_eq!(queue.take().0, [0]);
    }
}
