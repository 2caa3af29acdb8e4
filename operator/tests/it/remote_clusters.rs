//! Tests of `spec.remoteClusters`: the nodes' settings and files, the tokens, Grafana's data sources, and the status.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use vivace_operator::admin::RemoteClusterView;
use vivace_operator::cluster::{Cluster, Environment};
use vivace_operator::objects::{Objects, build};
use vivace_operator::plan::access;
use vivace_operator::token::Token;
use vivace_operator::validate::validate;

use crate::access::CLUSTER;
use crate::fixture::Operator;
use crate::objects::{current_environment, environment, input};
use crate::sim::converged;

const OF_SHOP: &str = "  remoteClusters:
    localName: eu
    clusters:
      - {name: us, url: 'https://us.example', localTenant: shop, tokenSecretRef: {name: us}, caConfigMapRef: {name: us}}
      - {name: asia, url: 'https://asia.example', localTenant: shop, tokenSecretRef: {name: us}, calledServices: [pay]}
  auth: {mode: Header, access: {mode: Required}}
---
apiVersion: tracing.vivace.dev/v1alpha1
kind: TracingTenant
metadata: {name: shop, namespace: tracing, uid: s}
spec:
  clusterRef: {name: main}
  grafana: {enabled: true}
  access:
    grants:
      - {name: web, roles: [Read], hide: [card], remoteClusters: [us]}
      - {name: home, roles: [Read], hide: [card]}
---
apiVersion: tracing.vivace.dev/v1alpha1
kind: TracingTenant
metadata: {name: bank, namespace: tracing, uid: b}
spec: {clusterRef: {name: main}, access: {grants: [{name: greedy, roles: [Read], remoteClusters: [all]}]}}
";

/// The cluster and its objects, once each grant's token is published.
fn built(more: &str, environment: &Environment) -> (Cluster, Objects, BTreeMap<String, Token>) {
    let mut input = input(&format!("{CLUSTER}{more}"));
    let cluster = validate(&input.cluster, &input.lookups, environment).unwrap();
    let (_, _, mut observed) = converged();
    observed.lookups = input.lookups.clone();
    let plan = access::plan(&cluster, &observed, &mut Token::random);
    let ledger = plan.writes.map(|writes| writes.ledger).unwrap_or_default();
    let tokens = ledger
        .secret_ids()
        .map(|id| (id.clone(), ledger.usable(id).unwrap().clone()));
    input.given.tokens = tokens.collect();
    input.given.access = Some(plan.settings);
    let objects = build(&cluster, &input.given);
    (cluster, objects, input.given.tokens)
}

fn settings_file(objects: &Objects) -> &str {
    &objects.config_maps[0].data.as_ref().unwrap()["node.yaml"]
}

#[test]
fn only_the_named_tenant_gets_the_list_and_no_former_token_gains_it() {
    let (_, objects, _) = built(OF_SHOP, &current_environment());
    let settings = settings::parse(settings_file(&objects)).unwrap();
    let remote = &settings.remote_clusters;
    assert_eq!(
        ["shop", "bank", "single-tenant"].map(|tenant| remote.clusters_of(tenant).len()),
        [2, 0, 0]
    );
    assert_eq!(remote.called_services_of("shop"), ["pay"]);
    let grants = settings.access.iter().flat_map(|access| &access.grants);
    let naming = grants.filter(|grant| !grant.remote_clusters.is_empty() && grant.tenants == ["shop"]);
    assert_eq!(
        Vec::from_iter(naming.map(|grant| grant.name.as_str())),
        ["tracing/trt-shop-all.clusters", "tracing/trt-shop-web"]
    );

    let pod = json!(objects.stateful_sets[0])["spec"]["template"]["spec"].take();
    let named = |list: &Value| {
        list.as_array()
            .unwrap()
            .iter()
            .find(|one| one["name"] == "remote-clusters")
            .cloned()
            .unwrap()
    };
    let folder = named(&pod["containers"][0]["volumeMounts"])["mountPath"].take();
    let sources = named(&pod["volumes"])["projected"]["sources"].take();
    assert_eq!(sources.as_array().unwrap().len(), 2);
    let us = &remote.clusters_of("shop")[0];
    for file in [&us.token_file, &us.ca_file].map(|file| file.as_ref().unwrap()) {
        assert_eq!(json!(file.parent()), folder);
        assert!(
            sources
                .to_string()
                .contains(file.file_name().unwrap().to_str().unwrap())
        );
    }
}

