//! Incidents: detection on a timer, their records, and notifications. The crate `comparison` decides what an incident is.
//!
//! ```text
//! timer, or a scrape ─► Host::detect ─► journal ─► bucket ─► notifier ─► receivers
//!                                          └► ended and announced ─► archive
//! ```
//! Only the ring's leader runs the [`Monitor`] and writes. Every node reads the [`Files`].
//!
//! Invariants:
//! - a record is in the bucket before a message about it is sent, and a delivery is noted afterwards, so each message arrives at
//!   least once and with the same id, whoever leads;
//! - a tenant without an anomaly has no journal, and costs no request for one;
//! - text from spans is stored no longer than the spans' retention, and not beyond a new rule of `erase`;
//! - a receiver's address appears in no message, status or log line.

mod files;
mod journal;
mod message;
mod monitor;
mod notifier;
mod record;
pub mod report;
mod sender;

pub use files::{Files, Listing};
pub use journal::Policy;
pub use monitor::{Host, Monitor, ROUND};
pub use notifier::Notifier;
pub use record::Record;
pub use sender::Sender;
