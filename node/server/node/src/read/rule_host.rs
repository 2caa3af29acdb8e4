//! The reader's interface for thinning and erasure: snapshots with hidden traces, budgets without limits, dry runs.

use std::collections::BTreeSet;
use std::sync::Arc;

use futures::future::BoxFuture;
use lifecycle::trial::Trial;
use lifecycle::{ErasureStatus, Host};
use model::{Clock, TenantId};
use query::budget::{Budget, Limits};
use search::context::QueryContext;
use search::snapshot::Snapshot;
use settings::retention_rules::RetentionRules;
use settings::{LimitSettings, RetentionSettings};
use shard::catalog_client::CatalogClient;

use super::reader::Reader;
use crate::api_error::ApiError;
use crate::backend::querier::{Consistency, Querier as _, budget_limits};

/// Few threads, so that queries keep most of their memory.
const BACKGROUND_THREADS: usize = 2;

impl Reader {
    pub(crate) fn erasing_tenants(&self, limits: &LimitSettings) -> BTreeSet<TenantId> {
        self.erasures.tenants(limits, || self.stored_tenants("", usize::MAX))
    }

    pub(crate) fn erasure(&self) -> ErasureStatus {
        let (limits, now) = (self.node_context.limits.load(), self.node_context.clock.monotonic());
        self.erasures.status(
            &self.erasing_tenants(&limits),
            &limits,
            self.ring.group().is_leader(),
            now,
        )
    }

    /// Dry-runs retention rules. Traces that are being erased are excluded, because counts by rule would reveal their
    /// values.
    pub(super) async fn run_trial(&self, tenant: TenantId, rules: RetentionRules) -> Result<Trial, ApiError> {
        let snapshot = self.snapshot(&tenant, Consistency::Strict).await?;
        let limits = budget_limits(&self.node_context.limits.load().of(tenant.as_str()));
        let (context, _cancel) = self.context(&[tenant], limits);
        Ok(lifecycle::trial::run(&snapshot, &rules, &context).await?)
    }
}

impl Host for Reader {
    fn limits(&self) -> Arc<LimitSettings> {
        self.node_context.limits.load_full()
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

    fn unfiltered_snapshot<'a>(&'a self, tenant: &'a TenantId) -> BoxFuture<'a, anyhow::Result<Snapshot>> {
        Box::pin(async {
            self.snapshot_with_erased(tenant, Consistency::Strict, None)
                .await
                .map_err(anyhow::Error::msg)
        })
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
