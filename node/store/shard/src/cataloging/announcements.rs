//! Announces uploads in the catalog, and keeps failed ones from filling its bounded list of announcements.
//!
//! A flush keeps its name when it is retried. A job or an import takes a new one, because its bytes differ each time.
//!
//! Invariants:
//! - Nothing is announced, and so no data is uploaded, while the [reserve](crate::deletion::retention::reserve) needs the free space.
//! - Jobs and imports leave room in the list, so that it never drops the announcement of an orphan
//!   ([`catalog::ANNOUNCED_MAX`]).
//! - An announcement is withdrawn at once only if its object cannot appear. An upload that timed out may still land, so its
//!   announcement stays for the [garbage collector](crate::deletion::garbage_collector).

use catalog::{ANNOUNCED_MAX, Command, ObjectId};
use seeded_bugs::SeededBug;

use crate::cataloging::catalog_client::CatalogClient;
use crate::error::{Error, Result};

/// The rest of the list is for flushes, and for announcements that this node has not seen yet.
const OF_JOBS_MAX: usize = ANNOUNCED_MAX / 5 * 4;

/// Announces the upload of a job or an import.
pub async fn announce(catalog: &dyn CatalogClient, object: ObjectId) -> Result<()> {
    let failed = catalog.view().announced_count();
    if failed >= OF_JOBS_MAX {
        return Err(Error::TooManyFailedUploads { failed });
    }
    announce_flush(catalog, object).await
}

pub(crate) async fn announce_flush(catalog: &dyn CatalogClient, object: ObjectId) -> Result<()> {
    if catalog.are_uploads_paused() {
        return Err(Error::UploadsPaused);
    }
    catalog.change(Command::Announce { object }).await.map(drop)
}

/// Passes on the outcome of the only `upload` of the first of `objects`, of which the others have not been sent. If the store has
/// refused it, their announcements are withdrawn.
pub async fn withdraw_if_refused<T>(catalog: &dyn CatalogClient, objects: &[ObjectId], upload: Result<T>) -> Result<T> {
    let is_refused = |error: &Error| error.is_refused_upload() || seeded_bugs::is(SeededBug::WithdrawsTimedOut);
    if upload.as_ref().is_err_and(is_refused) {
        let objects = objects.to_vec();
        // If this fails, the garbage collector withdraws them.
        let _ = catalog.change(Command::Withdraw { objects }).await;
    }
    upload
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::faults::Refuse;
    use crate::fixture::{DAY, Fixture, START, tenant};
    use crate::indexes::trace_index::UNCOVERED_MAX;

    #[tokio::test]
    async fn only_an_upload_that_cannot_land_is_withdrawn() {
        for (refuse, announced) in [(Refuse::Puts, 0), (Refuse::RepliesToPuts, 1)] {
            let fixture = Fixture::new();
            for trace in 0..UNCOVERED_MAX as u8 {
                fixture.flush(&[(&tenant("a"), &[(trace, 1, START)])]).await;
            }
            *fixture.inner.refuse.lock() = refuse;
            fixture.indexer().run(&tenant("a")).await.unwrap_err();
            assert_eq!(fixture.view().announced_count(), announced, "{refuse:?}");
            fixture.advance(2 * DAY);
            let run = fixture.collector().run().await.unwrap();
            assert_eq!((run.unknown, run.orphans_deleted), (0, announced as u64), "{refuse:?}");
        }
    }

    #[tokio::test]
    async fn failed_jobs_never_displace_the_announcement_of_an_orphan() {
        let fixture = Fixture::new();
        fixture.upload(&[(&tenant("a"), &[(1, 1, START)])]).await;
        let name = || ObjectId(fixture.names.next());
        for _ in 0..2 * ANNOUNCED_MAX {
            let _ = announce(&*fixture.catalog, name()).await;
        }
        announce_flush(&*fixture.catalog, name()).await.unwrap();
        fixture.advance(2 * DAY);
        let run = fixture.collector().run().await.unwrap();
        assert_eq!((run.unknown, run.orphans_deleted), (0, 1));
        announce(&*fixture.catalog, name()).await.unwrap();
        assert_eq!(fixture.view().announced_count(), 1);
    }

    #[tokio::test]
    async fn an_unknown_object_does_not_keep_the_list_full() {
        let fixture = Fixture::new();
        let name = || ObjectId(fixture.names.next());
        let unknown = crate::store::Store::merged_key(&tenant("a"), name());
        fixture.store.upload(&unknown, "x".into()).await.unwrap();
        fixture.announce(name()).await;
        fixture.advance(2 * DAY);
        assert_eq!(fixture.collector().run().await.unwrap().unknown, 1);
        assert_eq!(fixture.view().announced_count(), 0);
    }
}
