//! Tests the effective values and the validation errors of specs.

use settings::ByteSize;
use settings::memory::Budgets;

use super::*;

fn environment() -> Environment {
    Environment {
        version: "0.6.1".to_owned(),
        node_image: "registry:5000/vivace/vivace:0.6.1@sha256:0".to_owned(),
        namespace: "vivace-system".to_owned(),
        assigns_ids: false,
        architecture: None,
        ..Environment::default()
    }
}

fn cluster(spec: &str, status: &str) -> TracingCluster {
    let text = format!(
        "{{metadata: {{name: main, namespace: tracing}}, status: {status}, spec: {{storage: {{type: S3, s3: {{bucket: traces}}, \
         credentials: {{secretRef: {{name: s3}}}}}}, {spec}}}, apiVersion: x, kind: y}}"
    );
    crate::test_yaml::parse(&text)
}

fn valid(spec: &str) -> Cluster {
    validate(&cluster(spec, "{}"), &Lookups::default(), &environment()).unwrap()
}

/// The problems of a spec, each as `field: message`.
fn problems(spec: &str) -> Vec<String> {
    match validate(&cluster(spec, "{}"), &Lookups::default(), &environment()) {
        Ok(_) => Vec::new(),
        Err(problems) => problems
            .iter()
            .map(|problem| format!("{}: {}", problem.field, problem.message))
            .collect(),
    }
}

#[test]
fn size_presets_supply_the_defaults() {
    for (spec, replicas, factor, voters, memory) in [
        ("size: demo", 1, 1, 1, 1 << 30),
        ("size: small", 3, 3, 3, 2 << 30),
        ("size: medium", 6, 3, 3, 4 << 30),
        ("size: large", 12, 3, 5, 8 << 30),
        ("replicas: 4", 4, 3, 3, 2 << 30),
        ("replicas: 1, replicationFactor: 1", 1, 1, 1, 2 << 30),
        ("replicas: 2, replicationFactor: 1", 2, 1, 1, 2 << 30),
        ("size: large, replicas: 4", 4, 3, 3, 8 << 30),
        ("resources: {limits: {memory: 3Gi}}", 3, 3, 3, 3 << 30),
        ("resources: {requests: {memory: 3Gi}}", 3, 3, 3, 3 << 30),
    ] {
        let cluster = valid(spec);
        let found = (
            cluster.replicas,
            cluster.replication_factor,
            cluster.voters,
            cluster.memory_bytes,
        );
        assert_eq!(found, (replicas, factor, voters, memory), "{spec}");
    }
    assert!(valid("size: demo").is_single);
    assert!(!valid("size: demo, autoscaling: {mode: Operator, minReplicas: 1}").is_single);
    assert!(!valid("replicas: 2, replicationFactor: 1").is_single);
}

#[test]
fn a_cpu_limit_lowers_the_presets_request() {
    for (limit, request_millis) in [("500m", 500), ("'4'", 1_000)] {
        let cluster = valid(&format!("size: small, resources: {{limits: {{cpu: {limit}}}}}"));
        assert_eq!(cluster.cpu_millis, request_millis);
    }
}

#[test]
fn memory_stays_within_the_limit_for_every_size() {
    for spec in [
        "size: demo",
        "size: small",
        "size: medium",
        "size: large",
        "size: demo, resources: {limits: {memory: 256Mi}}",
    ] {
        let cluster = valid(spec);
        let limit = ByteSize(cluster.memory_bytes);
        let taken = Budgets::of(&cluster.settings, limit).taken();
        assert!(taken.0 <= limit.0 / 100 * 95, "{spec}: {taken} of {limit}");
    }
}

#[test]
fn the_autoscaling_mode_selects_the_source_of_replicas() {
    let replicas = |spec: &str, status: &str| {
        validate(&cluster(spec, status), &Lookups::default(), &environment())
            .unwrap()
            .replicas
    };
    let autoscaled = "{autoscaling: {desiredReplicas: 7}}";
    assert_eq!(replicas("replicas: 4", autoscaled), 4);
    assert_eq!(replicas("autoscaling: {mode: Operator}", "{}"), 3);
    assert_eq!(replicas("autoscaling: {mode: Operator}", autoscaled), 7);
    assert_eq!(replicas("autoscaling: {mode: Operator, maxReplicas: 5}", autoscaled), 5);
    assert_eq!(replicas("autoscaling: {mode: External, minReplicas: 4}", autoscaled), 7);
    assert_eq!(replicas("autoscaling: {mode: External, minReplicas: 4}", "{}"), 4);
    for mode in ["Operator", "External"] {
        let running = "{groups: [{name: node, pods: 5}]}";
        assert_eq!(replicas(&format!("autoscaling: {{mode: {mode}}}"), running), 5);
    }
    assert_eq!(replicas("autoscaling: {mode: External}, replicas: 9", autoscaled), 9);
}

