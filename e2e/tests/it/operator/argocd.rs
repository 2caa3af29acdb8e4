//! Runs the chart's health checks for Argo CD on the statuses that the operator's tests have recorded.

use std::process::Command;

use serde_json::{Value, json};
use vivace_e2e::kube::charts;
use vivace_e2e::tools::Tool;

fn lua_literal(value: &Value) -> String {
    let entries = match value {
        Value::Object(fields) => Vec::from_iter(
            fields
                .iter()
                .map(|(key, field)| format!("[{key:?}] = {}", lua_literal(field))),
        ),
        Value::Array(items) => items.iter().map(lua_literal).collect(),
        Value::Null => return "nil".to_owned(),
        scalar => return scalar.to_string(),
    };
    format!("{{{}}}", entries.join(", "))
}

/// The health and its message, separated by a colon.
fn health(kind: &str, status: &Value) -> String {
    let patch = std::fs::read_to_string(charts().join("argocd-health.yaml")).unwrap();
    let patch: Value = serde_saphyr::from_str(&patch).unwrap();
    let check = &patch["data"][format!("resource.customizations.health.tracing.vivace.dev_{kind}")];
    let object = lua_literal(&json!({"metadata": {}, "spec": {}, "status": status}));
    let script = format!(
        "string = nil debug.setmetatable('', nil) obj = {object} local health = (function()\n{}end)() \
         print(health.status .. ': ' .. health.message)",
        check.as_str().unwrap()
    );
    let mut lua = Command::new(Tool::Lua.obtain().unwrap());
    let output = lua.args(["-e", &script]).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

#[test]
#[ignore = "needs Lua"]
fn a_lost_bucket_or_quorum_is_degraded_and_a_missing_node_is_not() {
    let recorded = std::fs::read_to_string(charts().join("../../operator/testdata/argocd.json")).unwrap();
    let recorded: Value = serde_json::from_str(&recorded).unwrap();
    for (state, of_cluster, of_tenant) in [
        ("healthy", "Healthy", "Healthy"),
        ("node_down", "Progressing", "Healthy"),
        ("bucket_lost", "Degraded", "Healthy"),
        ("quorum_lost", "Degraded", "Degraded"),
        ("shard_lost", "Degraded", "Degraded"),
        ("paused", "Suspended", "Healthy"),
    ] {
        for (kind, wanted) in [("TracingCluster", of_cluster), ("TracingTenant", of_tenant)] {
            let found = health(kind, &recorded[state][kind]);
            assert!(found.starts_with(wanted), "{kind}, {state}: {found}");
            assert!(!found.contains("see condition"), "{kind}, {state}: {found}");
        }
    }
}
