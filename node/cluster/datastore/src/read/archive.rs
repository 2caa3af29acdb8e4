//! The copies of archived traces: their making, their part in a lookup by id, and their erasure. No other query reads them.
//!
//! Invariant: no span of a copy is shown before the tenant's `erase` has been evaluated on that copy.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use backend::api_error::{ApiError, Kind};
use backend::querier::{Consistency, OptionalView, ScanStats, TraceQuery, TraceSources};
use backend::saved::ArchivedTrace;
use bytes::Bytes;
use lifecycle::{ArchiveMatches, Host as _, List};
use model::{SpanTable, TenantId, TraceId};
use query::TraceSelector;
use query::budget::Budget;
use query::view::{View, WrittenGrant};
use search::trace::archived_trace::{self, ArchivedCopy};
use search::trace::viewed_trace;
use twox_hash::XxHash3_64;

use super::reader::Reader;
use crate::saved::marker::Marker;

/// A trace whose stored spans were found does not wait longer for its copies.
const STORED_TRACE_PATIENCE: Duration = Duration::from_secs(2);
/// The memory of a copy as a multiple of its size: the object, its message and its table.
const MEMORY_FACTOR: usize = 3;

/// Queries of `erase`, ready to be evaluated on one trace.
#[derive(Clone)]
struct EraseRules {
    selectors: Arc<[TraceSelector]>,
    /// Changes with everything that decides the matches. `None` without queries.
    digest: Option<String>,
}

impl EraseRules {
    fn has_cleared(&self, trace: &ArchivedTrace) -> bool {
        self.digest.is_none() || self.digest == trace.cleared_by
    }
}

/// The content of a copy.
enum Content {
    Shown(Box<SpanTable>),
    Erased,
    Missing,
}

fn id_of(trace: &ArchivedTrace) -> TraceId {
    TraceId::parse_hex(&trace.trace_id).unwrap_or(TraceId([0; 16]))
}

impl Reader {
    fn compile_erase(&self, tenant: &TenantId, queries: &[String]) -> Result<EraseRules, ApiError> {
        // The error could quote a query, which may spell the secret.
        let invalid = || {
            ApiError::new(
                Kind::Unavailable,
                "the queries of erase cannot be applied to archived traces",
            )
        };
        let mut texts = Vec::new();
        for query in queries {
            texts.push(self.with_hashes(tenant, List::Erase, query).map_err(|_| invalid())?.0);
        }
        let selectors: Result<_, _> = texts.iter().map(|text| TraceSelector::parse(text)).collect();
        let classification = self.node_context.classification_rules().of(tenant).id().0;
        let digest = XxHash3_64::oneshot_with_seed(classification, texts.join("\0").as_bytes());
        Ok(EraseRules {
            selectors: selectors.map_err(|_| invalid())?,
            digest: (!queries.is_empty()).then(|| format!("{digest:016x}")),
        })
    }

    fn erase_in_effect(&self, tenant: &TenantId) -> Result<EraseRules, ApiError> {
        self.check_erasure(tenant)?;
        let queries = self.node_context.limits.load().erase_rules(tenant.as_str());
        self.check_erasure(tenant)?;
        self.compile_erase(tenant, &queries)
    }

    /// The ascending ids of the traces that `erase` has found among the stored spans.
    fn hidden_traces(&self, tenant: &TenantId) -> Arc<[TraceId]> {
        self.erasures.hiding(tenant, &self.node_context.limits.load()).traces
    }

    /// Prepares records for a listing: leaves out the traces that are being erased, and the names that may be.
    pub(super) fn without_erased(
        &self,
        tenant: &TenantId,
        mut traces: Vec<ArchivedTrace>,
    ) -> Result<Vec<ArchivedTrace>, ApiError> {
        let rules = self.erase_in_effect(tenant)?;
        let hidden = self.hidden_traces(tenant);
        traces.retain(|trace| hidden.binary_search(&id_of(trace)).is_err());
        for trace in &mut traces {
            if !rules.has_cleared(trace) {
                trace.service.clear();
                trace.name.clear();
            }
            trace.cleared_by = None;
            trace.expired_since = None;
        }
        Ok(traces)
    }

