//! Alerts and dashboards: every metric that they name exists, and every alert has a runbook section.
//!
//! The rules and the operator's metrics during its faults are recorded in `testdata/alerts`, on which the end-to-end
//! suite runs `promtool`.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use crds::TracingCluster;
use serde_json::{Value, json};
use vivace_operator::context::Counters;
use vivace_operator::metrics;
use vivace_operator::objects::build;

use crate::fixture::Operator;
use crate::golden::{check, testdata};
use crate::objects::{input, validated};

fn repository(path: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(path)
}

fn read(path: &str) -> String {
    std::fs::read_to_string(repository(path)).unwrap()
}

/// The objects of this kind that are built for a cluster.
fn objects_of_kind(kind: &str) -> Vec<Value> {
    let minimal = std::fs::read_to_string(testdata("objects/minimal.yaml")).unwrap();
    // Enable every feature that adds alerts.
    let more = "  auth: {access: {mode: Required}}\n  spanMetrics: {remoteWrite: [{name: main, url: 'http://a/w'}]}\n";
    let backup = "  backup: {storage: {type: S3, s3: {bucket: safe}}, maxAge: 2h}\n";
    let input = input(&format!("{minimal}{more}{backup}  scanners: {{}}\n"));
    let mut given = input.given.clone();
    given.served = vivace_operator::objects::DiscoveredKinds(vivace_operator::objects::DiscoveredKinds::ALL.into());
    let objects = build(&validated(&input), &given).foreign;
    let objects = objects.iter().map(|object| serde_json::to_value(object).unwrap());
    objects.filter(|object| object["kind"] == kind).collect()
}

#[test]
fn every_alert_links_to_its_runbook_section() {
    const RUNBOOK: &str = "docs/operate/runbook.md";
    let page = read(RUNBOOK);
    let (_, sections) = page.split_once("\n## Alerts\n").unwrap();
    let sections: BTreeSet<&str> = sections.lines().filter_map(|line| line.strip_prefix("### ")).collect();
    let mut alerts = BTreeSet::new();
    for rule in objects_of_kind("PrometheusRule")[0]["spec"]["groups"][0]["rules"]
        .as_array()
        .unwrap()
    {
        let name = rule["alert"].as_str().unwrap().to_owned();
        let url = rule["annotations"]["runbook_url"].as_str().unwrap();
        assert!(
            url.ends_with(&format!("/blob/main/{RUNBOOK}#{}", name.to_lowercase())),
            "{url}"
        );
        alerts.insert(name);
    }
    assert!(read("charts/vivace/values.yaml").contains(&format!("/blob/main/{RUNBOOK}\n")));
    let chart = read("charts/vivace/templates/operator.yaml");
    for name in chart.lines().filter_map(|line| line.trim().strip_prefix("- alert: ")) {
        assert!(chart.contains(&format!("#{}", name.to_lowercase())), "{name}");
        alerts.insert(name.to_owned());
    }
    assert_eq!(alerts.iter().map(String::as_str).collect::<BTreeSet<_>>(), sections);
}

