//! The client interface to the catalog's owner. The ring implements it in a running node, [`LocalCatalog`] in tests and
//! tools.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use catalog::{Catalog, CatalogView, Change, Command, DeleteReason, RingTime};
use futures::future::BoxFuture;
use tokio::sync::watch;

use crate::error::Result;

/// Reads and changes the catalog.
pub trait CatalogClient: Send + Sync + 'static {
    /// This node's newest view of the catalog.
    fn view(&self) -> Arc<CatalogView>;

    /// A receiver that is notified of every new view.
    fn watch(&self) -> watch::Receiver<Arc<CatalogView>>;

    /// Proposes a change. `Ok` means that it is committed and that [`CatalogClient::view`] shows it.
    ///
    /// Errors: [`crate::Error::Refused`] when the catalog refused and nothing changed; [`crate::Error::Ring`] when it
    /// is unknown whether the change happened: check the view before repeating it.
    fn change(&self, command: Command) -> BoxFuture<'_, Result<Change>>;

    /// A view with every change that was committed before the call (a read barrier). Whatever the store held before the
    /// call may be judged by it; [`CatalogClient::view`] can be arbitrarily old on a node that was paused or cut off.
    ///
    /// Errors: those of [`CatalogClient::change`].
    fn confirmed_view(&self) -> BoxFuture<'_, Result<Arc<CatalogView>>> {
        Box::pin(async move {
            // Changes nothing, not even the revision.
            let (ids, reason) = (Vec::new(), DeleteReason::Operator);
            self.change(Command::Delete { ids, reason }).await?;
            Ok(self.view())
        })
    }

    /// The ring's time.
    fn now(&self) -> RingTime;

    /// Whether the store's free space is kept for the [reserve](crate::deletion::retention::reserve).
    fn are_uploads_paused(&self) -> bool {
        false
    }

    /// Pauses or resumes the uploads of all nodes. A pause ends within minutes unless it is repeated.
    ///
    /// Errors: those of [`CatalogClient::change`].
    fn pause_uploads(&self, _is_paused: bool) -> BoxFuture<'_, Result<()>> {
        Box::pin(async { Ok(()) })
    }
}

/// An in-memory catalog for a single process.
#[derive(Debug)]
pub struct LocalCatalog {
    catalog: parking_lot::Mutex<Catalog>,
    view: watch::Sender<Arc<CatalogView>>,
    now: parking_lot::Mutex<RingTime>,
    are_uploads_paused: AtomicBool,
}

impl LocalCatalog {
    /// Wraps `catalog`. The time stays at `now` until [`LocalCatalog::set_now`].
    pub fn new(catalog: Catalog, now: RingTime) -> Self {
        let (view, _) = watch::channel(Arc::clone(catalog.view()));
        Self {
            catalog: parking_lot::Mutex::new(catalog),
            view,
            now: parking_lot::Mutex::new(now),
            are_uploads_paused: AtomicBool::new(false),
        }
    }

    /// Sets the ring's time.
    pub fn set_now(&self, now: RingTime) {
        *self.now.lock() = now;
    }

    /// Changes the catalog directly, for example to open or retire a generation.
    pub fn edit<T>(&self, edit: impl FnOnce(&mut Catalog) -> T) -> T {
        let mut catalog = self.catalog.lock();
        let result = edit(&mut catalog);
        self.view.send_replace(Arc::clone(catalog.view()));
        result
    }
}

impl CatalogClient for LocalCatalog {
    fn view(&self) -> Arc<CatalogView> {
        Arc::clone(&self.view.borrow())
    }

    fn watch(&self) -> watch::Receiver<Arc<CatalogView>> {
        self.view.subscribe()
    }

    fn change(&self, command: Command) -> BoxFuture<'_, Result<Change>> {
        let now = self.now();
        Box::pin(async move { Ok(self.edit(|catalog| catalog.apply(command, now))?) })
    }

    fn now(&self) -> RingTime {
        *self.now.lock()
    }

    fn are_uploads_paused(&self) -> bool {
        self.are_uploads_paused.load(Ordering::Relaxed)
    }

    fn pause_uploads(&self, is_paused: bool) -> BoxFuture<'_, Result<()>> {
        self.are_uploads_paused.store(is_paused, Ordering::Relaxed);
        Box::pin(async { Ok(()) })
    }
}