    /// The record and the object of a new copy: the stored spans of a trace, as far as the view with `grants` shows them.
    pub(super) async fn copy_of_stored(
        &self,
        tenant: &TenantId,
        trace_id: &str,
        grants: &[WrittenGrant],
    ) -> Result<(ArchivedTrace, Bytes), ApiError> {
        let absent = || ApiError::new(Kind::NotFound, "this cluster has no stored span of this trace");
        let query = TraceQuery {
            tenants: Arc::from([tenant.clone()]),
            view: None,
            consistency: Consistency::Strict,
            trace_id: TraceId::parse_hex(trace_id).ok_or_else(absent)?,
            window: None,
            sources: TraceSources::All,
            bytes_max: self
                .node_context
                .limits
                .load()
                .of(tenant.as_str())
                .trace_bytes_max
                .bytes(),
            pick: None,
        };
        let (context, _cancel) = self.trace_context(&query);
        let rules = self.erase_in_effect(tenant)?;
        let (whole, _) = self.stored_trace(tenant, &query, &context).await?;
        if !whole.missing.is_empty() {
            let message =
                "a part of the stored spans cannot be read now, so the copy might be incomplete; try again later";
            return Err(ApiError::new(Kind::Unavailable, message));
        }
        let _memory = context
            .budget
            .reserve(MEMORY_FACTOR * whole.spans.otlp_bytes() as usize)?;
        let budget = context.budget.for_tenant(tenant);
        let grants = grants.to_vec();
        let copy = move || {
            if whole.spans.is_empty() || archived_trace::is_matched(&whole.spans, &rules.selectors, &budget)? {
                return Err(absent());
            }
            let spans = match grants.is_empty() {
                true => whole.spans,
                false => viewed_trace::apply(&View::new(grants.clone())?, &whole.spans)?,
            };
            if spans.is_empty() {
                return Err(absent());
            }
            if whole.is_truncated {
                return Err(ApiError::new(
                    Kind::AnswerTooLarge,
                    "the trace is larger than trace_bytes_max",
                ));
            }
            let (service, name) = archived_trace::title(&spans);
            let count = spans.len() as u64;
            let (object, bytes) = ArchivedCopy { spans, grants }.encode()?;
            let record = ArchivedTrace {
                trace_id: query.trace_id.to_string(),
                bytes,
                spans: count,
                service,
                name,
                cleared_by: rules.digest,
                ..ArchivedTrace::default()
            };
            Ok((record, Bytes::from(object)))
        };
        self.assemble(copy).await
    }

    /// The spans that a reader's view shows of a stored trace, joined with those that it shows of the trace's copies.
    pub(super) async fn with_archived(
        &self,
        tenant: &TenantId,
        query: &TraceQuery,
        stored: SpanTable,
        budget: &Budget,
        stats: &mut ScanStats,
    ) -> Result<SpanTable, ApiError> {
        let marker = Marker::in_ring(&self.ring.ring_view().state, tenant);
        let is_archived = marker.is_some_and(|marker| marker.may_have(query.trace_id));
        if !is_archived
            || query.sources == TraceSources::Recent
            || self.hidden_traces(tenant).binary_search(&query.trace_id).is_ok()
        {
            return Ok(stored);
        }
        let reading = Box::pin(self.shown_copies(tenant, query, budget, stats));
        let copies = match stored.is_empty() {
            true => reading.await?,
            false => {
                let copies = tokio::time::timeout(STORED_TRACE_PATIENCE, reading).await;
                copies.ok().and_then(Result::ok).unwrap_or_default()
            }
        };
        let tables = Vec::from_iter(std::iter::once(stored).chain(copies));
        self.assemble(move || Ok(archived_trace::union(&tables)?)).await
    }

