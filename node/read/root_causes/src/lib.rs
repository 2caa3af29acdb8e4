//! "What changed?": compares the requests to every service in a window with those of the time before it, and names the
//! causes.
//!
//! ```text
//! sample ─► peers ─┬► a table for each service, operation and caller ─► differences ─► fallout ─► causes ─┬► details ─► Changes
//!                  └► requests over time ─► absences ────────────────────────────────────────────────────┘
//! ```
//! The sample is uniform for a given window, and each of its [`environments`] is judged on its own.
//! Alerts, and the lasting causes of an answer without a start, begin with counts:
//! ```text
//! history ─► detection ─► anomalies ─► seasonality ─► diagnosis: a sample of their traces, as above ─► grouping ─► watch ─► impact
//! ```
//! Time and errors count only where they arise: in a service's own spans, or on the link between a call and its callee.
//! So a slow service does not make its callers suspects. [`causes`] decides which end of a link is at fault and ranks,
//! [`onset`] dates a cause, [`inquiry`] runs the steps, and [`all_clear`] checks a quiet answer against the
//! counts of all requests. docs/query/changes.md and docs/development/design/verdicts.md state the rules.

mod absence;
mod all_clear;
mod anomaly;
mod answer;
mod attribution;
mod causes;
mod chart;
mod comparing;
mod constants;
mod detection;
mod diagnosis;
mod disturbance;
mod drops;
mod environments;
mod examples;
mod fallout;
mod gaps;
mod grouping;
mod history;
mod impact;
mod incident;
mod inquiry;
mod lags;
mod missing_spans;
mod observed;
mod onset;
mod peers;
mod pending;
mod question;
mod ranking;
mod releases;
mod repeats;
mod report;
pub mod rollouts;
mod sampling;
mod search_filter;
mod seasonality;
mod silence;
mod traffic;
mod unfinished;
mod watch;
mod wording;

pub use self::anomaly::Harm;
pub use self::answer::{Cause, Changes, Note, NoteKind, Symptom};
pub use self::chart::{Chart, RequestCount};
pub use self::constants::REQUESTS_MAX;
pub use self::impact::{AffectedService, Impact};
pub use self::incident::{Ending, Incident, PresentImpact};
pub use self::missing_spans::SilentService;
pub use self::question::Question;
pub use self::rollouts::Rollout;
pub use self::watch::{Removal, Run, Watch};
