//! HTTP routing of the query API. Handwritten, because tag names may contain slashes, percent signs and any other
//! character, encoded once or twice.

use settings::Role;

use super::params::percent_decode;

/// An endpoint of the API. The strings are decoded.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Route {
    /// The HTML document of the web UI.
    Page,
    /// A static file of the web UI: revision and name.
    PageFile(String, String),
    Echo,
    BuildInfo,
    OpenApi,
    IngestStatus,
    Usage,
    PageSettings,
    /// The issuers that people can sign in with, or one issuer's authorization request.
    SignIn,
    /// The exchange of an authorization code for a token.
    SignInToken,
    TraceV1(String),
    TraceV2(String),
    Search,
    Tags,
    TagsV2,
    TagValues(String),
    TagValuesV2(String),
    MetricsRange,
    MetricsInstant,
    Counts,
    Errors,
    ErrorGroup(String),
    Compare,
    Changes,
    CallTree,
    Instrumentation,
    Export,
    TraceDiff,
    TraceFile,
    Mcp,
    RetentionTrial,
    ClassificationTrial,
    AdminStatus,
    AdminCommand,
    Ready,
    Metrics,
    SpanMetrics,
    QueryScrape,
    ChangesScrape,
    IncidentsScrape,
    Incidents,
    RequestsScrape,
    Status,
    StatusVersion,
    StatusConfig,
    StatusRuntimeConfig,
    StatusServices,
    StatusEndpoints,
    StatusOverrides(Option<String>),
    StatusAccess,
    StatusUsage,
    StatusTenants,
    StatusErasure,
}

/// Every route, with empty parameters.
static ROUTES: &[Route] = &[
    Route::Page,
    Route::PageFile(String::new(), String::new()),
    Route::Echo,
    Route::BuildInfo,
    Route::OpenApi,
    Route::IngestStatus,
    Route::Usage,
    Route::PageSettings,
    Route::SignIn,
    Route::SignInToken,
    Route::TraceV1(String::new()),
    Route::TraceV2(String::new()),
    Route::Search,
    Route::Tags,
    Route::TagsV2,
    Route::TagValues(String::new()),
    Route::TagValuesV2(String::new()),
    Route::MetricsRange,
    Route::MetricsInstant,
    Route::Counts,
    Route::Errors,
    Route::ErrorGroup(String::new()),
    Route::Compare,
    Route::Changes,
    Route::CallTree,
    Route::Instrumentation,
    Route::Export,
    Route::TraceDiff,
    Route::TraceFile,
    Route::Mcp,
    Route::RetentionTrial,
    Route::ClassificationTrial,
    Route::AdminStatus,
    Route::AdminCommand,
    Route::Ready,
    Route::Metrics,
    Route::SpanMetrics,
    Route::QueryScrape,
    Route::ChangesScrape,
    Route::IncidentsScrape,
    Route::Incidents,
    Route::RequestsScrape,
    Route::Status,
    Route::StatusVersion,
    Route::StatusConfig,
    Route::StatusRuntimeConfig,
    Route::StatusServices,
    Route::StatusEndpoints,
    Route::StatusOverrides(None),
    Route::StatusOverrides(Some(String::new())),
    Route::StatusAccess,
    Route::StatusUsage,
    Route::StatusTenants,
    Route::StatusErasure,
];

