//! Parsing and validation of the section `span_metrics`.

use super::processors::Processor;
use super::{GeneratorSettings, SpanMetricsSettings};
use crate::{NodeSettings, parse};

fn read(text: &str) -> SpanMetricsSettings {
    parse(&format!("span_metrics: {text}")).unwrap().span_metrics
}

fn problems_of(text: &str) -> String {
    match parse(&format!("span_metrics: {text}")) {
        Ok(_) => "valid".to_owned(),
        Err(error) => error.to_string(),
    }
}

#[test]
fn the_example_names_every_field_of_this_section() {
    let example = include_str!("../../example.yaml");
    let settings = SpanMetricsSettings::default();
    let text = serde_saphyr::to_string(&settings).unwrap();
    // Fields without a value exist only for compatibility with Tempo's files.
    for line in text.lines().filter(|line| !line.ends_with("null")) {
        let key = line.trim().trim_start_matches("- ").split(':').next().unwrap();
        assert!(
            line.trim().starts_with('-') || example.contains(&format!("{key}:")),
            "{key}"
        );
    }
}

/// The operator writes settings for nodes that may be older than itself.
#[test]
fn an_unused_section_is_not_serialized() {
    assert!(!NodeSettings::default().to_yaml().contains("span_metrics"));
    assert!(!SpanMetricsSettings::default().is_used());
}

#[test]
fn a_receiver_enables_the_default_processors() {
    let all = |settings: &GeneratorSettings| {
        let parts = Processor::PARTS.into_iter().filter(|part| settings.makes(*part));
        parts.collect::<Vec<_>>()
    };
    let receiver = "remote_write: [{url: 'http://a:1/w'}]";
    assert_eq!(all(&read("{}").of("acme")), []);
    let usual = all(&read(&format!("{{{receiver}}}")).of("acme"));
    assert_eq!(usual, Processor::PARTS[..5]);
    let own = read(&format!("{{tenants: {{acme: {{{receiver}}}, other: }}}}"));
    assert!(own.is_used() && own.of("acme").makes_any() && !own.of("other").makes_any());
    let without = read(&format!("{{{receiver}, tenants: {{acme: {{remote_write: []}}}}}}"));
    assert!(!without.of("acme").makes_any() && without.of("other").makes_any());
    let one = read("{defaults: {processors: [span-metrics-size, host-info]}}").of("acme");
    assert_eq!(all(&one), [Processor::SpanMetricsSize, Processor::HostInfo]);
}

#[test]
fn a_tenant_overrides_only_the_named_fields() {
    let settings = read(
        "{defaults: {span_metrics: {dimensions: [a], enable_target_info: true}, service_graphs: {wait: 5s}},
          tenants: {acme: {span_metrics: {dimensions: [b.c]}, label_sets_max: 7}}}",
    );
    let (acme, other) = (settings.of("acme"), settings.of("other"));
    assert_eq!(acme.span_metrics.dimensions, ["b.c"]);
    assert!(acme.span_metrics.enable_target_info);
    assert_eq!(acme.service_graphs, other.service_graphs);
    assert_eq!((acme.label_sets_max, other.label_sets_max), (7, 10_000));
    assert_eq!(other.span_metrics.dimensions, ["a"]);
}

#[test]
fn tempo_processor_sections_are_accepted_unchanged() {
    let text = "
  defaults:
    processors: [service-graphs, span-metrics, local-blocks]
    span_metrics:
      histogram_buckets: [0.1, 1, 10]
      intrinsic_dimensions: {status_message: true}
      dimensions: [http.method, http.target]
      dimension_mappings: [{name: svc, source_labels: [service.name, service.namespace], join: /}]
      filter_policies:
        - include: {match_type: strict, attributes: [{key: kind, value: SPAN_KIND_SERVER}, {key: span.n, value: 3}]}
          exclude: {match_type: regex, attributes: [{key: resource.location, value: eu-.*}]}
    service_graphs: {wait: 10s, max_items: 10000, workers: 10}
";
    let settings = read(text);
    assert_eq!(settings.defaults.span_metrics.histogram_buckets, [0.1, 1.0, 10.0]);
    assert_eq!(
        settings.without_effect(),
        [
            "span_metrics.defaults.processors: local-blocks",
            "span_metrics.defaults.service_graphs.workers",
            "span_metrics.defaults.service_graphs.max_items",
        ]
    );
    let all = NodeSettings {
        span_metrics: settings,
        ..NodeSettings::default()
    };
    assert_eq!(parse(&all.to_yaml()).unwrap(), all, "{}", all.to_yaml());
}

