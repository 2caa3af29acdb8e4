//! Tests that the deletion of a TracingTenant reaches the nodes' settings before, during and after the roll from release 0.6.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use vivace_operator::validate::validate;

use crate::access::CLUSTER;
use crate::objects::{current_environment, environment, input};

#[test]
fn nodes_of_release_0_6_get_the_shortest_retention_and_later_ones_get_the_time() {
    let mut input = input(&format!(
        "{CLUSTER}  auth: {{mode: Header, access: {{mode: Required}}}}\n---\napiVersion: tracing.vivace.dev/v1alpha1\nkind: TracingTenant\n\
         metadata: {{name: shop, namespace: tracing, uid: t}}\n\
         spec: {{clusterRef: {{name: main}}, deletionPolicy: Delete, retention: {{default: 30d}}}}\n"
    ));
    let metadata = &mut input.lookups.candidates[0].tenant.metadata;
    metadata.deletion_timestamp = Some(Time("2027-01-09T12:00:00Z".parse().unwrap()));
    metadata.finalizers = Some(vec![vivace_operator::names::FINALIZER.to_owned()]);
    input.lookups.now = "2027-01-09T12:40:00Z".parse().unwrap();
    for (operator, running, retention, until) in [
        (environment(), "0.6.0", "1h", None),
        (current_environment(), "0.6.0", "1h", None),
        (current_environment(), "0.7.0", "30d", Some("2027-01-09T12:30:00Z")),
    ] {
        input.lookups.oldest_version = Some(running.to_owned());
        let written = validate(&input.cluster, &input.lookups, &operator)
            .unwrap()
            .settings
            .to_yaml();
        assert_eq!(written.contains("delete_tenants"), until.is_some(), "{running}");
        let limits = settings::parse(&written).unwrap().limits;
        assert_eq!(limits.of("shop").retention.to_string(), retention, "{running}");
        let found = limits.delete_tenants.get("shop").map(ToString::to_string);
        assert_eq!(found.as_deref(), until, "{running}");
        // The next reconciliation reads these settings.
        *input.lookups.former_limits = limits;
    }
}
