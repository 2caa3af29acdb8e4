//! Settings of the other clusters that a query may cover.
//!
//! Invariant: each list belongs to one tenant. No tenant inherits the list of another, because an entry has a token.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use crate::limits::is_tenant_id;
use crate::problem::Problems;
use crate::quantity::Period;
use crate::section::section;
use crate::span_metrics::remote_write::host_and_port;

/// In a request or a grant, this name stands for every cluster.
pub const ALL_CLUSTERS: &str = "all";
/// The most remote clusters of one tenant.
pub const CLUSTERS_MAX: usize = 16;
const NAME_BYTES_MAX: usize = 63;
const CALLED_SERVICES_MAX: usize = 1_000;
const SINGLE_TENANT: &str = "single-tenant";

section! {
    /// The other clusters that a query may cover. This section is reloaded while the node runs.
    pub struct RemoteClusterSettings {
        /// The name of this cluster in requests, and its value of `resource.vivace.source`.
        local_name: String = String::from("local"),
        /// The longest wait for a remote cluster. The answer then says that it lacks that cluster.
        timeout: Period = Period::secs(20),
        /// The remote clusters of `single-tenant`, which is the only tenant without multitenancy.
        #[serde(skip_serializing_if = "Vec::is_empty")]
        clusters: Vec<RemoteCluster> = Vec::new(),
        /// The services of `single-tenant` that are called from another cluster.
        #[serde(skip_serializing_if = "Vec::is_empty")]
        called_services: Vec<String> = Vec::new(),
        /// The lists `clusters` and `called_services` of other tenants, by tenant id.
        #[serde(skip_serializing_if = "BTreeMap::is_empty")]
        tenants: BTreeMap<String, TenantRemoteClusters> = BTreeMap::new(),
    }
}

section! {
    /// The remote clusters of one tenant.
    pub struct TenantRemoteClusters {
        /// The clusters.
        #[serde(skip_serializing_if = "Vec::is_empty")]
        clusters: Vec<RemoteCluster> = Vec::new(),
        /// The services that are called from another cluster. A query of several clusters does not count their requests
        /// without a parent as requests of users.
        #[serde(skip_serializing_if = "Vec::is_empty")]
        called_services: Vec<String> = Vec::new(),
    }
}

section! {
    /// One tenant of another cluster.
    pub struct RemoteCluster {
        /// The name in requests and grants, and the value of `resource.vivace.source`: lower-case letters, digits and `-`.
        name: String = String::new(),
        /// The address of its query API, such as `https://traces.us.example.com`.
        url: String = String::new(),
        /// A file with a token that has the role `read` there. It is read for every request. Absent: the cluster is open.
        #[serde(skip_serializing_if = "Option::is_none")]
        token_file: Option<PathBuf> = None,
        /// The certificate authorities of its certificate, in PEM. Absent: the system's CAs.
        #[serde(skip_serializing_if = "Option::is_none")]
        ca_file: Option<PathBuf> = None,
        /// The tenant to read there. Absent: the only tenant of the token.
        #[serde(skip_serializing_if = "Option::is_none")]
        tenant: Option<String> = None,
        /// Allows a `url` with `http://`, over which the token and the answers travel unencrypted.
        #[serde(skip_serializing_if = "std::ops::Not::not")]
        allow_plaintext: bool = false,
    }
}

impl RemoteClusterSettings {
    pub(crate) fn is_default(&self) -> bool {
        *self == Self::default()
    }

    pub fn clusters_of(&self, tenant: &str) -> &[RemoteCluster] {
        match tenant {
            SINGLE_TENANT => &self.clusters,
            _ => self.tenants.get(tenant).map_or(&[], |own| &own.clusters),
        }
    }

    pub fn called_services_of(&self, tenant: &str) -> &[String] {
        match tenant {
            SINGLE_TENANT => &self.called_services,
            _ => self.tenants.get(tenant).map_or(&[], |own| &own.called_services),
        }
    }

    /// Every remote cluster, with the local tenant whose list has it.
    pub fn all(&self) -> impl Iterator<Item = (&str, &RemoteCluster)> {
        let tenants = std::iter::once(SINGLE_TENANT).chain(self.tenants.keys().map(String::as_str));
        tenants.flat_map(|tenant| self.clusters_of(tenant).iter().map(move |cluster| (tenant, cluster)))
    }

    pub(crate) fn check(&self, problems: &mut Problems, is_multitenant: bool) {
        check_name("local_name", &self.local_name, problems);
        problems.between("timeout", self.timeout, Period::millis(100), Period::minutes(30));
        self.check_lists("remote_clusters", &self.clusters, &self.called_services, problems);
        for (tenant, own) in &self.tenants {
            let section = format!("remote_clusters.tenants.{tenant}");
            problems.at(&section, |problems| {
                if !is_multitenant || tenant == SINGLE_TENANT {
                    problems.add(
                        "",
                        "belongs in remote_clusters.clusters, which is the list of single-tenant",
                    );
                } else if !is_tenant_id(tenant) {
                    problems.add("", "is not a tenant id");
                }
                self.check_lists(&section, &own.clusters, &own.called_services, problems);
            });
        }
    }

