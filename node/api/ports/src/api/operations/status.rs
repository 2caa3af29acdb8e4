//! Health and status endpoints: the readiness probe, metrics, status pages.

use std::fmt::Display;

use serde_json::json;
use settings::memory::Budgets;
use settings::{LimitSettings, NodeSettings, SpanMetricsSettings};

use crate::api::answer::EncodedAnswer;
use crate::api::answer::plain::{json_page, open_metrics, text};
use crate::api::params::{Params, refuse};
use crate::api::run::Api;
use crate::readiness::Readiness;
use backend::api_error::ApiError;
use backend::querier::Querier;
use process::memory;
use telemetry::metrics::Metrics;

/// A page with one line for each item.
fn list(items: impl IntoIterator<Item = impl Display>) -> EncodedAnswer {
    text(&items.into_iter().map(|item| format!("{item}\n")).collect::<String>())
}

/// The version of Tempo whose API Vivace implements; see docs/reference/tempo-compatibility.md.
const API_VERSION: &str = "3.1.0";

const SAMPLING_LINES_MAX: usize = 20;

/// Grafana detects features from this response: below version 2.2.0 it assumes no streaming. Vivace's own version is
/// reported as the branch.
pub(crate) fn build_info() -> EncodedAnswer {
    let body = json!({
        "version": API_VERSION,
        "revision": telemetry::revision(),
        "branch": format!("vivace-{}", telemetry::VERSION),
        "buildDate": "",
        "buildUser": "",
        "goVersion": "",
    });
    json_page(&body)
}

/// Unauthenticated callers are not told the version.
pub(crate) fn version(is_authenticated: bool) -> EncodedAnswer {
    if is_authenticated {
        text(&format!("vivace {} ({})\n", telemetry::VERSION, telemetry::revision()))
    } else {
        text("vivace\n")
    }
}

pub(crate) fn ready(readiness: &Readiness) -> Result<EncodedAnswer, ApiError> {
    readiness.check().map(text)
}

pub(crate) fn metrics(metrics: &Metrics) -> EncodedAnswer {
    open_metrics(metrics.encode())
}

/// `patterns` are those of all routes.
pub(crate) fn overview(api: &Api, patterns: Vec<&str>) -> EncodedAnswer {
    let cluster = &api.settings.node.cluster;
    let state = if api.readiness.is_ready() { "ready" } else { "not ready" };
    text(&format!(
        "vivace {} ({})\ncluster {cluster}\n{state}\n{}\n{}{}\n{}",
        telemetry::VERSION,
        telemetry::revision(),
        api.access.summary(),
        sampling_lines(api),
        api.notices.lines(),
        patterns
            .into_iter()
            .filter(|pattern| pattern.starts_with("/status/"))
            .collect::<Vec<_>>()
            .join("\n")
    ))
}

/// The tenants of which this node has sampled out the most spans.
fn sampling_lines(api: &Api) -> String {
    let mut received = api.metrics.ingest_stats.received(&[], 0);
    received.sort_by_key(|(tenant, of)| (std::cmp::Reverse(of.sampled_out_spans), tenant.clone()));
    let lines = received.iter().filter_map(|(tenant, of)| {
        let sampling = api.context.sampler.sampling_of(tenant)?;
        Some(format!(
            "tenant {tenant} {sampling}; this node has sampled out {} of {} spans\n",
            of.sampled_out_spans, of.spans
        ))
    });
    lines.take(SAMPLING_LINES_MAX).collect()
}

/// The settings as YAML, with the memory budgets filled in.
fn in_effect(settings: &NodeSettings) -> String {
    let budgets = Budgets::of(settings, memory::available());
    budgets.written_into(settings).to_yaml()
}

/// The effective settings. `mode=defaults` shows the defaults, and `mode=diff` the lines that differ from them.
pub(crate) fn config(settings: &NodeSettings, query: Option<&str>) -> Result<EncodedAnswer, ApiError> {
    match Params::parse(query)?.get("mode") {
        None => Ok(text(&in_effect(settings))),
        Some("defaults") => Ok(text(&in_effect(&NodeSettings::default()))),
        Some("diff") => {
            let defaults = lines_with_path(&in_effect(&NodeSettings::default()));
            let lines = lines_with_path(&in_effect(settings));
            Ok(list(lines.iter().filter(|line| !defaults.contains(line))))
        }
        Some(_) => Err(refuse("invalid mode: must be diff or defaults")),
    }
}

/// The current values of the hot-reloaded sections of the settings; `mode=diff` shows only differences from the
/// defaults.
pub(crate) fn runtime_config(
    limits: &LimitSettings,
    span_metrics: &SpanMetricsSettings,
    query: Option<&str>,
) -> Result<EncodedAnswer, ApiError> {
    let lines = |settings: &NodeSettings| {
        let lines = lines_with_path(&settings.to_yaml()).into_iter();
        let is_live = |line: &String| line.starts_with("limits.") || line.starts_with("span_metrics.");
        lines.filter(is_live).collect::<Vec<_>>()
    };
    let mut shown = lines(&NodeSettings {
        limits: limits.clone(),
        span_metrics: span_metrics.clone(),
        ..NodeSettings::default()
    });
    match Params::parse(query)?.get("mode") {
        None => {}
        Some("diff") => {
            let defaults = lines(&NodeSettings::default());
            shown.retain(|line| !defaults.contains(line));
        }
        Some(_) => return Err(refuse("invalid mode: must be diff")),
    }
    Ok(list(shown))
}

