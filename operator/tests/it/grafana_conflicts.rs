//! Our data sources beside others in one Grafana: they never stop its provisioning, and they leave when they are unwanted.

use proptest::prelude::*;
use serde_json::{Value, json};
use vivace_operator::objects::{DiscoveredKinds, build};

use crate::kubernetes::Kubernetes;
use crate::objects::{input, validated};
use crate::stack::{
    CLUSTER, GRAFANA, SOURCES, add_tenant, beside_the_stack, edit, expect, file, grafana, let_time_pass,
    prometheus_source, provide, tenant_path,
};

#[derive(Debug, Clone, PartialEq)]
struct Row {
    name: String,
    uid: String,
    is_prunable: bool,
    /// A row that is deleted and inserted again gets another id, and has lost its permissions.
    id: u32,
}

/// The data sources in Grafana's database, with the rules of its provisioning.
#[derive(Debug, Default)]
struct Database {
    rows: Vec<Row>,
    last_id: u32,
}

fn list<'a>(file: &'a Value, key: &str) -> impl Iterator<Item = &'a Value> {
    file[key].as_array().into_iter().flatten()
}

impl Database {
    /// Panics where Grafana stops.
    fn provision(&mut self, files: &[Value]) {
        let sources = || files.iter().flat_map(|file| list(file, "datasources"));
        assert!(
            sources().filter(|source| source["isDefault"] == true).count() <= 1,
            "two defaults: {files:#?}"
        );
        self.rows
            .retain(|row| !row.is_prunable || sources().any(|source| source["name"] == *row.name));
        for file in files {
            self.rows
                .retain(|row| list(file, "deleteDatasources").all(|deleted| deleted["name"] != *row.name));
            for source in list(file, "datasources") {
                let [name, uid] = ["name", "uid"].map(|key| source[key].as_str().unwrap().to_owned());
                let is_prunable = file["prune"] == true;
                let clash = self.rows.iter().find(|row| (row.name == name) != (row.uid == uid));
                assert!(clash.is_none(), "{name} with uid {uid} meets {clash:?}");
                if let Some(row) = self.rows.iter_mut().find(|row| row.name == name) {
                    row.is_prunable = is_prunable;
                } else {
                    self.last_id += 1;
                    self.rows.push(Row {
                        name,
                        uid,
                        is_prunable,
                        id: self.last_id,
                    });
                }
            }
        }
    }

    fn reload(&mut self, kubernetes: &Kubernetes) {
        self.provision(&[file(kubernetes, SOURCES), json!({"datasources": others()})]);
    }

    fn ours(&self) -> Vec<&str> {
        let names = self.rows.iter().map(|row| row.name.as_str());
        names.filter(|name| !["Prometheus", "Taken"].contains(name)).collect()
    }
}

fn others() -> Value {
    json!([prometheus_source(), {"name": "Taken", "uid": "taken", "type": "tempo"}])
}

async fn beside_others(spec: Value) -> Kubernetes {
    let kubernetes = beside_the_stack(spec).await;
    provide(&kubernetes, "monitoring", others());
    kubernetes.runs("a", "main", 3).await;
    kubernetes
}

fn datasource(fields: Value) -> Value {
    json!({"grafana": {"datasource": fields}})
}

fn written(kubernetes: &Kubernetes) -> Value {
    file(kubernetes, SOURCES)["datasources"][0].take()
}

/// An edit of the data source, and whether Grafana reads the result.
fn any_step() -> impl Strategy<Value = (Value, bool)> {
    let name = prop::sample::select(vec![None, Some("Tempo"), Some("Taken")]);
    let uid = prop::sample::select(vec![None, Some("one"), Some("two"), Some("taken")]);
    let fields = (name, uid, any::<bool>())
        .prop_map(|(name, uid, is_default)| json!({"name": name, "uid": uid, "isDefault": is_default}));
    (fields, prop::bool::weighted(0.4))
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(8))]

    #[test]
    fn no_series_of_edits_stops_grafana_or_touches_another_data_source(steps in prop::collection::vec(any_step(), 16)) {
        tokio::runtime::Runtime::new().unwrap().block_on(async {
            let kubernetes = beside_others(json!({})).await;
            let mut database = Database::default();
            database.reload(&kubernetes);
            let others = database.rows[1..].to_vec();
            for (fields, is_read) in steps {
                edit(&kubernetes, datasource(fields)).await;
                if is_read {
                    database.reload(&kubernetes);
                    assert_eq!(database.ours().len(), 1, "{database:?}");
                    assert!(others.iter().all(|row| database.rows.contains(row)), "{database:?}");
                }
            }
        });
    }
}

