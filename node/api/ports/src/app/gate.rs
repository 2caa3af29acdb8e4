//! Which host names each client port serves in plain text, and how it counts and reports such requests ([`net::plaintext`]).

use std::sync::Arc;

use http::Method;
use model::TenantId;
use settings::Role;
use settings::listen::is_loopback;
use settings::receivers::Port;

use context::NodeContext;
use net::Listener;
use net::plaintext::{PlaintextGate, RefusalObserver};
use telemetry::metrics::PortLabels;

/// The roles that the requests of a receiver's port need.
pub const SENDING: &[Role] = &[Role::Write];
/// Likewise for the query port.
pub const QUERYING: &[Role] = &[Role::Read, Role::Metrics, Role::Admin];

/// The listener of the port `name`, whose requests need one of `roles`. On loopback it serves foreign names only while all of
/// these need a credential, which no web page has.
pub fn gated(listener: Listener, context: &NodeContext, name: &'static str, roles: &'static [Role]) -> Listener {
    let is_exposed = !is_loopback(listener.address());
    let access = Arc::clone(&context.access);
    let requests = context
        .metrics
        .plaintext_requests
        .get_or_create(&PortLabels { port: name });
    listener.with_gate(PlaintextGate {
        requests: requests.clone(),
        allowed_hosts: context.settings.listen.allowed_hosts.as_slice().into(),
        serves_any_name: Arc::new(move || is_exposed || access.needs_credential(roles)),
        on_refusal: recorder_of_refusals(context, name, roles),
    })
}

/// Lists a refused sender in its tenant's `/api/status/ingest`.
fn recorder_of_refusals(context: &NodeContext, port: &str, roles: &'static [Role]) -> RefusalObserver {
    let access = Arc::clone(&context.access);
    let tenancy = Arc::clone(&context.tenancy);
    let metrics = Arc::clone(&context.metrics);
    let clock = Arc::clone(&context.clock);
    // X-Ray's SDKs cannot name a tenant.
    let xray = context
        .settings
        .receivers
        .xray
        .as_ref()
        .filter(|_| port == Port::XrayTcp.name());
    let port_tenant = xray.and_then(|xray| TenantId::new(xray.tenant.as_ref()?).ok());
    Arc::new(move |method, headers, error| {
        // Zipkin's port serves queries too, and they all use GET.
        if !roles.contains(&Role::Write) || method == Method::GET {
            return;
        }
        metrics.count_refused(error.kind);
        if let Some(tenant) = access
            .unverified_tenant(&tenancy, headers)
            .or_else(|| port_tenant.clone())
        {
            metrics
                .ingest_stats
                .refuse(&tenant, error, clock.unix_nanos() / 1_000_000);
        }
    })
}