#[test]
fn the_image_is_composed_from_spec_and_defaults() {
    assert_eq!(valid("size: demo").image, "registry:5000/vivace/vivace:0.6.1@sha256:0");
    assert_eq!(valid("version: 0.6.0").image, "registry:5000/vivace/vivace:0.6.0");
    assert_eq!(valid("image: {repository: 'mine:5000/v'}").image, "mine:5000/v:0.6.1");
    assert_eq!(valid("image: {tag: debug}").image, "registry:5000/vivace/vivace:debug");
    assert_eq!(
        valid("image: {tag: debug, digest: 'sha256:1'}").image,
        "registry:5000/vivace/vivace:debug@sha256:1"
    );
}

#[test]
fn only_a_cluster_with_a_saved_shard_count_gets_one() {
    for (spec, status, count) in [
        ("size: small", "{}", 2),
        ("size: large", "{}", 2),
        ("size: large, config: {shards: {count: 32}}", "{}", 32),
        // A saved count grows with the size, and never shrinks.
        ("size: large", "{shards: 8}", 128),
        ("size: small", "{shards: 128}", 128),
        ("size: small, config: {shards: {count: 32}}", "{shards: 8}", 32),
    ] {
        let cluster = validate(&cluster(spec, status), &Lookups::default(), &environment()).unwrap();
        assert_eq!(cluster.settings.shards.count, count, "{spec} {status}");
    }
}

#[test]
fn senders_stay_in_their_zone_where_nodes_are_spread_evenly() {
    for (spec, prefers) in [
        ("topology: {zones: [a, b, c]}", true),
        ("size: large", false),
        ("topology: {zones: [a]}", false),
        ("topology: {zones: [a, b, c], zoneKey: rack}", false),
        ("exposure: {preferSameZone: Always}", true),
        ("exposure: {preferSameZone: Never}, topology: {zones: [a, b, c]}", false),
    ] {
        assert_eq!(valid(spec).prefers_same_zone, prefers, "{spec}");
    }
}

#[test]
fn nodes_are_spread_evenly() {
    let cluster = valid("replicas: 7, topology: {zones: [a, b, c]}");
    assert_eq!(cluster.spread(7), [3, 2, 2]);
    assert_eq!(cluster.spread(3), [1, 1, 1]);
    assert_eq!(cluster.spread(2), [1, 1, 0]);
    assert_eq!(cluster.floor(), 3);
    assert_eq!(valid("size: demo").floor(), 1);
}

#[test]
fn errors_beyond_the_schema_name_their_field() {
    for (spec, wanted) in [
        (
            "autoscaling: {mode: External}, replicas: 2",
            "spec.replicas: 2 nodes cannot hold 3 copies",
        ),
        (
            "resources: {requests: {cpu: much}}",
            "spec.resources.requests.cpu: \"much\" is not a quantity",
        ),
        (
            "resources: {requests: {memory: 4Gi}, limits: {memory: 2Gi}}",
            "spec.resources.limits.memory: must not be below",
        ),
        (
            "resources: {requests: {cpu: '2'}, limits: {cpu: 500m}}",
            "spec.resources.limits.cpu: must not be below",
        ),
        (
            "resources: {limits: {memory: 255Mi}}",
            "spec.resources.limits.memory: a node or scanner needs at least",
        ),
        (
            "retention: {deleteGrace: 30s}",
            "spec.retention.deleteGrace: must not be below the longest query",
        ),
        (
            "limits: {maxSearchRange: 30s}",
            "spec.limits.maxSearchRange: 30s is too small",
        ),
        (
            "receivers: {otlp: {http: {allowedOrigins: ['https://a.example', shop.example]}}}",
            "spec.receivers.otlp.http.allowedOrigins: \"shop.example\" is not an origin",
        ),
        ("tls: {mode: Disabled}", "spec.tls.mode: Disabled is for one node"),
        ("config: {flush: {tail: 1}}", "spec.config: unknown field `tail`"),
        (
            "config: {node: {cluster: other}}",
            "spec.config.node: cannot be set here",
        ),
        (
            "config: {storage: {s3: {bucket: other}}}",
            "spec.config.storage.s3: cannot be set here",
        ),
        (
            "config: {query: {search_limit: 0}}",
            "spec.config.query.search_limit: must be at least 1",
        ),
        (
            "auth: {tenancy: {namespaceSelector: {matchExpressions: [{key: a, operator: Near}]}}}",
            "spec.auth.tenancy.namespaceSelector:",
        ),
    ] {
        let found = problems(spec);
        assert!(
            found.iter().any(|problem| problem.starts_with(wanted)),
            "{spec}: {found:#?}"
        );
    }
    // The smallest volume that the schema allows is enough for a node.
    assert_eq!(problems("persistence: {size: 1Gi}"), Vec::<String>::new());
}