/// The route of a raw request path; `None` if there is no such route.
pub(crate) fn route(path: &str) -> Option<Route> {
    let path = path.strip_suffix('/').filter(|path| !path.is_empty()).unwrap_or(path);
    // A pattern with braces has parameters, so it never matches literally.
    let is_fixed_path = |route: &&Route| route.pattern() == path && !path.contains('{');
    if let Some(route) = ROUTES.iter().find(is_fixed_path) {
        return Some(route.clone());
    }
    let tag = |prefix: &str| path.strip_prefix(prefix)?.strip_suffix("/values").and_then(tag_name);
    Some(if let Some(id) = path.strip_prefix("/api/v2/traces/") {
        Route::TraceV2(one_segment(id)?)
    } else if let Some(id) = path.strip_prefix("/api/traces/") {
        Route::TraceV1(one_segment(id)?)
    } else if let Some(id) = path.strip_prefix("/api/errors/") {
        Route::ErrorGroup(one_segment(id)?)
    } else if let Some(name) = tag("/api/v2/search/tag/") {
        Route::TagValuesV2(name)
    } else if let Some(name) = tag("/api/search/tag/") {
        Route::TagValues(name)
    } else if let Some(file) = path.strip_prefix("/ui/") {
        let (revision, name) = file.split_once('/')?;
        Route::PageFile(one_segment(revision)?, percent_decode(name)?)
    } else {
        Route::StatusOverrides(Some(one_segment(path.strip_prefix("/status/overrides/")?)?))
    })
}

/// The path without the prefix that a proxy has left on it (`query.path_prefix`).
pub(crate) fn without_prefix<'p>(path: &'p str, prefix: &str) -> &'p str {
    let is_prefixed = |rest: &&str| *rest == "/" || rest.starts_with("/api/") || rest.starts_with("/ui/");
    let rest = path.strip_prefix(prefix).filter(is_prefixed);
    rest.unwrap_or(path)
}

/// The redirect target for a path with repeated slashes, if collapsing them gives a route: a data source whose URL ends
/// in `/` requests `//api/search`. Slashes in a tag name are kept. The bare prefix redirects to `PREFIX/`, because the
/// web UI's files are relative to that path.
pub(crate) fn redirect_target(path: &str, prefix: &str) -> Option<String> {
    const TAG: &str = "/search/tag/";
    if !prefix.is_empty() && path == prefix {
        return Some(format!("{prefix}/"));
    }
    if !path.contains("//") {
        return None;
    }
    let (fixed, name) = path.find(TAG).map_or((path, ""), |at| path.split_at(at + TAG.len()));
    let mut target = String::with_capacity(path.len());
    for c in fixed.chars() {
        if c != '/' || !target.ends_with('/') {
            target.push(c);
        }
    }
    target.push_str(name);
    (target != path && route(without_prefix(&target, prefix)).is_some()).then_some(target)
}

/// For a path that only Tempo has: why Vivace lacks it, and what to use instead. `None` for other paths.
pub(crate) fn tempo_only_hint(path: &str) -> Option<&'static str> {
    let path = path.strip_suffix('/').unwrap_or(path);
    Some(match path {
        "/status/usage-stats" => "Vivace reports no usage, so there are no usage stats",
        "/status/backendscheduler" | "/backend-worker/ring" => {
            "there is no backend scheduler: the leader of the ring merges and deletes blocks, see /metrics"
        }
        "/memberlist" | "/distributor/ring" | "/live-store/ring" | "/partition-ring" | "/partition/ring" => {
            "membership is kept in a Raft group: run `vivace admin status` against the admin port"
        }
        "/usage_metrics" => "bytes by service and attribute are at /api/usage, and by tenant in /metrics",
        "/live-store/prepare-downscale" | "/live-store/prepare-partition-downscale" => {
            "a node is drained by `vivace admin drain` at the admin port"
        }
        "/api/overrides" => "limits of tenants are in the settings file, read them at /status/overrides",
        _ if path.starts_with("/debug/pprof") => "Go's pprof profiles are not available; see /metrics",
        _ => return None,
    })
}

impl Route {
    /// Whether the route takes its query in the body, and therefore needs POST.
    pub(crate) fn is_posted(&self) -> bool {
        matches!(
            self,
            Self::TraceDiff
                | Self::TraceFile
                | Self::Mcp
                | Self::RetentionTrial
                | Self::ClassificationTrial
                | Self::AdminCommand
                | Self::SignInToken
        )
    }

