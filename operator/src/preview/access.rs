//! Judges the changes of access that depend on several fields: modes, certificate authorities, selectors and exposure.
//!
//! Not here: single tokens and grants, which [`super::grants`] compares.

use std::collections::{BTreeMap, BTreeSet};

use crds::TracingClusterSpec;
use crds::cluster::access::AccessMode;
use crds::cluster::client_tls::ClientTlsMode;
use crds::cluster::exposure::ServiceType;
use crds::cluster::security::AuthMode;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use kube::core::{Selector, SelectorExt as _};

use super::Effect::{AccessEnds, ProtectionEnds, Unjudged};
use super::{Finding, Version};
use crate::ledger::WRITE;
use crate::names;

pub(super) fn compare(before: Version<'_>, after: Version<'_>) -> Vec<Finding> {
    let (old, new) = (&before.cluster.spec, &after.cluster.spec);
    let mut findings = [of_modes(old, new), of_client_tls(old, new), of_selectors(old, new)].concat();
    let secret = names::cluster_token(&before.cluster.name, WRITE);
    if old.auth.access_mode() != AccessMode::Open {
        for namespace in before.resources.senders.difference(&after.resources.senders) {
            let sentence = format!("the senders in namespace {namespace} lose the Secret {secret}");
            findings.push(AccessEnds.of(sentence));
        }
    }
    // Both specs are compared under the new mode, because `of_modes` reports a weaker one.
    let with_new_mode = unguarded_entries(old, new.auth.access_mode());
    for entry in unguarded_entries(new, new.auth.access_mode()).difference(&with_new_mode) {
        findings.push(ProtectionEnds.of(format!("clients without a token can {entry}")));
    }
    findings
}

fn of_modes(old: &TracingClusterSpec, new: &TracingClusterSpec) -> Vec<Finding> {
    let [was, is] = [old, new].map(|spec| spec.auth.access_mode());
    let is_required = |mode| mode == AccessMode::Required;
    let mut findings = Vec::new();
    for (requests, needed_token, need_token) in [
        ("queries", was.protects_reads(), is.protects_reads()),
        ("spans", is_required(was), is_required(is)),
    ] {
        match (needed_token, need_token) {
            (false, true) => findings.push(AccessEnds.of(format!("{requests} without a token are refused"))),
            (true, false) => findings.push(ProtectionEnds.of(format!("{requests} without a token are accepted"))),
            _ => {}
        }
    }
    if old.auth.mode == AuthMode::None && new.auth.mode == AuthMode::Header && !is_required(was) {
        findings.push(AccessEnds.of("clients without a token are refused unless they name a tenant in X-Scope-OrgID"));
    }
    findings
}

fn of_client_tls(old: &TracingClusterSpec, new: &TracingClusterSpec) -> Vec<Finding> {
    let (was, is) = (&old.client_tls, &new.client_tls);
    let mut findings = Vec::new();
    let [former_source, source] = [was, is].map(|tls| (tls.mode, &tls.issuer_ref, &tls.secret_ref, &tls.ca_secret_ref));
    if was.mode != ClientTlsMode::Disabled && source != former_source {
        findings.push(AccessEnds.of(match is.mode {
            ClientTlsMode::Disabled => "clients that connect with TLS are refused (spec.clientTls.mode)",
            _ => "clients that trust only the present CA may refuse the nodes' new certificate (spec.clientTls)",
        }));
    }
    let has_certificates = old.auth.grants().iter().any(|grant| grant.certificate.is_some());
    if has_certificates && was.client_ca_ref != is.client_ca_ref {
        findings.push(Unjudged.of("the certificates of clients may be refused (spec.clientTls.clientCaRef)"));
    }
    findings
}

/// A selector that matches more namespaces is how a team is onboarded, unless it matches all.
fn of_selectors(old: &TracingClusterSpec, new: &TracingClusterSpec) -> Vec<Finding> {
    let selects_any = |selector: Option<&LabelSelector>| {
        let unlabelled = BTreeMap::from([("kubernetes.io/metadata.name".to_owned(), "any namespace".to_owned())]);
        let selector = selector.and_then(|selector| Selector::try_from(selector.clone()).ok());
        selector.is_some_and(|selector| selector.matches(&unlabelled))
    };
    let for_tenants = |spec: &TracingClusterSpec| selects_any(spec.auth.tenancy.namespace_selector.as_ref());
    let for_senders = |spec: &TracingClusterSpec| selects_any(spec.auth.sender_selector());
    let mut findings = Vec::new();
    if for_tenants(new) && !for_tenants(old) {
        findings
            .push(ProtectionEnds.of("any namespace may hold a TracingTenant (spec.auth.tenancy.namespaceSelector)"));
    }
    if for_senders(new) && !for_senders(old) {
        let sentence = "any namespace gets the write token (spec.auth.access.senderNamespaceSelector)";
        findings.push(ProtectionEnds.of(sentence));
    }
    findings
}

/// The actions that need no token from outside Kubernetes or over UDP, each as the end of a sentence.
fn unguarded_entries(spec: &TracingClusterSpec, mode: AccessMode) -> BTreeSet<String> {
    let exposure = &spec.exposure;
    let receivers = &spec.receivers;
    let mut entries = BTreeSet::new();
    for (entry, is_open, has_queries) in [
        ("a node port", exposure.service.r#type != ServiceType::ClusterIP, true),
        (
            "a load balancer",
            exposure.service.r#type == ServiceType::LoadBalancer,
            true,
        ),
        ("an Ingress", exposure.ingress.enabled, exposure.ingress.queries),
        ("a Gateway", exposure.gateway.enabled, exposure.gateway.queries),
        ("a Route", exposure.route.enabled, exposure.route.query_host.is_some()),
    ] {
        if is_open && mode != AccessMode::Required {
            entries.insert(format!("send spans through {entry}"));
        }
        if is_open && has_queries && !mode.protects_reads() {
            entries.insert(format!("read spans through {entry}"));
        }
    }
    for (protocol, is_open) in [
        ("Jaeger", receivers.jaeger.enabled && receivers.jaeger.udp),
        ("X-Ray", receivers.xray.enabled),
    ] {
        if is_open && mode == AccessMode::Required {
            entries.insert(format!("send spans to the UDP port of {protocol}"));
        }
    }
    entries
}