#[test]
fn validation_errors_name_the_field() {
    for (text, expected) in [
        ("{interval: 10m}", "span_metrics.interval: 10m is too large: at most 5m"),
        (
            "{external_labels: {a-b: c}}",
            "span_metrics.external_labels.a-b: \"a-b\" is not a valid label name",
        ),
        (
            "{tenant_label: __name__}",
            "span_metrics.tenant_label: \"__name__\" is not a valid label name",
        ),
        (
            "{defaults: {label_sets_max: 0}}",
            "span_metrics.defaults.label_sets_max: must not be 0",
        ),
        (
            "{defaults: {span_metrics: {histogram_buckets: [1, 1]}}}",
            "span_metrics.defaults.span_metrics.histogram_buckets: must be seconds above 0, ascending",
        ),
        (
            "{defaults: {span_metrics: {histogram_buckets: [.nan]}}}",
            "span_metrics.defaults.span_metrics.histogram_buckets: must be seconds",
        ),
        (
            "{defaults: {span_metrics: {dimensions: [a, le]}}}",
            "span_metrics.defaults.span_metrics.dimensions.1: \"le\" cannot be a label: histograms have a label of that name",
        ),
        (
            "{defaults: {service_graphs: {dimensions: [le]}}}",
            "span_metrics.defaults.service_graphs.dimensions.0: \"le\" cannot be a label",
        ),
        (
            "{defaults: {span_metrics: {dimensions: [a.b], dimension_mappings: [{name: a_b, source_labels: [c]}]}}}",
            "span_metrics.defaults.span_metrics.dimension_mappings.0.name: \"a_b\" is already the name of another label",
        ),
        (
            "{defaults: {span_metrics: {filter_policies: [{include: {match_type: regex, attributes: [{key: name, value: '('}]}}]}}}",
            "span_metrics.defaults.span_metrics.filter_policies.0.include.attributes.0.value: is not a valid regular expression",
        ),
        (
            "{defaults: {service_graphs: {filter_policies: [{exclude: {attributes: [{key: x, value: 1}]}}]}}}",
            "span_metrics.defaults.service_graphs.filter_policies.0.exclude.attributes.0.key: \"x\" is not one of",
        ),
        ("{tenants: {a/b: {}}}", "span_metrics.tenants.a/b: not a tenant id"),
        (
            "{tenants: {acme: {remote_write: [{url: 'ftp://a'}]}}}",
            "span_metrics.tenants.acme.remote_write.0.url: must be a URL",
        ),
    ] {
        assert!(problems_of(text).starts_with(expected), "{text}: {}", problems_of(text));
    }
}

#[test]
fn a_receiver_is_checked() {
    for (receiver, expected) in [
        ("{url: 'http://prometheus:9090/api/v1/write'}", "valid"),
        ("{url: 'https://[::1]:9090/api/v1/write?extra_label=a=b'}", "valid"),
        ("{url: 'https://a/w', header_files: {Authorization: /k}}", "valid"),
        ("{}", "url: is missing"),
        ("{url: 'http://me:secret@a/w'}", "url: must be a URL"),
        (
            "{url: 'http://a/w', headers: {Content-Type: x}}",
            "headers.Content-Type: is set by the protocol",
        ),
        (
            "{url: 'http://a/w', headers: {'a b': x}}",
            "headers.a b: is not a valid header name",
        ),
        (
            "{url: 'http://a/w', bearer_file: /t, sigv4: {region: r}}",
            ": basic, bearer_file, sigv4",
        ),
        (
            "{url: 'http://a/w', basic: {username: a}}",
            "basic.password_file: is missing",
        ),
        (
            "{url: 'https://a/w', tls: {key_file: /k}}",
            "tls: certificate_file and key_file go together",
        ),
        ("{url: 'http://a/w', tls: {ca_file: /c}}", "tls: has no effect"),
    ] {
        let said = problems_of(&format!("{{remote_write: [{receiver}]}}"));
        let said = said.strip_prefix("span_metrics.remote_write.0").unwrap_or(&said);
        let said = said.strip_prefix('.').unwrap_or(said);
        assert!(said.starts_with(expected), "{receiver}: {said}");
    }
    let many = |count: usize| {
        let all: Vec<_> = (0..count)
            .map(|number| format!("{{url: 'http://a:{}/w'}}", number + 1))
            .collect();
        problems_of(&format!("{{remote_write: [{}]}}", all.join(", ")))
    };
    assert_eq!(many(16), "valid");
    assert_eq!(many(17), "span_metrics.remote_write: must name at most 16 receivers");
    let twice = problems_of("{remote_write: [{url: 'http://a:1/x'}, {url: 'http://a:1/y'}]}");
    assert_eq!(
        twice,
        "span_metrics.remote_write.1.name: \"a:1\" is already the name of another receiver"
    );
}
