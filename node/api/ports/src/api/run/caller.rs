//! The caller of a query: its tenants, view and limits, from the headers of an authorized request.

use std::collections::BTreeSet;
use std::sync::Arc;

use http::{HeaderMap, HeaderValue};
use model::TenantId;
use self_tracing::Span;
use settings::Limits;

use super::partial::Audience;
use super::requester::Requester;
use super::{Api, consistency};
use crate::api::params::{Rules, price_list, suggestion_filter};
use access::view::{GrantView, canonical_filter};
use backend::api_error::{ApiError, Kind};
use backend::progress::OnProgress;
use backend::querier::{Consistency, OptionalView, ScanStats, Tenants};
use context::redactors::{Purpose, rewrite};
use query::view::View;
use redaction::Redactor;
use remote_clusters::SeveralClusters;

/// A query's tenants, view, limits and consistency level.
#[derive(Debug, Clone)]
pub(crate) struct Caller {
    pub(crate) tenants: Tenants,
    pub(crate) view: OptionalView,
    /// The grants that the view consists of.
    pub(crate) view_grants: Vec<GrantView>,
    /// The tenants' redactors that hash values.
    pub(super) redactors: Vec<Arc<Redactor>>,
    /// Set if the request covers other clusters. Each of them then adapts the query to its own spans.
    pub(super) clusters: Option<Arc<SeveralClusters>>,
    /// A federated read has the strictest limits of its tenants.
    pub(crate) limits: Limits,
    pub(crate) prices: Box<price_list::PriceList>,
    pub(crate) consistency: Consistency,
    pub(crate) audience: Audience,
    pub(super) requester: Requester,
    traceparent: Option<HeaderValue>,
}

impl Caller {
    /// The span of a query, in the caller's trace.
    pub(crate) fn span(&self, kind: &'static str) -> Span {
        Span::server(kind, self.traceparent.as_ref().map(HeaderValue::as_bytes))
    }

    /// Whether the caller has a view that leaves out spans, and not only attributes.
    pub(super) fn lacks_spans(&self) -> bool {
        self.view.as_ref().is_some_and(|view| !view.has_all_spans())
    }

    /// Hides the cost in `stats` if the caller has a view. Returns the unedited statistics, for the query log.
    pub(crate) fn hide_cost(&self, stats: &mut ScanStats) -> ScanStats {
        let unedited = stats.clone();
        if self.view.is_some() {
            stats.hide_cost();
        }
        unedited
    }

    /// Has a stream's previews edited, if the caller has a view.
    pub(super) fn edit_previews<T>(&self, previews: &OnProgress<T>, edit: fn(&mut T)) {
        if let (Some(previews), Some(_)) = (previews, &self.view) {
            previews.edit_with(edit);
        }
    }

    /// The filter of suggestions, from a query that may be unfinished.
    pub(super) fn filter(&self, query: &str) -> Option<query::ast::Expr> {
        suggestion_filter(query, self.hashing_redactors())
    }

    /// The redactors whose hashes are added while a query is parsed.
    fn hashing_redactors(&self) -> &[Arc<Redactor>] {
        if self.clusters.is_some() { &[] } else { &self.redactors }
    }
}

/// The refusal of something that tells of a whole tenant.
pub(crate) fn beyond_view(what: &str) -> ApiError {
    let message = format!("{what} covers all spans of the tenant, and this credential sees only a view of them");
    ApiError::new(Kind::Forbidden, message)
}

impl Api {
    /// Identifies the caller from the headers of a request or the metadata of a call.
    ///
    /// Errors: the request names other clusters too, which this handler would silently leave out.
    pub(crate) fn caller(&self, headers: &HeaderMap) -> Result<Caller, ApiError> {
        match self.names_other_clusters(headers)? {
            true => Err(SeveralClusters::refusal()),
            false => self.local_caller(headers),
        }
    }

    /// [`Api::caller`], whichever clusters the request names.
    pub(crate) fn local_caller(&self, headers: &HeaderMap) -> Result<Caller, ApiError> {
        let tenants = self.tenancy.of_read(headers)?;
        let limits = self.limits.load().of_query(tenants.iter().map(TenantId::as_str));
        let redactors = Vec::from_iter(tenants.iter().flat_map(|tenant| self.redaction.for_queries(tenant)));
        let view_grants = access::view::of(headers)?;
        // Views that differ only in their spelling must be equal, so that their readers share an archived copy.
        let written = |grant: &GrantView| {
            let spans = rewrite(&redactors, &canonical_filter(&grant.spans), Purpose::View)?.text;
            let hide = BTreeSet::from_iter(grant.hide.iter().cloned());
            Ok((spans, Vec::from_iter(hide)))
        };
        let written: Vec<_> = view_grants.iter().map(written).collect::<Result<_, ApiError>>()?;
        let view = (!written.is_empty())
            .then(|| View::new(written).map(Arc::new))
            .transpose();
        let prices = tenants
            .iter()
            .map(|tenant| (tenant, self.limits.load().of(tenant.as_str()).prices));
        Ok(Caller {
            prices: price_list::join(prices.collect()),
            tenants,
            view: view.map_err(|error| {
                ApiError::new(Kind::Forbidden, format!("the credential's view is invalid: {error}"))
            })?,
            view_grants,
            redactors,
            clusters: None,
            limits,
            consistency: consistency::of(headers)?,
            audience: Audience::of(headers),
            requester: Requester::of(headers),
            traceparent: headers.get(self_tracing::TRACEPARENT).cloned(),
        })
    }

    pub(crate) fn rules<'a>(&'a self, caller: &'a Caller) -> Rules<'a> {
        Rules {
            query: &self.settings.query,
            limits: &caller.limits,
            prices: &caller.prices,
            redactors: caller.hashing_redactors(),
            lacks_spans: caller.lacks_spans() && caller.clusters.is_none(),
            now_unix_nanos: self.clock.unix_nanos(),
        }
    }
}
