//! Reserved space in the bucket (ballast), so that a full bucket still takes the checkpoint that must precede a deletion.
//!
//! ```text
//! checkpoint refused ─► pause uploads ─► delete pieces until it fits ─► retention deletes ─► refill ─► resume uploads
//! ```
//! The pieces are objects without meaning, `catalog/reserve/<number>`. The ring's leader keeps them.
//!
//! Invariants:
//! - The reserve is spent only on a checkpoint that lets objects be deleted at once. No proof and no wait is skipped.
//! - While the reserve lacks space, no node uploads ([`CatalogClient::pause_uploads`]). So freed space goes to the reserve first,
//!   and waiting flushes cannot leave a full bucket without one.
//! - The state is in the bucket, so any leader continues after a crash at any step.

use std::sync::Arc;

use bytes::Bytes;
use catalog::{CatalogView, SplitTraces};
use futures::TryStreamExt as _;
use seeded_bugs::SeededBug;
use settings::RetentionSettings;
use twox_hash::XxHash3_128;

use super::deletable_from;
use crate::cataloging::catalog_checkpoint::{LatestCheckpoint, Outcome};
use crate::cataloging::catalog_client::CatalogClient;
use crate::error::{Error, Result};
use crate::store::Store;

const FOLDER: &str = "catalog/reserve";
/// The share of a block or an object in a checkpoint, before compression and without lists.
const RECORD_BYTES: u64 = 400;
/// Covers small objects, such as the owner file and incidents, and the blocks of a young store until the next refill.
const MARGIN_BYTES_MIN: u64 = 128 << 10;
/// A store that overshoots by more than this needs a larger quota to recover.
const MARGIN_BYTES_MAX: u64 = 64 << 20;
/// The reserve grows and shrinks by this part of its size.
const PIECES: u64 = 8;
/// One request carries a piece.
const PIECE_BYTES_MAX: u64 = 8 << 20;

/// How a store limits its size.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Limit {
    /// The store refuses the write that does not fit, as a file system does.
    Exact,
    /// The store may take every write until its quota is reached, so it ends up above the quota by the last one.
    Overshoots,
}

#[derive(Clone)]
pub struct Reserve {
    pub settings: RetentionSettings,
    pub store: Store,
    pub catalog: Arc<dyn CatalogClient>,
    pub limit: Limit,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Piece {
    number: u64,
    bytes: u64,
}

impl std::fmt::Debug for Reserve {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Reserve")
            .field("limit", &self.limit)
            .finish_non_exhaustive()
    }
}

fn key(number: u64) -> String {
    format!("{FOLDER}/{number}")
}

/// The number in the key of a piece; `None` for any other key.
pub fn number_of(text: &str) -> Option<u64> {
    let number: u32 = text.strip_prefix(FOLDER)?.strip_prefix('/')?.parse().ok()?;
    (key(number.into()) == text).then_some(number.into())
}

impl Piece {
    /// Bytes that no store can compress or deduplicate.
    fn filler(self) -> Bytes {
        let hashes =
            (0_u64..).flat_map(|at| XxHash3_128::oneshot_with_seed(self.number, &at.to_le_bytes()).to_le_bytes());
        hashes.take(self.bytes as usize).collect()
    }
}

/// Room for two whole checkpoints, and for the overshoot of the largest upload.
fn wanted_bytes(view: &CatalogView, limit: Limit) -> u64 {
    let lists = view.blocks().map(|record| match &record.split_traces {
        SplitTraces::Listed(traces) => size_of_val(&**traces),
        SplitTraces::All => 0,
    });
    let tombstones = view.tombstones().iter().map(|list| size_of_val(&*list.traces));
    let list_bytes = lists.chain(tombstones).sum::<usize>() as u64;
    let records = view.block_count() + view.pending_count() + view.announced_count();
    let overshoot = match limit {
        Limit::Exact => 0,
        Limit::Overshoots => view.objects().map(|object| object.bytes).max().unwrap_or(0),
    };
    2 * (records as u64 * RECORD_BYTES + list_bytes) + overshoot.clamp(MARGIN_BYTES_MIN, MARGIN_BYTES_MAX)
}

