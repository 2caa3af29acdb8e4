//! The settings that a new node needs to join this cluster.

use std::fmt::Write as _;

use consensus::ring::NodeState;

use super::Admin;

const PREAMBLE: &str = "\
# A new node joins with these settings and an empty data directory. It needs as well:
# - `listen.peer`, a name and zone of its own (`cluster.name`, `cluster.zone`), a certificate of the same authority (`cluster.tls`);
# - `storage`, `tenancy`, `access`, `limits` and `span_metrics` as the others have them.
";

impl Admin {
    /// The settings for a joining node, as YAML.
    ///
    /// Errors: no node can join; the message gives the remedy.
    pub(super) fn join_settings(&self) -> Result<String, &'static str> {
        if self.peers.is_none() {
            return Err("no other node can reach this one: give it `listen.peer` and start it again");
        }
        let quoted = |text: &str| serde_json::Value::from(text).to_string();
        let name = quoted(&self.context.settings.node.cluster);
        let mut text = format!("{PREAMBLE}node:\n  cluster: {name}\ncluster:\n  join:\n");
        let view = self.ring.ring_view();
        let nodes = view.state.nodes.values();
        for node in nodes.filter(|node| node.state == NodeState::Active) {
            // Writing into a String cannot fail.
            let _ = writeln!(text, "    - {}", quoted(&node.address));
        }
        Ok(text)
    }
}
