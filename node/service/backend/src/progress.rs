//! Partial results of a running query, for streaming to a client.
//!
//! Owns [`Progress`]. The consumer signals demand ([`Progress::next`]); the producer checks for it after each piece of
//! work and builds a preview only then.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;
use tokio::sync::Notify;

/// The channel for previews, if the client streams.
pub type OnProgress<T> = Option<Arc<Progress<T>>>;

#[derive(Debug)]
pub struct Progress<T> {
    is_wanted: AtomicBool,
    latest: Mutex<Option<T>>,
    published: Notify,
    edit: OnceLock<fn(&mut T)>,
}

impl<T> Default for Progress<T> {
    fn default() -> Self {
        Self {
            is_wanted: AtomicBool::new(false),
            latest: Mutex::new(None),
            published: Notify::new(),
            edit: OnceLock::new(),
        }
    }
}

impl<T> Progress<T> {
    /// Whether the consumer is waiting for a preview. Resets the flag.
    pub fn is_wanted(&self) -> bool {
        self.is_wanted.load(Ordering::Relaxed) && self.is_wanted.swap(false, Ordering::Relaxed)
    }

    /// Has every preview edited before it is published. Only the first call counts.
    pub fn edit_with(&self, edit: fn(&mut T)) {
        self.edit.get_or_init(|| edit);
    }

    /// Publishes the result so far, replacing an unread preview.
    pub fn show(&self, mut so_far: T) {
        self.edit.get().into_iter().for_each(|edit| edit(&mut so_far));
        *self.latest.lock() = Some(so_far);
        self.published.notify_one();
    }

    /// The next preview. Never resolves if no more are published.
    ///
    /// Cancel: a preview published later waits for the next call.
    pub async fn next(&self) -> T {
        self.is_wanted.store(true, Ordering::Relaxed);
        loop {
            if let Some(latest) = self.latest.lock().take() {
                return latest;
            }
            self.published.notified().await;
        }
    }
}

#[cfg(test)]
mod tests {
    //! Tests which previews are delivered, and when.

    use futures::FutureExt as _;

    use super::*;

    #[test]
    fn a_preview_is_built_only_on_demand() {
        let preview = Progress::default();
        assert!(!preview.is_wanted());
        let mut next = Box::pin(preview.next());
        assert_eq!((&mut next).now_or_never(), None);
        assert!(preview.is_wanted());
        assert!(!preview.is_wanted(), "the check resets the demand");
        preview.show(1);
        preview.show(2);
        assert_eq!(
            (&mut next).now_or_never(),
            Some(2),
            "only the newest preview is delivered"
        );
        drop(next);
        assert_eq!(preview.next().now_or_never(), None);
        preview.show(3);
        assert_eq!(
            preview.next().now_or_never(),
            Some(3),
            "a preview published between calls is kept"
        );
    }
}
