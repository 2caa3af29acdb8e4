//! Tests the mapping of paths and methods to routes and their handlers.

use http::Method;

use super::*;
use crate::api::params::ignored_header;
use crate::api::server::route::Handler;

/// A route is written as its pattern, followed by its arguments.
#[test]
fn every_path_has_its_route() {
    for (path, expected) in [
        ("/api/echo", Some("/api/echo")),
        ("/api/echo/", Some("/api/echo")),
        ("/api/status/buildinfo", Some("/api/status/buildinfo")),
        ("/api/traces/0af7", Some("/api/traces/{traceID} 0af7")),
        ("/api/v2/traces/0af7", Some("/api/v2/traces/{traceID} 0af7")),
        ("/api/traces/", None),
        ("/api/traces/a/b", None),
        ("/api/search", Some("/api/search")),
        ("/api/search/tags", Some("/api/search/tags")),
        ("/api/v2/search/tags", Some("/api/v2/search/tags")),
        (
            "/api/search/tag/service.name/values",
            Some("/api/search/tag/{tagName}/values service.name"),
        ),
        (
            "/api/v2/search/tag/.a/values",
            Some("/api/v2/search/tag/{tagName}/values .a"),
        ),
        (
            "/api/v2/search/tag/span.a/b/values",
            Some("/api/v2/search/tag/{tagName}/values span.a/b"),
        ),
        (
            "/api/v2/search/tag/span.a%2Fb/values",
            Some("/api/v2/search/tag/{tagName}/values span.a/b"),
        ),
        (
            "/api/v2/search/tag/span.a%252Fb/values",
            Some("/api/v2/search/tag/{tagName}/values span.a/b"),
        ),
        (
            "/api/v2/search/tag/span.100%25/values",
            Some("/api/v2/search/tag/{tagName}/values span.100%"),
        ),
        (
            "/api/v2/search/tag/values/values",
            Some("/api/v2/search/tag/{tagName}/values values"),
        ),
        ("/api/v2/search/tag//values", None),
        ("/api/v2/search/tag/values", None),
        ("/api/v2/search/tag/%ff/values", None),
        ("/api/v2/search/tag/%zz/values", None),
        ("/ready", Some("/ready")),
        ("/metrics", Some("/metrics")),
        ("/metrics/spans", Some("/metrics/spans")),
        ("/status", Some("/status")),
        ("/status/overrides", Some("/status/overrides")),
        ("/status/tenants", Some("/status/tenants")),
        ("/status/overrides/acme", Some("/status/overrides/{tenant} acme")),
        ("/", Some("/")),
        ("/ui/1f/start.js", Some("/ui/{revision}/{file} 1f start.js")),
        ("/ui/start.js", None),
        ("/ui/1f/a/b.js", Some("/ui/{revision}/{file} 1f a/b.js")),
        ("/api/status/ingest", Some("/api/status/ingest")),
        ("", None),
        ("/api", None),
        ("/API/echo", None),
        ("/api/v2/traces/diff", Some("/api/v2/traces/diff")),
    ] {
        let found = find(path).map(|(route, arguments)| [vec![route.pattern.to_owned()], arguments].concat().join(" "));
        assert_eq!(found.as_deref(), expected, "{path}");
    }
}

#[test]
fn every_pattern_matches_its_own_route() {
    for route in ROUTES {
        let path = route
            .pattern
            .replace("{traceID}", "1")
            .replace("{tagName}", "x")
            .replace("{tenant}", "t");
        assert!(std::ptr::eq(find(&path).unwrap().0, route), "{path}");
    }
}

#[test]
fn the_method_chooses_the_handler() {
    for (path, expected) in [
        ("/api/search", ["get", "get", "get", "use GET"]),
        ("/api/compare", ["get", "get", "post", "use GET"]),
        ("/api/mcp", ["use POST", "use POST", "post", "use POST"]),
    ] {
        let (route, _) = find(path).unwrap();
        let chosen =
            [Method::GET, Method::HEAD, Method::POST, Method::PUT].map(|method| match route.handler(&method) {
                Ok(Handler::Get(_)) => "get".to_owned(),
                Ok(Handler::Post(_)) => "post".to_owned(),
                Err(refusal) => refusal.message.to_string(),
            });
        assert_eq!(chosen, expected, "{path}");
    }
}

#[test]
fn parameters_without_effect_are_named() {
    for (path, query, expected) in [
        ("/api/search", "since=1h&minDuration=1s&unknown=1", ""),
        ("/api/search", "since=1h&start=1&end=2", "since"),
        ("/api/v2/search/tags", "maxStaleValues=5&limit=1", "maxStaleValues"),
        ("/api/metrics/query_range", "since=1h&end=2&step=1", ""),
        ("/api/metrics/query_range", "instant=true&step=1", "step"),
        ("/api/metrics/query", "since=1h&start=1&step=1", "since, step"),
        ("/api/traces/1", "q={}", "q"),
        (
            "/api/v2/traces/1",
            "q={}&match_depth=1&ancestor_depth=1",
            "ancestor_depth",
        ),
    ] {
        let kind = find(path).unwrap().0.tempo_query.unwrap();
        let header = ignored_header(kind, Some(query));
        let names = header.as_ref().map_or("", |(_, names)| names.to_str().unwrap());
        assert_eq!(names, expected, "{path}?{query}");
    }
}
