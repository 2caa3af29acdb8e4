//! Generated traces of a web shop, as OTLP requests: the traffic of `vivace load`, of benchmarks and of tests.
//!
//! The traffic is a deterministic function of a seed. Sending is out of scope (`commands::load`).

pub mod agents;
mod assortment;
mod calls;
pub mod company;
mod exceptions;
pub mod frameworks;
pub mod incidents;
mod piece;
pub mod queues;
mod recorder;
mod requests;
pub mod rollout;
pub mod scenarios;
mod scripted;
mod seeded_rng;
mod shop;
mod statements;
pub mod template;
