//! Tests the chart with `watchNamespaces`: the operator's permissions suffice for a cluster in the watched namespace,
//! and reach no other namespace.

use serde_json::{Value, json};
use vivace_e2e::kube::{condition, path_of};
use vivace_e2e::tools::Tool;

use super::chart::template;
use super::{Harness, LONG_TIMEOUT, minimal, secret};

/// The operator's namespace, and the namespace that it watches.
const TOOLS: &str = "team-tools";
const TEAM: &str = "team";

pub(super) async fn operator_is_confined_to_its_namespace(harness: &mut Harness) {
    let helm = Tool::Helm.obtain().unwrap();
    if let Some(operator) = &mut harness.operator {
        operator.kill().await.unwrap();
    }
    let values = ["crds.enabled=false", &format!("watchNamespaces={{{TEAM}}}")];
    let rendered = template(&helm, ["team", TOOLS], &values).unwrap();
    for name in [TOOLS, TEAM] {
        let namespace = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name}});
        harness.kube.apply(&namespace).await.unwrap();
    }
    let mut account = None;
    for object in rendered {
        let kind = object["kind"].as_str().unwrap();
        if kind == "ServiceAccount" {
            account = object["metadata"]["name"].as_str().map(str::to_owned);
        }
        // Without images, the operator runs as a process.
        if kind != "Deployment" {
            let applied = harness.kube.apply(&object).await;
            applied.unwrap_or_else(|error| panic!("{}: {error:#}", path_of(&object).unwrap()));
        }
    }
    let account = account.unwrap();
    for (namespace, wanted) in [(TEAM, true), ("default", false)] {
        for resource in ["secrets", "pods", "configmaps"] {
            assert_eq!(
                may_list(harness, &account, resource, namespace).await,
                wanted,
                "{resource} in {namespace}"
            );
        }
    }
    let started = harness.control.start_operator_as(
        [TOOLS, &account],
        TEAM,
        &harness.operator_bin,
        "operator-team",
        harness.scratch.path(),
    );
    let (operator, url) = started.await.unwrap();
    (harness.operator, harness.operator_url) = (Some(operator), url);
    for mut object in [secret(), minimal("main", &harness.s3)] {
        object["metadata"]["namespace"] = json!(TEAM);
        harness.kube.apply(&object).await.unwrap();
    }
    let path = format!("/apis/tracing.vivace.dev/v1alpha1/namespaces/{TEAM}/tracingclusters/main");
    let mut last = Value::Null;
    let waited = harness.kube.until(LONG_TIMEOUT, "the team's cluster", async || {
        last = harness.kube.get(&path).await?.unwrap_or_default();
        Ok(condition(&last, "Ready").0 == "True")
    });
    if let Err(error) = waited.await {
        panic!("{error:#}: {:#}", last["status"]);
    }
}

async fn may_list(harness: &Harness, account: &str, resource: &str, namespace: &str) -> bool {
    let review = json!({
        "apiVersion": "authorization.k8s.io/v1", "kind": "SubjectAccessReview",
        "spec": {
            "user": format!("system:serviceaccount:{TOOLS}:{account}"),
            "resourceAttributes": {"verb": "list", "resource": resource, "namespace": namespace},
        },
    });
    let path = "/apis/authorization.k8s.io/v1/subjectaccessreviews";
    harness.kube.create(path, review).await.unwrap()["status"]["allowed"] == true
}
