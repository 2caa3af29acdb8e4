//! Paths that are no route as they stand: those with a proxy's prefix or repeated slashes, and those of Tempo alone.

use super::routes;

/// The path without the prefix that a proxy has left on it (`query.path_prefix`).
pub(super) fn without_prefix<'p>(path: &'p str, prefix: &str) -> &'p str {
    let is_prefixed = |rest: &&str| *rest == "/" || rest.starts_with("/api/") || rest.starts_with("/ui/");
    let rest = path.strip_prefix(prefix).filter(is_prefixed);
    rest.unwrap_or(path)
}

/// The redirect target for a path with repeated slashes, if collapsing them gives a route: a data source whose URL ends
/// in `/` requests `//api/search`. Slashes in a tag name are kept. The bare prefix redirects to `PREFIX/`, because the
/// web UI's files are relative to that path.
pub(super) fn redirect_target(path: &str, prefix: &str) -> Option<String> {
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
    (target != path && routes::find(without_prefix(&target, prefix)).is_some()).then_some(target)
}

/// For a path that only Tempo has: why Vivace lacks it, and what to use instead. `None` for other paths.
pub(super) fn tempo_only_hint(path: &str) -> Option<&'static str> {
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

#[cfg(test)]
mod tests {
    use super::*;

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
            assert_eq!(
                (routes::find(path).is_some(), tempo_only_hint(path).is_some()),
                (false, true),
                "{path}"
            );
        }
        assert_eq!(tempo_only_hint("/status/anything"), None);
        assert!(
            routes::patterns()
                .into_iter()
                .all(|pattern| tempo_only_hint(pattern).is_none())
        );
    }
}
