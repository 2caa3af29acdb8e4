//! The reader's interface for thinning and erasure: snapshots with hidden traces, budgets without limits, dry runs.

use std::sync::Arc;

use futures::future::BoxFuture;
use lifecycle::trial::Trial;
use lifecycle::{ArchiveMatches, HiddenTraces, Host, List};
use model::{Clock, TenantId, TraceId};
use query::budget::{Budget, Limits};
use search::context::QueryContext;
use search::queries::select::{Rules, Target};
use search::snapshot::Snapshot;
use settings::retention_rules::RetentionRules;
use settings::{LimitSettings, RetentionSettings};
use shard::cataloging::catalog_client::CatalogClient;

use super::reader::Reader;
use backend::api_error::{ApiError, Kind};
use backend::querier::{Consistency, budget_limits};
use context::classification::shared_rules;
use context::redactors::Purpose;

/// Few threads, so that queries keep most of their memory.
const BACKGROUND_THREADS: usize = 2;

impl Reader {
    /// Dry-runs retention rules.
    pub(super) async fn run_trial(&self, tenant: TenantId, rules: RetentionRules) -> Result<Trial, ApiError> {
        let in_effect = self.node_context.limits.load_full();
        let (mut context, _cancel) = self.context(
            std::slice::from_ref(&tenant),
            None,
            budget_limits(&in_effect.of(tenant.as_str())),
        );
        let proposed = LimitSettings {
            defaults: rules.applied_to(&in_effect, tenant.as_str()),
            ..LimitSettings::default()
        };
        context.budget = context.budget.with_rules(shared_rules(&proposed, &[]));
        let host = TrialHost {
            reader: self,
            context,
            has_own_classification: rules.classification.is_some(),
        };
        lifecycle::trial::run(&host, &tenant, &rules)
            .await
            .map_err(to_api_error)
    }
}

fn to_api_error(error: anyhow::Error) -> ApiError {
    error
        .downcast::<ApiError>()
        .or_else(|error| error.downcast::<search::Error>().map(ApiError::from))
        .or_else(|error| error.downcast::<query::Error>().map(ApiError::from))
        .or_else(|error| error.downcast::<shard::Error>().map(crate::error::of_storage))
        .unwrap_or_else(|error| ApiError::new(Kind::Unavailable, format!("{error:#}")))
}

/// The node as a dry run sees it: with the budget of one query, and without the traces that are being erased, because counts by rule
/// would reveal their values.
struct TrialHost<'a> {
    reader: &'a Reader,
    context: QueryContext,
    has_own_classification: bool,
}

impl Host for TrialHost<'_> {
    fn limits(&self) -> Arc<LimitSettings> {
        self.reader.limits()
    }

    fn with_hashes(&self, tenant: &TenantId, list: List, query: &str) -> anyhow::Result<(String, Option<String>)> {
        self.reader.with_hashes(tenant, list, query)
    }

    fn is_paused(&self, query: &str) -> bool {
        self.reader.is_paused(query)
    }

    fn has_lost_classification(&self, tenant: &TenantId) -> bool {
        !self.has_own_classification && self.reader.has_lost_classification(tenant)
    }

    fn settings(&self) -> &RetentionSettings {
        self.reader.settings()
    }

    fn catalog(&self) -> &dyn CatalogClient {
        self.reader.catalog()
    }

    fn clock(&self) -> &dyn Clock {
        self.reader.clock()
    }

    fn unfiltered_snapshot<'a>(
        &'a self,
        tenant: &'a TenantId,
        target: Target<'_>,
        rules: &Rules,
    ) -> BoxFuture<'a, anyhow::Result<Snapshot>> {
        let plan = rules.remote_plan(target, &self.reader.ring.view());
        Box::pin(async move {
            let snapshot = self
                .reader
                .pinned_snapshot(tenant, Consistency::Strict, plan.as_ref(), None, &self.context);
            Ok(snapshot.await.map_err(anyhow::Error::msg)?.0)
        })
    }

    fn background_context(&self) -> QueryContext {
        self.context.clone()
    }
}

impl Host for Reader {
    fn limits(&self) -> Arc<LimitSettings> {
        self.node_context.limits.load_full()
    }

    fn with_hashes(&self, tenant: &TenantId, list: List, query: &str) -> anyhow::Result<(String, Option<String>)> {
        let purpose = match list {
            List::Keep => Purpose::Keep,
            List::Erase => Purpose::Erase,
        };
        let rewritten = self.node_context.redaction.query(tenant, query, purpose)?;
        Ok((rewritten.text, rewritten.undecided))
    }

    fn is_paused(&self, query: &str) -> bool {
        let written = self.node_context.limit_sources.written();
        crate::storage::policies::is_paused(&self.ring.ring_view().state, &written.limits, query)
    }

    fn has_lost_classification(&self, tenant: &TenantId) -> bool {
        self.node_context.limit_sources.has_lost_classification(tenant.as_str())
    }

    fn settings(&self) -> &RetentionSettings {
        &self.node_context.settings.retention
    }

    fn catalog(&self) -> &dyn CatalogClient {
        &*self.ring
    }

    fn clock(&self) -> &dyn Clock {
        &*self.node_context.clock
    }

    fn unfiltered_snapshot<'a>(
        &'a self,
        tenant: &'a TenantId,
        target: Target<'_>,
        rules: &Rules,
    ) -> BoxFuture<'a, anyhow::Result<Snapshot>> {
        let plan = rules.remote_plan(target, &self.ring.view());
        Box::pin(async move {
            let (nothing, context) = (HiddenTraces::default(), self.background_context());
            let snapshot = self.take_snapshot(tenant, Consistency::Strict, plan.as_ref(), &nothing, None, &context);
            Ok(snapshot.await.map_err(anyhow::Error::msg)?.0)
        })
    }

    fn has_quoting_incident<'a>(&'a self, tenant: &'a TenantId) -> BoxFuture<'a, anyhow::Result<bool>> {
        Box::pin(self.incidents.files.may_quote_erased_spans(tenant))
    }

    fn search_archive<'a>(
        &'a self,
        tenant: &'a TenantId,
        queries: &'a [String],
        is_erased: &'a (dyn Fn(&TraceId) -> bool + Sync),
    ) -> BoxFuture<'a, anyhow::Result<Option<ArchiveMatches>>> {
        Box::pin(async move { Ok(self.find_erased_copies(tenant, queries, is_erased).await?) })
    }

    fn delete_archived<'a>(&'a self, tenant: &'a TenantId, copies: &'a [String]) -> BoxFuture<'a, anyhow::Result<()>> {
        Box::pin(async move { Ok(self.delete_copies(tenant, copies).await?) })
    }

    fn background_context(&self) -> QueryContext {
        let limits = Limits {
            spans_max: u64::MAX,
            bytes_max: u64::MAX,
            join_steps_max: u64::MAX,
            memory_max: self.node_context.budgets.queries.bytes(),
            ..Limits::default()
        };
        let budget = Budget::sharing(limits, vec![Arc::clone(&self.memory)]);
        self.context_within(budget, BACKGROUND_THREADS)
    }
}