    fn check_lists(
        &self,
        section: &str,
        clusters: &[RemoteCluster],
        called_services: &[String],
        problems: &mut Problems,
    ) {
        problems.names_at_most("clusters", clusters.len(), CLUSTERS_MAX, "clusters");
        problems.names_at_most(
            "called_services",
            called_services.len(),
            CALLED_SERVICES_MAX,
            "services",
        );
        let mut names = BTreeSet::from([&self.local_name]);
        for (index, cluster) in clusters.iter().enumerate() {
            problems.at(format!("{section}.clusters.{index}"), |problems| {
                cluster.check(problems);
                if !names.insert(&cluster.name) {
                    problems.add("name", "is already local_name, or the name of another cluster");
                }
            });
        }
    }
}

impl RemoteCluster {
    fn check(&self, problems: &mut Problems) {
        check_name("name", &self.name, problems);
        let is_plain = |byte: u8| byte.is_ascii_graphic() && !b"?#".contains(&byte);
        if host_and_port(&self.url).is_none() || !self.url.bytes().all(is_plain) {
            problems.add(
                "url",
                "must be a URL such as https://traces.example.com, without a user or parameters",
            );
        } else if self.url.starts_with("http://") && !self.allow_plaintext {
            problems.add("url", "must begin with https://, unless allow_plaintext is true");
        }
        if self.tenant.as_ref().is_some_and(|tenant| !is_tenant_id(tenant)) {
            problems.add("tenant", "must be one tenant id");
        }
    }
}

pub(crate) fn check_name(field: &str, name: &str, problems: &mut Problems) {
    let is_plain = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
    if name == ALL_CLUSTERS {
        problems.add(field, "must not be `all`, which stands for every cluster");
    } else if !(1..=NAME_BYTES_MAX).contains(&name.len()) || !name.bytes().all(is_plain) {
        problems.add(
            field,
            format!("must be 1 to {NAME_BYTES_MAX} lower-case letters, digits and hyphens"),
        );
    }
}

#[cfg(test)]
mod tests {
    use crate::parse;

    fn refused_fields(text: &str) -> Vec<String> {
        let error = parse(text).err();
        let problems = error.iter().flat_map(|error| error.problems());
        problems.map(|problem| problem.field.clone()).collect()
    }

    #[test]
    fn a_cluster_needs_a_name_of_its_own_and_tls() {
        for (entry, expected) in [
            ("name: us, url: 'https://us.example/traces/'", None),
            ("name: us, url: 'http://us:3200', allow_plaintext: true", None),
            ("name: us, url: 'http://127.0.0.1:3200'", Some("url")),
            ("name: us, url: 'https://user:secret@us.example'", Some("url")),
            ("name: us, url: 'https://us.example/?a='", Some("url")),
            ("name: us, url: 'file:///etc/passwd'", Some("url")),
            ("name: us, url: 'https://us.example', tenant: 'a|b'", Some("tenant")),
            ("name: all, url: 'https://us.example'", Some("name")),
            ("name: local, url: 'https://us.example'", Some("name")),
            ("name: 'a,b', url: 'https://us.example'", Some("name")),
        ] {
            let expected = Vec::from_iter(expected.map(|field| format!("remote_clusters.clusters.0.{field}")));
            assert_eq!(
                refused_fields(&format!("remote_clusters: {{clusters: [{{{entry}}}]}}")),
                expected,
                "{entry}"
            );
        }
    }

    #[test]
    fn a_tenant_does_not_inherit_the_list_of_another() {
        let list = "clusters: [{name: us, url: 'https://us.example'}]";
        let text = format!(
            "{{tenancy: {{multitenancy_enabled: true}}, remote_clusters: {{{list}, tenants: {{a: {{{list}}}}}}}}}"
        );
        let settings = parse(&text).unwrap().remote_clusters;
        let lengths = ["single-tenant", "a", "b"].map(|tenant| settings.clusters_of(tenant).len());
        assert_eq!(lengths, [1, 1, 0]);
    }

    #[test]
    fn only_a_grant_with_a_proof_and_the_role_read_names_remote_clusters() {
        for (grant, expected) in [
            ("roles: [read], remote_clusters: [us, all]", None),
            ("roles: [write], remote_clusters: [us]", Some("remote_clusters")),
            (
                "roles: [read], anonymous: true, remote_clusters: [us]",
                Some("remote_clusters"),
            ),
            ("roles: [read], remote_clusters: ['*']", Some("remote_clusters.0")),
        ] {
            let expected = Vec::from_iter(expected.map(|field| format!("access.grants.0.{field}")));
            assert_eq!(
                refused_fields(&format!("access: {{grants: [{{name: a, {grant}}}]}}")),
                expected,
                "{grant}"
            );
        }
    }
}