    /// The roles of which a caller needs one. Empty for routes that load balancers and browsers request without a
    /// credential.
    pub(crate) fn roles(&self) -> &'static [Role] {
        match self {
            Self::Page | Self::PageFile(..) | Self::SignIn | Self::SignInToken | Self::Ready | Self::StatusVersion => {
                &[]
            }
            Self::Metrics => &[Role::Metrics],
            // The page names a tenant's services and spans, so the tenant's readers and scrapers may see it.
            Self::SpanMetrics => &[Role::Read, Role::Metrics],
            Self::Status
            | Self::StatusConfig
            | Self::StatusRuntimeConfig
            | Self::StatusServices
            | Self::StatusEndpoints
            | Self::StatusOverrides(_)
            | Self::StatusAccess
            | Self::AdminStatus
            | Self::AdminCommand
            | Self::StatusUsage
            | Self::StatusErasure
            | Self::StatusTenants => &[Role::Admin],
            Self::Echo
            | Self::BuildInfo
            | Self::OpenApi
            | Self::IngestStatus
            | Self::Usage
            | Self::PageSettings
            | Self::TraceV1(_)
            | Self::TraceV2(_)
            | Self::Search
            | Self::Tags
            | Self::TagsV2
            | Self::TagValues(_)
            | Self::TagValuesV2(_)
            | Self::MetricsRange
            | Self::MetricsInstant
            | Self::Counts
            | Self::Errors
            | Self::ErrorGroup(_)
            | Self::Compare
            | Self::Changes
            | Self::CallTree
            | Self::Instrumentation
            | Self::Export
            | Self::QueryScrape
            | Self::ChangesScrape
            | Self::IncidentsScrape
            | Self::Incidents
            | Self::RequestsScrape
            | Self::RetentionTrial
            | Self::ClassificationTrial
            | Self::TraceDiff
            | Self::TraceFile
            | Self::Mcp => &[Role::Read],
        }
    }

    /// Whether a reader with a view may use the route: it applies the view, or reads no spans.
    pub(crate) fn serves_views(&self) -> bool {
        match self {
            Self::TraceV1(_)
            | Self::TraceV2(_)
            | Self::Search
            | Self::Tags
            | Self::TagsV2
            | Self::TagValues(_)
            | Self::TagValuesV2(_)
            | Self::MetricsRange
            | Self::MetricsInstant
            | Self::Counts
            | Self::Errors
            | Self::ErrorGroup(_)
            | Self::Compare
            | Self::Changes
            | Self::CallTree
            | Self::Instrumentation
            | Self::Export
            | Self::Incidents
            | Self::QueryScrape
            | Self::TraceDiff
            | Self::Mcp
            | Self::Echo
            | Self::BuildInfo
            | Self::OpenApi
            | Self::PageSettings
            | Self::TraceFile => true,
            // A view limits the role `read` alone, so a new route with that role is refused until it is listed.
            _ => !self.roles().contains(&Role::Read),
        }
    }

    /// The route's pattern, a metric label; it never contains client input.
    pub(crate) fn pattern(&self) -> &'static str {
        match self {
            Self::Page => "/",
            Self::PageFile(..) => "/ui/{revision}/{file}",
            Self::Echo => "/api/echo",
            Self::BuildInfo => "/api/status/buildinfo",
            Self::OpenApi => "/api/openapi.json",
            Self::IngestStatus => "/api/status/ingest",
            Self::Usage => "/api/usage",
            Self::PageSettings => "/api/status/ui",
            Self::SignIn => "/api/sign-in",
            Self::SignInToken => "/api/sign-in/token",
            Self::TraceV1(_) => "/api/traces/{traceID}",
            Self::TraceV2(_) => "/api/v2/traces/{traceID}",
            Self::Search => "/api/search",
            Self::Tags => "/api/search/tags",
            Self::TagsV2 => "/api/v2/search/tags",
            Self::TagValues(_) => "/api/search/tag/{tagName}/values",
            Self::TagValuesV2(_) => "/api/v2/search/tag/{tagName}/values",
            Self::MetricsRange => "/api/metrics/query_range",
            Self::Counts => "/api/counts",
            Self::Errors => "/api/errors",
            Self::ErrorGroup(_) => "/api/errors/{id}",
            Self::MetricsInstant => "/api/metrics/query",
            Self::Compare => "/api/compare",
            Self::Changes => "/api/changes",
            Self::CallTree => "/api/calltree",
            Self::Instrumentation => "/api/instrumentation",
            Self::Export => "/api/export",
            Self::TraceDiff => "/api/v2/traces/diff",
            Self::TraceFile => "/api/file",
            Self::Mcp => "/api/mcp",
            Self::RetentionTrial => "/api/retention/try",
            Self::ClassificationTrial => "/api/classification/try",
            Self::AdminStatus => admin_protocol::STATUS_PATH,
            Self::AdminCommand => admin_protocol::COMMAND_PATH,
            Self::Ready => "/ready",
            Self::Metrics => "/metrics",
            Self::SpanMetrics => "/metrics/spans",
            Self::QueryScrape => "/metrics/query",
            Self::ChangesScrape => "/metrics/changes",
            Self::IncidentsScrape => "/metrics/incidents",
            Self::Incidents => "/api/incidents",
            Self::RequestsScrape => "/metrics/requests",
            Self::Status => "/status",
            Self::StatusVersion => "/status/version",
            Self::StatusConfig => "/status/config",
            Self::StatusRuntimeConfig => "/status/runtime_config",
            Self::StatusServices => "/status/services",
            Self::StatusEndpoints => "/status/endpoints",
            Self::StatusOverrides(None) => "/status/overrides",
            Self::StatusOverrides(Some(_)) => "/status/overrides/{tenant}",
            Self::StatusAccess => "/status/access",
            Self::StatusUsage => "/status/usage",
            Self::StatusTenants => "/status/tenants",
            Self::StatusErasure => "/status/erasure",
        }
    }

    /// The patterns of all routes, for the page that lists them.
    pub(crate) fn patterns() -> Vec<&'static str> {
        ROUTES.iter().map(Self::pattern).collect()
    }
}

