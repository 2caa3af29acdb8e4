//! The requests of a node to a scanner.
//!
//! Invariant: the encoding of a [`Greeting`] never changes, so that a scanner of any version can tell why it is not used.

use bytes::Bytes;
use model::TenantId;
use query::{impl_codec, impl_enum_codec};

pub(crate) enum ScannerRequest {
    /// Answered with a [`Welcome`].
    Greeting(Greeting),
    /// Answered with a [`search::distributed::remote_scan::RemoteScanResponse`].
    Scan(Scan),
}

/// Sent every second. It is also the keep-alive by which a node finds a frozen scanner.
pub(crate) struct Greeting {
    /// The node's [`search::distributed::scan_request::FORMAT`].
    pub(crate) format: Bytes,
    /// The node's `node.cluster` and `storage.prefix`.
    pub(crate) cluster: String,
    pub(crate) prefix: String,
    /// The peer addresses of all members.
    pub(crate) members: Vec<String>,
}

pub(crate) struct Welcome {
    pub(crate) name: String,
    pub(crate) cores: usize,
}

/// A [`search::distributed::scanner_pool::Order`], with the settings of its tenant that a node would read from its own file.
pub(crate) struct Scan {
    pub(crate) tenant: TenantId,
    pub(crate) blocks: Bytes,
    pub(crate) scan: Bytes,
    /// The setting `classification`, as JSON.
    pub(crate) classification: Bytes,
    pub(crate) memory: TenantShare,
}

/// How much of a process's query memory one tenant may hold.
#[derive(Clone, Copy)]
pub(crate) struct TenantShare {
    /// The setting `queries_memory_max`.
    pub(crate) bytes_max: u64,
    pub(crate) has_other_tenants: bool,
}

impl_codec! {
    Greeting { format, cluster, prefix, members }
    Welcome { name, cores }
    Scan { tenant, blocks, scan, classification, memory }
    TenantShare { bytes_max, has_other_tenants }
}

impl_enum_codec! {
    ScannerRequest { 0: Greeting(greeting), 1: Scan(scan) }
}