#[test]
fn every_alert_has_a_namespace_for_alertmanagers_routes() {
    let rules = objects_of_kind("PrometheusRule")[0]["spec"]["groups"][0]["rules"].take();
    for rule in rules.as_array().unwrap() {
        let is_of_service = rule["alert"] == "VivaceServiceChanged";
        let label = if is_of_service {
            "service_namespace"
        } else {
            "namespace"
        };
        assert_eq!(
            rule["labels"]["namespace"],
            format!(r#"{{{{ or $labels.{label} "tracing" }}}}"#)
        );
    }
}

#[test]
fn incidents_are_scraped_only_while_their_alert_is_on() {
    let minimal = std::fs::read_to_string(testdata("objects/minimal.yaml")).unwrap();
    for (disabled, scrapes) in [("", 1), ("VivaceServiceChanged", 0)] {
        let mut input = input(&format!(
            "{minimal}  observability: {{prometheusRule: {{disabledAlerts: [{disabled}]}}}}\n"
        ));
        input.given.served =
            vivace_operator::objects::DiscoveredKinds(vivace_operator::objects::DiscoveredKinds::ALL.into());
        let objects = build(&validated(&input), &input.given).foreign;
        let paths = objects
            .iter()
            .map(|object| &object.data["spec"]["podMetricsEndpoints"][0]["path"]);
        assert_eq!(paths.filter(|path| *path == "/metrics/changes").count(), scrapes);
    }
}

/// `main-.*` would also match the pods of a cluster `main-eu`.
#[test]
fn alerts_and_dashboard_select_only_the_clusters_own_pods() {
    let zones = "topology: {zones: [a, b, c]}";
    for (spec, pods) in [("", "(main-node)-[0-9]+"), (zones, "(main-a|main-b|main-c)-[0-9]+")] {
        let text = format!(
            "# pods=1,1,1 served=all\napiVersion: tracing.vivace.dev/v1alpha1\nkind: TracingCluster\nmetadata: {{name: main, namespace: \
             tracing}}\nspec:\n  storage: {{type: S3, s3: {{bucket: traces}}, credentials: {{mode: NodeIdentity}}}}\n  auth: {{access: \
             {{mode: Required}}}}\n  {spec}\n"
        );
        let input = input(&text);
        let objects = build(&validated(&input), &input.given).foreign;
        for kind in ["PrometheusRule", "GrafanaDashboard"] {
            let has_kind =
                |object: &&kube::core::DynamicObject| object.types.as_ref().is_some_and(|types| types.kind == kind);
            let text = objects
                .iter()
                .find(has_kind)
                .unwrap()
                .data
                .to_string()
                .replace('\\', "");
            let matchers: Vec<&str> = text
                .split("pod=~\"")
                .skip(1)
                .map(|rest| rest.split('"').next().unwrap())
                .collect();
            assert!(
                matchers.len() > 10 && matchers.iter().all(|matcher| *matcher == pods),
                "{kind}: {matchers:?}"
            );
        }
    }
}

/// The identifiers in `text` that begin with `start`.
fn names(text: &str, start: &str) -> BTreeSet<String> {
    let words = text.split(|character: char| !character.is_ascii_alphanumeric() && character != '_');
    words
        .filter(|word| word.starts_with(start))
        .map(str::to_owned)
        .collect()
}

fn sources(folder: &Path, text: &mut String) {
    for entry in std::fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            sources(&path, text);
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            text.push_str(&std::fs::read_to_string(path).unwrap());
        }
    }
}

#[test]
fn every_queried_metric_exists() {
    let mut queries =
        read("charts/vivace/templates/operator.yaml") + &read("charts/vivace/files/dashboards/operator.json");
    for kind in ["PrometheusRule", "GrafanaDashboard"] {
        queries.extend(objects_of_kind(kind).iter().map(Value::to_string));
    }
    let mut cluster = serde_json::json!({"apiVersion": "x", "kind": "y", "metadata": {"name": "main"}});
    cluster["spec"] = serde_json::json!({"storage": {"type": "Filesystem"}});
    // The page leaves out a metric that has no sample.
    cluster["status"] = serde_json::json!({
        "conditions": [{"type": "Ready", "status": "True", "reason": "", "message": "", "lastTransitionTime": "2026-01-01T00:00:00Z"}],
        "operation": {"kind": "Upgrade"},
        "ring": {},
        "scanners": {},
        "certificates": [{"name": "peer", "notAfter": "2027-01-01T00:00:00Z"}],
        "rollouts": [{"namespace": "shop", "workload": "cart", "verdict": "Fail"}],
    });
    let cluster: TracingCluster = serde_json::from_value(cluster).unwrap();
    let page = metrics::text(&Counters::default(), true, [&cluster]);
    let of_operator = names(&queries, "tracing_operator_");
    assert!(
        of_operator.len() > 5 && of_operator.is_subset(&names(&page, "tracing_operator_")),
        "{of_operator:?}"
    );
    // The nodes' registry prefixes every name with "vivace_", and adds a suffix to some.
    let mut node = String::new();
    for part in [
        "service/access",
        "service/context",
        "cluster/datastore",
        "base/net",
        "api/ports",
        "cluster/remote_write",
        "base/telemetry",
    ] {
        sources(&repository(&format!("node/{part}/src")), &mut node);
    }
    let endings = ["_total", "_bucket", "_seconds_bucket", "_seconds"];
    let of_nodes = names(&queries, "vivace_");
    let missing: Vec<&String> = of_nodes
        .iter()
        .filter(|name| {
            let name = name.trim_start_matches("vivace_");
            let bare = endings.iter().filter_map(|ending| name.strip_suffix(ending));
            let whole = format!("vivace_{name}");
            !bare
                .chain([name, &whole])
                .any(|name| node.contains(&format!("\"{name}\"")))
        })
        .collect();
    assert!(of_nodes.len() > 5 && missing.is_empty(), "{missing:?}");
}