impl Reserve {
    /// Writes a checkpoint with `write`. If the store refuses it and deletions wait for it, deletes pieces until it fits. They hold no data,
    /// so nothing is lost if the refusal has another cause.
    ///
    /// Errors: those of `write`, the store or the ring. A store that counts its usage with a delay has room at a later call.
    pub async fn make_room_for<Writing>(
        &self,
        latest: &LatestCheckpoint,
        write: impl Fn() -> Writing,
    ) -> Result<Outcome>
    where
        Writing: Future<Output = Result<Outcome>>,
    {
        let mut outcome = write().await;
        let is_full = |outcome: &Result<Outcome>| outcome.as_ref().is_err_and(Error::may_lack_space);
        if !is_full(&outcome) || !self.do_deletions_wait(latest) || seeded_bugs::is(SeededBug::KeepsReserve) {
            return outcome;
        }
        self.catalog.pause_uploads(true).await?;
        let mut pieces = self.pieces().await?;
        // Not all at once, because an upload that is under way may take the space.
        let mut batch = 1;
        while is_full(&outcome) && !pieces.is_empty() {
            for piece in pieces.split_off(pieces.len().saturating_sub(batch)) {
                self.store.delete(&key(piece.number)).await?;
            }
            batch *= 2;
            outcome = write().await;
        }
        outcome
    }

    /// Whether an object lacks only a checkpoint for its deletion.
    fn do_deletions_wait(&self, latest: &LatestCheckpoint) -> bool {
        let view = self.catalog.view();
        let now = self.catalog.now().unix_nanos;
        let mut due = view
            .pending()
            .filter(|pending| deletable_from(pending, &self.settings) <= now);
        due.any(|pending| !latest.has_dropped(pending.object.id))
    }

    /// Brings the reserve to the size that the catalog needs. Pauses uploads if the store is too full for that, and resumes them
    /// otherwise. Call it after the deletions.
    ///
    /// Errors, cancel: the next call continues.
    #[boxed::future]
    pub async fn refill(&self) -> Result<()> {
        let outcome = self.resize().await;
        // A refusal of the reserve alone, as by a narrow policy, must not stop flushes.
        let was_spent = self.catalog.are_uploads_paused();
        let is_full = outcome
            .as_ref()
            .is_err_and(|error| error.is_store_full() || (was_spent && error.may_lack_space()));
        self.catalog.pause_uploads(is_full).await?;
        outcome
    }

    async fn resize(&self) -> Result<()> {
        let view = self.catalog.view();
        if !view.names_objects() {
            return Ok(());
        }
        let wanted = wanted_bytes(&view, self.limit);
        let mut pieces = self.pieces().await?;
        let mut total: u64 = pieces.iter().map(|piece| piece.bytes).sum();
        let mut numbers = (0..).filter(|number| pieces.binary_search_by_key(number, |piece| piece.number).is_err());
        while total < wanted {
            let piece = Piece {
                number: numbers.next().expect("the numbers do not end"),
                bytes: wanted.div_ceil(PIECES).min(PIECE_BYTES_MAX),
            };
            self.store.upload(&key(piece.number), piece.filler()).await?;
            total += piece.bytes;
        }
        // A reserve below twice its size stays, so that it is not written again whenever the catalog changes.
        while let Some(piece) = pieces.pop_if(|piece| total - piece.bytes >= 2 * wanted) {
            self.store.delete(&key(piece.number)).await?;
            total -= piece.bytes;
        }
        Ok(())
    }

    /// By ascending number.
    async fn pieces(&self) -> Result<Vec<Piece>> {
        let listed = self.store.list(FOLDER).try_filter_map(|(key, meta)| {
            let bytes = meta.size;
            std::future::ready(Ok(number_of(&key).map(|number| Piece { number, bytes })))
        });
        let mut pieces: Vec<Piece> = listed.try_collect().await?;
        pieces.sort_unstable();
        Ok(pieces)
    }
}

#[cfg(test)]
mod tests;
