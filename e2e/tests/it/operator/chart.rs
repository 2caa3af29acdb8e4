//! The Helm chart: its rendered objects, which values it refuses, and installing, upgrading and uninstalling a release.

use std::path::Path;
use std::process::Command;

use serde_json::Value;
use vivace_e2e::kube::{charts, documents, path_of};
use vivace_e2e::skip::skipped;
use vivace_e2e::tools::Tool;

use super::Stage;

/// Renders the chart with these values.
pub(super) fn template(helm: &Path, release: [&str; 2], values: &[&str]) -> Result<Vec<Value>, String> {
    let [name, namespace] = release;
    let output = Command::new(helm)
        .args(["template", name, ".", "-n", namespace, "--kube-version", "1.36.0"])
        .args(values.iter().flat_map(|value| ["--set", value]))
        .current_dir(charts())
        .output()
        .unwrap();
    match output.status.success() {
        true => Ok(documents(&String::from_utf8(output.stdout).unwrap()).unwrap()),
        false => Err(String::from_utf8_lossy(&output.stderr).into_owned()),
    }
}

/// One call of Helm by an administrator of the stage.
fn call(helm: &Path, stage: &Stage, words: &[&str]) {
    let folder = stage.scratch.path();
    let mut command = Command::new(helm);
    for home in ["HELM_CACHE_HOME", "HELM_CONFIG_HOME", "HELM_DATA_HOME"] {
        command.env(home, folder.join("helm"));
    }
    let output = command
        .env("KUBECONFIG", folder.join("administrator.kubeconfig"))
        .args(words)
        .args(["-n", "tracing-system"])
        .current_dir(charts())
        .output()
        .unwrap();
    assert!(output.status.success(), "helm {words:?}: {output:?}");
}

/// Without pods: where there are no images the operator runs as a process.
const INSTALL: [&str; 6] = ["install", "vivace", ".", "--create-namespace", "--set", "replicas=0"];

/// Installs the chart as the README describes; false if Helm is not available.
pub(super) async fn is_installed(stage: &Stage) -> bool {
    let helm = match Tool::Helm.obtain() {
        Ok(helm) => helm,
        Err(reason) => {
            skipped("operator::helm", &reason);
            return false;
        }
    };
    call(&helm, stage, &INSTALL);
    stage.control.defined().await.unwrap();
    true
}

/// Upgrades, uninstalls and reinstalls the release; the CRDs stay, and with them every cluster.
pub(super) async fn goes_and_comes(stage: &Stage) {
    const DEFINITION: &str =
        "/apis/apiextensions.k8s.io/v1/customresourcedefinitions/tracingclusters.tracing.vivace.dev";
    const ACCOUNT: &str = "/api/v1/namespaces/tracing-system/serviceaccounts/vivace-operator";
    let helm = Tool::Helm.obtain().unwrap();
    let uid = async |path: &str| {
        stage
            .kube
            .get(path)
            .await
            .unwrap()
            .map(|found| found["metadata"]["uid"].clone())
    };
    let kept = uid(DEFINITION).await;
    call(
        &helm,
        stage,
        &[
            "upgrade",
            "vivace",
            ".",
            "--reuse-values",
            "--set",
            "serviceAccount.annotations.a=b",
        ],
    );
    let account = stage.kube.get(ACCOUNT).await.unwrap().unwrap();
    assert_eq!(account["metadata"]["annotations"]["a"], "b");
    call(&helm, stage, &["uninstall", "vivace"]);
    assert_eq!(uid(ACCOUNT).await, None);
    // An operator of the single file is taken over by a release of any name, though a Deployment's selector never changes.
    let file = documents(&std::fs::read_to_string(charts().join("install.yaml")).unwrap()).unwrap();
    let mut operator = file.into_iter().find(|object| object["kind"] == "Deployment").unwrap();
    operator["spec"]["replicas"] = 0.into();
    stage.kube.apply(&operator).await.unwrap();
    let path = path_of(&operator).unwrap();
    let before = uid(&path).await;
    call(&helm, stage, &[&INSTALL[..], &["--take-ownership"]].concat());
    assert_eq!((before.is_some(), uid(&path).await), (true, before));
    assert_eq!((kept.is_some(), uid(DEFINITION).await), (true, kept));
}

const RELEASE: [&str; 2] = ["vivace-operator", "tracing-system"];

#[test]
fn the_single_file_is_what_the_chart_makes() {
    let helm = match Tool::Helm.obtain() {
        Ok(helm) => helm,
        Err(reason) => return skipped("operator::install", &reason),
    };
    let made = template(&helm, RELEASE, &[]).unwrap();
    let file = documents(&std::fs::read_to_string(charts().join("install.yaml")).unwrap()).unwrap();
    // The file makes its namespace first.
    assert_eq!(file[1..], made, "run `just install-yaml`");
    for object in &file {
        path_of(object).unwrap();
    }
    // With its definition every cluster would go.
    let definitions = made
        .iter()
        .filter(|object| object["kind"] == "CustomResourceDefinition");
    let kept = definitions.map(|object| &object["metadata"]["annotations"]["helm.sh/resource-policy"]);
    assert_eq!(kept.collect::<Vec<_>>(), ["keep", "keep"]);
}

#[test]
fn values_that_make_no_sense_are_refused() {
    let helm = match Tool::Helm.obtain() {
        Ok(helm) => helm,
        Err(reason) => return skipped("operator::values", &reason),
    };
    for (value, said) in [
        ("replicas=many", "replicas"),
        ("replica=2", "replica"),
        ("image.digest=latest", "digest"),
        ("watchNamespaces={Not A Name}", "watchNamespaces"),
    ] {
        let refused = template(&helm, RELEASE, &[value]).expect_err(value);
        assert!(refused.contains(said), "{value}: {refused}");
    }
}

/// As where everything in a section is commented out.
#[test]
fn what_is_left_empty_has_its_default() {
    let helm = match Tool::Helm.obtain() {
        Ok(helm) => helm,
        Err(reason) => return skipped("operator::empty_values", &reason),
    };
    let written = documents(&std::fs::read_to_string(charts().join("values.yaml")).unwrap()).unwrap();
    let keys = written[0].as_object().unwrap().keys();
    let empty: Vec<String> = keys.map(|key| format!("{key}=null")).collect();
    let empty: Vec<&str> = empty.iter().map(String::as_str).collect();
    assert!(empty.len() > 20, "{empty:?}");
    assert_eq!(
        template(&helm, RELEASE, &empty).unwrap(),
        template(&helm, RELEASE, &[]).unwrap()
    );
}
