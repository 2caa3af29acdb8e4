//! Error tracking: groups the table of errors of a window, and judges each group by the table of the whole retention. Pure.
//!
//! ```text
//! errors of the window ─► Selection ─► groups ─┬► Group, as the API returns it
//! errors by day, over the retention ─► History ┘
//! ```
//! Invariants:
//! - A group's id depends only on its service, namespace, text, span name and host.
//! - A group is new or regressed only if its service was observed, with all its errors listed, while the group was absent.
//! - It is not new if it may have occurred under another id.
//!
//! Out of scope: the spans that a group counts (`counts::failures`), and reading the tables (`ports::api::analysis::errors`).

mod answer;
mod group;
mod history;
mod name;
mod release;
mod renaming;
mod selection;
mod status;
mod text_filter;

pub use answer::{Endpoint, Example, Exception, Group, GroupAnswer, Listing, Status, StatusCounts};
pub use fingerprint::GroupingVersion;
pub use group::{GroupId, Window, find, list, sole_environments};
pub use history::History;
pub use selection::{PeerChoice, PeerKind, Selection, is_of_endpoint};

const NANOS: u64 = 1_000_000_000;

fn seconds(nanos: u64) -> f64 {
    (nanos / 1_000) as f64 / 1e6
}
