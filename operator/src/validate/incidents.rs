//! The nodes' settings for `spec.incidents`. Pure.

use crds::cluster::client_tls::ClientTlsMode;
use crds::cluster::incidents as spec;
use settings::incidents::{IncidentSettings, NotificationReceiver, ReceiverType};

use crate::cluster::{Cluster, NOTIFICATION_URLS, Problem};
use crate::names;
use crate::objects::client_tls::Hosts;
use crate::version::records_incidents;

pub(super) fn settings(cluster: &Cluster, problems: &mut Vec<Problem>) -> IncidentSettings {
    let mut settings = IncidentSettings::default();
    let Some(wanted) = &cluster.spec.incidents else {
        return settings;
    };
    if !records_incidents(&cluster.version) {
        problems.push(Problem::new("spec.incidents", "needs nodes of version 0.4 or later"));
    }
    settings.enabled = wanted.enabled.unwrap_or(true);
    settings.receivers = wanted.receivers.iter().map(receiver).collect();
    if !settings.receivers.is_empty() {
        let url = wanted.external_url.clone().or_else(|| cluster.exposed_url());
        settings.external_url = Some(url.unwrap_or_else(|| service_url(cluster)));
    }
    settings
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
    let mut receiver = NotificationReceiver::default();
    receiver.name.clone_from(&wanted.name);
    receiver.r#type = match wanted.r#type {
        spec::ReceiverType::Slack => ReceiverType::Slack,
        spec::ReceiverType::Alertmanager => ReceiverType::Alertmanager,
        _ => ReceiverType::Webhook,
    };
    receiver.url_file = format!("{NOTIFICATION_URLS}/{}", wanted.name).into();
    receiver.tenants.clone_from(&wanted.tenants);
    receiver.environments.clone_from(&wanted.environments);
    receiver.namespaces.clone_from(&wanted.namespaces);
    receiver
}
