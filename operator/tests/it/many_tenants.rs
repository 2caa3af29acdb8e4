//! The requests and the objects of a cluster with many tenants.

use serde_json::json;

use crate::fixture::Operator;
use crate::kubernetes::Kubernetes;

const GROUP: &str = "tracing.vivace.dev/v1alpha1";

/// A settled cluster whose tenants each have a namespace, a data source and a copy of the CA.
async fn with_tenants(count: usize) -> Kubernetes {
    let kubernetes = Kubernetes::new().await;
    let spec = json!({
        "storage": {"type": "S3", "s3": {"bucket": "traces"}, "credentials": {"mode": "NodeIdentity"}},
        "auth": {"mode": "Header", "access": {"mode": "Open"}, "tenancy": {"namespaceSelector": {}}},
        "clientTls": {"mode": "SelfSigned"},
        "grafana": {"sidecar": {"enabled": "Always"}},
    });
    let resource = |kind, spec| json!({"apiVersion": "tracing.vivace.dev/v1alpha1", "kind": kind, "spec": spec});
    kubernetes.put(
        &format!("{GROUP}/ops/tracingclusters/main"),
        resource("TracingCluster", spec),
    );
    for number in 0..count {
        let spec = json!({"clusterRef": {"name": "main", "namespace": "ops"}});
        kubernetes.put(
            &format!("{GROUP}/team-{number}/tracingtenants/team-{number}"),
            resource("TracingTenant", spec),
        );
    }
    kubernetes.runs("ops", "main", 5).await;
    kubernetes
}

#[tokio::test]
async fn an_idle_run_makes_as_many_requests_for_many_tenants_as_for_few() {
    let idle_requests = async |kubernetes: &Kubernetes| {
        let before = kubernetes.requests();
        kubernetes.runs("ops", "main", 1).await;
        kubernetes.requests() - before
    };
    let many = with_tenants(300).await;
    assert_eq!(idle_requests(&many).await, idle_requests(&with_tenants(5).await).await);
    assert!(many.names().iter().any(|name| name.ends_with("ops-main.1-datasources")));
}

#[tokio::test]
async fn a_tenant_stays_ready_while_the_limits_of_another_are_pushed() {
    let mut operator = Operator::new().await;
    let hash = vivace_operator::admin::limits_hash(&operator.cluster.settings.limits);
    operator
        .observed
        .nodes
        .values_mut()
        .for_each(|node| node.limits = Some(hash.clone()));
    operator.reconcile().await;
    let writes = operator.tenant_writes;
    operator
        .cluster
        .settings
        .limits
        .tenants
        .insert("other".to_owned(), Default::default());
    operator.reconcile().await;
    assert_eq!(operator.tenant_writes, writes);
    assert_eq!(
        vivace_operator::status::by_type(&operator.tenant_status().conditions)["Ready"].status,
        "True"
    );
}
