//! Cluster settings: peer discovery, peer authentication and the replication factor.
//!
//! Owns [`ClusterSettings`] and [`PeerTlsSettings`]. A node without `listen.peer` is standalone and needs none of this.

use std::net::SocketAddr;
use std::path::PathBuf;

use crate::listen::is_loopback;
use crate::problem::Problems;
use crate::quantity::Period;
use crate::section::section;
use crate::storage::is_prefix;

/// Longest name, zone or address: a DNS name and a port.
pub(crate) const NAME_BYTES_MAX: usize = 253;
const JOIN_MAX: usize = 64;

section! {
    /// Clustering. The same file may serve all nodes: per-node values come by flag or environment.
    pub struct ClusterSettings {
        /// Peer addresses (`host:port`) of cluster members, which a node with an empty disk tries in turn. If the list
        /// is empty, a node with an empty disk bootstraps a new cluster. The node's own address may be among them.
        join: Vec<String> = Vec::new(),
        /// The name of the one node that bootstraps the cluster, among nodes that share the same `join` addresses. If the bucket
        /// already belongs to a cluster, that node joins like the others. Absent: a node with addresses only joins.
        #[serde(skip_serializing_if = "Option::is_none")]
        founder: Option<String> = None,
        /// Set this if all disks of the cluster are lost. A founder with an empty disk then rebuilds the cluster from
        /// the bucket, unless a member answers at a `join` address. Ignored unless the disk is empty.
        rebuild: bool = false,
        /// With `rebuild`: ignore the catalog checkpoint in the bucket, if it is damaged or gone. Spans of blocks that were
        /// merged shortly before the loss are counted twice.
        rebuild_without_root: bool = false,
        /// With `rebuild`: take the prefix even from a cluster that still runs. That cluster is fenced: it stores no more spans.
        #[serde(skip_serializing_if = "std::ops::Not::not")]
        rebuild_force: bool = false,
        /// With `rebuild`: nobody has checked that the former nodes are gone, so refuse a prefix whose owner is older than version 0.3.
        #[serde(skip_serializing_if = "std::ops::Not::not")]
        rebuild_unattended: bool = false,
        /// A prefix in the same bucket whose blocks a new cluster copies. The source cluster is not affected.
        /// Ignored unless the disk is empty.
        #[serde(skip_serializing_if = "Option::is_none")]
        restore_from: Option<String> = None,
        /// The node's display name, such as its pod's name. Absent: its id.
        #[serde(skip_serializing_if = "Option::is_none")]
        name: Option<String> = None,
        /// The node's failure domain. Copies of a shard and voters of the ring are spread over zones.
        zone: String = String::new(),
        /// Where peers reach it, `host:port`. Absent: `listen.peer`, which must then name one address.
        #[serde(skip_serializing_if = "Option::is_none")]
        advertise: Option<String> = None,
        /// Copies of every shard: 1, 3 or 5. A smaller cluster keeps fewer until more nodes join.
        replicas: u32 = 3,
        /// Voters of the ring: 1, 3, 5 or 7; fewer in a smaller cluster. The value of the ring's leader applies. Absent: 3,
        /// or 5 from 9 nodes on.
        #[serde(skip_serializing_if = "Option::is_none")]
        voters: Option<u32> = None,
        /// Timeout for a peer's connection and handshake.
        connect_timeout: Period = Period::secs(3),
        /// Certificates between nodes.
        #[serde(skip_serializing_if = "Option::is_none")]
        tls: Option<PeerTlsSettings> = None,
        /// Connect to peers without TLS, so that any client that reaches the port may claim to be one. Only on loopback
        /// addresses.
        plaintext: bool = false,
    }
}

section! {
    /// Mutual TLS 1.3 between nodes. The files are reloaded when they change.
    pub struct PeerTlsSettings {
        /// PEM: this node's certificate and any intermediate certificates.
        certificate_file: PathBuf = PathBuf::new(),
        /// PEM: its key.
        key_file: PathBuf = PathBuf::new(),
        /// PEM: the CAs of peers. Several during a rotation.
        ca_file: PathBuf = PathBuf::new(),
        /// The DNS name that every peer's certificate must cover.
        peer_name: String = String::from("peers.vivace.internal"),
    }
}

