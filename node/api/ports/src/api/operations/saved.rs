//! `/api/saved` lists saved queries and archived traces, and `/api/saved/change` changes them.

use http::HeaderMap;
use model::{TenantId, TraceId};
use serde_json::{Value, json};
use settings::saved::{ANY_VIEW, DeclaredQuery, bounds_problem};

use crate::api::answer::EncodedAnswer;
use crate::api::answer::plain::json_page;
use crate::api::params::{self, Params, refuse};
use crate::api::run::Api;
use crate::api::run::caller::Caller;
use crate::api::run::execution::Timeout;
use crate::api::run::query_log::QueryDescription;
use access::view::canonical_filter;
use backend::api_error::{ApiError, Kind};
use backend::saved::{Change, ChangeRequest, ListRequest, Listing, ListingFilter, QueryDraft, ViewLabel};
use net::client_identity::Client;

const NOTE_CHARS_MAX: usize = 1_000;
/// Of `clusters` and `layout` together.
const OPTIONS_BYTES_MAX: usize = 1_024;

fn only_tenant(caller: &Caller) -> Result<&TenantId, ApiError> {
    match &*caller.tenants {
        [tenant] => Ok(tenant),
        _ => Err(refuse(
            "saved queries and archived traces belong to one tenant: name only one",
        )),
    }
}

fn view_of(caller: &Caller) -> Option<ViewLabel> {
    let grants = &caller.view_grants;
    (!grants.is_empty()).then(|| ViewLabel {
        id: access::view::digest(grants),
        grants: grants.iter().map(|grant| grant.grant.clone()).collect(),
    })
}

fn is_shown(declared: &DeclaredQuery, caller: &Caller) -> bool {
    let filters = || caller.view_grants.iter().map(|grant| canonical_filter(&grant.spans));
    let is_own = |view: &String| view == ANY_VIEW || filters().any(|own| own == canonical_filter(view));
    caller.view_grants.is_empty() || declared.views.iter().any(is_own)
}

fn parse_trace_id(text: &str) -> Result<TraceId, ApiError> {
    TraceId::parse_hex(text).ok_or_else(|| refuse("a trace id has 1 to 32 hexadecimal digits"))
}

impl Api {
    /// The queries, or with `kind=traces` the archived traces. `name` and `trace` select one.
    pub(crate) async fn saved(
        &self,
        headers: &HeaderMap,
        client: &Client,
        params: &Params,
    ) -> Result<EncodedAnswer, ApiError> {
        let caller = self.local_caller(headers)?;
        let tenant = only_tenant(&caller)?;
        let mut answer = match (params.get("kind"), params.get("name"), params.get("trace")) {
            (None | Some("queries"), None, None) => json!({"queries": self.saved_queries(&caller).await?}),
            (None | Some("queries"), Some(name), None) => json!({"queries": [self.saved_query(&caller, name).await?]}),
            (Some("traces"), None, None) => {
                json!({"traces": self.archived_traces(&caller, ListingFilter::Traces).await?})
            }
            (None | Some("traces"), None, Some(id)) => {
                json!({"traces": self.archived_traces(&caller, ListingFilter::Trace(parse_trace_id(id)?)).await?})
            }
            _ => {
                return Err(refuse(
                    "kind is queries, which takes a name, or traces, which takes a trace",
                ));
            }
        };
        answer["maySave"] = json!(self.access.author(tenant, client, headers).await.is_some());
        answer["mayArchive"] = json!(self.is_archive_enabled(&caller));
        Ok(json_page(&answer))
    }

    fn is_archive_enabled(&self, caller: &Caller) -> bool {
        let is_private = || self.access.is_open() && self.settings.exposed_ports().is_empty();
        caller.limits.archive_enabled.unwrap_or_else(is_private)
    }

    async fn listing(&self, caller: &Caller, wanted: ListingFilter) -> Result<Listing, ApiError> {
        let listing = self.querier.saved_work(ListRequest {
            tenant: only_tenant(caller)?.clone(),
            view: view_of(caller),
            consistency: caller.consistency,
            wanted,
        });
        self.run_queued(
            caller,
            Timeout::Trace,
            QueryDescription::new("saved", None, None),
            listing,
        )
        .await
    }

    /// Each record has `isOwnView`, which is false for one that an unrestricted reader sees of a restricted view.
    pub(crate) async fn archived_traces(&self, caller: &Caller, wanted: ListingFilter) -> Result<Vec<Value>, ApiError> {
        let traces = self.listing(caller, wanted).await?.traces;
        Ok(traces
            .iter()
            .map(|trace| with_ownership(json!(trace), trace.view.as_ref(), caller))
            .collect())
    }

    fn declared_queries(&self, caller: &Caller) -> Result<Vec<Value>, ApiError> {
        let limits = self.limits.load();
        let mut declared = limits.declared_queries(only_tenant(caller)?.as_str());
        declared.retain(|declared| is_shown(declared, caller));
        let json_of = |one: &DeclaredQuery| json!({"id": one.id(), "name": one.name, "query": one.query, "since": one.since, "isDeclared": true, "isOwnView": true});
        Ok(declared.into_iter().map(json_of).collect())
    }

