//! One query over several clusters: a [`backend::querier::Querier`] that asks each of them and merges their partial results.
//!
//! ```text
//!                        ┌► LocalCluster ───────────────────────────────────────┐
//! query ─► Question ─────┤                                                      ├► Reply ─► merged
//!                        └► RemoteSource ═ protocol ═► its node's LocalCluster ═┘
//! ```
//! The own cluster and a remote one answer the same [`Question`] with the same code. Each applies its own redaction key.
//!
//! Invariants:
//! - [`LocalCluster`] reads only the node's own querier, so a forwarded question is never forwarded again.
//! - A remote cluster that fails in any way is a gap. Its reply is checked and charged to the query's memory before it is used.
//! - Nothing of a reply is cached or stored.
//!
//! Not here: which clusters a reader may ask, and with which view (`access::remote_clusters`, `ports::api::run::clusters`).

mod client;
#[doc(hidden)]
pub mod fuzzing;
mod local;
mod merged;
pub mod probes;
pub mod protocol;
mod reply;
mod sources;

pub use client::{Clients, RemoteSource};
pub use local::{LocalCluster, Translator};
pub use merged::SeveralClusters;
pub use protocol::question::Question;
pub use reply::Reply;
pub use sources::Source;
