//! Brings the Parquet files of earlier runs up to date: a span arrives when it ends, but belongs to the file of its start.
//!
//! Invariants:
//! - The cursor is taken before a run's downloads, and saved once all earlier files are up to date, so no arrival is missed.
//! - A file is replaced whole, and only if its contents have changed.
//! - A file is not replaced if the node may have lost some of its spans, other than by erasure.

use std::io::Write;

use admin_protocol::arrivals::Arrivals;
use anyhow::Result;
use model::times::{JOINED_WITHIN_NANOS, SPAN_REACH_NANOS};
use object_store::ObjectStoreExt as _;
use serde::{Deserialize, Serialize};

use super::download::Contents;
use super::{Counts, Export, Progress};
use crate::window::Window;

/// An exported window. One without spans has no file.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(super) struct Exported {
    pub(super) start: u64,
    pub(super) end: u64,
    pub(super) contents: Contents,
}

impl Exported {
    /// With a query, any span of a trace may change whether it matches.
    fn may_be_stale(&self, arrivals: &Arrivals, has_query: bool) -> bool {
        let meets = |ranges: &[(u64, u64)], start, end| ranges.iter().any(|(from, to)| *from < end && start <= *to);
        let reach = self.end.max(self.contents.latest).saturating_add(JOINED_WITHIN_NANOS);
        match has_query || self.contents.rows > self.contents.spans {
            true => meets(&arrivals.spans, self.start.saturating_sub(JOINED_WITHIN_NANOS), reach),
            false => meets(&arrivals.spans, self.start, self.end) || meets(&arrivals.parts, self.start, reach),
        }
    }
}

impl Export {
    /// Returns the spans that the files have gained, and a line for each file that lacks some.
    pub(super) async fn refresh(&self, progress: &mut Progress, out: &mut (dyn Write + Send)) -> Result<Counts> {
        let mut counts = Counts::default();
        let arrivals = self.arrivals(progress).await?;
        let has_query = !["", "{}"].contains(&self.query.replace(' ', "").as_str());
        for file in &mut progress.exported {
            if file.may_be_stale(&arrivals, has_query) {
                self.update(file, &arrivals, &mut counts, out).await?;
            }
        }
        progress
            .exported
            .retain(|file| file.end.saturating_add(SPAN_REACH_NANOS) > arrivals.retained_from);
        progress.arrivals_cursor = arrivals.cursor;
        progress.incomplete += counts.truncated.len();
        counts.truncated.iter().try_for_each(|line| writeln!(out, "{line}"))?;
        if !progress.exported.is_empty() {
            self.save(progress).await?;
        }
        Ok(counts)
    }

    async fn arrivals(&self, progress: &Progress) -> Result<Arrivals> {
        let ask = |since: u64| async move {
            let query = [("arrived_since", since.to_string())];
            self.api.json::<Arrivals>("/api/export", &query).await
        };
        let arrivals = ask(if progress.exported.is_empty() {
            u64::MAX
        } else {
            progress.arrivals_cursor
        })
        .await?;
        // The cluster's clock was reset, or its catalog rebuilt.
        if arrivals.cursor < progress.arrivals_cursor {
            ask(0).await
        } else {
            Ok(arrivals)
        }
    }

    async fn update(
        &self,
        file: &mut Exported,
        arrivals: &Arrivals,
        counts: &mut Counts,
        out: &mut (dyn Write + Send),
    ) -> Result<()> {
        let Exported {
            start,
            end,
            contents: old,
        } = *file;
        let window = Window { start, end };
        let path = self.path(&self.format.file_name(window))?;
        let has_aged = old.rows > 0 && start < arrivals.retained_from.max(arrivals.thinned_until);
        let replaces =
            |new: &Contents| new.digest != old.digest && !has_aged && (new.spans >= old.spans || arrivals.is_erasing);
        let new = self.download(window, &path, replaces).await?;
        if replaces(&new) {
            if new.rows == 0 {
                match self.store.delete(&path).await {
                    Err(object_store::Error::NotFound { .. }) => {}
                    deleted => deleted?,
                }
            }
            writeln!(out, "{path}: updated, {} spans", new.rows)?;
            counts.spans += new.rows.saturating_sub(old.rows);
            file.contents = new;
        } else if new.digest != old.digest && (!has_aged || new.latest > old.latest || new.spans > old.spans) {
            counts.truncated.push(format!(
                "{path} is not updated, because the node may have deleted some of its spans: for late ones, export {window} to another --to"
            ));
            file.contents.digest = new.digest;
        }
        Ok(())
    }
}