    /// The copy of an unrestricted reader comes first, because it lacks no attribute.
    async fn shown_copies(
        &self,
        tenant: &TenantId,
        query: &TraceQuery,
        budget: &Budget,
        stats: &mut ScanStats,
    ) -> Result<Vec<SpanTable>, ApiError> {
        let rules = self.erase_in_effect(tenant)?;
        let mut records = self.current_index(tenant).await?.traces;
        records.retain(|record| id_of(record) == query.trace_id);
        records.sort_by_key(|record| record.view.is_some());
        let mut tables = Vec::new();
        for record in &records {
            match self
                .read_copy(tenant, record, &rules, query.view.clone(), budget)
                .await?
            {
                Content::Shown(spans) => tables.push(*spans),
                Content::Erased => return Ok(Vec::new()),
                Content::Missing => stats.note_unavailable(["an archived copy of this trace is missing".to_owned()]),
            }
        }
        Ok(tables)
    }

    /// Charges the copy's memory for as long as `budget` lives.
    async fn read_copy(
        &self,
        tenant: &TenantId,
        record: &ArchivedTrace,
        rules: &EraseRules,
        view: OptionalView,
        budget: &Budget,
    ) -> Result<Content, ApiError> {
        let bytes = usize::try_from(record.bytes).unwrap_or(usize::MAX);
        budget.hold(bytes.saturating_mul(MEMORY_FACTOR))?;
        let Some(object) = self.saved.files.read_copy(tenant, &record.id).await? else {
            return Ok(Content::Missing);
        };
        let selectors = (!rules.has_cleared(record)).then(|| Arc::clone(&rules.selectors));
        let budget = budget.for_tenant(tenant);
        let open = move || {
            let copy = ArchivedCopy::decode(&object, bytes)
                .map_err(|error| ApiError::new(Kind::Internal, error.to_string()))?;
            if archived_trace::is_matched(&copy.spans, selectors.as_deref().unwrap_or_default(), &budget)? {
                return Ok(Content::Erased);
            }
            Ok(Content::Shown(Box::new(copy.shown_to(view.as_deref())?)))
        };
        self.assemble(open).await
    }

    /// See [`lifecycle::Host::search_archive`]. Each copy is read once for the same queries.
    pub(super) async fn find_erased_copies(
        &self,
        tenant: &TenantId,
        queries: &[String],
        is_erased: &(dyn Fn(&TraceId) -> bool + Sync),
    ) -> Result<Option<ArchiveMatches>, ApiError> {
        self.find_markers().await?;
        if Marker::in_ring(&self.ring.ring_view().state, tenant).is_none() {
            return Ok(None);
        }
        let rules = self.compile_erase(tenant, queries)?;
        let records = self.saved.files.load(tenant).await?.index.traces;
        let mut cleared = BTreeSet::new();
        let mut matched = BTreeSet::new();
        let mut missing = Vec::new();
        for record in &records {
            if rules.has_cleared(record) {
                continue;
            }
            let budget = self.background_context().budget;
            match self.read_copy(tenant, record, &rules, None, &budget).await? {
                Content::Shown(_) => _ = cleared.insert(&record.id),
                Content::Erased => _ = matched.insert(&record.trace_id),
                // Nothing can prove that the names in its record are not those of a match.
                Content::Missing => missing.push(&record.id),
            }
        }
        // Erasure takes whole traces, so one view's match takes the copies of the other views along.
        let is_match = |record: &&ArchivedTrace| {
            matched.contains(&record.trace_id) || missing.contains(&&record.id) || is_erased(&id_of(record))
        };
        let copies = Vec::from_iter(records.iter().filter(is_match).map(|record| record.id.clone()));
        // The commit also deletes the copies that no record names, which were not searched.
        let mut transaction = self.begin(tenant).await?;
        let index = &mut transaction.index;
        for record in &mut index.traces {
            if cleared.contains(&record.id) && !copies.contains(&record.id) {
                record.cleared_by.clone_from(&rules.digest);
            }
        }
        let has_archived = index.last_archived.is_some();
        transaction.commit().await?;
        let searched = records.len() as u64;
        Ok(has_archived.then_some(ArchiveMatches { copies, searched }))
    }

    pub(super) async fn delete_copies(&self, tenant: &TenantId, copies: &[String]) -> Result<(), ApiError> {
        let mut transaction = self.begin(tenant).await?;
        transaction.index.traces.retain(|record| !copies.contains(&record.id));
        transaction.commit().await
    }
}