fn one_segment(text: &str) -> Option<String> {
    let decoded = percent_decode(text)?;
    (!decoded.is_empty() && !text.contains('/')).then_some(decoded)
}

/// Grafana encodes the name twice, other clients once; a name that decodes again was encoded twice.
fn tag_name(text: &str) -> Option<String> {
    let once = percent_decode(text)?;
    let name = percent_decode(&once).unwrap_or(once);
    (!name.is_empty()).then_some(name)
}

#[cfg(test)]
mod tests {
    //! Tests the mapping of paths to routes.

    use super::*;

    #[test]
    fn every_path_has_its_route() {
        let name = |name: &str| name.to_owned();
        for (path, expected) in [
            ("/api/echo", Some(Route::Echo)),
            ("/api/echo/", Some(Route::Echo)),
            ("/api/status/buildinfo", Some(Route::BuildInfo)),
            ("/api/traces/0af7", Some(Route::TraceV1(name("0af7")))),
            ("/api/v2/traces/0af7", Some(Route::TraceV2(name("0af7")))),
            ("/api/traces/", None),
            ("/api/traces/a/b", None),
            ("/api/search", Some(Route::Search)),
            ("/api/search/tags", Some(Route::Tags)),
            ("/api/v2/search/tags", Some(Route::TagsV2)),
            (
                "/api/search/tag/service.name/values",
                Some(Route::TagValues(name("service.name"))),
            ),
            ("/api/v2/search/tag/.a/values", Some(Route::TagValuesV2(name(".a")))),
            (
                "/api/v2/search/tag/span.a/b/values",
                Some(Route::TagValuesV2(name("span.a/b"))),
            ),
            (
                "/api/v2/search/tag/span.a%2Fb/values",
                Some(Route::TagValuesV2(name("span.a/b"))),
            ),
            (
                "/api/v2/search/tag/span.a%252Fb/values",
                Some(Route::TagValuesV2(name("span.a/b"))),
            ),
            (
                "/api/v2/search/tag/span.100%25/values",
                Some(Route::TagValuesV2(name("span.100%"))),
            ),
            (
                "/api/v2/search/tag/values/values",
                Some(Route::TagValuesV2(name("values"))),
            ),
            ("/api/v2/search/tag//values", None),
            ("/api/v2/search/tag/values", None),
            ("/api/v2/search/tag/%ff/values", None),
            ("/api/v2/search/tag/%zz/values", None),
            ("/ready", Some(Route::Ready)),
            ("/metrics", Some(Route::Metrics)),
            ("/metrics/spans", Some(Route::SpanMetrics)),
            ("/status", Some(Route::Status)),
            ("/status/overrides", Some(Route::StatusOverrides(None))),
            ("/status/tenants", Some(Route::StatusTenants)),
            (
                "/status/overrides/acme",
                Some(Route::StatusOverrides(Some(name("acme")))),
            ),
            ("/", Some(Route::Page)),
            ("/ui/1f/start.js", Some(Route::PageFile(name("1f"), name("start.js")))),
            ("/ui/start.js", None),
            ("/ui/1f/a/b.js", Some(Route::PageFile(name("1f"), name("a/b.js")))),
            ("/api/status/ingest", Some(Route::IngestStatus)),
            ("", None),
            ("/api", None),
            ("/API/echo", None),
        ] {
            assert_eq!(route(path), expected, "{path}");
        }
    }

