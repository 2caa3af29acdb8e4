//! Brings the files of earlier runs up to date: a span arrives when it ends, or much later, but belongs to the file of its start or
//! of its trace's start.
//!
//! Invariants:
//! - The cursor is taken before a run's downloads, and saved once all earlier files are up to date, so no arrival is missed.
//! - A file is replaced whole, and only if its contents have changed.
//! - A file is not replaced if the node may have lost some of its spans, other than by erasure.
//! - A trace leaves an OTLP file only for the file of an earlier hour that is up to date.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::io::Write;

use admin_protocol::arrivals::Arrivals;
use anyhow::Result;
use model::times::{JOINED_WITHIN_NANOS, SPAN_REACH_NANOS};
use object_store::ObjectStoreExt as _;
use serde::{Deserialize, Serialize};

use super::download::Contents;
use super::otlp_file::{IsElsewhere, WrittenHour};
use super::{Counts, Export, Format, Progress};
use crate::window::Window;

/// An exported window. One without spans has no file.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Exported {
    pub(super) start: u64,
    pub(super) end: u64,
    pub(super) contents: Contents,
    /// The number of traces in an OTLP file.
    #[serde(default)]
    pub(super) traces: usize,
    /// The traces of an OTLP file that start before its hour, for example before the export's range.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(super) earlier_traces: BTreeSet<String>,
}

impl Exported {
    pub(super) fn empty(Window { start, end }: Window) -> Self {
        Self {
            start,
            end,
            contents: Contents::default(),
            traces: 0,
            earlier_traces: BTreeSet::new(),
        }
    }

    fn has_aged(&self, arrivals: &Arrivals) -> bool {
        self.contents.rows > 0 && self.start < arrivals.retained_from.max(arrivals.thinned_until)
    }

    /// A file of whole traces, or of a query's matches, may change with any span of its traces.
    fn may_be_stale(&self, arrivals: &Arrivals, is_by_trace: bool) -> bool {
        let meets = |ranges: &[(u64, u64)], start, end| ranges.iter().any(|(from, to)| *from < end && start <= *to);
        let reach = self.end.max(self.contents.latest).saturating_add(JOINED_WITHIN_NANOS);
        match is_by_trace || self.contents.rows > self.contents.spans {
            true => meets(&arrivals.spans, self.start.saturating_sub(JOINED_WITHIN_NANOS), reach),
            false => meets(&arrivals.spans, self.start, self.end) || meets(&arrivals.parts, self.start, reach),
        }
    }
}

impl Export {
    /// Returns the traces and spans that the files have gained, and a line for each file that lacks some.
    pub(super) async fn refresh(&self, progress: &mut Progress, out: &mut (dyn Write + Send)) -> Result<Counts> {
        let mut counts = Counts::default();
        let arrivals = self.arrivals(progress).await?;
        let has_query = !["", "{}"].contains(&self.query.replace(' ', "").as_str());
        let is_by_trace = has_query || self.format != Format::Parquet;
        let displaced = progress.exported.iter().flat_map(|file| &file.earlier_traces);
        let mut displaced: HashSet<String> = displaced.cloned().collect();
        // The files from this time up to the current one hold every trace that starts in them.
        let mut complete_from = progress.exported.first().map_or(0, |file| file.start);
        for file in &mut progress.exported {
            let mut is_current = !file.has_aged(&arrivals);
            if file.may_be_stale(&arrivals, is_by_trace) {
                let own = file.earlier_traces.clone();
                // A search includes its end, so the previous file also has the traces that start on the hour.
                let earlier = complete_from..file.start + u64::from(complete_from < file.start);
                let is_elsewhere = |id: &str, start: Option<u64>| {
                    !own.contains(id) && (displaced.contains(id) || start.is_some_and(|start| earlier.contains(&start)))
                };
                let continuing = self.update(file, &arrivals, &is_elsewhere, &mut counts, out).await?;
                is_current &= continuing.is_some();
                displaced.extend(file.earlier_traces.iter().cloned());
                let unfinished = continuing.into_iter().flatten();
                progress
                    .continuing
                    .extend(unfinished.filter(|(_, end)| *end >= progress.finished_unix_nanos));
            }
            if !is_current {
                complete_from = file.end;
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

    /// Replaces a file whose contents have changed. Returns its traces that go on after its hour, or `None` if it stays out of date.
    async fn update(
        &self,
        file: &mut Exported,
        arrivals: &Arrivals,
        is_elsewhere: IsElsewhere<'_>,
        counts: &mut Counts,
        out: &mut (dyn Write + Send),
    ) -> Result<Option<BTreeMap<String, u64>>> {
        let window = Window {
            start: file.start,
            end: file.end,
        };
        let path = self.path(&self.format.file_name(window))?;
        let old = file.contents;
        let has_aged = file.has_aged(arrivals);
        let replaces =
            |new: &Contents| new.digest != old.digest && !has_aged && (new.spans >= old.spans || arrivals.is_erasing);
        let mut written = WrittenHour::new(window, BTreeMap::new());
        if self.format == Format::Parquet {
            written.file.contents = self.download(window, &path, replaces).await?;
        } else {
            written = self
                .write_file(window, &path, BTreeMap::new(), is_elsewhere, replaces)
                .await?;
        }
        let new = written.file.contents;
        if replaces(&new) {
            if new.rows == 0 {
                match self.store.delete(&path).await {
                    Err(object_store::Error::NotFound { .. }) => {}
                    deleted => deleted?,
                }
            }
            writeln!(
                out,
                "{path}: updated, {}",
                self.format.describe(written.file.traces, ",", new.rows)
            )?;
            counts.traces += written.file.traces.saturating_sub(file.traces);
            counts.spans += new.rows.saturating_sub(old.rows);
            counts.truncated.extend(written.truncated);
            *file = written.file;
        } else if new.digest != old.digest {
            if !has_aged || new.latest > old.latest || new.spans > old.spans {
                counts.truncated.push(format!(
                    "{path} is not updated, because the node may have deleted some of its spans: for late ones, export {window} to another --to"
                ));
                file.contents.digest = new.digest;
            }
            return Ok(None);
        }
        Ok(Some(written.continuing))
    }
}
