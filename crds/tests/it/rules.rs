//! Every CEL rule with an object it accepts and one it refuses, for that reason alone.
//!
//! A case is the field and the beginning of the message, then the two specs, and for rules about changes the stored one.
//! The last test compares the tables with the definitions: a rule without a case fails it.

mod cluster;
mod tenant;

use std::collections::BTreeSet;
use std::sync::LazyLock;

use serde_json::{Value, json};
use vivace_crds::admission::{Admission, Refusal};
use vivace_crds::definitions;

use self::cluster::CLUSTER;
use self::tenant::TENANT;

const S3: &str = "storage: {type: S3, s3: {bucket: traces}, credentials: {secretRef: {name: s3}}}";

struct Case {
    /// Field and start of the message.
    rule: &'static str,
    good: &'static str,
    bad: &'static str,
    /// The stored spec, for a rule about changes; both specs above are updates of it.
    old: Option<&'static str>,
}

const fn created(rule: &'static str, good: &'static str, bad: &'static str) -> Case {
    Case {
        rule,
        good,
        bad,
        old: None,
    }
}

const fn changed(rule: &'static str, old: &'static str, good: &'static str, bad: &'static str) -> Case {
    Case {
        rule,
        good,
        bad,
        old: Some(old),
    }
}

fn admission(index: usize) -> &'static Admission {
    static ADMISSIONS: LazyLock<[Admission; 2]> =
        LazyLock::new(|| definitions().map(|definition| Admission::of(&definition)));
    &ADMISSIONS[index]
}

fn cluster(spec: &str, name: &str) -> Value {
    let mut spec: Value = serde_saphyr::from_str(spec).unwrap();
    if spec["storage"].is_null() {
        let usual: Value = serde_saphyr::from_str(S3).unwrap();
        spec["storage"] = usual["storage"].clone();
    }
    object("TracingCluster", spec, name)
}

fn tenant(spec: &str, name: &str) -> Value {
    object("TracingTenant", serde_saphyr::from_str(spec).unwrap(), name)
}

fn object(kind: &str, spec: Value, name: &str) -> Value {
    json!({
        "apiVersion": "tracing.vivace.dev/v1alpha1",
        "kind": kind,
        "metadata": {"name": name, "namespace": "observability"},
        "spec": spec,
    })
}

fn try_all(admission: &Admission, cases: &[Case], object: impl Fn(&str, &str) -> Value) {
    for case in cases {
        let old = case.old.map(|old| {
            admission
                .admit(object(old, "main"), None)
                .unwrap_or_else(|refusals| panic!("{}: stored: {refusals:#?}", case.rule))
        });
        if let Err(refusals) = admission.admit(object(case.good, "main"), old.as_ref()) {
            panic!("{}: good: {refusals:#?}", case.rule);
        }
        let refusals = admission
            .admit(object(case.bad, "main"), old.as_ref())
            .expect_err(&format!("{}: {} was accepted", case.rule, case.bad));
        assert!(
            refusals.len() == 1 && refusals[0].to_string().starts_with(case.rule),
            "{}: {refusals:#?}",
            case.rule
        );
    }
}

#[test]
fn cluster_rules_accept_and_refuse() {
    try_all(admission(0), CLUSTER, cluster);
}

#[test]
fn a_stored_cluster_without_a_written_mode_can_be_edited() {
    for fault in ["auth: {mode: Header}", "exposure: {service: {type: LoadBalancer}}"] {
        let stored = cluster(&format!("{{{fault}}}"), "main");
        let edited = cluster(&format!("{{{fault}, replicas: 5}}"), "main");
        assert!(admission(0).admit(edited.clone(), None).is_err(), "{fault}");
        assert_eq!(admission(0).admit(edited, Some(&stored)).err(), None, "{fault}");
    }
}

#[test]
fn a_field_that_protects_nothing_can_be_omitted() {
    let old = "{retention: {default: 14d, thinAfter: 2d, keep: [x], keepPercent: 1, erase: []}, \
               auth: {tenancy: {namespaceSelector: {matchLabels: {a: b}}}, access: {grants: [{name: a, roles: [Read]}]}}}";
    let old = admission(0).admit(cluster(old, "main"), None).unwrap();
    assert_eq!(admission(0).admit(cluster("{}", "main"), Some(&old)).err(), None);
}

#[test]
fn tenant_rules_accept_and_refuse() {
    try_all(admission(1), TENANT, tenant);
}

#[test]
fn the_location_may_change_until_a_bucket_has_the_blocks() {
    const VOLUME: &str = "{size: demo, storage: {type: Filesystem}}";
    const FOLDER: &str = "{size: demo, storage: {type: Filesystem, prefix: a}}";
    const OTHER: &str = "{storage: {type: S3, prefix: a, s3: {bucket: other}, credentials: {mode: NodeIdentity}}}";
    let (new, in_use) = (json!({"bootstrapped": false}), json!({"bootstrapped": true}));
    let on_volume = json!({"bootstrapped": true, "storage": {"folder": "objects"}});
    let copied = json!({"bootstrapped": true, "storage": {"folder": "objects", "copiedAt": "2026-01-01T00:00:00Z"}});
    let admission = admission(0);
    for (status, from, to, is_admitted) in [
        (&new, "{}", OTHER, true),
        (&in_use, "{}", OTHER, false),
        (&in_use, VOLUME, "{}", false),
        (&on_volume, VOLUME, "{}", true),
        (&on_volume, VOLUME, FOLDER, false),
        (&on_volume, "{}", OTHER, true),
        (&on_volume, OTHER, VOLUME, true),
        (&on_volume, OTHER, FOLDER, false),
        (&copied, "{}", OTHER, false),
        (&copied, "{}", VOLUME, false),
    ] {
        let mut old = admission.admit(cluster(from, "main"), None).unwrap();
        old["status"] = status.clone();
        let admitted = admission.admit(cluster(to, "main"), Some(&old));
        assert_eq!(admitted.is_ok(), is_admitted, "{status}: {from} to {to}: {admitted:?}");
    }
}

