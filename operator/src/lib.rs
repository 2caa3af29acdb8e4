//! The Kubernetes operator: creates a tracing store from a TracingCluster and manages its lifecycle.
//!
//! [`controller`] takes each cluster through five steps. A step imports only earlier steps and the base modules:
//!
//! | step | does |
//! |---|---|
//! | [`observe`] | reads the cluster's objects and Secrets, its nodes' status, and referenced objects |
//! | [`validate`] | fills in defaults and checks the resource and its tenants; pure |
//! | [`plan`] | decides the writes and at most one disruptive action; pure |
//! | [`apply`] | writes Secrets and objects; after the status, performs the action |
//! | [`status`] | conditions, numbers and events |
//!
//! | base module | contains |
//! |---|---|
//! | [`cluster`] | the validated cluster, size presets, tenants |
//! | [`objects`] | the desired Kubernetes objects of a cluster |
//! | [`ownership`] | which objects belong to a cluster |
//! | [`parsed`] | our resources, read so that an unreadable one fails no list or watch |
//! | [`ledger`] | access tokens and their rotation |
//! | [`admin`] | the client of the nodes' admin API |
//! | [`scan_demand`] | the poll that triggers a reconciliation when queries need more scanners |
//! | `grafana_client` | the client of Grafana's API |
//!
//! [`deletion`] and [`orphans`] handle finalizers, `storage_move` the way from a volume into a bucket; [`preview`] says what an edit
//! would do; [`plugin`] is `kubectl tracing`. `tests/it/imports.rs` lists every import
//! between modules.
//!
//! **Always holds:** the resource's status is the only state kept between runs; every disruption happens under the one lock
//! in the status, which is written first; nothing is concluded from a pod that was not observed; only the cluster's own
//! objects are written or deleted.

pub mod admin;
pub mod api;
pub mod apply;
pub mod cluster;
pub mod context;
pub mod controller;
pub mod deletion;
mod grafana_client;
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
pub mod parsed;
pub mod plan;
pub mod plugin;
pub mod preview;
pub mod quantity;
mod refusal;
pub mod scan_demand;
pub mod status;
mod storage_move;
#[cfg(test)]
mod test_yaml;
pub mod token;
pub mod validate;
pub mod version;
pub mod watching;
pub mod x509;