    #[test]
    fn the_path_prefix_is_optional() {
        for (path, prefix, expected) in [
            ("/api/echo", "", "/api/echo"),
            ("/tempo/api/echo", "/tempo", "/api/echo"),
            ("/api/echo", "/tempo", "/api/echo"),
            ("/tempo/ready", "/tempo", "/tempo/ready"),
            ("/tempo/", "/tempo", "/"),
            ("/tempo/ui/1f/start.js", "/tempo", "/ui/1f/start.js"),
            ("/tempos/api/echo", "/tempo", "/tempos/api/echo"),
        ] {
            assert_eq!(without_prefix(path, prefix), expected, "{path} {prefix}");
        }
    }

    #[test]
    fn repeated_slashes_are_collapsed_if_that_gives_a_route() {
        let id = "/api/v2/traces/0af7";
        for (path, expected) in [
            ("//api/v2/traces/0af7", Some(id)),
            ("///api//v2/traces//0af7", Some(id)),
            ("/tempo//api/echo", Some("/tempo/api/echo")),
            ("//tempo/api/echo", Some("/tempo/api/echo")),
            ("//ready", Some("/ready")),
            (
                "//api/v2/search/tag/span.a//b/values",
                Some("/api/v2/search/tag/span.a//b/values"),
            ),
            (id, None),
            ("//nowhere.example/api/echo", None),
            ("//nowhere", None),
            ("//", Some("/")),
            ("/tempo", Some("/tempo/")),
            ("", None),
        ] {
            assert_eq!(redirect_target(path, "/tempo").as_deref(), expected, "{path}");
        }
    }

    #[test]
    fn paths_that_only_tempo_has_get_an_explanation() {
        for path in [
            "/status/usage-stats",
            "/status/backendscheduler/",
            "/memberlist",
            "/usage_metrics",
            "/live-store/prepare-downscale",
            "/api/overrides",
            "/debug/pprof/heap",
        ] {
            assert_eq!((route(path), tempo_only_hint(path).is_some()), (None, true), "{path}");
        }
        assert_eq!(tempo_only_hint("/status/anything"), None);
        assert!(
            Route::patterns()
                .into_iter()
                .all(|pattern| tempo_only_hint(pattern).is_none())
        );
    }

    #[test]
    fn every_pattern_matches_its_own_route() {
        for pattern in Route::patterns() {
            let path = pattern
                .replace("{traceID}", "1")
                .replace("{tagName}", "x")
                .replace("{tenant}", "t");
            assert_eq!(route(&path).unwrap().pattern(), pattern);
        }
    }
}
