//! The status of a standalone node of version 0.1, read from its status pages: it has no admin API on its query port.

use std::collections::BTreeMap;

use reqwest::StatusCode;
use settings::{LimitSettings, Limits};

use super::standalone::StandaloneAdmin;
use super::{
    AccessView, AdminError, NodeAddress, NodeStatus, ReceiverView, SpanMetricsView, StorageProblem, StorageView,
    TenantUse, limits_hash, storage_problem_in,
};

/// Number of tenants sampled to check whether new limits are loaded.
const SAMPLED_TENANTS_MAX: usize = 16;

impl StandaloneAdmin {
    /// The node's status without its limits and its erasure report, which `add_limits` adds.
    pub(super) async fn status_from_pages(&self, node: &NodeAddress) -> Result<NodeStatus, AdminError> {
        let (_, version) = self.get(node, "/status/version").await?;
        let (ready, _) = self.get(node, "/ready").await?;
        let (_, overview) = self.get(node, "/status").await?;
        let (access, page) = self.fetch(node, "/status/access").await?;
        Ok(NodeStatus {
            version: version_in(&version).unwrap_or_default(),
            ready,
            storage: storage_in(&overview, ready),
            span_metrics: Some(span_metrics_in(&overview)),
            access: access_in(access, &page),
            tenants: self.tenants(node).await?,
            ..NodeStatus::default()
        })
    }

    async fn get(&self, node: &NodeAddress, path: &str) -> Result<(bool, String), AdminError> {
        let (status, body) = self.fetch(node, path).await?;
        Ok((status.is_success(), body))
    }

    /// Completes a status with the hash of `limits`, if the node has loaded them, and with its erasure report.
    pub(crate) async fn add_limits(
        &self,
        node: &NodeAddress,
        limits: &LimitSettings,
        status: &mut NodeStatus,
    ) -> Result<(), AdminError> {
        let has_limits = status.ready && self.has_limits(node, limits).await?;
        status.limits = has_limits.then(|| limits_hash(limits));
        // Read after the limits: an earlier report may be about the previous `erase` queries.
        status.erasure = serde_json::from_str(&self.get(node, "/status/erasure").await?.1).ok();
        Ok(())
    }