/// Flattens `a:\n  b: 1` to `a.b: 1`, so that each line has its full path.
fn lines_with_path(yaml: &str) -> Vec<String> {
    let mut path: Vec<(usize, String)> = Vec::new();
    let mut lines = Vec::new();
    for line in yaml.lines() {
        // The items of a list are not indented below its name.
        let indent = line.len() - line.trim_start().len() + usize::from(line.trim_start().starts_with("- "));
        while path.last().is_some_and(|(outer, _)| *outer >= indent) {
            path.pop();
        }
        let line = line.trim();
        let before: String = path.iter().map(|(_, name)| format!("{name}.")).collect();
        match line.strip_suffix(':') {
            Some(name) => path.push((indent, name.to_owned())),
            None => lines.push(format!("{before}{line}")),
        }
    }
    lines
}

pub(crate) fn services(readiness: &Readiness) -> EncodedAnswer {
    let state = if readiness.is_ready() { "Running" } else { "Starting" };
    text(&format!("otlp-grpc {state}\notlp-http {state}\nquery-api {state}\n"))
}

pub(crate) fn endpoints(patterns: Vec<&str>) -> EncodedAnswer {
    list(patterns)
}

/// Maximum number of tenants on one page; each name has at most 150 bytes.
const TENANTS_MAX: usize = 10_000;

/// The tenants that have spans, sorted, one per line. `after=NAME` requests the next page; the page after the last is
/// empty.
pub(crate) fn tenants(querier: &dyn Querier, query: Option<&str>) -> Result<EncodedAnswer, ApiError> {
    let params = Params::parse(query)?;
    let tenants = querier.stored_tenants(params.get("after").unwrap_or_default(), TENANTS_MAX);
    Ok(list(tenants))
}

/// The limits of `tenant`, or without it the list of tenants that have overrides.
pub(crate) fn overrides(limits: &LimitSettings, tenant: Option<&str>) -> Result<EncodedAnswer, ApiError> {
    let Some(tenant) = tenant else {
        return Ok(list(limits.tenants.keys()));
    };
    if !settings::limits::is_tenant_id(tenant) {
        return Err(refuse("not a tenant id"));
    }
    let mut settings = NodeSettings::default();
    settings.limits.defaults = limits.of(tenant);
    let yaml = settings.to_yaml();
    let lines = yaml.lines().skip_while(|line| *line != "limits:").skip(2);
    // Stays YAML, lists included: scripts read it.
    let section = lines.map_while(|line| line.strip_prefix("    ").or(line.is_empty().then_some("")));
    Ok(list(section))
}

#[cfg(test)]
mod tests {
    //! Tests the status pages for given settings.

    use super::*;
    use backend::api_error::Kind;

    fn body(encoded: EncodedAnswer) -> String {
        String::from_utf8(encoded.body).unwrap()
    }

    #[test]
    fn the_diff_lists_only_changed_settings() {
        let settings =
            settings::parse("{flush: {tail_age: 30s}, limits: {tenants: {acme: {retention: 3d, keep: [a]}}}}").unwrap();
        assert_eq!(
            body(config(&settings, Some("mode=diff")).unwrap()),
            "limits.tenants.acme.retention: 3d\nlimits.tenants.acme.keep.- a\nflush.tail_age: 30s\n"
        );
        assert_eq!(body(config(&NodeSettings::default(), Some("mode=diff")).unwrap()), "");
        assert!(config(&settings, Some("mode=x")).is_err());
    }

    #[test]
    fn the_runtime_configuration_is_the_limits_in_effect() {
        let limits = settings::parse("limits: {tenants: {acme: {retention: 3d}}}")
            .unwrap()
            .limits;
        let none = SpanMetricsSettings::default();
        let all = body(runtime_config(&limits, &none, None).unwrap());
        assert!(
            all.contains("limits.defaults.retention: 14d\n") && !all.contains("flush"),
            "{all}"
        );
        assert_eq!(
            body(runtime_config(&limits, &none, Some("mode=diff")).unwrap()),
            "limits.tenants.acme.retention: 3d\n"
        );
        let receiver = settings::parse("span_metrics: {remote_write: [{url: 'http://a/w'}]}")
            .unwrap()
            .span_metrics;
        let page = body(runtime_config(&limits, &receiver, Some("mode=diff")).unwrap());
        assert!(page.contains("url: http://a/w\n"), "{page}");
        let refused = runtime_config(&limits, &none, Some("mode=defaults")).unwrap_err();
        assert_eq!(
            (refused.kind, &*refused.message),
            (Kind::Rejected, "invalid mode: must be diff")
        );
    }

    #[test]
    fn overrides_show_the_effective_limits_of_a_tenant() {
        let limits = settings::parse("limits: {tenants: {acme: {retention: 3d, keep: [a], erase: [b]}}}")
            .unwrap()
            .limits;
        assert_eq!(body(overrides(&limits, None).unwrap()), "acme\n");
        assert!(body(overrides(&limits, Some("acme")).unwrap()).contains("retention: 3d\n"));
        assert!(body(overrides(&limits, Some("other")).unwrap()).contains("retention: 14d\n"));
        let page = body(overrides(&limits, Some("acme")).unwrap()).replace('\n', "\n    ");
        let read = settings::parse(&format!("limits:\n  defaults:\n    {page}")).unwrap();
        assert_eq!(read.limits.defaults, limits.of("acme"));
        assert!(overrides(&limits, Some("a/b")).is_err());
    }
}
