//! Tests `kubectl tracing diff` on the manual's GitOps folder, with a real API server, kustomize and Helm.

use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use serde_json::json;
use vivace_e2e::kube::charts;
use vivace_e2e::tools::Tool;

use super::{Harness, SHORT_TIMEOUT};

const FILES: [&str; 4] = ["0-namespaces.yaml", "cluster.yaml", "secrets.yaml", "tenant.yaml"];

/// Runs programs with one user's rights, and with kubectl in the `PATH`.
struct User {
    kubeconfig: PathBuf,
    plugin: PathBuf,
}

impl User {
    /// The exit status, and both outputs.
    fn run(&self, program: &Path, args: &[&str], input: &str) -> (i32, String) {
        let kubectl = Tool::Kubectl.obtain().unwrap();
        let mut command = Command::new(program);
        command
            .env("KUBECONFIG", &self.kubeconfig)
            .env("PATH", kubectl.parent().unwrap());
        command
            .args(args)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped());
        let mut child = command.spawn().unwrap();
        child.stdin.take().unwrap().write_all(input.as_bytes()).unwrap();
        let output = child.wait_with_output().unwrap();
        let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        (output.status.code().unwrap(), text)
    }

    #[track_caller]
    fn expect_diff(&self, args: &[&str], input: &str, status: i32, part: &str) {
        let (found, text) = self.run(&self.plugin, &[&["diff"], args].concat(), input);
        assert!(
            found == status && text.contains(part),
            "{args:?} exits with {found}: {text}"
        );
    }
}

/// A copy of the manual's folder with the tenant in a subfolder, in which `edit` has changed the text of each file.
fn revision(harness: &Harness, name: &str, edit: impl Fn(&str, String) -> String) -> String {
    let folder = harness.scratch.path().join(name);
    std::fs::create_dir_all(folder.join("teams")).unwrap();
    for file in FILES {
        let text = std::fs::read_to_string(charts().join("../../docs/kubernetes/gitops").join(file)).unwrap();
        let place = if file == "tenant.yaml" {
            folder.join("teams")
        } else {
            folder.clone()
        };
        std::fs::write(place.join(file), edit(file, text)).unwrap();
    }
    folder.display().to_string()
}

/// A user with nothing but the ClusterRole `view`.
async fn viewer(harness: &Harness, plugin: PathBuf) -> User {
    let account =
        json!({"apiVersion": "v1", "kind": "ServiceAccount", "metadata": {"name": "ci", "namespace": "default"}});
    let binding = json!({
        "apiVersion": "rbac.authorization.k8s.io/v1", "kind": "ClusterRoleBinding", "metadata": {"name": "ci"},
        "roleRef": {"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": "view"},
        "subjects": [{"kind": "ServiceAccount", "name": "ci", "namespace": "default"}],
    });
    harness.kube.apply(&account).await.unwrap();
    harness.kube.apply(&binding).await.unwrap();
    let is_aggregated = async || {
        let role = harness
            .kube
            .get("/apis/rbac.authorization.k8s.io/v1/clusterroles/view")
            .await?;
        Ok(json!(role).to_string().contains("tracing.vivace.dev"))
    };
    let aggregated = harness.kube.until(SHORT_TIMEOUT, "the role view", is_aggregated).await;
    aggregated.unwrap();
    let token = harness.kube.token("default", "ci").await.unwrap();
    let kubeconfig = harness
        .kube
        .kubeconfig(harness.scratch.path(), "ci", &token, &harness.control.ca);
    User {
        kubeconfig: kubeconfig.unwrap(),
        plugin,
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Kubernetes' control plane, kubectl and Helm"]
async fn a_pull_request_is_previewed_with_and_without_the_right_to_write() {
    let harness = Harness::start("operator::diff").await;
    let administrator = User {
        kubeconfig: harness.scratch.path().join("administrator.kubeconfig"),
        plugin: harness.operator_bin.with_file_name("kubectl-tracing"),
    };
    let base = revision(&harness, "base", |_, text| text);
    administrator.expect_diff(&["-f", &base], "", 0, "the cluster is new");
    harness.control.install().await.unwrap();
    administrator.expect_diff(&["-f", &base], "", 0, "skipped: the dry run of");
    let kubectl = Tool::Kubectl.obtain().unwrap();
    let applied = administrator.run(&kubectl, &["apply", "--server-side", "-R", "-f", &base], "");
    assert_eq!(applied.0, 0, "{applied:?}");
    let viewer = viewer(&harness, administrator.plugin.clone()).await;

    let cut = revision(&harness, "cut", |_, text| text.replace("60d", "1d"));
    viewer.expect_diff(&["-f", &cut], "", 1, "pass --read-only");
    let unlabelled = revision(&harness, "unlabelled", |_, text| {
        text.replace("\n  labels:", "\n  # labels:")
    });
    let misspelt = revision(&harness, "misspelt", |_, text| text.replace("maximum", "maximun"));
    let omitted = revision(&harness, "omitted", |_, text| {
        text.replace("retention: {default: 60d}", "")
    });
    let onboarded = revision(&harness, "onboarded", |file, text| match file {
        "cluster.yaml" | "secrets.yaml" => text,
        _ => format!("{text}---\n{}", text.replace("shop", "bank")),
    });
    let offboarded = revision(&harness, "offboarded", |file, text| match file {
        "tenant.yaml" => String::new(),
        _ => text,
    });
    let patched = revision(&harness, "patched", |_, text| text);
    let patch = "[{op: replace, path: /spec/retention/default, value: 2d}]";
    let kustomization = json!({"resources": ["tenant.yaml"], "patches": [{"target": {"kind": "TracingTenant"}, "patch": format!("---\n{patch}")}]});
    std::fs::write(format!("{patched}/teams/kustomization.yaml"), kustomization.to_string()).unwrap();
    let (_, built) = administrator.run(&kubectl, &["kustomize", &format!("{patched}/teams")], "");

    for (user, flags) in [(&administrator, &[][..]), (&viewer, &["--read-only"][..])] {
        for (args, input, status, part) in [
            (vec!["-f", &base, "--base", &base], "", 0, "nothing is destroyed"),
            (vec!["-f", &onboarded, "--base", &base], "", 0, "skipped: the"),
            (vec!["-f", &cut], "", 3, "spans older than 1d"),
            (vec!["-f", &unlabelled], "", 3, "is no longer accepted"),
            (vec!["-f", &offboarded], "", 0, "which need --base"),
            (vec!["-f", &offboarded, "--base", &base], "", 3, "shop/shop is deleted"),
            (vec!["-f", &patched], "", 3, "spans older than 2d"),
            (vec!["-f", "-"], built.as_str(), 3, "spans older than 2d"),
            (vec!["-f", &base, "--base", "-"], "", 1, "standard input is empty"),
            (vec!["-f", &misspelt], "", 1, "unknown field"),
            (vec!["-f", &omitted], "", 1, "omitting it could delete more"),
        ] {
            user.expect_diff(&[&args, flags].concat(), input, status, part);
        }
    }

    let chart = charts().display().to_string();
    let release = [
        "template",
        "vivace",
        &chart,
        "-n",
        "other",
        "--set",
        "cluster.create=true",
    ];
    let (_, rendered) = administrator.run(&Tool::Helm.obtain().unwrap(), &release, "");
    viewer.expect_diff(&["-f", "-", "--read-only"], &rendered, 0, "other/main");
    viewer.expect_diff(&["-f", &chart, "--read-only"], "", 1, "is a Helm chart");
    harness.close().await;
}
