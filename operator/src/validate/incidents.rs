//! The nodes' settings for `spec.incidents`, of the cluster and of its tenants. Pure.
//!
//! **Always holds:** a TracingTenant adds only names of receivers that allow it.

use std::collections::BTreeMap;

use crds::cluster::client_tls::ClientTlsMode;
use crds::cluster::incidents as spec;
use settings::incidents::{IncidentSettings, NotificationReceiver, ReceiverType, TenantIncidentSettings, Topic};

use crate::cluster::Cluster;
use crate::cluster::notifications::{File, Files};
use crate::cluster::tenants::{Candidate, oldest_first};
use crate::names;
use crate::objects::client_tls::Hosts;

pub(super) fn settings(cluster: &Cluster) -> IncidentSettings {
    let mut settings = IncidentSettings::default();
    let Some(wanted) = &cluster.spec.incidents else {
        return settings;
    };
    settings.enabled = wanted.enabled.unwrap_or(true);
    settings.receivers = wanted.receivers.iter().map(receiver).collect();
    if !settings.receivers.is_empty() {
        let url = wanted
            .external_url
            .clone()
            .or_else(|| crate::cluster::exposed_url(&cluster.spec));
        settings.external_url = Some(url.unwrap_or_else(|| service_url(cluster)));
    }
    settings
}

/// Leaves out the topic that nodes of 0.6 would refuse, and the receivers that have no other.
pub(super) fn without_topics_of_0_7(settings: &mut IncidentSettings) {
    settings.receivers.retain_mut(|receiver| {
        receiver.topics.retain(|topic| *topic != Topic::MissingSpans);
        !receiver.topics.is_empty()
    });
}

/// The accepted tenants' choices among the receivers of the cluster's settings.
pub(super) fn choices(cluster: &Cluster, candidates: &[Candidate]) -> BTreeMap<String, TenantIncidentSettings> {
    let mut choices = BTreeMap::<String, TenantIncidentSettings>::new();
    for (verdict, tenant) in oldest_first(cluster, candidates) {
        let receivers = cluster.settings.incidents.receivers.iter();
        let offered = receivers.filter(|one| one.opt_in && one.allows_tenant(&verdict.tenant_id));
        for chosen in offered.filter(|one| tenant.spec.incidents.receivers.contains(&one.name)) {
            let choice = choices.entry(verdict.tenant_id.clone()).or_default();
            choice.receivers.push(chosen.name.clone());
        }
    }
    choices
}

fn service_url(cluster: &Cluster) -> String {
    let mode = cluster.spec.client_tls.mode;
    let scheme = if mode == ClientTlsMode::Disabled {
        "http"
    } else {
        "https"
    };
    format!(
        "{scheme}://{}:{}",
        Hosts::of(&cluster.name, &cluster.namespace, mode).query,
        names::QUERY
    )
}

fn receiver(wanted: &spec::NotificationReceiver) -> NotificationReceiver {
    let files = Files::of(wanted);
    let headers = files.headers.iter();
    let mut receiver = NotificationReceiver::default();
    receiver.name.clone_from(&wanted.name);
    receiver.r#type = receiver_type(wanted.r#type);
    receiver.url_file = files.url.path();
    receiver.bearer_file = files.token.as_ref().map(File::path);
    receiver.headers.clone_from(&wanted.headers);
    receiver.header_files = headers.map(|(name, file)| ((*name).to_owned(), file.path())).collect();
    receiver.ca_file = files.ca.as_ref().map(File::path);
    receiver.certificate_file = files.certificate.as_ref().map(File::path);
    receiver.key_file = files.key.as_ref().map(File::path);
    receiver.labels.clone_from(&wanted.labels);
    if let Some(topics) = &wanted.topics {
        let topic = |wanted: &spec::Topic| match wanted {
            spec::Topic::Incidents => Topic::Incidents,
            spec::Topic::Errors => Topic::Errors,
            spec::Topic::MissingSpans => Topic::MissingSpans,
        };
        receiver.topics = topics.iter().map(topic).collect();
    }
    receiver.tenants.clone_from(&wanted.tenants);
    receiver.opt_in = wanted.opt_in.unwrap_or_default();
    receiver.environments.clone_from(&wanted.environments);
    receiver.namespaces.clone_from(&wanted.namespaces);
    receiver.services.clone_from(&wanted.services);
    receiver
}

#[deny(clippy::wildcard_enum_match_arm, reason = "a new type needs a setting of its own")]
fn receiver_type(wanted: spec::ReceiverType) -> ReceiverType {
    match wanted {
        spec::ReceiverType::Webhook => ReceiverType::Webhook,
        spec::ReceiverType::Slack => ReceiverType::Slack,
        spec::ReceiverType::Alertmanager => ReceiverType::Alertmanager,
        other => unreachable!("receivers of the type {other:?} have no setting"),
    }
}
