//! Settings of the query pool: which scanners a node accepts, and how many cores they may bring.
//!
//! Owns [`ScannerSettings`], which nodes read, and the rules for the settings of a scanner itself. Those have the format of a
//! node's, so that one file may serve both.

use std::path::Path;

use crate::cluster::NAME_BYTES_MAX;
use crate::problem::{Problems, SettingsError};
use crate::section::section;
use crate::storage::StorageType;
use crate::{NodeSettings, file, shape};

const CORES_MAX: u32 = 100_000;

section! {
    /// The scanners that may connect to this node. This section is reloaded while the node runs.
    pub struct ScannerSettings {
        /// The DNS name that every scanner's certificate must cover. Clusters that share a CA need different names.
        certificate_name: String = String::from("scanners.vivace.internal"),
        /// Cores of all scanners together when an autoscaler has started as many as it may. The default budget of a query
        /// counts them, and a query that needs them waits until they connect. 0: only connected scanners count.
        cores_max: u32 = 0,
        /// A scan goes to the scanners if it has this many stored spans left after `query.share_after`.
        spans_min: u64 = 2_000_000,
    }
}

impl ScannerSettings {
    pub(crate) fn is_default(&self) -> bool {
        *self == Self::default()
    }

    pub(crate) fn check(&self, problems: &mut Problems, node: &NodeSettings) {
        let peer_name = node.cluster.tls.as_ref().map(|tls| &tls.peer_name);
        if self.certificate_name.is_empty() || self.certificate_name.len() > NAME_BYTES_MAX {
            problems.add("certificate_name", "must be a DNS name");
        } else if peer_name.is_some_and(|peer_name| peer_name.eq_ignore_ascii_case(&self.certificate_name)) {
            problems.add(
                "certificate_name",
                "must differ from cluster.tls.peer_name, or scanners would have the rights of nodes",
            );
        }
        problems.at_most("cores_max", self.cores_max, CORES_MAX);
        if self.cores_max > 0 && node.listen.peer.is_none() {
            problems.add("cores_max", "needs listen.peer, where scanners reach this node");
        }
    }
}

impl NodeSettings {
    /// Reads the settings of a scanner. The caller applies its flags, and then calls [`Self::validate_for_scanner`].
    pub fn read_for_scanner(path: &Path) -> Result<Self, SettingsError> {
        shape::read(&file::read_text(path)?).map_err(SettingsError::Invalid)
    }

    /// [`Self::validate`] for the sections that a scanner reads. It needs neither a peer port nor an address of its own.
    pub fn validate_for_scanner(&self) -> Result<(), SettingsError> {
        let mut problems = Problems::default();
        problems.at("node", |problems| self.node.check(problems));
        problems.at("cluster", |problems| self.cluster.check_for_scanner(problems));
        problems.at("storage", |problems| {
            self.storage.check(problems);
            let folder = self.storage.filesystem.as_ref().and_then(|folder| folder.path.as_ref());
            if self.storage.r#type == StorageType::Filesystem && folder.is_none() {
                problems.add(
                    "type",
                    "a scanner reads the nodes' object store: copy their section storage, with a bucket or filesystem.path",
                );
            }
        });
        problems.at("query", |problems| self.query.check(problems));
        problems.at("memory", |problems| self.memory.check(problems));
        problems.at("log", |problems| self.log.check(problems));
        problems.into_result()
    }
}

#[cfg(test)]
mod tests {
    use crate::{SettingsError, parse, shape};

    const TLS: &str = "tls: {certificate_file: c, key_file: k, ca_file: a}";
    const BUCKET: &str = "storage: {type: S3, s3: {bucket: traces}}";

    fn fields<T>(outcome: Result<T, SettingsError>) -> Vec<String> {
        let error = outcome.err();
        let problems = error.iter().flat_map(|error| error.problems());
        problems.map(|problem| problem.field.clone()).collect()
    }

    #[test]
    fn a_scanner_needs_nodes_a_store_and_tls_beyond_loopback() {
        for (cluster, storage, expected) in [
            (format!("join: ['node:7946'], {TLS}"), BUCKET, &[][..]),
            ("join: ['127.0.0.1:7946'], plaintext: true".to_owned(), BUCKET, &[]),
            ("join: ['localhost:7946'], plaintext: true".to_owned(), BUCKET, &[]),
            (TLS.to_owned(), BUCKET, &["cluster.join"]),
            (format!("join: [node], {TLS}"), BUCKET, &["cluster.join.0"]),
            ("join: ['node:7946']".to_owned(), BUCKET, &["cluster.tls"]),
            (
                "join: ['node:7946'], plaintext: true".to_owned(),
                BUCKET,
                &["cluster.plaintext"],
            ),
            (format!("join: ['node:7946'], {TLS}"), "", &["storage.type"]),
        ] {
            let settings = shape::read(&format!("cluster: {{{cluster}}}\n{storage}")).unwrap();
            assert_eq!(fields(settings.validate_for_scanner()), expected, "{cluster}");
        }
    }

    #[test]
    fn scanners_do_not_share_the_name_of_the_nodes() {
        let node = |scanners: &str| {
            fields(parse(&format!(
                "{{listen: {{peer: 10.0.0.1:7946}}, cluster: {{{TLS}}}, scanners: {{{scanners}}}}}"
            )))
        };
        assert!(node("cores_max: 8").is_empty());
        assert_eq!(
            node("certificate_name: Peers.vivace.internal"),
            ["scanners.certificate_name"]
        );
        assert_eq!(fields(parse("scanners: {cores_max: 8}")), ["scanners.cores_max"]);
    }
}