    /// Whether the node has loaded `limits`. They load atomically, so it suffices to compare the first tenants and the
    /// default.
    async fn has_limits(&self, node: &NodeAddress, limits: &LimitSettings) -> Result<bool, AdminError> {
        let tenants = limits.tenants.keys().take(SAMPLED_TENANTS_MAX).map(String::as_str);
        // Tenants with `erase` queries are always compared: a node that has not loaded a new query must not report it
        // as done.
        let erasing = limits.tenants.iter().skip(SAMPLED_TENANTS_MAX);
        let erasing = erasing.filter_map(|(tenant, patch)| patch.erase.as_ref().map(|_| tenant.as_str()));
        let tenants: Vec<&str> = tenants.chain(erasing).chain(["any-other-tenant"]).collect();
        for tenant in tenants {
            let (_, overrides) = self.get(node, &format!("/status/overrides/{tenant}")).await?;
            if !shows(&overrides, limits, tenant) {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Lists the tenants that have spans; `None` if the node is too old or does not accept the operator's token.
    async fn tenants(&self, node: &NodeAddress) -> Result<Option<BTreeMap<String, TenantUse>>, AdminError> {
        let mut tenants: BTreeMap<String, TenantUse> = BTreeMap::new();
        loop {
            let last = tenants.last_key_value().map_or("", |(last, _)| last);
            let (is_served, page) = self.get(node, &format!("/status/tenants?after={last}")).await?;
            if !is_served {
                return Ok(None);
            }
            let known = tenants.len();
            tenants.extend(page.lines().map(|tenant| (tenant.to_owned(), TenantUse::default())));
            if tenants.len() == known {
                return Ok(Some(tenants));
            }
        }
    }
}

/// Whether a page of `/status/overrides` has the tenant's limits.
fn shows(page: &str, limits: &LimitSettings, tenant: &str) -> bool {
    let wanted = Limits {
        erase: limits.erase_rules(tenant),
        ..limits.of(tenant)
    };
    let is_wanted = |shown: Limits| shown.with_former_defaults() == wanted.with_former_defaults();
    // A refusal of the operator's token is prose, which is no map of limits.
    page.contains("retention: ") && serde_saphyr::from_str(page).is_ok_and(is_wanted)
}

/// Parses a node's access policy from its page `/status/access`, which older versions do not have.
fn access_in(status: StatusCode, page: &str) -> AccessView {
    let hash = page.lines().find_map(|line| line.strip_prefix("policy: "));
    match status {
        StatusCode::OK => hash.map(|hash| hash.trim_matches('"').to_owned()).into(),
        // The node does not know our token yet, so its access policy is outdated.
        StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN => AccessView::Policy(String::new()),
        _ => AccessView::Unknown,
    }
}

/// Extracts the version from "vivace 0.1.0 (abc)" or "vivace, version 0.1.0 ...": the first dotted word that begins
/// with a digit.
fn version_in(text: &str) -> Option<String> {
    let mut words = text.split(|character: char| !(character.is_ascii_alphanumeric() || ".-+".contains(character)));
    words
        .find(|word| word.contains('.') && word.starts_with(|first: char| first.is_ascii_digit()))
        .map(str::to_owned)
}

/// Reads the store's health from the node's overview, which has one line per problem.
fn storage_in(overview: &str, is_ready: bool) -> StorageView {
    let problem = overview.lines().find_map(|line| line.strip_prefix("storage: "));
    match problem {
        Some(message) => StorageView::Unusable {
            problem: storage_problem_in(message).unwrap_or(StorageProblem::Unreachable),
            message: message.to_owned(),
        },
        // A node checks its store before it becomes ready.
        None if is_ready => StorageView::Usable { used_bytes: None },
        None => StorageView::Unknown,
    }
}

/// The failing remote-write receivers, from the node's `/status` page.
fn span_metrics_in(overview: &str) -> SpanMetricsView {
    let lines = overview.lines().filter_map(|line| line.strip_prefix("remote write: "));
    let receivers = lines.filter_map(|line| {
        let (name, problem) = line.split_once(": ")?;
        let (name, tenant) = match name.split_once(" of tenant ") {
            Some((name, tenant)) => (name, Some(tenant.to_owned())),
            None => (name, None),
        };
        Some(ReceiverView {
            name: name.to_owned(),
            tenant,
            last_written_ms: None,
            problem: Some(problem.to_owned()),
        })
    });
    SpanMetricsView {
        receivers: receivers.collect(),
        ..SpanMetricsView::default()
    }
}

#[cfg(test)]
mod tests {
    //! Tests of the parsing of a standalone node's status pages.

    use axum::Router;
    use axum::extract::Query;
    use axum::routing::get;
    use tokio::net::TcpListener;

    use super::*;
    use crate::admin::TIMEOUT;
    use crate::admin::standalone::client;
    use crate::objects::client_tls::ClientCa;

    #[tokio::test]
    async fn the_tenant_list_is_paginated_and_optional() {
        let page = async |Query(query): Query<BTreeMap<String, String>>| {
            let names = ["a", "b", "c"].into_iter();
            let rest = names.filter(|name| **name > *query["after"]).take(2);
            rest.map(|name| format!("{name}\n")).collect::<String>()
        };
        let named = ["a", "b", "c"].map(|name| (name.to_owned(), TenantUse::default()));
        for (pages, wanted) in [
            (
                Router::new().route("/status/tenants", get(page)),
                Some(BTreeMap::from(named)),
            ),
            (Router::new(), None),
        ] {
            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            let port = listener.local_addr().unwrap().port();
            tokio::spawn(axum::serve(listener, pages).into_future());
            let http = client(TIMEOUT).unwrap();
            let mut admin = StandaloneAdmin::new(http, None, ClientCa(None));
            admin.port = port.into();
            let node = NodeAddress {
                pod: "main-node-0".to_owned(),
                host: String::new(),
                ip: "127.0.0.1".to_owned(),
                client_host: None,
            };
            assert_eq!(admin.tenants(&node).await.unwrap(), wanted);
        }
    }

    #[test]
    fn a_storage_error_is_parsed_even_from_a_ready_node() {
        let overview = "vivace 0.1.0 (abc)\ncluster a\nready\nstorage: object store: cannot read a/owner.json: the credentials are \
                        missing, wrong or expired (403)\n\n/status/config";
        let StorageView::Unusable { problem, message } = storage_in(overview, true) else {
            panic!("the storage must be reported as unusable")
        };
        assert_eq!(problem, StorageProblem::AccessDenied);
        assert!(message.starts_with("object store: cannot read"), "{message}");
        assert_eq!(
            storage_in("vivace\nready\n", true),
            StorageView::Usable { used_bytes: None }
        );
        assert_eq!(storage_in("vivace\nnot ready\n", false), StorageView::Unknown);
    }

    #[test]
    fn the_access_policy_is_parsed_from_the_access_page() {
        let policy = |hash: &str| AccessView::Policy(hash.to_owned());
        for (status, page, wanted) in [
            (200, "mode: open\n", AccessView::Absent),
            (200, "mode: required\npolicy: \"00ff\"\ngrants:\n", policy("00ff")),
            (401, "credential is not valid here", policy("")),
            (404, "404 page not found", AccessView::Unknown),
        ] {
            assert_eq!(access_in(StatusCode::from_u16(status).unwrap(), page), wanted, "{page}");
        }
    }

    #[test]
    fn failing_receivers_are_parsed_from_the_overview() {
        let overview = "ready\nremote write: main of tenant acme: nothing is taken: 401 Unauthorized: no\nremote write: a:1: x: y\n";
        let receivers = span_metrics_in(overview).receivers;
        let parsed: Vec<_> = receivers
            .iter()
            .map(|one| {
                (
                    one.name.as_str(),
                    one.tenant.as_deref(),
                    one.problem.as_deref().unwrap_or_default(),
                )
            })
            .collect();
        assert_eq!(
            parsed,
            [
                ("main", Some("acme"), "nothing is taken: 401 Unauthorized: no"),
                ("a:1", None, "x: y")
            ]
        );
    }

    #[test]
    fn every_limit_is_compared() {
        let limits = settings::parse("limits: {defaults: {retention: 3d, attributes_max: 7}}")
            .unwrap()
            .limits;
        assert!(shows("retention: 3d\nattributes_max: 7\n", &limits, "a"));
        assert!(!shows("retention: 3d\nattributes_max: 8\n", &limits, "a"));
    }

    #[test]
    fn the_version_is_parsed_from_the_version_page() {
        assert_eq!(version_in("vivace 0.1.0 (abc1234)\n").as_deref(), Some("0.1.0"));
        assert_eq!(
            version_in("tempo, version 1.2.3-rc.1 (branch: x)").as_deref(),
            Some("1.2.3-rc.1")
        );
        assert_eq!(version_in("nothing"), None);
    }
}