#[tokio::test]
async fn only_the_conflicting_field_is_held_back_and_reported() {
    for (fields, remedy) in [
        (json!({"isDefault": true}), "spec.grafana.datasource.isDefault"),
        (json!({"name": "Taken"}), "another spec.grafana.datasource.name"),
        (json!({"uid": "taken"}), "another spec.grafana.datasource.uid"),
        (json!({"uid": "new"}), "also change spec.grafana.datasource.name"),
    ] {
        let kubernetes = beside_others(json!({})).await;
        let mut expected = written(&kubernetes);
        edit(&kubernetes, datasource(fields)).await;
        edit(&kubernetes, datasource(json!({"editable": true}))).await;
        expect(&kubernetes, "GrafanaReady", "False", remedy).await;
        expected["editable"] = json!(true);
        assert_eq!(written(&kubernetes), expected);
    }
}

#[test]
fn a_renewed_token_arrives_while_a_field_is_held_back() {
    use vivace_operator::objects::grafana::inventory::{ForeignDatasource, LabelledObject};
    let mut input = input(
        "# pods=1 sidecar=yes\n{apiVersion: tracing.vivace.dev/v1alpha1, kind: TracingCluster, metadata: {name: main, namespace: a, \
         uid: u}, spec: {size: demo, storage: {type: Filesystem}, auth: {access: {mode: Required}}, grafana: {datasource: {name: \
         Taken, uid: taken, isDefault: true}}}}",
    );
    input.given.grafanas.labelled.push(LabelledObject {
        namespace: "a".to_owned(),
        label_value: "1".to_owned(),
        is_secret: false,
        sources: ForeignDatasource::in_file(&json!({"datasources": others()}).to_string()),
    });
    let token = vivace_operator::token::Token::random();
    input.given.tokens.insert("a/trc-main-read".to_owned(), token.clone());
    let objects = build(&validated(&input), &input.given);
    assert!(objects.grafanas[0].placements[0].conflict.is_some());
    let file = &objects.secrets[0].data.as_ref().unwrap()["a-main.yaml"];
    assert!(String::from_utf8_lossy(&file.0).contains(token.as_str()));
}

#[tokio::test]
async fn a_name_that_another_takes_later_is_given_up_and_not_deleted() {
    for name in ["Tempo", "a/main"] {
        let kubernetes = beside_others(datasource(json!({"name": name}))).await;
        provide(&kubernetes, "monitoring", json!([{"name": name, "type": "tempo"}]));
        expect(&kubernetes, "GrafanaReady", "False", "has taken its name").await;
        let file = file(&kubernetes, SOURCES);
        assert_eq!([&file["datasources"], &file["deleteDatasources"]], [&json!([]); 2]);
    }
}

#[tokio::test]
async fn a_grafana_that_starts_before_its_sidecar_keeps_the_data_sources_and_still_loses_unwanted_ones() {
    let kubernetes = beside_others(json!({"auth": {"mode": "Header"}})).await;
    add_tenant(&kubernetes, "shop", json!({}));
    add_tenant(&kubernetes, "bank", json!({}));
    kubernetes.runs("a", "main", 2).await;
    let mut database = Database::default();
    database.reload(&kubernetes);
    let before = database.rows.clone();

    kubernetes.delete(GRAFANA);
    kubernetes.runs("a", "main", 1).await;
    database.reload(&kubernetes);
    database.provision(&[]);
    assert_eq!(database.rows, before);

    add_tenant(&kubernetes, "bank", json!({"grafana": {"enabled": false}}));
    kubernetes.runs("a", "main", 1).await;
    database.reload(&kubernetes);
    assert_eq!(database.ours(), ["a/main: shop"]);
    let_time_pass(&kubernetes, 8 * 24);
    kubernetes.runs("a", "main", 1).await;
    assert_eq!(file(&kubernetes, SOURCES)["deleteDatasources"], Value::Null);

    // Grafana is still down: the deletion does not wait, and leaves a file without data sources for its next start.
    kubernetes.delete(CLUSTER);
    kubernetes.runs("a", "main", 1).await;
    assert_eq!(kubernetes.get(CLUSTER), None);
    database.reload(&kubernetes);
    assert_eq!(database.ours(), [""; 0]);
}

