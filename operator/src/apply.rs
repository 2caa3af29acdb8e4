//! The fourth step of reconciliation: writes the plan's objects. The status is written by the next step.
//!
//! Owns [`apply`] and its result [`AppliedState`], from which the status is derived. The order of writes lets the next run
//! finish the work of an operator that was killed:
//!
//! | written | file |
//! |---|---|
//! | missing or expiring certificates, also while the cluster is paused | [`ca`], [`client_ca`] |
//! | token Secrets and the ledger, which records a token before the nodes' settings do | [`tokens`] |
//! | the objects, the nodes' settings before their pods | [`objects`] |
//! | volume claims: growth, labels and annotations | [`claims`] |
//! | annotations of pods that have a local volume | `local_volumes` |
//! | Grafana's data sources, by its own API | [`grafana_api`] |
//!
//! The disruptive action is separate: [`action`] performs it after the status, which records the decision, is written.
//! Deleting a cluster ([`crate::deletion`]) is a separate path too.

pub mod action;
pub mod ca;
pub mod claims;
pub mod client_ca;
pub mod datasources;
pub mod grafana_api;
pub(crate) mod kept_secrets;
mod local_volumes;
pub mod objects;
mod refused_pods;
pub mod tenant_finalizer;
pub mod tokens;

use std::sync::atomic::Ordering;

use crate::apply::ca::CaError;
use crate::apply::datasources::ProvisionedDatasource;
use crate::context::Context;
use crate::names;
use crate::objects::Objects;
use crate::observe::certificates::CertificateState;
use crate::ownership::NameConflict;
use crate::plan::Plan;
use crate::plan::access::AccessState;
use crate::plan::certificates::CertificateRenewal;
use crate::refusal::{is_permanent, message};

#[derive(Debug, thiserror::Error)]
pub enum ApplyError {
    #[error(transparent)]
    Api(#[from] kube::Error),
    #[error(transparent)]
    Certificates(#[from] CaError),
}

/// The state after a plan was applied. Only [`apply`] constructs it.
#[derive(Debug)]
pub struct AppliedState<'a> {
    objects: Option<&'a Objects>,
    certificates: CertificateState,
    has_certificate: bool,
    access: AccessState,
    failed: Vec<String>,
    taken: Vec<NameConflict>,
    grafana: Vec<ProvisionedDatasource>,
    growth_refusal: Option<String>,
}

impl AppliedState<'_> {
    /// The applied objects, including those in [`Self::failed`] and [`Self::taken`]; `None` if the plan was idle
    /// ([`Plan::is_idle`]).
    pub fn objects(&self) -> Option<&Objects> {
        self.objects
    }

    pub fn certificates(&self) -> &CertificateState {
        &self.certificates
    }

    /// Whether there is a Secret from which nodes can start, regardless of its issuer.
    pub fn has_certificate(&self) -> bool {
        self.has_certificate
    }

    pub fn access(&self) -> &AccessState {
        &self.access
    }

    /// Optional objects that could not be applied, as kind, name and reason.
    pub fn failed(&self) -> &[String] {
        &self.failed
    }

    /// Foreign objects under names that the nodes or their clients need.
    pub fn taken(&self) -> &[NameConflict] {
        &self.taken
    }

    /// The state of each data source on each of its ways into Grafana.
    pub fn grafana(&self) -> &[ProvisionedDatasource] {
        &self.grafana
    }

    /// Why the API server did not let a volume claim grow.
    pub fn growth_refusal(&self) -> Option<&str> {
        self.growth_refusal.as_deref()
    }
}

/// Writes the planned objects that differ from the live ones.
pub async fn apply<'a>(context: &Context, plan: &'a Plan<'_>) -> Result<AppliedState<'a>, ApplyError> {
    let (client, cluster, observed) = (&context.client, plan.cluster, plan.observed);
    let mut applied = AppliedState {
        objects: None,
        certificates: observed.certificates.clone(),
        has_certificate: observed.certificate_secrets.trust().is_some(),
        access: plan.access.state.clone(),
        failed: Vec::new(),
        taken: Vec::new(),
        grafana: Vec::new(),
        growth_refusal: None,
    };
    if plan.certificates != CertificateRenewal::default() {
        let secrets = &observed.certificate_secrets;
        let secrets = ca::maintain(client, cluster, secrets, plan.certificates, observed.now).await?;
        applied.certificates = secrets.state(cluster, observed.now);
        applied.has_certificate = secrets.trust().is_some();
        if let Some(ca) = &secrets.ca {
            let (found, action) = (observed.scanners.certificate.leaf.as_ref(), plan.certificates.scanner);
            match ca::maintain_for_scanners(client, cluster, ca, found, action, observed.now).await {
                // The nodes run without scanners, so a quota on Secrets must not hold back their objects.
                Err(CaError::Api(error)) if is_permanent(&error) => {
                    let name = names::scanner_tls(&cluster.name);
                    applied.failed.push(format!("v1/Secret {name}: {}", message(&error)));
                }
                written => written?,
            }
        }
    }
    if let Some(step) = plan.client_certificates {
        client_ca::step(client, cluster, &observed.client_tls_secrets, step, observed.now).await?;
    }
    if plan.is_idle {
        return Ok(applied);
    }
    if let Some(writes) = &plan.access.writes {
        let read = &observed.token_secrets;
        tokens::write(client, cluster, read, writes, &mut applied.access, observed.now).await?;
    }
    // After the other Secret writes, which are conditional on the resource versions that were read.
    kept_secrets::keep(client, cluster, observed).await?;
    applied.growth_refusal = claims::write(client, cluster, observed).await;
    let outcome = objects::apply(client, cluster, &plan.objects, &observed.external_state).await?;
    local_volumes::protect(client, &cluster.namespace, observed).await;
    refused_pods::retry(client, &cluster.namespace, observed).await;
    for written in &outcome.written {
        tracing::info!(
            cluster = cluster.name,
            namespace = cluster.namespace,
            object = written,
            "written"
        );
    }
    let writes = u64::try_from(outcome.written.len()).unwrap_or(u64::MAX);
    context.counters.writes.fetch_add(writes, Ordering::Relaxed);
    applied.objects = Some(&plan.objects);
    let by_api = grafana_api::sync(client, cluster, &plan.objects.grafanas).await;
    applied.grafana = datasources::provisioned(plan, &outcome, &by_api);
    applied.failed.extend(outcome.failed);
    applied.taken = outcome.taken;
    Ok(applied)
}
