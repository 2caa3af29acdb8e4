//! One tenant's saved queries and the records of its archived traces, and the rules by which they change. Pure.

#[cfg(test)]
mod tests;

use std::time::Duration;

use backend::api_error::{ApiError, Kind};
use backend::saved::{ArchivedTrace, ChangedRecord, QueryDraft, SavedQuery, ViewLabel, is_same_view, is_visible};
use serde::{Deserialize, Serialize};
use settings::Limits;
use settings::saved::{ARCHIVE_AGE_DEFAULT, ARCHIVE_TRACES_MOST};

pub(super) const FORMAT: u32 = 1;
/// The saved queries of a tenant. Home reads all of them.
const QUERIES_MAX: usize = 500;
/// The copies of a tenant, with the expired ones that wait for their deletion.
pub(super) const COPIES_MAX: usize = 2 * ARCHIVE_TRACES_MOST as usize;

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Index {
    pub(super) format: u32,
    /// When a trace was last archived. Once there is such a time, backups and former versions may have spans, even if `traces`
    /// is empty.
    pub(crate) last_archived: Option<u64>,
    pub(crate) queries: Vec<SavedQuery>,
    /// Oldest first.
    pub(crate) traces: Vec<ArchivedTrace>,
}

impl Default for Index {
    fn default() -> Self {
        Self {
            format: FORMAT,
            last_archived: None,
            queries: Vec::new(),
            traces: Vec::new(),
        }
    }
}

/// The reader who makes a change, and the moment of it in unix seconds.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Editor<'a> {
    pub(crate) view: Option<&'a ViewLabel>,
    pub(crate) name: &'a str,
    pub(crate) now: u64,
}

/// When a copy expires. Only a written `archive_age_max` shortens that time, so a lost setting deletes nothing.
pub(crate) fn expiry(trace: &ArchivedTrace, limits: &Limits) -> u64 {
    let by_limit = limits
        .archive_age_max
        .map(|age| trace.created.saturating_add(age.duration().as_secs()));
    by_limit.map_or(trace.expires, |by_limit| by_limit.min(trace.expires))
}

fn changed(id: &str, revision: u64) -> ChangedRecord {
    ChangedRecord {
        id: id.to_owned(),
        revision,
    }
}

fn over_limit(message: String) -> ApiError {
    ApiError::new(Kind::Forbidden, message)
}

/// A record of another view gets the same answer as a deleted one.
fn absent(what: &str) -> ApiError {
    ApiError::new(
        Kind::NotFound,
        format!("there is no such {what}: somebody may have deleted it"),
    )
}

fn check_revision(seen: u64, current: u64, what: &str, last_author: &str) -> Result<(), ApiError> {
    if seen == current {
        return Ok(());
    }
    let message = format!("{last_author} has changed this {what} since you loaded it, so your change was not made");
    Err(ApiError::new(Kind::Conflict, message))
}

impl Index {
    pub(super) fn is_empty(&self) -> bool {
        self.queries.is_empty() && self.traces.is_empty()
    }

    pub(super) fn needs_file(&self) -> bool {
        self.last_archived.is_some() || !self.is_empty()
    }

    /// Drops the records that were made before the tenant's deletion; `deleted_before` is 0 without one.
    pub(crate) fn drop_deleted(&mut self, deleted_before: u64) {
        self.queries.retain(|query| query.created >= deleted_before);
        self.traces.retain(|trace| trace.created >= deleted_before);
        self.last_archived.take_if(|last| *last < deleted_before);
    }

    /// Drops the copies that have been expired for `wait`. The wait lets an administrator undo a wrong limit or a wrong clock.
    pub(crate) fn drop_expired(&mut self, limits: &Limits, now: u64, wait: Duration) {
        self.traces.retain_mut(|trace| {
            let is_expired = expiry(trace, limits) <= now;
            trace.expired_since = is_expired.then(|| trace.expired_since.unwrap_or(now).min(now));
            trace.expired_since.is_none_or(|since| now - since < wait.as_secs())
        });
    }

    pub(crate) fn create_query(
        &mut self,
        id: String,
        draft: QueryDraft,
        editor: Editor<'_>,
    ) -> Result<ChangedRecord, ApiError> {
        self.check_name(&id, &draft.name, editor.view)?;
        if self.queries.len() >= QUERIES_MAX {
            return Err(over_limit(format!(
                "a tenant may have {QUERIES_MAX} saved queries: delete one first"
            )));
        }
        let created = changed(&id, 1);
        self.queries.push(SavedQuery {
            id,
            revision: created.revision,
            draft,
            view: editor.view.cloned(),
            author: editor.name.to_owned(),
            created: editor.now,
            updated: editor.now,
        });
        Ok(created)
    }

