//! The reader's interface for thinning and erasure: snapshots with hidden traces, budgets without limits, dry runs.

use std::sync::Arc;

use futures::future::BoxFuture;
use lifecycle::trial::Trial;
use lifecycle::{Hiding, Host, List};
use model::{Clock, TenantId};
use query::budget::{Budget, Limits};
use search::context::QueryContext;
use search::distributed::remote_plan::RemotePlan;
use search::queries::select::{Rules, Target};
use search::snapshot::Snapshot;
use settings::retention_rules::RetentionRules;
use settings::{LimitSettings, RetentionSettings};
use shard::cataloging::catalog_client::CatalogClient;

use super::reader::Reader;
use backend::api_error::ApiError;
use backend::querier::{Consistency, budget_limits};
use context::redactors::Purpose;

/// Few threads, so that queries keep most of their memory.
const BACKGROUND_THREADS: usize = 2;

impl Reader {
    /// Dry-runs retention rules. Traces that are being erased are excluded, because counts by rule would reveal their
    /// values.
    pub(super) async fn run_trial(&self, tenant: TenantId, rules: RetentionRules) -> Result<Trial, ApiError> {
        let limits = budget_limits(&self.node_context.limits.load().of(tenant.as_str()));
        let (context, _cancel) = self.context(std::slice::from_ref(&tenant), None, limits);
        let rewrite = |queries: &[String], purpose| -> Result<_, ApiError> {
            let stored = queries
                .iter()
                .map(|query| Ok(self.node_context.redaction.query(&tenant, query, purpose)?.text));
            stored.collect()
        };
        let rules = RetentionRules {
            keep: rewrite(&rules.keep, Purpose::Keep)?,
            erase: rewrite(&rules.erase, Purpose::Erase)?,
            ..rules
        };
        let (tenant, context) = (&tenant, &context);
        let snapshot_for = move |plan: Option<RemotePlan>| async move {
            self.snapshot(tenant, Consistency::Strict, plan.as_ref(), context).await
        };
        lifecycle::trial::run(snapshot_for, &rules, context).await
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
        crate::storage::policies::is_paused(&self.ring.ring_view().state, query)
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
            let (nothing, context) = (Hiding::default(), self.background_context());
            let snapshot = self.take_snapshot(tenant, Consistency::Strict, plan.as_ref(), &nothing, None, &context);
            Ok(snapshot.await.map_err(anyhow::Error::msg)?.0)
        })
    }

    fn has_quoting_incident<'a>(&'a self, tenant: &'a TenantId) -> BoxFuture<'a, anyhow::Result<bool>> {
        Box::pin(self.incidents.files.may_quote_erased_spans(tenant))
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