#[test]
fn nodes_of_0_6_get_no_setting_that_they_refuse() {
    let (_, objects, _) = built(OF_SHOP, &environment());
    assert!(!settings_file(&objects).contains("remote_clusters"));
}

/// The name, the Secret of the token and the names of the headers of each data source.
fn data_sources(more: &str) -> Vec<Value> {
    let (_, objects, tokens) = built(more, &current_environment());
    let sources = objects.datasources.iter().map(|source| {
        let secret = tokens.iter().find(|(_, token)| Some(*token) == source.token.as_ref());
        let headers = (1..).map_while(|number| source.json_data.get(&format!("httpHeaderName{number}")));
        json!([source.name, secret.map(|(id, _)| id), Vec::from_iter(headers)])
    });
    sources
        .filter(|source| source[0].as_str().unwrap().ends_with("(all clusters)"))
        .collect()
}

#[test]
fn a_second_data_source_covers_all_clusters_where_its_credential_may() {
    let headers = ["X-Scope-OrgID", "X-Vivace-Clusters", "Authorization"];
    assert_eq!(
        data_sources(OF_SHOP),
        [
            json!([
                "tracing/main: shop (all clusters)",
                "tracing/trt-shop-all.clusters",
                headers
            ]),
            json!([
                "tracing/main: shop (web) (all clusters)",
                "tracing/trt-shop-web",
                headers
            ]),
        ]
    );
    // A tenant with views has no data source for all its spans, unless it asks for one.
    assert_eq!(
        data_sources(&OF_SHOP.replace("  grafana: {enabled: true}\n", "")).len(),
        1
    );
    let single = "  remoteClusters: {clusters: [{name: us, url: 'https://us.example'}]}\n";
    assert_eq!(
        data_sources(&format!("{single}  auth: {{access: {{mode: Open}}}}\n")),
        [json!(["tracing/main (all clusters)", null, ["X-Vivace-Clusters"]])]
    );
    assert_eq!(
        data_sources(&format!("{single}  auth: {{access: {{mode: Required}}}}\n"))[0][1],
        "tracing/trc-main-all.clusters"
    );
    assert_eq!(data_sources("  auth: {access: {mode: Required}}\n"), [] as [Value; 0]);
}

#[test]
fn a_wrong_entry_is_refused_with_its_field() {
    for (more, field) in [
        (
            "remoteClusters: {clusters: [{name: us, url: 'http://us'}]}",
            "spec.remoteClusters.clusters[0].url",
        ),
        (
            "remoteClusters: {clusters: [{name: us, url: 'https://us', localTenant: a}]}",
            "spec.remoteClusters.clusters[0].localTenant",
        ),
        (
            "remoteClusters: {clusters: [{name: local, url: 'https://us'}]}",
            "spec.remoteClusters.clusters",
        ),
        ("remoteClusters: {localName: all}", "spec.remoteClusters.localName"),
        (
            "config: {remote_clusters: {local_name: eu}}",
            "spec.config.remote_clusters",
        ),
    ] {
        let input = input(&format!("{CLUSTER}  {more}\n"));
        let problems = validate(&input.cluster, &input.lookups, &current_environment()).unwrap_err();
        assert_eq!(problems[0].field, field, "{more}");
    }
}

#[tokio::test]
async fn the_status_says_whether_each_cluster_is_reached() {
    let mut operator = Operator::new().await;
    let entries = json!({"clusters": [{"name": "us", "url": "https://us"}, {"name": "asia", "url": "https://asia"}]});
    operator.cluster.spec.remote_clusters = serde_json::from_value(entries).unwrap();
    operator.cluster.runs_0_7 = true;
    let view = |name: &str, problem: Option<&str>| RemoteClusterView {
        tenant: "single-tenant".to_owned(),
        name: name.to_owned(),
        problem: problem.map(str::to_owned),
    };
    for (views, states, reason) in [
        (vec![view("us", None)], ["Reachable", "Unknown"], "WaitingForNodes"),
        (
            vec![view("us", None), view("asia", Some("it cannot be reached"))],
            ["Reachable", "Unreachable"],
            "Unreachable",
        ),
        (
            vec![view("us", None), view("asia", None)],
            ["Reachable", "Reachable"],
            "Reachable",
        ),
    ] {
        operator.observed.nodes.values_mut().next().unwrap().remote_clusters = views;
        operator.reconcile().await;
        assert_eq!(
            Vec::from_iter(operator.status().remote_clusters.iter().map(|one| &one.state)),
            states
        );
        assert_eq!(operator.condition("RemoteClustersReachable").reason, reason);
        assert_eq!(operator.condition("Ready").status, "True");
    }
}