#[tokio::test]
async fn a_tenant_that_takes_a_former_tenants_name_gets_a_distinct_one_for_good() {
    let kubernetes = beside_others(json!({"auth": {"mode": "Header"}})).await;
    add_tenant(&kubernetes, "old", json!({"displayName": "Shop"}));
    kubernetes.runs("a", "main", 2).await;
    let mut database = Database::default();
    database.reload(&kubernetes);
    kubernetes.delete(&tenant_path("old"));
    add_tenant(&kubernetes, "new", json!({"displayName": "Shop"}));
    kubernetes.runs("a", "main", 2).await;
    database.reload(&kubernetes);
    assert_eq!(
        database.ours(),
        [format!(
            "a/main: Shop ({})",
            written(&kubernetes)["uid"].as_str().unwrap()
        )]
    );
    let before = database.rows.clone();
    let_time_pass(&kubernetes, 8 * 24);
    kubernetes.runs("a", "main", 2).await;
    database.reload(&kubernetes);
    assert_eq!(database.rows, before);
}

#[tokio::test]
async fn of_two_clusters_that_want_to_be_the_default_one_is() {
    let kubernetes = beside_the_stack(datasource(json!({"isDefault": true}))).await;
    kubernetes.put(&CLUSTER.replace("/a/", "/b/"), kubernetes.get(CLUSTER).unwrap());
    for namespace in ["b", "a", "b", "a"] {
        kubernetes.runs(namespace, "main", 3).await;
    }
    let files = [SOURCES.to_owned(), SOURCES.replace("a-main", "b-main")].map(|path| file(&kubernetes, &path));
    assert_eq!(
        files.map(|file| file["datasources"][0]["isDefault"].clone()),
        [false, true]
    );
    expect(&kubernetes, "GrafanaReady", "False", "TracingCluster b/main").await;
}

#[tokio::test]
async fn a_grafana_with_the_sidecar_and_grafana_operator_is_provisioned_on_one_way() {
    const GROUP: &str = "grafana.integreatly.org/v1beta1";
    let kubernetes = beside_the_stack(datasource(json!({"uid": "x"}))).await;
    kubernetes.delete(GRAFANA);
    kubernetes.put("v1/monitoring/pods/stack-grafana-5f7-abc", grafana(&[]));
    provide(
        &kubernetes,
        "monitoring",
        json!([{"name": "Loki", "uid": "loki", "type": "loki"}]),
    );
    kubernetes
        .context()
        .served
        .write()
        .await
        .0
        .insert(DiscoveredKinds::GRAFANA_DATASOURCE);
    let spec = json!({"external": {"url": "http://stack-grafana.monitoring.svc"}});
    let instance = json!({"metadata": {"labels": {"dashboards": "grafana"}}, "spec": spec});
    kubernetes.put(&format!("{GROUP}/b/grafanas/one"), instance);
    let resource = || kubernetes.get(&format!("{GROUP}/a/grafanadatasources/x"));
    expect(&kubernetes, "GrafanaReady", "True", "sidecar").await;
    assert_eq!(resource(), None);

    edit(&kubernetes, json!({"grafana": {"operator": {"enabled": "Always"}}})).await;
    assert_eq!(file(&kubernetes, SOURCES)["deleteDatasources"][0]["name"], "a/main");
    let_time_pass(&kubernetes, 1);
    kubernetes.runs("a", "main", 2).await;
    assert_eq!(kubernetes.get(SOURCES), None);
    assert_eq!(
        resource().unwrap()["spec"]["datasource"]["jsonData"]["tracesToLogsV2"]["datasourceUid"],
        "loki"
    );
}
