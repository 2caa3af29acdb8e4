//! The route table of the query port: each route's method, path, roles and handler.
//!
//! `/status/endpoints` lists the table, and tests compare that page with `openapi.yaml` and with their own lists.

#[cfg(test)]
mod tests;

use futures::TryFutureExt as _;
use serde_json::json;
use settings::Role;
use surveys::Subject;

use super::route::{Reply, Route, later, now};
use crate::api::answer::plain::{json_page, text};
use crate::api::operations::{openapi, status};
use crate::api::params::{Shape, TempoQuery};
use net::small_body::{read_json, read_posted};

/// The one route that a stopping node still serves.
pub(crate) const SPAN_METRICS_PATH: &str = "/metrics/spans";

const ANYONE: &[Role] = &[];
const READ: &[Role] = &[Role::Read];
const SAVE: &[Role] = &[Role::Save];
const ADMIN: &[Role] = &[Role::Admin];

static ROUTES: &[Route] = &[
    Route::get("/", ANYONE, |api, _| now(api.ui_document())),
    Route::get("/ui/{revision}/{file}", ANYONE, |api, request| {
        now(api.ui_file(&request.arguments[0], &request.arguments[1]))
    }),
    Route::get("/api/echo", READ, |_, _| now(Ok(text("echo")))).for_views(),
    Route::get("/api/status/buildinfo", READ, |_, _| now(Ok(status::build_info()))).for_views(),
    Route::get("/api/openapi.json", READ, |_, _| now(Ok(openapi::document(roles_of)))).for_views(),
    Route::get("/api/status/ingest", READ, |api, request| {
        now(api.ingest_status(request.headers))
    }),
    Route::get("/api/usage", READ, |api, request| {
        later(api.usage(request.headers, request.query))
    }),
    Route::get("/api/status/ui", READ, |api, request| {
        now(api.ui_settings(request.headers))
    })
    .for_views(),
    Route::get("/api/clusters", READ, |api, request| {
        now(api.cluster_list(request.headers).map(|list| json_page(&list)))
    })
    .for_views(),
    Route::post(remote_clusters::protocol::PATH, READ, |api, request, body| {
        later(async move { Box::pin(api.answer_forwarded(request.headers, &read_posted(body).await?)).await })
    })
    .for_views(),
    Route::get("/api/sign-in", ANYONE, |api, request| later(api.sign_in(request.query))),
    Route::post("/api/sign-in/token", ANYONE, |api, _, body| {
        later(async move { api.sign_in_token(&read_json(body).await?).await })
    }),
    Route::get("/api/traces/{traceID}", READ, |api, request| {
        later(api.trace_v1(&request.arguments[0], request.headers, request.query))
    })
    .for_views()
    .naming_ignored(TempoQuery::TraceV1),
    Route::get("/api/v2/traces/{traceID}", READ, |api, request| {
        later(api.trace_v2(&request.arguments[0], request.headers, request.query))
    })
    .for_views()
    .naming_ignored(TempoQuery::TraceV2),
    Route::get("/api/search", READ, |api, request| {
        later(api.search(request.headers, request.query, request.previews))
    })
    .for_views()
    .naming_ignored(TempoQuery::Search),
    Route::get("/api/search/tags", READ, |api, request| {
        later(api.tags_v1(request.headers, request.query))
    })
    .for_views()
    .naming_ignored(TempoQuery::Tags),
    Route::get("/api/v2/search/tags", READ, |api, request| {
        later(api.tags_v2(request.headers, request.query))
    })
    .for_views()
    .naming_ignored(TempoQuery::Tags),
    Route::get("/api/search/tag/{tagName}/values", READ, |api, request| {
        later(api.values_v1(&request.arguments[0], request.headers, request.query))
    })
    .for_views()
    .naming_ignored(TempoQuery::Tags),
    Route::get("/api/v2/search/tag/{tagName}/values", READ, |api, request| {
        later(api.values_v2(&request.arguments[0], request.headers, request.query))
    })
    .for_views()
    .naming_ignored(TempoQuery::Tags),
    Route::get("/api/metrics/query_range", READ, |api, request| {
        later(api.metrics(Shape::Range, request.headers, request.query, request.previews))
    })
    .for_views()
    .naming_ignored(TempoQuery::MetricsRange),
    Route::get("/api/metrics/query", READ, |api, request| {
        later(api.metrics(Shape::Instant, request.headers, request.query, request.previews))
    })
    .for_views()
    .naming_ignored(TempoQuery::MetricsInstant),
    Route::get("/api/counts", READ, |api, request| {
        later(async move { api.counts(request.headers, &request.params()?).await })
    })
    .for_views(),
    Route::get("/api/errors", READ, |api, request| {
        later(async move { api.errors(request.headers, &request.params()?).await })
    })
    .for_views(),
    Route::get("/api/errors/{id}", READ, |api, request| {
        later(async move {
            api.error_group(&request.arguments[0], request.headers, &request.params()?)
                .await
        })
    })
    .for_views(),
    Route::get("/api/compare", READ, |api, request| {
        later(async move { api.compare(request.headers, &request.params()?, &[]).await })
    })
    .or_post(|api, request, body| {
        later(async move {
            let body = read_json(body).await?;
            api.compare(request.headers, &request.params()?, &body).await
        })
    })
    .for_views(),
    Route::get("/api/compare/api/v1/query", READ, |api, request| {
        later(async move { api.canary_metric(request.headers, &request.params()?).await })
    })
    .for_views(),
    Route::get("/api/changes", READ, |api, request| {
        later(async move { api.changes(request.headers, &request.params()?).await })
    })
    .for_views(),
    Route::get("/api/calltree", READ, |api, request| {
        later(api.survey(Subject::CallTree, request.headers, request.query))
    })
    .for_views(),
    Route::get("/api/instrumentation", READ, |api, request| {
        later(api.survey(Subject::Instrumentation, request.headers, request.query))
    })
    .for_views(),
    Route::get("/api/export", READ, |api, request| {
        Box::pin(api.export(request.headers, request.query).map_ok(Reply::Response))
    })
    .for_views(),
    Route::post("/api/export/traces", READ, |api, request, body| {
        let exporting = async move { api.export_traces(request.headers, &read_json(body).await?).await };
        Box::pin(exporting.map_ok(Reply::Response))
    })
    .for_views(),
    Route::post("/api/v2/traces/diff", READ, |api, request, body| {
        later(async move { api.trace_diff(request.headers, &read_json(body).await?).await })
    })
    .for_views(),
    Route::post("/api/file", READ, |api, _, body| later(api.trace_file(body))).for_views(),
    Route::post("/api/mcp", READ, |api, request, body| {
        later(async move {
            api.check_mcp_origin(request.uri, request.headers)?;
            api.mcp(request.headers, &read_json(body).await?).await
        })
    })
    .for_views(),
    Route::get("/api/saved", READ, |api, request| {
        later(async move { api.saved(request.headers, request.client, &request.params()?).await })
    })
    .for_views(),
    Route::post("/api/saved/change", SAVE, |api, request, body| {
        later(async move {
            api.change_saved(request.headers, request.client, &read_json(body).await?)
                .await
        })
    })
    .for_views(),
    Route::post("/api/retention/try", READ, |api, request, body| {
        later(async move { api.try_rules(request.headers, &read_json(body).await?).await })
    }),
    Route::post("/api/classification/try", READ, |api, request, body| {
        later(async move {
            let body = read_json(body).await?;
            api.try_classification(request.headers, request.query, &body).await
        })
    }),
    Route::get(admin_protocol::STATUS_PATH, ADMIN, |api, request| {
        later(api.admin_status(request.query))
    }),
    Route::post(admin_protocol::COMMAND_PATH, ADMIN, |api, request, body| {
        later(async move { api.admin_command(request.headers, &read_json(body).await?).await })
    }),
    Route::get("/ready", ANYONE, |api, _| now(status::ready(&api.readiness))),
    Route::get("/metrics", &[Role::Metrics], |api, _| {
        now(Ok(status::metrics(&api.metrics)))
    }),
    // The page names a tenant's services and spans, so the tenant's readers and scrapers may see it.
    Route::get(SPAN_METRICS_PATH, &[Role::Read, Role::Metrics], |api, request| {
        later(api.span_metrics(request.headers))
    }),
    Route::get("/metrics/query", READ, |api, request| {
        later(api.scrape(request.headers, request.query))
    })
    .for_views()
    .naming_ignored(TempoQuery::MetricsInstant),
    Route::get("/metrics/changes", READ, |api, request| {
        later(api.scrape_changes(request.headers))
    }),
    Route::get("/metrics/incidents", READ, |api, request| {
        later(api.scrape_incidents(request.headers))
    })
    .for_all_tenants(),
    Route::get("/api/incidents", READ, |api, request| {
        later(async move { api.incidents(request.headers, &request.params()?).await })
    })
    .for_views(),
    Route::get("/metrics/requests", READ, |api, request| {
        later(async move { api.scrape_requests(request.headers, &request.params()?).await })
    }),
    Route::get("/status", ADMIN, |api, _| now(Ok(status::overview(api, patterns())))),
    Route::get("/status/version", ANYONE, |api, request| {
        later(async move { Ok(status::version(api.access.is_authenticated(request.headers).await)) })
    }),
    Route::get("/status/config", ADMIN, |api, request| {
        now(status::config(&api.context.settings_in_effect(), request.query))
    }),
    Route::get("/status/runtime_config", ADMIN, |api, request| {
        let (limits, span_metrics) = (api.limits.load(), api.span_counters.settings());
        now(status::runtime_config(&limits, &span_metrics, request.query))
    }),
    Route::get("/status/services", ADMIN, |api, _| {
        now(Ok(status::services(&api.readiness)))
    }),
    Route::get("/status/endpoints", ADMIN, |_, _| {
        now(Ok(status::endpoints(patterns())))
    }),
    Route::get("/status/overrides", ADMIN, |api, _| {
        now(status::overrides(&api.limits.load(), None))
    }),
    Route::get("/status/overrides/{tenant}", ADMIN, |api, request| {
        now(status::overrides(&api.limits.load(), Some(&request.arguments[0])))
    }),
    Route::get("/status/access", ADMIN, |api, _| now(Ok(text(&api.access.page())))),
    Route::get("/status/usage", ADMIN, |api, _| later(api.usage_of_all())),
    Route::get("/status/tenants", ADMIN, |api, request| {
        now(status::tenants(&*api.querier, request.query))
    }),
    Route::get("/status/erasure", ADMIN, |api, _| {
        later(async move { Ok(json_page(&json!(api.querier.cluster_erasure_status().await))) })
    }),
];

/// The route of a raw request path, with the arguments of its pattern; `None` if there is no such route.
pub(crate) fn find(path: &str) -> Option<(&'static Route, Vec<String>)> {
    let path = path.strip_suffix('/').filter(|path| !path.is_empty()).unwrap_or(path);
    // A fixed path goes first: `/api/v2/traces/diff` names no trace.
    let is_fixed_path = |route: &&Route| route.pattern == path && !path.contains('{');
    match ROUTES.iter().find(is_fixed_path) {
        Some(route) => Some((route, Vec::new())),
        None => ROUTES.iter().find_map(|route| Some((route, route.arguments(path)?))),
    }
}

/// The patterns of all routes, for the pages that list them.
pub(super) fn patterns() -> Vec<&'static str> {
    ROUTES.iter().map(|route| route.pattern).collect()
}

fn roles_of(path: &str) -> Option<&'static [Role]> {
    find(path).map(|(route, _)| route.roles)
}
