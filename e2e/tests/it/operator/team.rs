//! The chart with `watchNamespaces`: an operator for one team, whose rights are enough for a cluster in that team's namespace and
//! reach no further.

use serde_json::{Value, json};
use vivace_e2e::kube::{condition, path_of};
use vivace_e2e::skip::skipped;
use vivace_e2e::tools::Tool;

use super::chart::template;
use super::{LONG, Stage, minimal, secret};

/// The operator's namespace, and the one that it watches.
const TOOLS: &str = "team-tools";
const TEAM: &str = "team";

pub(super) async fn has_an_operator_of_its_own(stage: &mut Stage) {
    let helm = match Tool::Helm.obtain() {
        Ok(helm) => helm,
        Err(reason) => return skipped("operator::team", &reason),
    };
    if let Some(operator) = &mut stage.operator {
        operator.kill().await.unwrap();
    }
    let values = ["crds.enabled=false", &format!("watchNamespaces={{{TEAM}}}")];
    let made = template(&helm, ["team", TOOLS], &values).unwrap();
    for name in [TOOLS, TEAM] {
        let namespace = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name}});
        stage.kube.apply(&namespace).await.unwrap();
    }
    let mut account = None;
    for object in made {
        let kind = object["kind"].as_str().unwrap();
        if kind == "ServiceAccount" {
            account = object["metadata"]["name"].as_str().map(str::to_owned);
        }
        // Without images it runs as a process.
        if kind != "Deployment" {
            let applied = stage.kube.apply(&object).await;
            applied.unwrap_or_else(|error| panic!("{}: {error:#}", path_of(&object).unwrap()));
        }
    }
    let account = account.unwrap();
    for (namespace, wanted) in [(TEAM, true), ("default", false)] {
        for resource in ["secrets", "pods", "configmaps"] {
            assert_eq!(
                may_list(stage, &account, resource, namespace).await,
                wanted,
                "{resource} in {namespace}"
            );
        }
    }
    let started = stage.control.operate_as(
        [TOOLS, &account],
        TEAM,
        &stage.operator_bin,
        "operator-team",
        stage.scratch.path(),
    );
    let (operator, url) = started.await.unwrap();
    (stage.operator, stage.operator_url) = (Some(operator), url);
    for mut object in [secret(), minimal("main", &stage.s3)] {
        object["metadata"]["namespace"] = json!(TEAM);
        stage.kube.apply(&object).await.unwrap();
    }
    let path = format!("/apis/tracing.vivace.dev/v1alpha1/namespaces/{TEAM}/tracingclusters/main");
    let mut last = Value::Null;
    let waited = stage.kube.until(LONG, "the team's cluster", async || {
        last = stage.kube.get(&path).await?.unwrap_or_default();
        Ok(condition(&last, "Ready").0 == "True")
    });
    if let Err(error) = waited.await {
        panic!("{error:#}: {:#}", last["status"]);
    }
}

async fn may_list(stage: &Stage, account: &str, resource: &str, namespace: &str) -> bool {
    let review = json!({
        "apiVersion": "authorization.k8s.io/v1", "kind": "SubjectAccessReview",
        "spec": {
            "user": format!("system:serviceaccount:{TOOLS}:{account}"),
            "resourceAttributes": {"verb": "list", "resource": resource, "namespace": namespace},
        },
    });
    let path = "/apis/authorization.k8s.io/v1/subjectaccessreviews";
    stage.kube.create(path, review).await.unwrap()["status"]["allowed"] == true
}