#[test]
fn resource_names_are_validated() {
    let long = "a".repeat(41);
    for (name, wanted) in [
        ("main", true),
        (&long[..40], true),
        (&long, false),
        ("1a", false),
        ("a.b", false),
    ] {
        assert_eq!(admission(0).admit(cluster("{}", name), None).is_ok(), wanted, "{name}");
    }
    let long = "a".repeat(65);
    let admitted = |spec: &str, name: &str| admission(1).admit(tenant(spec, name), None).is_ok();
    assert!(admitted("{clusterRef: {name: main}}", &long[..64]));
    assert!(!admitted("{clusterRef: {name: main}}", &long));
    assert!(admitted("{clusterRef: {name: main}, tenantId: a}", &long));
}

/// Types and bounds, at the edge and past it.
#[test]
fn types_and_bounds_are_validated() {
    let refusals = |spec: &str| match admission(0).admit(cluster(spec, "main"), None) {
        Ok(_) => String::new(),
        Err(refusals) => refusals.iter().map(Refusal::to_string).collect::<Vec<_>>().join("; "),
    };
    assert_eq!(refusals("{replicas: 200}"), "");
    assert_eq!(refusals("{replicas: 201}"), "spec.replicas: must be 1.0 to 200.0");
    assert_eq!(refusals("{replica: 3}"), "spec.replica: unknown field");
    assert_eq!(refusals("{replicas: null}"), "");
    assert_eq!(refusals("{version: '1.2'}").split(':').next(), Some("spec.version"));
    assert_eq!(
        refusals("{retention: {default: 14}}"),
        "spec.retention.default: must be of type string"
    );
    assert_eq!(
        refusals("{retention: {default: 1h30m}, persistence: {size: 1.5Ti}}"),
        ""
    );
    for period in ["''", "30m1h", "1h1h", "1.5h", "01h"] {
        let refusal = refusals(&format!("{{upgrade: {{progressDeadline: {period}}}}}"));
        assert!(refusal.starts_with("spec.upgrade.progressDeadline:"), "{period}");
    }
    for size in ["'1.5'", "0.0Ti", "1.Ti", ".5Ti", "0Ti"] {
        let refusal = refusals(&format!("{{retention: {{maxBytes: {size}}}}}"));
        assert!(refusal.starts_with("spec.retention.maxBytes:"), "{size}");
    }
    assert_eq!(
        refusals("{topology: {zones: [a, b, c, a]}}"),
        "spec.topology.zones: has duplicate items"
    );
    assert_eq!(
        refusals("{podTemplate: {spec: {anything: [1]}}, config: {any: thing}}"),
        ""
    );
    assert_eq!(refusals("{resources: {requests: {cpu: 2, memory: 4Gi}}}"), "");
    // A TracingTenant must not be able to make the nodes' settings invalid.
    let reader = |claims: &str| {
        format!("{{clusterRef: {{name: main}}, access: {{readers: [{{issuer: sso, claims: {claims}}}]}}}}")
    };
    let is_taken = |claims: &str| admission(1).admit(tenant(&reader(claims), "shop"), None).is_ok();
    assert!(is_taken("{groups: payments}") && !is_taken("{groups: ''}"));
}

#[test]
fn every_rule_has_a_case() {
    fn collect(schema: &Value, path: &str, found: &mut BTreeSet<String>) {
        for rule in schema["x-kubernetes-validations"].as_array().into_iter().flatten() {
            // Only a real API server runs these: `e2e/tests/it/operator/chart.rs`.
            if rule.to_string().contains(vivace_crds::protective::NO_VALUE) {
                continue;
            }
            for part in ["rule", "message", "reason", "fieldPath"] {
                assert!(rule[part].is_string(), "{path}: a rule lacks its {part}: {rule}");
            }
            let field = format!("{path}{}", rule["fieldPath"].as_str().unwrap());
            found.insert(format!(
                "{}: {}",
                field.trim_start_matches('.'),
                rule["message"].as_str().unwrap()
            ));
        }
        for (name, below) in schema["properties"].as_object().into_iter().flatten() {
            collect(below, &format!("{path}.{name}"), found);
        }
    }
    for (admission, cases) in [(admission(0), CLUSTER), (admission(1), TENANT)] {
        let mut found = BTreeSet::new();
        collect(admission.schema(), "", &mut found);
        let untried: Vec<&String> = found
            .iter()
            .filter(|rule| !rule.starts_with("metadata: "))
            .filter(|rule| !cases.iter().any(|case| rule.starts_with(case.rule)))
            .collect();
        assert!(untried.is_empty(), "{untried:#?}");
    }
}
