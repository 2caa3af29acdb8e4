//! The clusters that a request covers: the header `X-Vivace-Clusters`, or metadata of that name over gRPC.
//!
//! Its value is `all`, or names with commas between them. Without it, a request covers only this cluster.

use std::sync::Arc;

use http::{HeaderMap, HeaderName, HeaderValue};
use model::TenantId;
use query::ast::Expr;
use redaction::Redactor;
use remote_clusters::{LocalCluster, RemoteSource, SeveralClusters, Source, Translator, probes};
use serde_json::{Value, json};
use settings::NodeSettings;
use settings::remote_clusters::ALL_CLUSTERS;

use super::Api;
use super::caller::Caller;
use crate::api::params::{self, excerpt, refuse};
use access::remote_clusters::RemoteGrants;
use backend::api_error::{ApiError, Kind};
use backend::querier::Querier;

pub(crate) const CLUSTERS_HEADER: HeaderName = HeaderName::from_static("x-vivace-clusters");

/// Adapts a query to the spans of one caller in this cluster.
struct StoredSpans {
    settings: Arc<NodeSettings>,
    redactors: Vec<Arc<Redactor>>,
    lacks_spans: bool,
}

impl Translator for StoredSpans {
    fn query(&self, text: &str) -> Result<String, ApiError> {
        params::check_cost(text, &self.settings.query)?;
        params::for_stored_spans(text, &self.redactors, self.lacks_spans)
    }

    fn filter(&self, text: &str) -> Result<Option<Expr>, ApiError> {
        params::check_cost(text, &self.settings.query)?;
        Ok(params::suggestion_filter(text, &self.redactors))
    }
}

/// The names in the header; `None` if there is none.
fn named_in(headers: &HeaderMap) -> Result<Option<Vec<&str>>, ApiError> {
    let texts: Result<Vec<_>, _> = headers
        .get_all(CLUSTERS_HEADER)
        .iter()
        .map(HeaderValue::to_str)
        .collect();
    let texts = texts.map_err(|_| refuse("X-Vivace-Clusters: `all` or names of clusters are expected"))?;
    let names = texts.into_iter().flat_map(|text| text.split(',')).map(str::trim);
    let names = Vec::from_iter(names.filter(|name| !name.is_empty()));
    Ok((!names.is_empty()).then_some(names))
}

impl Api {
    /// Whether a request asks for more than this cluster.
    pub(super) fn names_other_clusters(&self, headers: &HeaderMap) -> Result<bool, ApiError> {
        let is_other = |name: &&str| *name != self.context.remote_clusters.load().local_name;
        Ok(named_in(headers)?.is_some_and(|names| names.iter().any(is_other)))
    }

    /// [`Api::caller`] for a handler that can answer from several clusters, through [`Api::querier_of`].
    pub(crate) fn caller_of_clusters(&self, headers: &HeaderMap) -> Result<Caller, ApiError> {
        let mut caller = self.local_caller(headers)?;
        if !self.names_other_clusters(headers)? {
            return Ok(caller);
        }
        let names = named_in(headers)?.unwrap_or_default();
        let local = self.local_cluster(&caller)?;
        let mut sources = self.readable_clusters(&caller, headers)?;
        let is_known = |name: &str| name == ALL_CLUSTERS || sources.iter().any(|source| source.name == name);
        if let Some(name) = names.iter().find(|name| !is_known(name)) {
            let message = format!(
                "X-Vivace-Clusters: there is no cluster {:?} that this credential may read; its grant must name it in remote_clusters",
                excerpt(name)
            );
            return Err(ApiError::new(Kind::Forbidden, message));
        }
        sources.retain(|source| names.iter().any(|name| *name == ALL_CLUSTERS || *name == source.name));
        let remote_clusters = self.context.remote_clusters.load();
        caller.clusters = Some(Arc::new(SeveralClusters::new(
            local,
            sources,
            &remote_clusters,
            &self.settings.query,
        )));
        Ok(caller)
    }

    pub(crate) fn querier_of<'a>(&'a self, caller: &'a Caller) -> &'a dyn Querier {
        match &caller.clusters {
            Some(clusters) => &**clusters,
            None => &*self.querier,
        }
    }

    /// Errors: the caller reads several tenants, whose lists of remote clusters differ.
    pub(crate) fn local_cluster(&self, caller: &Caller) -> Result<LocalCluster, ApiError> {
        let [tenant] = &*caller.tenants else {
            return Err(refuse("a query of several clusters covers one tenant"));
        };
        Ok(LocalCluster {
            querier: Arc::clone(&self.querier),
            translator: Box::new(StoredSpans {
                settings: Arc::clone(&self.settings),
                redactors: caller.redactors.clone(),
                lacks_spans: caller.lacks_spans(),
            }),
            tenant: tenant.clone(),
            view: caller.view.clone(),
            consistency: caller.consistency,
            limits: caller.limits.clone(),
            tag_timeout: self.settings.query.tag_timeout.duration(),
        })
    }

    /// This cluster, and then the remote ones that the caller may read.
    pub(crate) fn readable_clusters(&self, caller: &Caller, headers: &HeaderMap) -> Result<Vec<Source>, ApiError> {
        let settings = self.context.remote_clusters.load();
        let mut sources = vec![Source {
            name: settings.local_name.clone(),
            remote: None,
        }];
        let [tenant] = &*caller.tenants else {
            return Ok(sources);
        };
        let grants = RemoteGrants::of(headers)?;
        let protects_reads = self.access.protects_reads();
        for cluster in settings.clusters_of(tenant.as_str()) {
            // Anyone may read an open cluster, so it asks others without its token.
            let view = match protects_reads {
                true => grants.view_in(&cluster.name),
                false => Some(caller.view_grants.clone()),
            };
            let remote = view.map(|view| RemoteSource {
                clients: Arc::clone(&self.remote_clients),
                cluster: cluster.clone(),
                sends_token: protects_reads,
                view: view.into_iter().map(|grant| (grant.spans, grant.hide)).collect(),
                was_unreachable: self
                    .last_probe(tenant, &cluster.name)
                    .is_some_and(|view| probes::is_unreachable(&view)),
            });
            sources.extend(remote.is_some().then(|| Source {
                name: cluster.name.clone(),
                remote,
            }));
        }
        Ok(sources)
    }

    fn last_probe(&self, tenant: &TenantId, name: &str) -> Option<admin_protocol::RemoteClusterView> {
        let views = self.context.remote_cluster_views.load();
        let found = views
            .iter()
            .find(|view| view.tenant == tenant.as_str() && view.name == name);
        found.cloned()
    }

    /// The body of `/api/clusters`: those that the caller may name, and the problems that this node's probes have found.
    pub(crate) fn cluster_list(&self, headers: &HeaderMap) -> Result<Value, ApiError> {
        let caller = self.local_caller(headers)?;
        let describe = |source: Source| {
            let probe = caller
                .tenants
                .first()
                .and_then(|tenant| self.last_probe(tenant, &source.name));
            json!({
                "name": source.name,
                "isLocal": source.remote.is_none(),
                "problem": probe.and_then(|probe| probe.problem),
            })
        };
        let clusters = self.readable_clusters(&caller, headers)?.into_iter().map(describe);
        Ok(json!({"clusters": Vec::from_iter(clusters)}))
    }
}
