//! Tests of the Helm chart: its rendered objects, value validation, and installing, upgrading and uninstalling a
//! release.

use std::path::Path;
use std::process::Command;

use serde_json::{Value, json};
use vivace_e2e::kube::{charts, documents, path_of};
use vivace_e2e::tools::Tool;

use super::Harness;

/// Renders the chart with these values.
pub(super) fn template(helm: &Path, release: [&str; 2], values: &[&str]) -> Result<Vec<Value>, String> {
    let [name, namespace] = release;
    let output = Command::new(helm)
        .args(["template", name, ".", "-n", namespace, "--kube-version", "1.31.0"])
        .args(values.iter().flat_map(|value| ["--set", value]))
        .current_dir(charts())
        .output()
        .unwrap();
    match output.status.success() {
        true => Ok(documents(&String::from_utf8(output.stdout).unwrap()).unwrap()),
        false => Err(String::from_utf8_lossy(&output.stderr).into_owned()),
    }
}

/// Runs Helm as the cluster's administrator.
fn run_helm(helm: &Path, harness: &Harness, args: &[&str]) {
    let folder = harness.scratch.path();
    let mut command = Command::new(helm);
    for home in ["HELM_CACHE_HOME", "HELM_CONFIG_HOME", "HELM_DATA_HOME"] {
        command.env(home, folder.join("helm"));
    }
    let output = command
        .env("KUBECONFIG", folder.join("administrator.kubeconfig"))
        .args(args)
        .args(["-n", "tracing-system"])
        .current_dir(charts())
        .output()
        .unwrap();
    assert!(output.status.success(), "helm {args:?}: {output:?}");
}

/// No replicas, because without images the operator runs as a process.
const INSTALL: [&str; 6] = ["install", "vivace", ".", "--create-namespace", "--set", "replicas=0"];

/// Installs the chart as the manual describes.
pub(super) async fn install(harness: &Harness) {
    run_helm(&Tool::Helm.obtain().unwrap(), harness, &INSTALL);
    harness.control.wait_for_crds().await.unwrap();
}

/// Upgrades, uninstalls and reinstalls the release; the CRDs stay, and with them every cluster.
pub(super) async fn upgrade_and_reinstall(harness: &Harness) {
    const DEFINITION: &str =
        "/apis/apiextensions.k8s.io/v1/customresourcedefinitions/tracingclusters.tracing.vivace.dev";
    const ACCOUNT: &str = "/api/v1/namespaces/tracing-system/serviceaccounts/vivace-operator";
    let helm = Tool::Helm.obtain().unwrap();
    let uid = async |path: &str| {
        harness
            .kube
            .get(path)
            .await
            .unwrap()
            .map(|found| found["metadata"]["uid"].clone())
    };
    let kept = uid(DEFINITION).await;
    run_helm(
        &helm,
        harness,
        &[
            "upgrade",
            "vivace",
            ".",
            "--reuse-values",
            "--set",
            "serviceAccount.annotations.a=b",
        ],
    );
    let account = harness.kube.get(ACCOUNT).await.unwrap().unwrap();
    assert_eq!(account["metadata"]["annotations"]["a"], "b");
    run_helm(&helm, harness, &["uninstall", "vivace"]);
    assert_eq!(uid(ACCOUNT).await, None);
    // A release of any name can take over an operator installed from `install.yaml`, although a Deployment's selector
    // is immutable.
    let file = documents(&std::fs::read_to_string(charts().join("install.yaml")).unwrap()).unwrap();
    let mut operator = file.into_iter().find(|object| object["kind"] == "Deployment").unwrap();
    operator["spec"]["replicas"] = 0.into();
    harness.kube.apply(&operator).await.unwrap();
    let path = path_of(&operator).unwrap();
    let before = uid(&path).await;
    run_helm(
        &helm,
        harness,
        &[&INSTALL[..], &["--take-ownership", "--force-conflicts"]].concat(),
    );
    assert_eq!((before.is_some(), uid(&path).await), (true, before));
    assert_eq!((kept.is_some(), uid(DEFINITION).await), (true, kept));
}

const RELEASE: [&str; 2] = ["vivace-operator", "tracing-system"];

#[test]
#[ignore = "needs Helm"]
fn install_yaml_matches_the_rendered_chart() {
    let helm = Tool::Helm.obtain().unwrap();
    let rendered = template(&helm, RELEASE, &[]).unwrap();
    let file = documents(&std::fs::read_to_string(charts().join("install.yaml")).unwrap()).unwrap();
    // The file's first object is the namespace, which the chart does not render.
    assert_eq!(file[1..], rendered, "run `just install-yaml`");
    for object in &file {
        path_of(object).unwrap();
    }
    // Deleting a CRD would delete every cluster.
    let definitions = rendered
        .iter()
        .filter(|object| object["kind"] == "CustomResourceDefinition");
    let kept = definitions.map(|object| &object["metadata"]["annotations"]["helm.sh/resource-policy"]);
    assert_eq!(kept.collect::<Vec<_>>(), ["keep", "keep"]);
}

