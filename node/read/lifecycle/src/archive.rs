//! Erases the archived traces that `erase` matches. The [`Host`] owns the archive; this module decides when its matches go.

use catalog::{Command, ObjectId};
use model::{BlockId, TenantId};
use search::error::chain;
use shard::deletion::retention::waits::{Cause, WaitKey, Waits};

use crate::{Host, is_large};

/// Fewer matches never count as a large deletion, because one trace is a large part of most archives.
const LARGE_FROM: u64 = 10;

/// The result of a search of one tenant's archive.
#[derive(Debug, Default)]
pub struct ArchiveMatches {
    /// The ids of the matching copies.
    pub copies: Vec<String>,
    /// The number of all copies.
    pub searched: u64,
}

pub(crate) fn wait_key(tenant: &TenantId, queries: &[String]) -> WaitKey {
    WaitKey::new(
        Cause::Erasure,
        Some(tenant),
        &format!("archive\0{}", queries.join("\0")),
    )
}

/// Whether so much of the archive matches that its deletion waits for `retention.large_drop_wait`.
pub(crate) fn must_wait(host: &dyn Host, waits: &Waits, key: WaitKey, matches: &ArchiveMatches) -> bool {
    let count = matches.copies.len() as u64;
    let is_large = count >= LARGE_FROM && is_large(count, matches.searched);
    let length = host.settings().large_drop_wait.duration();
    let now = host.catalog().now().unix_nanos;
    waits.judge(key, length, now, is_large, |_| is_large).is_none()
}

/// Advances the catalog's revision, and returns the new one. Backups are told apart by that revision, which a change of the
/// archive does not advance.
pub(crate) async fn advance_revision(host: &dyn Host) -> Result<u64, String> {
    let catalog = host.catalog();
    let millis = catalog.now().unix_nanos / 1_000_000;
    let object = ObjectId(BlockId::from_parts(millis, catalog.view().revision().into()));
    for command in [
        Command::Announce { object },
        Command::Withdraw { objects: vec![object] },
    ] {
        let changed = catalog.change(command).await;
        changed.map_err(|error| format!("the catalog cannot be changed: {}", chain(&error)))?;
    }
    Ok(catalog.view().revision())
}