impl ClusterSettings {
    /// Where peers reach this node when it listens on `listen`.
    pub fn advertised(&self, listen: SocketAddr) -> String {
        self.advertise.clone().unwrap_or_else(|| listen.to_string())
    }

    pub(crate) fn secret_files(&self) -> impl Iterator<Item = (&'static str, &PathBuf)> {
        self.tls.iter().map(|tls| ("cluster.tls.key_file", &tls.key_file))
    }

    pub(crate) fn check(&self, problems: &mut Problems, peer: Option<SocketAddr>) {
        if !matches!(self.replicas, 1 | 3 | 5) {
            problems.add("replicas", "must be 1, 3 or 5");
        }
        if self.voters.is_some_and(|voters| !matches!(voters, 1 | 3 | 5 | 7)) {
            problems.add("voters", "must be 1, 3, 5 or 7");
        }
        self.check_dialing(problems);
        if let Some(address) = self.advertise.as_ref().filter(|address| !is_host_and_port(address)) {
            problems.add("advertise", format!("{address:?} is not host:port"));
        }
        if self.zone.len() > NAME_BYTES_MAX {
            problems.add("zone", format!("must have at most {NAME_BYTES_MAX} bytes"));
        }
        if let Some(name) = &self.name
            && (name.is_empty() || name.len() > NAME_BYTES_MAX)
        {
            problems.add("name", format!("must have 1 to {NAME_BYTES_MAX} bytes"));
        }
        if self.founder.is_some() && self.join.is_empty() {
            problems.add(
                "founder",
                "chooses among nodes that join: name their addresses in cluster.join, or leave it out and a node founds a cluster of its own",
            );
        }
        if let Some(source) = self.restore_from.as_ref().filter(|source| !is_prefix(source)) {
            problems.add(
                "restore_from",
                format!("{source:?} is not a valid prefix: use the same form as in storage.prefix"),
            );
        }
        match peer {
            None if !self.join.is_empty() => {
                problems.add("join", "needs listen.peer, where the others reach this node")
            }
            None => {}
            Some(_) if self.tls.is_some() == self.plaintext => self.refuse_security(problems),
            Some(peer) if self.plaintext && !peer.ip().is_loopback() => {
                problems.add(
                    "plaintext",
                    format!("is only for loopback addresses, and {peer} is not one"),
                );
            }
            Some(peer) if self.advertise.is_none() && peer.ip().is_unspecified() => {
                problems.add("advertise", format!("is missing: peers cannot connect to {peer}"));
            }
            Some(_) => {}
        }
    }

    pub(crate) fn check_for_scanner(&self, problems: &mut Problems) {
        self.check_dialing(problems);
        if self.join.is_empty() {
            problems.add("join", "is missing: name the peer address of one node or more");
        }
        let is_local = |address: &&String| address.starts_with("localhost:") || address.parse().is_ok_and(is_loopback);
        if self.tls.is_some() == self.plaintext {
            self.refuse_security(problems);
        } else if let Some(remote) = self.join.iter().find(|address| self.plaintext && !is_local(address)) {
            problems.add(
                "plaintext",
                format!("is only for loopback addresses, and {remote} is not one"),
            );
        }
    }

    /// The rules for connections to nodes.
    fn check_dialing(&self, problems: &mut Problems) {
        problems.names_at_most("join", self.join.len(), JOIN_MAX, "nodes");
        for (index, address) in self.join.iter().enumerate() {
            if !is_host_and_port(address) {
                problems.add(&format!("join.{index}"), format!("{address:?} is not host:port"));
            }
        }
        problems.between(
            "connect_timeout",
            self.connect_timeout,
            Period::millis(100),
            Period::secs(30),
        );
        if let Some(tls) = &self.tls {
            problems.at("cluster.tls", |problems| tls.check(problems));
        }
    }

    /// Reports that both of `tls` and `plaintext` are set, or neither.
    fn refuse_security(&self, problems: &mut Problems) {
        match self.plaintext {
            true => problems.add("plaintext", "contradicts cluster.tls: choose one"),
            false => problems.add(
                "tls",
                "is missing: peers speak TLS; on one machine cluster.plaintext may be set instead",
            ),
        }
    }
}

