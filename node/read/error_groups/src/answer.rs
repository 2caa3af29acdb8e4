//! The answers of `/api/errors`, which the command line and MCP have too. Times are unix seconds.

use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Status {
    New,
    Regressed,
    Ongoing,
    /// The group has only just been seen, and too little is known of the time before.
    #[default]
    #[serde(other)]
    Unknown,
}

impl Status {
    pub const ALL: [Self; 4] = [Self::New, Self::Regressed, Self::Ongoing, Self::Unknown];

    pub fn word(self) -> &'static str {
        match self {
            Self::New => "new",
            Self::Regressed => "regressed",
            Self::Ongoing => "ongoing",
            Self::Unknown => "unknown",
        }
    }
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Group {
    pub id: String,
    pub service: String,
    pub namespace: String,
    /// The value of `span:error`.
    pub error: String,
    /// The group has the service's errors whose texts are not listed.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_other: bool,
    /// See [`counts::Subject::span_name`].
    pub span_name: String,
    /// In the window, corrected by the sampling weights.
    pub count: f64,
    pub spans: u64,
    /// By step.
    pub counts: Vec<f64>,
    pub status: Status,
    /// Over the whole retention.
    pub first_seen: f64,
    pub last_seen: f64,
    /// Since when an occurrence before the first would have been seen. `None` if the history could not be read.
    pub history_start: Option<f64>,
    pub first_release: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub regressed_at: Option<f64>,
    /// The most affected first.
    pub endpoints: Vec<Endpoint>,
    /// The newest first.
    pub examples: Vec<Example>,
    /// The TraceQL condition for its spans.
    pub filter: String,
    /// Only for a single group.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub exception: Option<Exception>,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Endpoint {
    pub operation: String,
    pub count: f64,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Example {
    #[serde(rename = "traceID")]
    pub trace_id: String,
    #[serde(rename = "spanID")]
    pub span_id: String,
    pub start: f64,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Exception {
    pub r#type: String,
    pub message: String,
    pub stack_trace: String,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct StatusCounts {
    pub new: usize,
    pub regressed: usize,
    pub ongoing: usize,
    pub unknown: usize,
}

/// The groups of a window.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Listing {
    /// The number of groups with a wanted status, before the limit.
    pub group_count: usize,
    pub status_counts: StatusCounts,
    /// The most frequent first.
    pub groups: Vec<Group>,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Single {
    pub group: Group,
}
