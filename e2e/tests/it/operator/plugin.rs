//! Tests of the `kubectl tracing` plugin against the API server.

use std::process::{Command, Output};

use serde_json::{Value, json};
use vivace_e2e::kube::condition;

use super::{Harness, LONG_TIMEOUT};

pub(super) async fn commands_work(harness: &Harness) {
    let plugin = harness.operator_bin.with_file_name("kubectl-tracing");
    assert!(plugin.is_file(), "run `cargo build --bin kubectl-tracing`");
    let run = |args: &[&str]| -> Output {
        let config = harness.scratch.path().join("administrator.kubeconfig");
        let mut command = Command::new(&plugin);
        command.env("KUBECONFIG", config).args(["-n", "default"]).args(args);
        command.output().unwrap()
    };
    let stdout_of = |args: &[&str]| {
        let output = run(args);
        assert!(output.status.success(), "{args:?}: {output:?}");
        String::from_utf8(output.stdout).unwrap()
    };
    let table = stdout_of(&["status", "main"]);
    for part in ["default/main", "Running", "main-ingest.default.svc:4317", "main-node-0"] {
        assert!(table.contains(part), "{part}: {table}");
    }
    let status: Value = serde_json::from_str(&stdout_of(&["status", "main", "-o", "json"])).unwrap();
    assert_eq!(status["phase"], "Running");
    let ring: Value = serde_json::from_str(&stdout_of(&["ring", "main", "-o", "json"])).unwrap();
    assert_eq!(ring["members"][0]["pod"], "main-node-0");
    assert!(stdout_of(&["tenants", "main"]).starts_with("NAMESPACE"));
    let commands = stdout_of(&["connect", "main", "--for", "curl"]);
    assert!(commands.contains("trc-main-read"), "{commands}");
    stdout_of(&["pause", "main"]);
    harness.wait("main", "Paused", "True").await;
    stdout_of(&["retention", "main", "4d"]);
    let managers = harness.cluster("main").await["metadata"]["managedFields"].to_string();
    assert!(
        managers.contains("kubectl-tracing") && !managers.contains("unknown"),
        "{managers}"
    );
    let path = vivace_e2e::kube::path_of(&harness.cluster("main").await).unwrap();
    for is_paused in [true, false] {
        let patch = json!({"spec": {"paused": is_paused}});
        harness.kube.merge(&path, patch).await.unwrap();
        assert_eq!(run(&["resume", "main"]).status.success(), !is_paused);
    }
    harness
        .kube
        .until(LONG_TIMEOUT, "the requested retention", async || {
            let found = harness.cluster("main").await;
            Ok(found["status"]["effective"]["retention"] == "4d" && condition(&found, "TenantsSynced").0 != "False")
        })
        .await
        .unwrap();
    assert_eq!(stdout_of(&["retention", "main"]), "4d\n");
    let generation = harness.cluster("main").await["metadata"]["generation"].take();
    for (spec, status, text) in [
        (json!({"retention": {"default": "1y"}}), 0, "nothing is destroyed"),
        (json!({"priorityClassName": "high"}), 0, "pods restarted    main-node-0"),
        (json!({"retention": {"default": "2d"}}), 3, "spans older than 2d"),
        (json!({"retension": {}}), 1, "unknown field"),
    ] {
        let (file, stored) = (harness.scratch.path().join("edit.json"), harness.cluster("main").await);
        let mut manifest = json!({
            "apiVersion": stored["apiVersion"], "kind": "TracingCluster", "metadata": {"name": "main"}, "spec": stored["spec"],
        });
        manifest["spec"]
            .as_object_mut()
            .unwrap()
            .extend(spec.as_object().unwrap().clone());
        std::fs::write(&file, manifest.to_string()).unwrap();
        let output = run(&["diff", "-f", file.to_str().unwrap()]);
        assert!(
            output.status.code() == Some(status) && format!("{output:?}").contains(text),
            "{output:?}"
        );
    }
    assert_eq!(harness.cluster("main").await["metadata"]["generation"], generation);
    let report: Value = serde_json::from_str(&stdout_of(&["report", "main"])).unwrap();
    assert_eq!(report["cluster"]["spec"]["storage"]["s3"]["bucket"], json!("REDACTED"));
    // Drain one node, then restart all.
    stdout_of(&["drain", "main", "main-node-0"]);
    let pod = harness.pod("main-node-0").await;
    assert_eq!(pod["metadata"]["annotations"]["tracing.vivace.dev/retire"], "true");
    stdout_of(&["restart", "main"]);
    harness
        .kube
        .until(LONG_TIMEOUT, "another pod that is ready", async || {
            let now = harness.pod("main-node-0").await;
            let is_another = !now.is_null() && now["metadata"]["uid"] != pod["metadata"]["uid"];
            Ok(is_another && condition(&now, "Ready").0 == "True")
        })
        .await
        .unwrap();
    harness.wait("main", "Ready", "True").await;
    let missing = run(&["status", "nobody"]);
    let stderr = String::from_utf8(missing.stderr).unwrap();
    assert!(
        !missing.status.success() && stderr.contains("no TracingCluster nobody"),
        "{stderr}"
    );
}
