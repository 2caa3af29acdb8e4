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
    /// The host of calls that no service has answered, with `*` where the names of its pods or shards differ.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub host: String,
    /// In the window, corrected by the sampling weights.
    pub count: f64,
    /// The part of `count` that has failed a request of the service. The rest was handled.
    pub failed_requests: f64,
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
    /// The first release, if the history shows that it has brought the error.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub introduced_by: Option<String>,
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
    /// Only for a single group: a rule of classification that marks it as expected, as YAML.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rule: Option<String>,
}

impl Group {
    /// The error, with the span and the host in which it occurs.
    pub fn title(&self) -> String {
        let error = if self.error.is_empty() { "failed" } else { &self.error };
        match (self.span_name.as_str(), self.host.as_str()) {
            ("", "") => error.to_owned(),
            (span_name, "") => format!("{error} (in {span_name})"),
            (span_name, host) => format!("{error} (in {span_name} to {host})"),
        }
    }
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
    /// The number of groups with a wanted status and text, before the limit.
    pub group_count: usize,
    pub status_counts: StatusCounts,
    /// Sorted by failed requests, then by count, descending.
    pub groups: Vec<Group>,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct GroupAnswer {
    pub group: Group,
}