#[test]
#[ignore = "needs Helm"]
fn invalid_values_are_refused() {
    let helm = Tool::Helm.obtain().unwrap();
    for (value, expected) in [
        ("replicas=many", "replicas"),
        ("replica=2", "replica"),
        ("image.digest=latest", "digest"),
        ("watchNamespaces={Not A Name}", "watchNamespaces"),
    ] {
        let refused = template(&helm, RELEASE, &[value]).expect_err(value);
        assert!(refused.contains(expected), "{value}: {refused}");
    }
}

/// A key is null when everything in its section is commented out.
#[test]
#[ignore = "needs Helm"]
fn the_condition_of_an_umbrella_chart_changes_nothing() {
    let helm = Tool::Helm.obtain().unwrap();
    assert_eq!(
        template(&helm, RELEASE, &["enabled=true"]).unwrap(),
        template(&helm, RELEASE, &[]).unwrap()
    );
}

#[test]
#[ignore = "needs Helm"]
fn null_values_get_their_defaults() {
    let helm = Tool::Helm.obtain().unwrap();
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

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Kubernetes' control plane"]
async fn the_api_server_refuses_slips_that_would_lift_a_protection() {
    const TENANTS: &str = "/apis/tracing.vivace.dev/v1alpha1/namespaces/default/tracingtenants";
    let harness = Harness::start("operator::slips").await;
    install(&harness).await;
    let grant = json!({"name": "web", "roles": ["Read"], "spans": "x", "jwt": {"issuer": "sso", "claims": {"a": "b"}}});
    let tenant = json!({
        "apiVersion": "tracing.vivace.dev/v1alpha1", "kind": "TracingTenant", "metadata": {"name": "shop"},
        "spec": {"clusterRef": {"name": "main"}, "retention": {"default": "90d"}, "access": {"grants": [grant]}},
    });
    for field in [
        "retention",
        "retention/default",
        "access/grants/0/spans",
        "access/grants/0/jwt/claims/a",
    ] {
        let mut emptied = tenant.clone();
        emptied.pointer_mut(&format!("/spec/{field}")).unwrap().take();
        let refusal = harness.kube.create(TENANTS, emptied).await.expect_err(field);
        assert!(format!("{refusal:#}").contains("has no value"), "{refusal:#}");
    }
    harness.kube.create(TENANTS, tenant).await.unwrap();

    const CLUSTERS: &str = "/apis/tracing.vivace.dev/v1alpha1/namespaces/default/tracingclusters";
    let cluster = json!({
        "apiVersion": "tracing.vivace.dev/v1alpha1", "kind": "TracingCluster", "metadata": {"name": "main"},
        "spec": {"size": "demo", "storage": {"type": "Filesystem"}},
    });
    harness.kube.create(CLUSTERS, cluster).await.unwrap();
    let retention = json!({"default": "90d", "thinAfter": "2d", "keep": ["x"], "keepPercent": 1, "erase": ["x"]});
    let jwt = json!({"issuer": "kubernetes", "subject": "s", "claims": {"a": "b"}});
    let grants = json!([{"name": "app", "roles": ["Write"], "jwt": jwt, "resource": {"a": "b"}}]);
    let access = json!({"grants": grants, "senderNamespaceSelector": {"matchLabels": {"a": "b"}}});
    let of_tenant = json!({"retention": retention, "access": {"grants": grants, "readers": [jwt]}});
    let of_cluster = json!({"retention": retention, "auth": {"access": access}});
    let (tenant, cluster) = (format!("{TENANTS}/shop"), format!("{CLUSTERS}/main"));
    for (path, spec, field) in [
        (&tenant, &of_tenant, "retention/thinAfter"),
        (&tenant, &of_tenant, "retention/erase"),
        (&tenant, &of_tenant, "access/readers/0/subject"),
        (&tenant, &of_tenant, "access/grants/0/resource/a"),
        (&cluster, &of_cluster, "retention"),
        (&cluster, &of_cluster, "retention/default"),
        (&cluster, &of_cluster, "retention/keep"),
        (&cluster, &of_cluster, "retention/keepPercent"),
        (&cluster, &of_cluster, "auth/access/grants/0/jwt/claims"),
        (
            &cluster,
            &of_cluster,
            "auth/access/senderNamespaceSelector/matchLabels/a",
        ),
    ] {
        harness.kube.merge(path, json!({"spec": spec})).await.unwrap();
        let mut emptied = spec.clone();
        emptied.pointer_mut(&format!("/{field}")).unwrap().take();
        let refusal = harness
            .kube
            .merge(path, json!({"spec": emptied}))
            .await
            .expect_err(field);
        assert!(
            format!("{refusal:#}").contains("could be a mistake"),
            "{field}: {refusal:#}"
        );
    }
    harness.close().await;
}

/// Argo CD deletes a hook's object at each sync.
#[test]
#[ignore = "needs Helm"]
fn a_rendered_cluster_is_no_hook() {
    let rendered = template(&Tool::Helm.obtain().unwrap(), RELEASE, &["cluster.create=true"]).unwrap();
    let cluster = rendered
        .iter()
        .find(|object| object["kind"] == "TracingCluster")
        .unwrap();
    assert_eq!(cluster["metadata"]["annotations"].get("helm.sh/hook"), None);
}
