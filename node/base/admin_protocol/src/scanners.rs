//! A node's report on the query pool.

use serde::{Deserialize, Serialize};

/// The scanners of one node, and the scan work that waits for them.
#[derive(Debug, Clone, Copy, PartialEq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ScannersView {
    /// The scanners that are connected to this node.
    pub connected: u32,
    /// Their cores together.
    pub cores: u32,
    /// The cores that the large scans of this node could use, at the peak of the last 30 seconds. The pool needs the sum over
    /// all nodes.
    pub cores_wanted: f64,
}
