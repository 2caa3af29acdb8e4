//! A check that is newer than a running spec tolerates that spec's fault, and refuses a new one.

use serde_json::{Value, json};

use crate::kubernetes::Kubernetes;
use crate::objects::current_environment;
use crate::stack::{CLUSTER, add_tenant, edit, expect, install, tenant_path};

/// A cluster whose status says that `spec` runs.
async fn running(spec: Value) -> Kubernetes {
    let kubernetes = install(Kubernetes::with(current_environment()).await, json!({})).await;
    kubernetes.runs("a", "main", 3).await;
    kubernetes.put(CLUSTER, json!({ "spec": spec }));
    let applied = kubernetes.get(CLUSTER).unwrap()["spec"].to_string();
    kubernetes.put(CLUSTER, json!({"status": {"appliedSpec": applied}}));
    kubernetes
}

#[tokio::test]
async fn a_running_fault_is_named_and_its_cluster_takes_other_edits() {
    let rules = json!([{"attribute": ".*password.*"}]);
    let grants = json!([{"name": "team", "roles": ["Read"], "hide": ["span:name"]}]);
    for (spec, field) in [
        (json!({"auth": {"mode": "Header"}}), "spec.auth.access.mode"),
        (
            json!({"exposure": {"service": {"type": "NodePort"}}}),
            "spec.auth.access.mode",
        ),
        (json!({"limits": {"redact": rules}}), "spec.limits.redact[0].attribute"),
        (
            json!({"config": {"limits": {"defaults": {"redact": rules}}}}),
            "spec.config.limits.defaults.redact[0]",
        ),
        (
            json!({"auth": {"access": {"grants": grants}}}),
            "spec.auth.access.grants[0].hide",
        ),
    ] {
        let kubernetes = running(spec.clone()).await;
        edit(&kubernetes, json!({"retention": {"erase": ["{ .user = 1 }"]}})).await;
        expect(&kubernetes, "SpecOutdated", "True", field).await;
        assert_eq!(kubernetes.condition("a", "main", "Stalled").0, "", "{spec}");
        let settings = kubernetes.settings("a", "main");
        assert_eq!(settings.limits.defaults.erase.len(), 1, "{spec}");
        assert_eq!(
            settings.limits.defaults.redact.len(),
            usize::from(field.contains("redact")),
            "{spec}"
        );
        assert_eq!(settings.access.unwrap().mode, settings::AccessMode::ProtectReads);
    }
}

#[tokio::test]
async fn a_new_fault_is_refused_beside_a_running_one() {
    let kubernetes = running(json!({"limits": {"redact": [{"attribute": ".*password.*"}]}})).await;
    let rules = json!([{"attribute": ".*password.*"}, {"attribute": "span:name"}]);
    let grants = json!([{"name": "team", "roles": ["Read"], "hide": ["span:name"]}]);
    edit(
        &kubernetes,
        json!({"limits": {"redact": rules}, "auth": {"access": {"grants": grants}}}),
    )
    .await;
    expect(&kubernetes, "Stalled", "True", "spec.limits.redact[1].attribute").await;
    expect(&kubernetes, "Stalled", "True", "spec.auth.access.grants[0].hide").await;
    assert_eq!(kubernetes.settings("a", "main").limits.defaults.redact.len(), 1);
}

#[tokio::test]
async fn a_tenant_keeps_a_running_rule_and_gets_no_new_one_that_cannot_apply() {
    let kubernetes = running(json!({"auth": {"mode": "Header", "access": {"mode": "Required"}}})).await;
    let rules = json!([{"attribute": ".*password.*"}]);
    for name in ["old", "new"] {
        add_tenant(&kubernetes, name, json!({"limits": {"redact": rules}}));
    }
    kubernetes.put(&tenant_path("old"), json!({"status": {"redact": rules}}));
    kubernetes.runs("a", "main", 2).await;
    let limits = kubernetes.settings("a", "main").limits;
    assert_eq!(limits.tenants["old"].redact.as_ref().map(Vec::len), Some(1));
    assert_eq!(limits.suspended_tenants, ["new"]);
    for (name, condition) in [("old", "SpecOutdated"), ("new", "Stalled")] {
        let conditions = kubernetes.get(&tenant_path(name)).unwrap()["status"]["conditions"].take();
        let kinds = conditions
            .as_array()
            .unwrap()
            .iter()
            .map(|found| found["type"].as_str().unwrap());
        let kinds = Vec::from_iter(kinds.filter(|kind| ["SpecOutdated", "Stalled"].contains(kind)));
        assert_eq!(kinds, [condition]);
    }
}

#[tokio::test]
async fn the_senders_of_a_tenant_whose_rules_cannot_apply_are_suspended() {
    let kubernetes = running(json!({})).await;
    add_tenant(&kubernetes, "plain", json!({}));
    add_tenant(
        &kubernetes,
        "shop",
        json!({"limits": {"redact": [{"attribute": "user.email"}]}}),
    );
    kubernetes.runs("a", "main", 1).await;
    assert_eq!(kubernetes.settings("a", "main").limits.suspended_tenants, ["shop"]);
}

#[tokio::test]
async fn default_rules_are_switched_off_for_the_cluster_and_for_a_tenant() {
    let kubernetes = running(json!({"limits": {"redactDisabled": ["url-credentials"]}})).await;
    add_tenant(&kubernetes, "single-tenant", json!({"limits": {"redactDisabled": []}}));
    kubernetes.runs("a", "main", 1).await;
    let limits = kubernetes.settings("a", "main").limits;
    assert_eq!(
        limits.defaults.redact_disabled,
        [settings::redaction::NamedRule::UrlCredentials]
    );
    assert_eq!(limits.tenants["single-tenant"].redact_disabled, Some(Vec::new()));
}

#[tokio::test]
async fn nodes_of_0_6_get_only_the_rules_that_they_know() {
    let limits = json!({"limits": {
        "redactDisabled": ["url-credentials", "known-tokens"],
        "redact": [{"named": "command-credentials", "with": "drop"}, {"named": "card-numbers"}],
    }});
    let kubernetes = running(limits.clone()).await;
    add_tenant(&kubernetes, "single-tenant", limits);
    kubernetes.runs("a", "main", 1).await;
    let has_names = || {
        let file = kubernetes.get("v1/a/configmaps/main-config").unwrap().to_string();
        ["url-credentials", "card-numbers", "known-tokens", "command-credentials"].map(|name| file.contains(name))
    };
    assert_eq!(has_names(), [true; 4]);
    edit(&kubernetes, json!({"version": "0.6.0"})).await;
    assert_eq!(has_names(), [true, true, false, false]);
}
