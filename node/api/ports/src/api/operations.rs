//! The routes for those who operate a node: probes, status pages, usage, administration, and the OpenAPI document.

mod admin;
mod ingest;
pub(super) mod openapi;
mod retention;
mod saved;
pub(super) mod status;
mod usage;
