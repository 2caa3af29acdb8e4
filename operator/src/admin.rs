//! The operator's client of the nodes' admin API: status and commands.
//!
//! The types are those of [`admin_protocol`]. [`http`] calls the admin port of clustered nodes, [`standalone`] the query
//! port of a single node. The plan decides which command is sent when.

pub mod http;
pub mod standalone;
pub mod tls_identity;

use std::time::Duration;

pub use admin_protocol::*;

use crate::names;

/// Classifies the last words of a node that could not start. A running node names its problem itself.
pub(crate) fn storage_problem_in(message: &str) -> Option<StorageProblem> {
    let has = |needles: &[&str]| needles.iter().any(|needle| message.contains(needle));
    if names_prefix_owner(message) {
        return None;
    }
    if has(&["NoSuchBucket", "bucket does not exist", "ContainerNotFound"]) {
        return Some(StorageProblem::BucketNotFound);
    }
    if has(&[
        "AccessDenied",
        "InvalidAccessKeyId",
        "SignatureDoesNotMatch",
        "403 Forbidden",
        "Unauthenticated",
        "PermissionDenied",
        "credentials are",
        "no credentials",
    ]) {
        return Some(StorageProblem::AccessDenied);
    }
    has(&["object store", "Connection refused", "error sending request"]).then_some(StorageProblem::Unreachable)
}

/// Whether a node's error says that another cluster owns the prefix, which proves that the bucket is readable.
pub(crate) fn names_prefix_owner(message: &str) -> bool {
    let signs = [
        "of the object store belongs to cluster",
        PREFIX_IN_USE,
        OWNER_HIBERNATED,
    ];
    signs.iter().any(|sign| message.contains(sign))
}

/// Why a request to a node failed.
#[derive(Debug, thiserror::Error)]
pub enum AdminError {
    /// No response; the command may still have taken effect.
    #[error("{pod} does not answer: {source}")]
    Unreachable {
        pod: String,
        source: Box<dyn std::error::Error + Send + Sync>,
    },
    /// The node refused, with a reason.
    #[error("{pod} refuses: {message}")]
    Refused { pod: String, message: String },
}

impl AdminError {
    /// Whether the node was reached, and TLS has failed.
    pub(crate) fn is_of_tls(&self) -> bool {
        let first: &(dyn std::error::Error + 'static) = self;
        // The source of an I/O error is not the error that it wraps.
        let mut causes = std::iter::successors(Some(first), |cause| match cause.downcast_ref::<std::io::Error>() {
            Some(io) => io.get_ref().map(|inner| inner as _),
            None => (*cause).source(),
        });
        causes.any(<dyn std::error::Error>::is::<rustls::Error>)
    }
}

/// Timeout of one request to a node.
pub const TIMEOUT: Duration = Duration::from_secs(2);

/// A node's address.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeAddress {
    pub pod: String,
    /// The host name in the node's peer certificate.
    pub host: String,
    pub ip: String,
    /// The host name in the node's client-facing certificate; `None` if it serves only plaintext.
    pub client_host: Option<String>,
}

/// The hash of a PEM file's bytes, by which nodes report the certificates that they trust or present.
pub fn trust_hash(pem: &str) -> String {
    names::hash(pem)
}

/// A status with load signals only.
#[cfg(test)]
pub(crate) fn standalone_like(signals: Signals) -> NodeStatus {
    NodeStatus {
        ready: true,
        signals: Some(signals),
        ..NodeStatus::default()
    }
}

#[cfg(test)]
mod tests {
    //! Tests the classification of object store errors.

    use super::*;

    #[test]
    fn object_store_errors_are_classified() {
        for (message, problem) in [
            (
                "error: NoSuchBucket: The specified bucket does not exist",
                Some(StorageProblem::BucketNotFound),
            ),
            ("403 Forbidden: AccessDenied", Some(StorageProblem::AccessDenied)),
            (
                "object store: cannot write x: there are no credentials: name key files",
                Some(StorageProblem::AccessDenied),
            ),
            ("the object store cannot be reached", Some(StorageProblem::Unreachable)),
            ("wal: no room", None),
            (
                "the prefix \"a/b\" of the object store belongs to cluster 0f, and this data directory is new",
                None,
            ),
        ] {
            assert_eq!(storage_problem_in(message), problem, "{message}");
        }
    }
}
