//! An operator that reconciles one converged cluster from observed state that a test changes, and the invariants of
//! its status.

use std::collections::BTreeMap;

use crds::tenant::{TenantEffective, TenantGrafana};
use crds::{ConditionType, TracingCluster, TracingClusterStatus, TracingTenant, TracingTenantStatus};
use jiff::SignedDuration;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use vivace_operator::apply::apply;
use vivace_operator::cluster::Cluster;
use vivace_operator::cluster::tenants::TenantValidation;
use vivace_operator::objects::{ObjectInputs, Objects, build};
use vivace_operator::observe::certificates::CertificateState;
use vivace_operator::observe::state::ObservedCluster;
use vivace_operator::plan::access::AccessPlan;
use vivace_operator::plan::certificates::CertificateRenewal;
use vivace_operator::plan::{Plan, decide};
use vivace_operator::status::events::between;
use vivace_operator::status::tenant_status::{ClusterState, of_tenant};
use vivace_operator::status::{self, by_type, has_changed};

use crate::kubernetes::{Kubernetes, merge};
use crate::monitoring::sidecars;
use crate::sim::converged;

pub(crate) struct Operator {
    pub(crate) cluster: Cluster,
    pub(crate) hashes: BTreeMap<String, String>,
    pub(crate) observed: ObservedCluster,
    /// The resource as the API server stores it.
    resource: TracingCluster,
    /// One of the cluster's tenants, as the API server stores it.
    tenant: TracingTenant,
    pub(crate) tenant_writes: u32,
    pub(crate) kubernetes: Kubernetes,
    pub(crate) has_grafana: bool,
}

impl Operator {
    pub(crate) async fn new() -> Self {
        Box::pin(Self::of(converged())).await
    }

    pub(crate) async fn of(
        (cluster, hashes, mut observed): (Cluster, BTreeMap<String, String>, ObservedCluster),
    ) -> Self {
        observed.certificates = CertificateState {
            ca_not_after: Some("2031-11-22T00:00:00.123456789Z".parse().unwrap()),
            leaf_not_after: Some("2027-02-22T00:00:00.5Z".parse().unwrap()),
            ..CertificateState::default()
        };
        let text = "{apiVersion: x, kind: y, metadata: {name: main}, spec: {storage: {type: Filesystem}}}";
        Self {
            cluster,
            hashes,
            observed,
            resource: crate::test_yaml::parse(text),
            tenant: crate::test_yaml::parse(
                "{apiVersion: x, kind: y, metadata: {name: shop}, spec: {clusterRef: {name: main}}}",
            ),
            tenant_writes: 0,
            kubernetes: Kubernetes::new().await,
            has_grafana: true,
        }
    }

    /// Reconciles some seconds after the last run; returns whether the status was written, and the events.
    pub(crate) async fn reconcile(&mut self) -> (bool, Vec<String>) {
        self.observed.now += SignedDuration::from_millis(61_500);
        let given = ObjectInputs {
            pods: self.observed.saved.groups.values().copied().collect(),
            sidecars: sidecars(self.has_grafana),
            served: self.observed.external_state.served.clone(),
            ..ObjectInputs::default()
        };
        let plan = Plan {
            cluster: &self.cluster,
            observed: &self.observed,
            is_idle: self.cluster.is_paused(),
            client_certificates: None,
            certificates: CertificateRenewal::default(),
            access: AccessPlan::default(),
            objects: Objects {
                pod_hashes: self.hashes.clone(),
                ..build(&self.cluster, &given)
            },
            decision: decide(&self.cluster, &self.observed, &self.hashes),
        };
        let applied = apply(self.kubernetes.context(), &plan).await.unwrap();
        let status = status::after_apply(&self.resource, &plan, &applied);
        check(&status);
        let is_written = has_changed(self.resource.status.as_ref(), &status);
        let before = self.resource.status.clone().unwrap_or_default();
        let reasons = between(&before, &status).into_iter().map(|event| event.reason);
        // Round-trip the status through JSON, as the API server does.
        self.resource.status = Some(serde_json::from_value(serde_json::to_value(&status).unwrap()).unwrap());
        let of_tenant = of_tenant(
            &self.tenant,
            &verdict(),
            &self.cluster,
            &self.observed,
            &applied,
            ClusterState::new(&self.cluster, &self.observed, &status),
        );
        of_tenant.conditions.iter().for_each(check_condition);
        self.tenant_writes += u32::from(has_changed(self.tenant.status.as_ref(), &of_tenant));
        let mut merged = serde_json::to_value(&self.tenant.status).unwrap();
        merge(&mut merged, &serde_json::to_value(&of_tenant).unwrap());
        self.tenant.status = serde_json::from_value(merged).unwrap();
        self.observed.saved.progressed_at = status.progressed_at.as_ref().map(|at| at.0);
        (is_written, reasons.collect())
    }

    pub(crate) fn status(&self) -> &TracingClusterStatus {
        self.resource.status.as_ref().unwrap()
    }

    pub(crate) fn tenant_status(&self) -> &TracingTenantStatus {
        self.tenant.status.as_ref().unwrap()
    }

    pub(crate) fn condition(&self, kind: &str) -> Condition {
        by_type(&self.status().conditions)[kind].clone()
    }
}

/// Checks the invariants of every status.
pub(crate) fn check(status: &TracingClusterStatus) {
    let conditions = by_type(&status.conditions);
    let is_true = |kind: &str| conditions.get(kind).is_some_and(|condition| condition.status == "True");
    // kstatus reads the first true condition that it finds, and Flux would keep waiting while a manual step is needed.
    let [is_ready, is_stalled, is_reconciling] = ["Ready", "Stalled", "Reconciling"].map(is_true);
    let true_count = u8::from(is_ready) + u8::from(is_stalled) + u8::from(is_reconciling);
    assert!(true_count <= 1, "{:#?}", status.conditions);
    assert!(status.phase.as_deref() != Some("Running") || is_ready, "{status:#?}");
    status.conditions.iter().for_each(check_condition);
}

/// Checks that a condition of a cluster or tenant is declared, can be read alone, and agrees with its message.
pub(crate) fn check_condition(condition: &Condition) {
    let kind = ConditionType::of(condition).unwrap_or_else(|| panic!("{condition:#?}"));
    let message = &condition.message;
    assert!(!message.contains("see condition"), "{condition:#?}");
    assert!(
        kind != ConditionType::Ready || !message.contains("condition"),
        "{condition:#?}"
    );
    let words = Vec::from_iter(message.split(' '));
    let is_short = |words: &[&str]| match (words[0].parse::<u32>(), words[1], words[2].parse::<u32>()) {
        (Ok(have), "of", Ok(wanted)) => have != wanted,
        _ => false,
    };
    if condition.status == "True" && !kind.is_abnormal_when_true() {
        assert!(!words.windows(3).take(1).any(is_short), "{condition:#?}");
    }
}

/// The verdict of an accepted tenant.
fn verdict() -> TenantValidation {
    TenantValidation {
        grants: Vec::new(),
        has_views: false,
        privacy_problem: None,
        tolerated: Vec::new(),
        ineffective: Vec::new(),
        namespace: "tracing".to_owned(),
        name: "shop".to_owned(),
        uid: String::new(),
        tenant_id: "shop".to_owned(),
        display_name: None,
        grafana: TenantGrafana::default(),
        outcome: Ok(TenantEffective::default()),
        note: None,
        is_leaving: false,
    }
}