    /// The declared queries in their order, and then the saved ones by name.
    pub(crate) async fn saved_queries(&self, caller: &Caller) -> Result<Vec<Value>, ApiError> {
        let mut saved = self.listing(caller, ListingFilter::Queries).await?.queries;
        saved.sort_by_cached_key(|query| query.draft.name.to_lowercase());
        let mut all = self.declared_queries(caller)?;
        all.extend(
            saved
                .iter()
                .map(|query| with_ownership(json!(query), query.view.as_ref(), caller)),
        );
        Ok(all)
    }

    /// The query with this id, or else with this name. The reader's own view goes first.
    pub(crate) async fn saved_query(&self, caller: &Caller, name: &str) -> Result<Value, ApiError> {
        // A declared query does not need the bucket.
        if let Some(declared) = self
            .declared_queries(caller)?
            .into_iter()
            .find(|query| query["id"] == name)
        {
            return Ok(declared);
        }
        let all = self.saved_queries(caller).await?;
        let rank = |query: &Value| match (query["id"] == name, query["name"] == name) {
            (true, _) => Some(0),
            (false, true) => Some(1 + u8::from(query["isOwnView"] != true)),
            (false, false) => None,
        };
        let Some(best) = all.iter().filter_map(rank).min() else {
            return Err(ApiError::new(
                Kind::NotFound,
                "there is no saved query with this id or name",
            ));
        };
        let found = Vec::from_iter(all.into_iter().filter(|query| rank(query) == Some(best)));
        let [query] =
            <[Value; 1]>::try_from(found).map_err(|_| refuse("several saved queries have this name: use an id"))?;
        Ok(query)
    }

    pub(crate) async fn change_saved(
        &self,
        headers: &HeaderMap,
        client: &Client,
        body: &[u8],
    ) -> Result<EncodedAnswer, ApiError> {
        let caller = self.local_caller(headers)?;
        let tenant = only_tenant(&caller)?;
        let mut change = serde_json::from_slice(body)
            .map_err(|error| refuse(format!("invalid change: {}", params::excerpt(&error.to_string()))))?;
        self.check_change(&caller, &mut change)?;
        let author = self.access.author(tenant, client, headers).await;
        let changing = self.querier.change_saved_work(ChangeRequest {
            tenant: tenant.clone(),
            view: view_of(&caller),
            grants: caller
                .view
                .as_ref()
                .map(|view| view.written().to_vec())
                .unwrap_or_default(),
            author: author.ok_or_else(|| ApiError::new(Kind::Forbidden, "credential has just lost the role `save`"))?,
            change,
        });
        let changed = self.run_queued(
            &caller,
            Timeout::Search,
            QueryDescription::new("save", None, None),
            changing,
        );
        Ok(json_page(&json!(changed.await?)))
    }

    fn check_change(&self, caller: &Caller, change: &mut Change) -> Result<(), ApiError> {
        let declared = self.declared_queries(caller)?;
        match change {
            Change::UpdateQuery { id, .. } | Change::DeleteQuery { id, .. }
                if declared.iter().any(|query| query["id"] == *id) =>
            {
                Err(ApiError::new(
                    Kind::Forbidden,
                    "the settings declare this query, so it can only be changed there",
                ))
            }
            Change::CreateQuery(draft) | Change::UpdateQuery { draft, .. } => {
                draft.name = draft.name.trim().to_owned();
                if declared
                    .iter()
                    .any(|query| query["name"] == draft.name || query["id"] == draft.name)
                {
                    return Err(ApiError::new(
                        Kind::Conflict,
                        "the settings declare a query with this name: choose another",
                    ));
                }
                self.check_draft(draft)
            }
            Change::ArchiveTrace { .. } if !self.is_archive_enabled(caller) => Err(ApiError::new(
                Kind::Forbidden,
                "archiving overrides the retention, so an administrator must allow it with the limit archive_enabled",
            )),
            Change::ArchiveTrace { trace_id, note } => parse_trace_id(trace_id).and(check_note(note)),
            Change::UpdateNote { note, .. } => check_note(note),
            Change::DeleteQuery { .. } | Change::DeleteTrace { .. } => Ok(()),
        }
    }

    fn check_draft(&self, draft: &QueryDraft) -> Result<(), ApiError> {
        if let Some((field, problem)) = bounds_problem(&draft.name, &draft.query, draft.since) {
            return Err(refuse(format!("invalid {field}: it {problem}")));
        }
        if json!([draft.clusters, draft.layout]).to_string().len() > OPTIONS_BYTES_MAX {
            return Err(refuse(format!(
                "clusters and layout may have {OPTIONS_BYTES_MAX} bytes together"
            )));
        }
        params::check_cost(&draft.query, &self.settings.query)?;
        query::parse(&draft.query)
            .map(drop)
            .map_err(|error| refuse(format!("invalid query: {error}")))
    }
}

fn check_note(note: &str) -> Result<(), ApiError> {
    match note.chars().count() <= NOTE_CHARS_MAX {
        true => Ok(()),
        false => Err(refuse(format!("invalid note: it may have {NOTE_CHARS_MAX} characters"))),
    }
}

fn with_ownership(mut record: Value, view: Option<&ViewLabel>, caller: &Caller) -> Value {
    // A restricted reader gets only the records of their own view.
    record["isOwnView"] = json!(!caller.view_grants.is_empty() || view.is_none());
    record
}
