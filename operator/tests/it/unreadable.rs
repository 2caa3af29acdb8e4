//! Tests that a resource which the operator cannot read stalls only itself.

use std::sync::Arc;

use crds::{TracingCluster, TracingTenant};
use kube::{Resource, ResourceExt as _};
use proptest::prelude::*;
use rand::SeedableRng as _;
use rand::rngs::StdRng;
use serde_json::{Value, json};
use vivace_operator::orphans;
use vivace_operator::parsed::{ParsedResource, StandIn};

use crate::kubernetes::Kubernetes;
use crate::objects::ADMISSIONS;

/// Draws objects with the extreme values of a schema. It ignores patterns and rules, which only admit less.
struct Generator {
    rng: StdRng,
    /// The share of values that another version's schema has admitted.
    foreign_share: f64,
}

impl Generator {
    fn one_of(&mut self, values: &Value) -> Value {
        values[self.rng.random_range(0..values.as_array().unwrap().len())].clone()
    }

    fn value(&mut self, schema: &Value) -> Value {
        if self.rng.random_bool(self.foreign_share) {
            return self.one_of(&json!([i64::MAX, -0.5, "New", [1], {"new": null}]));
        }
        let bound = |name: &str, widest: i64| schema[name].as_f64().map_or(widest, |bound| bound as i64);
        let extremes = json!([bound("minimum", i64::MIN), bound("maximum", i64::MAX)]);
        match schema["type"].as_str() {
            _ if schema["enum"].is_array() => self.one_of(&schema["enum"]),
            _ if schema["format"] == "date-time" => json!("2027-01-01T00:00:00Z"),
            Some("integer" | "number") => self.one_of(&extremes),
            Some("boolean") => json!(true),
            Some("string") => self.one_of(&json!(["", "99999999999999999999d"])),
            Some("array") => json!([self.value(&schema["items"])]),
            Some("object") => self.object(schema),
            // An integer or a string.
            _ => self.one_of(&json!([i64::MAX, 1, "1Gi"])),
        }
    }

    fn object(&mut self, schema: &Value) -> Value {
        let mut object = json!({});
        for (name, field) in schema["properties"].as_object().into_iter().flatten() {
            let is_required = schema["required"]
                .as_array()
                .is_some_and(|names| names.contains(&json!(name)));
            if is_required || self.rng.random_bool(0.6) {
                object[name] = self.value(field);
            }
        }
        if schema["additionalProperties"].is_object() {
            object["key"] = self.value(&schema["additionalProperties"]);
        }
        object
    }

    /// Parses a drawn resource, and returns its error.
    fn error_of<K: StandIn + Resource>(&mut self, schema: &Value) -> Option<String> {
        let mut object = self.object(schema);
        object["metadata"] = json!({"name": "drawn"});
        let parsed: ParsedResource<K> = serde_json::from_value(object).unwrap();
        assert_eq!(parsed.name_any(), "drawn");
        parsed.error
    }
}

proptest! {
    #[test]
    fn whatever_a_schema_admits_parses_or_is_isolated(seed: u64, is_of_another_version: bool) {
        let mut generator = Generator {
            rng: StdRng::seed_from_u64(seed),
            foreign_share: if is_of_another_version { 0.05 } else { 0.0 },
        };
        let errors = [
            generator.error_of::<TracingCluster>(ADMISSIONS[0].schema()),
            generator.error_of::<TracingTenant>(ADMISSIONS[1].schema()),
        ];
        for error in errors.into_iter().flatten() {
            prop_assert!(error.starts_with("spec") || error.starts_with("status"), "{error}");
            prop_assert!(is_of_another_version || !error.contains("expected i32"), "{error}");
        }
    }
}

#[tokio::test]
async fn unreadable_resources_are_reported_and_stall_no_neighbour() {
    const BROKEN: &str = "tracing.vivace.dev/v1alpha1/a/tracingclusters/broken";
    const TENANT: &str = "tracing.vivace.dev/v1alpha1/a/tracingtenants/shop";
    let kubernetes = Kubernetes::new().await;
    let demo = json!({"spec": {"size": "demo", "storage": {"type": "Filesystem"}}});
    let oversized = json!({"spec": {"limits": {"maxLiveTraces": 9_999_999_999_u64}}});
    kubernetes.put(BROKEN, demo.clone());
    kubernetes.runs("a", "broken", 4).await;
    kubernetes.put(TENANT, json!({"spec": {"clusterRef": {"name": "main"}}}));
    for path in [BROKEN, TENANT] {
        kubernetes.put(path, oversized.clone());
    }
    kubernetes.put("tracing.vivace.dev/v1alpha1/a/tracingclusters/main", demo);
    kubernetes.runs("a", "main", 4).await;
    assert!(kubernetes.get("apps/v1/a/statefulsets/main-node").is_some());

    let writes = kubernetes.writes();
    for _ in 0..2 {
        kubernetes.runs("a", "broken", 1).await;
        let tenant = serde_json::from_value(kubernetes.get(TENANT).unwrap()).unwrap();
        orphans::reconcile(Arc::new(tenant), kubernetes.shared_context())
            .await
            .unwrap();
    }
    assert_eq!(kubernetes.writes(), writes + 2, "each status is written once");
    for path in [BROKEN, TENANT] {
        let conditions = kubernetes.get(path).unwrap()["status"]["conditions"].to_string();
        assert!(
            conditions.contains("cannot read spec.limits.maxLiveTraces"),
            "{conditions}"
        );
    }
    kubernetes.put(BROKEN, json!({"spec": {"limits": null}}));
    kubernetes.runs("a", "broken", 1).await;
    assert_eq!(kubernetes.condition("a", "broken", "Stalled").1, "");
}
