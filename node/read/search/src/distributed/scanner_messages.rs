//! The requests of a node to a scanner.
//!
//! Invariant: the encoding of a [`Greeting`] never changes, so that a scanner of any version can tell why it is not used.

use bytes::Bytes;
use model::TenantId;
use query::{impl_codec, impl_enum_codec};

#[derive(Debug)]
pub enum ScannerRequest {
    /// Answered with a [`Welcome`].
    Greeting(Greeting),
    /// Answered with a [`crate::distributed::remote_scan::RemoteScanResponse`].
    Scan(Scan),
}

/// Sent every second. It is also the keep-alive by which a node finds a frozen scanner.
#[derive(Debug)]
pub struct Greeting {
    /// The node's [`crate::distributed::scan_request::FORMAT`].
    pub format: Bytes,
    /// The node's `node.cluster` and `storage.prefix`.
    pub cluster: String,
    pub prefix: String,
    /// The peer addresses of all members.
    pub members: Vec<String>,
}

#[derive(Debug)]
pub struct Welcome {
    pub name: String,
    pub cores: usize,
}

/// A [`crate::distributed::scanner_pool::Order`], with the settings of its tenant that a node would read from its own file.
#[derive(Debug)]
pub struct Scan {
    pub tenant: TenantId,
    pub blocks: Bytes,
    pub scan: Bytes,
    /// The setting `classification`, as JSON.
    pub classification: Bytes,
    pub memory: TenantShare,
}

/// How much of a process's query memory one tenant may hold.
#[derive(Debug, Clone, Copy)]
pub struct TenantShare {
    /// The setting `queries_memory_max`.
    pub bytes_max: u64,
    pub has_other_tenants: bool,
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
