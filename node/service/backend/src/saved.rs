//! Saved work: the queries that readers save, and the traces that they archive.
//!
//! The JSON of the two records is also their format in the bucket, so a field may be added but never renamed. Times are unix
//! seconds.

use std::collections::BTreeMap;

use model::{TenantId, TraceId};
use query::view::WrittenGrant;
use serde::{Deserialize, Serialize};
use settings::Period;

use crate::querier::Consistency;

/// The restricted view to which a record belongs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ViewLabel {
    /// Equal for views with the same filters and hidden attributes.
    pub id: String,
    /// The names of the author's grants, for display.
    pub grants: Vec<String>,
}

/// Whether two readers or records have the same view. `None` is the unrestricted one.
pub fn is_same_view(one: Option<&ViewLabel>, other: Option<&ViewLabel>) -> bool {
    one.map(|view| &view.id) == other.map(|view| &view.id)
}

/// Whether a reader may see and change a record. An unrestricted reader has those of all views.
pub fn is_visible(record: Option<&ViewLabel>, reader: Option<&ViewLabel>) -> bool {
    reader.is_none() || is_same_view(record, reader)
}

/// The part of a saved query that its author chooses.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct QueryDraft {
    pub name: String,
    pub query: String,
    pub since: Period,
    /// As in the header `X-Vivace-Clusters`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub clusters: Option<String>,
    /// Parameters of the web UI's address, such as the sort order.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub layout: BTreeMap<String, String>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct SavedQuery {
    pub id: String,
    /// Counts the changes, from 1.
    pub revision: u64,
    #[serde(flatten)]
    pub draft: QueryDraft,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub view: Option<ViewLabel>,
    /// The author of the last change.
    pub author: String,
    pub created: u64,
    pub updated: u64,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ArchivedTrace {
    /// Names the record and its copy. Each view has its own copy of a trace.
    pub id: String,
    /// Counts the changes of the note, from 1.
    pub revision: u64,
    /// 32 hexadecimal digits.
    pub trace_id: String,
    pub note: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub view: Option<ViewLabel>,
    pub author: String,
    /// The author of the last change of the note.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub editor: Option<String>,
    pub created: u64,
    pub expires: u64,
    /// The size of the copy before compression.
    pub bytes: u64,
    pub spans: u64,
    /// The service and name of the topmost span. A listing withholds both until `erase` has searched the copy.
    pub service: String,
    pub name: String,
    /// When the leader first saw that the record has expired.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expired_since: Option<u64>,
    /// A hash of the queries of `erase` that do not match the copy.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cleared_by: Option<String>,
}

/// The records that a listing is to have.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ListingFilter {
    Queries,
    Traces,
    /// The copies of one trace.
    Trace(TraceId),
}

#[derive(Debug, Clone)]
pub struct ListRequest {
    pub tenant: TenantId,
    pub view: Option<ViewLabel>,
    pub consistency: Consistency,
    pub wanted: ListingFilter,
}

#[derive(Debug, Clone, Default)]
pub struct Listing {
    pub queries: Vec<SavedQuery>,
    /// Newest first.
    pub traces: Vec<ArchivedTrace>,
}

/// A reader's change. One that names a record is refused unless `revision` is the current one, so that nobody overwrites a
/// change that they have not seen.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(tag = "action", rename_all = "camelCase", rename_all_fields = "camelCase")]
pub enum Change {
    CreateQuery(QueryDraft),
    UpdateQuery {
        id: String,
        revision: u64,
        #[serde(flatten)]
        draft: QueryDraft,
    },
    DeleteQuery {
        id: String,
        revision: u64,
    },
    ArchiveTrace {
        trace_id: String,
        #[serde(default)]
        note: String,
    },
    UpdateNote {
        id: String,
        revision: u64,
        note: String,
    },
    DeleteTrace {
        id: String,
        revision: u64,
    },
}

/// An authorized change whose texts are within their bounds. Its JSON travels to the ring's leader.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct ChangeRequest {
    pub tenant: TenantId,
    pub view: Option<ViewLabel>,
    /// The view as it applies to stored spans; empty without one.
    pub grants: Vec<WrittenGrant>,
    pub author: String,
    pub change: Change,
}

/// The record that a change has made, updated or deleted.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangedRecord {
    pub id: String,
    pub revision: u64,
}