    pub(crate) fn update_query(
        &mut self,
        seen: &ChangedRecord,
        draft: QueryDraft,
        editor: Editor<'_>,
    ) -> Result<ChangedRecord, ApiError> {
        let at = self.find_query(seen, editor)?;
        self.check_name(&seen.id, &draft.name, self.queries[at].view.as_ref())?;
        let query = &mut self.queries[at];
        query.revision += 1;
        query.draft = draft;
        query.updated = editor.now;
        editor.name.clone_into(&mut query.author);
        Ok(changed(&query.id, query.revision))
    }

    pub(crate) fn delete_query(&mut self, seen: &ChangedRecord, editor: Editor<'_>) -> Result<ChangedRecord, ApiError> {
        let at = self.find_query(seen, editor)?;
        self.queries.remove(at);
        Ok(seen.clone())
    }

    fn find_query(&self, seen: &ChangedRecord, editor: Editor<'_>) -> Result<usize, ApiError> {
        let is_wanted = |query: &SavedQuery| query.id == seen.id && is_visible(query.view.as_ref(), editor.view);
        let at = self
            .queries
            .iter()
            .position(is_wanted)
            .ok_or_else(|| absent("saved query"))?;
        let query = &self.queries[at];
        check_revision(seen.revision, query.revision, "query", &query.author).map(|()| at)
    }

    /// Names are unique only within a view, so that a refusal tells nothing about another view.
    fn check_name(&self, id: &str, name: &str, view: Option<&ViewLabel>) -> Result<(), ApiError> {
        let mut others = self.queries.iter().filter(|query| query.id != id);
        match others.any(|query| query.draft.name == name && is_same_view(query.view.as_ref(), view)) {
            true => Err(ApiError::new(
                Kind::Conflict,
                "a saved query has this name already: choose another",
            )),
            false => Ok(()),
        }
    }

    /// `trace` has the facts about its copy, and the note.
    pub(crate) fn add_trace(
        &mut self,
        trace: ArchivedTrace,
        limits: &Limits,
        editor: Editor<'_>,
    ) -> Result<ChangedRecord, ApiError> {
        let kept = Vec::from_iter(self.traces.iter().filter(|kept| expiry(kept, limits) > editor.now));
        let is_same =
            |kept: &&&ArchivedTrace| kept.trace_id == trace.trace_id && is_same_view(kept.view.as_ref(), editor.view);
        if let Some(same) = kept.iter().find(is_same) {
            let message = format!("{} has already archived this trace", same.author);
            return Err(ApiError::new(Kind::Conflict, message));
        }
        if kept.len() >= limits.archive_traces_max as usize || self.traces.len() >= COPIES_MAX {
            let most = limits.archive_traces_max;
            return Err(over_limit(format!(
                "the archive is full: it may have {most} traces (archive_traces_max)"
            )));
        }
        if kept.iter().map(|kept| kept.bytes).sum::<u64>() + trace.bytes > limits.archive_bytes_max.bytes() {
            let most = limits.archive_bytes_max;
            return Err(over_limit(format!(
                "the archive has no room for this trace: it may have {most} (archive_bytes_max)"
            )));
        }
        let created = changed(&trace.id, 1);
        let age = limits.archive_age_max.unwrap_or(ARCHIVE_AGE_DEFAULT);
        self.last_archived = self.last_archived.max(Some(editor.now));
        self.traces.push(ArchivedTrace {
            revision: created.revision,
            view: editor.view.cloned(),
            author: editor.name.to_owned(),
            created: editor.now,
            expires: editor.now.saturating_add(age.duration().as_secs()),
            ..trace
        });
        Ok(created)
    }

    pub(crate) fn update_note(
        &mut self,
        seen: &ChangedRecord,
        note: String,
        editor: Editor<'_>,
    ) -> Result<ChangedRecord, ApiError> {
        let at = self.find_trace(seen, editor)?;
        let trace = &mut self.traces[at];
        trace.revision += 1;
        trace.note = note;
        trace.editor = Some(editor.name.to_owned());
        Ok(changed(&trace.id, trace.revision))
    }

    pub(crate) fn delete_trace(&mut self, seen: &ChangedRecord, editor: Editor<'_>) -> Result<ChangedRecord, ApiError> {
        let at = self.find_trace(seen, editor)?;
        self.traces.remove(at);
        Ok(seen.clone())
    }

    fn find_trace(&self, seen: &ChangedRecord, editor: Editor<'_>) -> Result<usize, ApiError> {
        let is_wanted = |trace: &ArchivedTrace| trace.id == seen.id && is_visible(trace.view.as_ref(), editor.view);
        let at = self
            .traces
            .iter()
            .position(is_wanted)
            .ok_or_else(|| absent("archived trace"))?;
        let trace = &self.traces[at];
        let last_author = trace.editor.as_ref().unwrap_or(&trace.author);
        check_revision(seen.revision, trace.revision, "note", last_author).map(|()| at)
    }
}