#[test]
fn a_paused_or_hibernated_cluster_raises_no_alert() {
    let input = input(include_str!("../../testdata/objects/zones.yaml"));
    let objects = build(&validated(&input), &input.given).foreign;
    let mut rules = objects
        .iter()
        .filter_map(|object| object.data["spec"]["groups"][0]["rules"].as_array())
        .flatten();
    let rule = rules.find(|rule| rule["alert"] == "VivaceClusterNotReady").unwrap();
    let expression = rule["expr"].as_str().unwrap();
    assert!(expression.contains(r#"reason!~"Hibernat.*|Paused""#), "{expression}");
}

#[tokio::test]
async fn the_rules_and_the_metrics_of_the_operators_faults_are_recorded() {
    let rules = objects_of_kind("PrometheusRule")[0]["spec"]["groups"][0]["rules"].clone();
    let brief = |rule: &Value| json!({"alert": rule["alert"], "expr": rule["expr"], "for": rule["for"]});
    let rules: Vec<Value> = rules.as_array().unwrap().iter().map(brief).collect();
    check("alerts/rules.json", &format!("{:#}\n", json!(rules)));

    for state in [
        "healthy",
        "pod_pending",
        "quorum_lost",
        "zone_majority",
        "single_zone",
        "stalled",
        "certificate_ends",
        "runs_fail",
        "not_leading",
        "no_scanners",
    ] {
        let (mut operator, counters) = (Operator::new().await, Counters::default());
        operator.reconcile().await;
        let observed = &mut operator.observed;
        // promtool's clock begins at the epoch.
        let days = if state == "certificate_ends" { 3 } else { 60 };
        observed.certificates.leaf_not_after = jiff::Timestamp::from_second(days * 86_400).ok();
        match state {
            "pod_pending" => {
                let (pod, _) = observed.nodes.pop_last().unwrap();
                observed.pods.get_mut(&pod).unwrap().is_ready = false;
            }
            "quorum_lost" => {
                let views = observed.nodes.values_mut().filter_map(|node| node.view.as_mut());
                views.for_each(|view| (view.leader, view.has_quorum) = (None, false));
            }
            "zone_majority" | "single_zone" => {
                let placement = &mut observed.external_state.placement;
                placement.zones = observed.pods.keys().map(|pod| (pod.clone(), "a".to_owned())).collect();
                placement.machine_zones = if state == "single_zone" { 1 } else { 2 };
            }
            "no_scanners" => {
                operator.cluster = validated(&input(include_str!("../../testdata/objects/scanners.yaml")));
                let views = observed.nodes.values_mut().filter_map(|node| node.view.as_mut());
                views.for_each(|view| view.format = 5);
            }
            "runs_fail" => counters.failures.store(1, std::sync::atomic::Ordering::Relaxed),
            _ => {}
        }
        operator.reconcile().await;
        let text =
            "{apiVersion: x, kind: y, metadata: {name: main, namespace: tracing}, spec: {storage: {type: Filesystem}}}";
        let mut cluster: TracingCluster = crate::test_yaml::parse(text);
        cluster.status = Some(operator.status().clone());
        if state == "stalled" {
            cluster.status = Some(vivace_operator::status::refused_by_api(
                &cluster,
                "forbidden",
                operator.observed.now,
            ));
        }
        let page = metrics::text(&counters, state != "not_leading", [&cluster]);
        let queried = [
            "\"Ready\"",
            "\"Stalled\"",
            "\"QuorumHealthy\"",
            "\"ZoneRedundant\"",
            "\"ScannersReady\"",
            "_pods{",
            "_expiry_",
            "_errors_total",
            "_leader",
        ];
        // The samples of a family have no order.
        let lines: BTreeSet<&str> = page
            .lines()
            .filter(|line| !line.starts_with('#') && queried.iter().any(|word| line.contains(word)))
            .collect();
        check(
            &format!("alerts/{state}.txt"),
            &lines.iter().map(|line| format!("{line}\n")).collect::<String>(),
        );
    }
}
