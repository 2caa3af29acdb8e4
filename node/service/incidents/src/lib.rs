//! Incidents: detection on a timer, their records, and notifications of them, of new errors and of missing spans. The crate
//! `root_causes` decides what an incident is.
//!
//! ```text
//! timer, or a scrape ─► Host::detect ─► journal ─► routing ─► bucket ─► notifier ─► receivers
//!                            └► coverage   └► ended and announced ─► archive
//! timer ─► Host::errors ─► announcements ─► bucket ─► notifier
//! journal, archive, coverage ─► listing ─► a view's part of it ─► every screen, the command line and MCP
//! ```
//! Only the ring's leader runs the [`Monitor`] and writes. Every node reads the [`Files`].
//!
//! Invariants:
//! - a record is in the bucket before a message about it is sent, and a delivery is noted afterwards, so each message arrives at
//!   least once and with the same id, whoever leads;
//! - a pending record is in no message and no gauge;
//! - in a covered time every incident has a record, so that nothing else has to judge that time;
//! - a tenant without a recent anomaly has no journal, and costs no request for one;
//! - text from spans is stored no longer than the spans, and not beyond a rule of `erase` that may match it;
//! - a message about a team's affected services has no name or text of another service;
//! - a receiver's address, headers and answers appear in no message, record, status or log line.

mod announcements;
mod announcer;
mod coverage;
mod error_message;
mod example;
mod failure;
mod files;
mod journal;
mod listing;
mod message;
mod missing_spans;
mod monitor;
mod notifier;
mod policy;
mod record;
pub mod report;
mod routing;
mod schedule;
mod sender;
#[cfg(test)]
mod test_receiver;
mod timeline;
mod view;
pub mod warnings;

pub use announcer::ErrorTables;
pub use coverage::{Detection, Period};
pub use example::Exception;
pub use failure::Failure;
pub use files::Files;
pub use journal::OpenIncident;
pub use listing::{Listing, Selection};
pub use monitor::{DetectionResult, Host, Monitor};
pub use notifier::Notifier;
pub use policy::Policy;
pub use record::{Record, State};
pub use schedule::ROUND;
pub use sender::Sender;
pub use view::{Ownership, ServiceName};
