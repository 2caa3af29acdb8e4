//! The [`Querier`] of one request that covers several clusters. Each submodule merges one kind of answer.
//!
//! This querier shows no previews, because a later cluster could displace what an earlier one has found.

mod counts;
mod incidents;
mod metrics;
mod search;
mod tags;
mod trace;

use std::time::Duration;

use futures::future::BoxFuture;
use model::TenantId;
use settings::query::QuerySettings;

use crate::sources::Sources;
use crate::{LocalCluster, Source};
use backend::api_error::{ApiError, Kind};
use backend::progress::OnProgress;
use backend::querier::{
    ChangesAnswer, ChangesQuery, CompareAnswer, CompareQuery, CountsAnswer, CountsQuery, IncidentsQuery, MetricsAnswer,
    MetricsQuery, Querier, SearchAnswer, SearchQuery, SurveyAnswer, SurveyQuery, TagsAnswer, TagsQuery, TraceAnswer,
    TraceQuery, ValuesAnswer, ValuesQuery,
};

/// Takes the tenant, view and consistency from its [`LocalCluster`], and not from each query. No value of a query may be hashed yet.
#[derive(Debug)]
pub struct SeveralClusters {
    sources: Sources,
    called_services: Vec<String>,
    trace_timeout: Duration,
    search_timeout: Duration,
    metrics_timeout: Duration,
}

impl SeveralClusters {
    /// `local` also serves if it is none of the `sources`, because its tenant pays for the memory.
    pub fn new(
        local: LocalCluster,
        sources: Vec<Source>,
        remote_clusters: &settings::RemoteClusterSettings,
        timeouts: &QuerySettings,
    ) -> Self {
        Self {
            called_services: remote_clusters.called_services_of(local.tenant.as_str()).to_vec(),
            sources: Sources::new(local, sources, remote_clusters.timeout.duration()),
            trace_timeout: timeouts.trace_timeout.duration(),
            search_timeout: timeouts.search_timeout.duration(),
            metrics_timeout: timeouts.metrics_timeout.duration(),
        }
    }

    /// The refusal of a request that only one cluster can answer.
    pub fn refusal() -> ApiError {
        let message =
            "this request covers only the cluster that receives it: send it to that cluster, without X-Vivace-Clusters";
        ApiError::new(Kind::Rejected, message)
    }
}

impl Querier for SeveralClusters {
    fn compare(&self, _: CompareQuery) -> BoxFuture<'_, Result<CompareAnswer, ApiError>> {
        Box::pin(async { Err(Self::refusal()) })
    }

    fn changes(&self, _: ChangesQuery) -> BoxFuture<'_, Result<ChangesAnswer, ApiError>> {
        Box::pin(async { Err(Self::refusal()) })
    }

    fn survey(&self, _: SurveyQuery) -> BoxFuture<'_, Result<SurveyAnswer, ApiError>> {
        Box::pin(async { Err(Self::refusal()) })
    }

    fn trace_by_id(&self, query: TraceQuery) -> BoxFuture<'_, Result<TraceAnswer, ApiError>> {
        Box::pin(self.joined_trace(query))
    }

    fn search(&self, query: SearchQuery, _: OnProgress<SearchAnswer>) -> BoxFuture<'_, Result<SearchAnswer, ApiError>> {
        Box::pin(self.merged_search(query))
    }

    fn metrics(
        &self,
        query: MetricsQuery,
        _: OnProgress<MetricsAnswer>,
    ) -> BoxFuture<'_, Result<MetricsAnswer, ApiError>> {
        Box::pin(self.merged_metrics(query))
    }

    fn counts(&self, query: CountsQuery) -> BoxFuture<'_, Result<CountsAnswer, ApiError>> {
        Box::pin(self.merged_counts(query))
    }

    fn tags(&self, query: TagsQuery, _: OnProgress<TagsAnswer>) -> BoxFuture<'_, Result<TagsAnswer, ApiError>> {
        Box::pin(self.merged_names(query))
    }

    fn tag_values(
        &self,
        query: ValuesQuery,
        _: OnProgress<ValuesAnswer>,
    ) -> BoxFuture<'_, Result<ValuesAnswer, ApiError>> {
        Box::pin(self.merged_values(query))
    }

    fn incident_records(&self, query: IncidentsQuery) -> BoxFuture<'_, Result<::incidents::Listing, ApiError>> {
        Box::pin(self.merged_incidents(query))
    }

    fn stored_tenants(&self, _: &str, _: usize) -> Vec<TenantId> {
        vec![self.sources.local.tenant.clone()]
    }
}
