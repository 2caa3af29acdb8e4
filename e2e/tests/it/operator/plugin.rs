//! `kubectl tracing`, as a person calls it, against the API server.

use std::process::{Command, Output};

use serde_json::{Value, json};
use vivace_e2e::kube::condition;
use vivace_e2e::skip::{Unavailable, skipped};

use super::{LONG, Stage};

pub(super) async fn answers(stage: &Stage) {
    let plugin = stage.operator_bin.with_file_name("kubectl-tracing");
    if !plugin.is_file() {
        let why = "it is not beside the operator; build it with `cargo build --bin kubectl-tracing`";
        return skipped("operator::plugin", &Unavailable(why.to_owned()));
    }
    let run = |words: &[&str]| -> Output {
        let config = stage.scratch.path().join("administrator.kubeconfig");
        let mut command = Command::new(&plugin);
        command.env("KUBECONFIG", config).args(["-n", "default"]).args(words);
        command.output().unwrap()
    };
    let said = |words: &[&str]| {
        let output = run(words);
        assert!(output.status.success(), "{words:?}: {output:?}");
        String::from_utf8(output.stdout).unwrap()
    };
    let table = said(&["status", "main"]);
    for part in ["default/main", "Running", "main-ingest.default.svc:4317", "main-node-0"] {
        assert!(table.contains(part), "{part}: {table}");
    }
    let status: Value = serde_json::from_str(&said(&["status", "main", "-o", "json"])).unwrap();
    assert_eq!(status["phase"], "Running");
    let ring: Value = serde_json::from_str(&said(&["ring", "main", "-o", "json"])).unwrap();
    assert_eq!(ring["members"][0]["pod"], "main-node-0");
    assert!(said(&["tenants", "main"]).starts_with("NAMESPACE"));
    said(&["pause", "main"]);
    stage.wait("main", "Paused", "True").await;
    said(&["retention", "main", "4d"]);
    said(&["resume", "main"]);
    stage
        .kube
        .until(LONG, "the retention that was asked for", async || {
            let found = stage.cluster("main").await;
            Ok(found["status"]["effective"]["retention"] == "4d" && condition(&found, "TenantsSynced").0 == "True")
        })
        .await
        .unwrap();
    assert_eq!(said(&["retention", "main"]), "4d\n");
    let report: Value = serde_json::from_str(&said(&["report", "main"])).unwrap();
    assert_eq!(report["cluster"]["spec"]["storage"]["s3"]["bucket"], json!("REDACTED"));
    // Drain one node, then restart all.
    said(&["drain", "main", "main-node-0"]);
    let pod = stage.pod("main-node-0").await;
    assert_eq!(pod["metadata"]["annotations"]["tracing.vivace.dev/retire"], "true");
    said(&["restart", "main"]);
    stage
        .kube
        .until(LONG, "another pod that is ready", async || {
            let now = stage.pod("main-node-0").await;
            let is_another = !now.is_null() && now["metadata"]["uid"] != pod["metadata"]["uid"];
            Ok(is_another && condition(&now, "Ready").0 == "True")
        })
        .await
        .unwrap();
    stage.wait("main", "Ready", "True").await;
    let missing = run(&["status", "nobody"]);
    let why = String::from_utf8(missing.stderr).unwrap();
    assert!(
        !missing.status.success() && why.contains("no TracingCluster nobody"),
        "{why}"
    );
}
