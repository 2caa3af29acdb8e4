//! The Kubernetes operator: creates a tracing store from a TracingCluster and manages its lifecycle.
//!
//! [`controller`] takes each cluster through five steps, and each step has its folder:
//!
//! | step | is |
//! |---|---|
//! | [`observe`] | reading: the cluster's objects and Secrets, its nodes' status ([`admin`]), referenced objects |
//! | [`validate`] | the resource with its defaults and its tenants, checked; pure |
//! | [`plan`] | the writes ([`objects`], Secrets) and at most one action; pure |
//! | [`apply`] | writing it; after the status also the one thing that was decided; deletion |
//! | [`status`] | conditions, numbers and events |
//!
//! The resource's status is the only state kept between runs.
//!
//! **Always holds:** every disruption happens under the one lock in the status, which is written before anything is done;
//! nothing is ever concluded from a pod that was not seen; nothing is written to or deleted that is not the cluster's own
//! ([`apply::ownership`]).

pub mod admin;
pub mod api;
pub mod apply;
pub mod cluster;
pub mod context;
pub mod controller;
pub mod deletion;
pub mod leader;
pub mod ledger;
pub mod metrics;
mod name_conflicts;
pub mod names;
pub mod net;
pub mod objects;
pub mod observe;
pub mod orphans;
pub mod ownership;
pub mod plan;
pub mod plugin;
pub mod quantity;
mod refusal;
pub mod status;
pub mod token;
pub mod validate;
pub mod version;
pub mod watching;
pub mod x509;
