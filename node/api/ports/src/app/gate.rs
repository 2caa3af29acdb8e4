//! Which host names each client port serves in plain text, and its counter of such requests ([`net::plaintext`]).

use std::sync::Arc;

use settings::Role;
use settings::listen::is_loopback;

use context::NodeContext;
use net::Listener;
use net::plaintext::PlaintextGate;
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
    })
}
