//! Batches the reads of several row groups that one thread uses, so that they cost one round trip and not one each.
//!
//! ```text
//! read each row group without waiting ─► those that lack bytes ─► fetch these at once ─┐
//!                ▲─────────────────────────────────────────────────────────────────────┘
//! ```
//! A read that lacks bytes notes their columns and fails, and is repeated when they have arrived. So no caller predicts its columns,
//! and the round trips are those of the deepest single read.
//!
//! Invariant: the fetched bytes are charged before they are requested.

use std::borrow::Borrow;

use block::{Columns, RowGroup};
use query::budget::Reservation;

use super::RowGroupChunk;

/// Row groups in one round trip. Each takes a request for each run of neighbouring columns.
const ROW_GROUPS_MAX: usize = 128;
/// One round trip takes at most one part in this many of the query's free memory, unless it is for a single row group.
const MEMORY_PARTS: u64 = 4;
/// Ends a read that would keep losing its bytes before it uses them. No read has this many dependent steps.
const DEFERRALS_MAX: usize = 8;

/// A chunk's reaction to missing stored bytes.
#[derive(Debug, Default)]
pub(super) enum Fetching {
    #[default]
    Waits,
    Defers,
    /// A read has failed for lack of these columns of the file.
    Deferred(Vec<usize>),
}

struct Attempt<K, C> {
    key: K,
    chunk: C,
    deferrals: usize,
}

/// A read that waits for the next round trip.
struct Deferred<K, C> {
    attempt: Attempt<K, C>,
    columns: Vec<usize>,
    reservation: Reservation,
}

/// Calls `read` for each key and its chunk, and `done` with each outcome, in any order. `read` may be called several times, and
/// must have no effect but on its chunk. An owned chunk is passed on to `done`, which frees its memory before the next is decoded.
///
/// Errors: those of `done`, and budget errors.
pub(crate) fn read_together<K, C: Borrow<RowGroupChunk>, T>(
    chunks: impl IntoIterator<Item = (K, C)>,
    read: impl Fn(&K, &RowGroupChunk) -> query::Result<T>,
    mut done: impl FnMut(K, C, query::Result<T>) -> query::Result<()>,
) -> query::Result<()> {
    let mut untried = chunks.into_iter().map(|(key, chunk)| Attempt {
        key,
        chunk,
        deferrals: 0,
    });
    let mut fetched: Vec<Attempt<K, C>> = Vec::new();
    loop {
        let mut round: Vec<Deferred<K, C>> = Vec::new();
        let mut is_full = false;
        let mut round_bytes = 0;
        while !(is_full && fetched.is_empty()) {
            let Some(attempt) = fetched.pop().or_else(|| untried.next()) else {
                break;
            };
            let group: &RowGroupChunk = attempt.chunk.borrow();
            let budget = &group.fetch_context.budget;
            budget.check()?;
            if attempt.deferrals < DEFERRALS_MAX {
                *group.fetching.lock() = Fetching::Defers;
            }
            let outcome = read(&attempt.key, group);
            let fetching = std::mem::take(&mut *group.fetching.lock());
            let Fetching::Deferred(columns) = fetching else {
                done(attempt.key, attempt.chunk, outcome)?;
                continue;
            };
            let bytes = group.stored_bytes(&columns)?;
            let reservation = budget.reserve(bytes as usize)?;
            round_bytes += bytes;
            is_full = round.len() + 1 >= ROW_GROUPS_MAX || round_bytes > budget.memory_free() / MEMORY_PARTS;
            round.push(Deferred {
                attempt,
                columns,
                reservation,
            });
        }
        if round.is_empty() {
            return Ok(());
        }
        fetched = fetch(round)?;
    }
}

/// Fetches one round. Returns its reads in reverse.
fn fetch<K, C: Borrow<RowGroupChunk>>(round: Vec<Deferred<K, C>>) -> query::Result<Vec<Attempt<K, C>>> {
    let reading = round.iter().map(|deferred| {
        let chunk: &RowGroupChunk = deferred.attempt.chunk.borrow();
        chunk
            .block
            .block()
            .row_group(chunk.group, Columns::Some(&deferred.columns))
    });
    let first: &RowGroupChunk = round[0].attempt.chunk.borrow();
    let outcomes: Vec<block::Result<RowGroup>> = first.fetch_context.wait(futures::future::join_all(reading));
    let mut fetched = Vec::new();
    for (deferred, outcome) in round.into_iter().zip(outcomes).rev() {
        let Deferred {
            mut attempt,
            columns,
            reservation,
        } = deferred;
        drop(reservation);
        let chunk: &RowGroupChunk = attempt.chunk.borrow();
        attempt.deferrals = match chunk.take_fetched(outcome) {
            Ok(bytes) => chunk.keep_prefetched(columns, bytes).map(|()| attempt.deferrals + 1)?,
            // The read then fetches for itself, and reports the error.
            Err(_) => DEFERRALS_MAX,
        };
        fetched.push(attempt);
    }
    Ok(fetched)
}

impl RowGroupChunk {
    /// Fetches columns of the file, unless [`read_together`] does so for this chunk.
    pub(super) fn fetch_or_defer(&self, columns: &[usize]) -> query::Result<RowGroup> {
        let mut fetching = self.fetching.lock();
        match *fetching {
            Fetching::Waits => {
                drop(fetching);
                return self.wait(self.block.block().row_group(self.group, Columns::Some(columns)));
            }
            Fetching::Defers => *fetching = Fetching::Deferred(columns.to_vec()),
            Fetching::Deferred(_) => {}
        }
        // No caller sees this error: the outcome of a deferred read is dropped.
        Err(query::Error::Cancelled)
    }
}