impl PeerTlsSettings {
    fn check(&self, problems: &mut Problems) {
        problems.required("certificate_file", &self.certificate_file);
        problems.required("key_file", &self.key_file);
        problems.required("ca_file", &self.ca_file);
        if self.peer_name.is_empty() || self.peer_name.len() > NAME_BYTES_MAX {
            problems.add("peer_name", "must be a DNS name");
        }
    }
}

fn is_host_and_port(address: &str) -> bool {
    let Some((host, port)) = address.rsplit_once(':') else {
        return false;
    };
    let is_host = !host.is_empty() && host.len() <= NAME_BYTES_MAX && !host.contains(['/', ' ', '@']);
    is_host && port.parse::<u16>().is_ok_and(|port| port != 0)
}

#[cfg(test)]
mod tests {
    use crate::parse;

    fn problems_of(text: &str) -> Vec<String> {
        match parse(text) {
            Ok(_) => Vec::new(),
            Err(error) => error.problems().iter().map(|problem| problem.field.clone()).collect(),
        }
    }

    #[test]
    fn a_standalone_node_needs_no_cluster_settings() {
        assert!(problems_of("").is_empty());
    }

    #[test]
    fn peers_need_tls_except_on_loopback() {
        let tls = "tls: {certificate_file: c, key_file: k, ca_file: a}";
        assert_eq!(problems_of("listen: {peer: 127.0.0.1:7946}"), ["cluster.tls"]);
        assert!(problems_of("{listen: {peer: 127.0.0.1:7946}, cluster: {plaintext: true}}").is_empty());
        assert_eq!(
            problems_of("{listen: {peer: 10.0.0.1:7946}, cluster: {plaintext: true}}"),
            ["cluster.plaintext"]
        );
        assert!(problems_of(&format!("{{listen: {{peer: 10.0.0.1:7946}}, cluster: {{{tls}}}}}")).is_empty());
        assert_eq!(
            problems_of(&format!(
                "{{listen: {{peer: 127.0.0.1:7946}}, cluster: {{plaintext: true, {tls}}}}}"
            )),
            ["cluster.plaintext"]
        );
        assert_eq!(
            problems_of("{listen: {peer: 127.0.0.1:7946}, cluster: {tls: {ca_file: a, key_file: k}}}"),
            ["cluster.tls.certificate_file"]
        );
    }

    #[test]
    fn an_unspecified_address_is_not_advertised() {
        let tls = "tls: {certificate_file: c, key_file: k, ca_file: a}";
        let with = |more: &str| format!("{{listen: {{peer: \"0.0.0.0:7946\"}}, cluster: {{{tls}{more}}}}}");
        assert_eq!(problems_of(&with("")), ["cluster.advertise"]);
        assert!(problems_of(&with(", advertise: \"node-0.peers:7946\"")).is_empty());
        assert_eq!(
            problems_of(&with(", advertise: \"node-0.peers\"")),
            ["cluster.advertise"]
        );
        assert_eq!(
            problems_of(&with(", advertise: \"node-0.peers:0\"")),
            ["cluster.advertise"]
        );
    }

    #[test]
    fn joining_needs_a_peer_port_and_addresses() {
        assert_eq!(problems_of("cluster: {join: [\"a:1\"]}"), ["cluster.join"]);
        let text = "{listen: {peer: 127.0.0.1:1}, cluster: {plaintext: true, join: [\"a:1\", \"a/b\"]}}";
        assert_eq!(problems_of(text), ["cluster.join.1"]);
        assert_eq!(problems_of("cluster: {replicas: 2}"), ["cluster.replicas"]);
        assert_eq!(problems_of("cluster: {founder: a}"), ["cluster.founder"]);
        assert_eq!(problems_of("cluster: {voters: 4}"), ["cluster.voters"]);
        assert_eq!(problems_of("cluster: {restore_from: /a}"), ["cluster.restore_from"]);
        assert!(problems_of("cluster: {restore_from: shop/main}").is_empty());
        assert!(problems_of("cluster: {voters: 5}").is_empty());
    }
}
