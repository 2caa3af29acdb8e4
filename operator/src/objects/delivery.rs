//! The evidence on whether Grafana or Prometheus has an object that was written for it.

/// Each variant has the message of a condition. They are ordered from the worst to the best.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Delivery {
    /// The object does not arrive until the user does what the message says.
    Failed(String),
    /// There is no evidence either way.
    Pending(String),
    Confirmed(String),
}
