//! The nodes' settings for `spec.remoteClusters`, and the files that they name. Pure.

use std::collections::BTreeMap;
use std::path::Path;

use crds::TracingClusterSpec;
use crds::cluster::remote_clusters::RemoteCluster;
use settings::RemoteClusterSettings;
use settings::listen::SINGLE_TENANT;

use super::notifications::{File, SourceKind};
use super::{Problem, period};
use crate::names;

/// The folder with the tokens and CAs of the remote clusters.
pub(crate) const FOLDER: &str = "/etc/vivace/remote-clusters";

pub(crate) fn entries(spec: &TracingClusterSpec) -> impl Iterator<Item = &RemoteCluster> {
    spec.remote_clusters.iter().flat_map(|section| &section.clusters)
}

/// A file is named after its source. A pod that still mounts the former token of an entry thus never sends it to a new URL.
fn file<'a>(kind: SourceKind, object: &'a str, key: &'a str) -> File<'a> {
    let name = names::hash(format!("{kind:?}/{object}/{key}"));
    File {
        kind,
        object,
        key,
        name,
    }
}

fn token_file(entry: &RemoteCluster) -> Option<File<'_>> {
    let secret = entry.token_secret_ref.as_ref()?;
    Some(file(SourceKind::Secret, &secret.name, &secret.key))
}

fn ca_file(entry: &RemoteCluster) -> Option<File<'_>> {
    let map = entry.ca_config_map_ref.as_ref()?;
    Some(file(SourceKind::ConfigMap, &map.name, &map.key))
}

/// Each file once, in an order that does not depend on the order of the entries.
pub(crate) fn files(spec: &TracingClusterSpec) -> impl Iterator<Item = File<'_>> {
    let all = entries(spec)
        .flat_map(|entry| [token_file(entry), ca_file(entry)])
        .flatten();
    BTreeMap::from_iter(all.map(|file| (file.name.clone(), file))).into_values()
}

pub(crate) fn settings(spec: &TracingClusterSpec, problems: &mut Vec<Problem>) -> RemoteClusterSettings {
    let mut settings = RemoteClusterSettings::default();
    let Some(section) = &spec.remote_clusters else {
        return settings;
    };
    settings.local_name.clone_from(&section.local_name);
    if let Some(timeout) = &section.timeout {
        settings.timeout = settings::Period(period("spec.remoteClusters.timeout", timeout, problems));
    }
    let path = |file: File<'_>| Path::new(FOLDER).join(file.name);
    for (at, entry) in section.clusters.iter().enumerate() {
        let mut refuse = |field: &str, message: &str| {
            problems.push(Problem::new(
                format!("spec.remoteClusters.clusters[{at}].{field}"),
                message,
            ));
        };
        if entry.url.starts_with("http://") && !entry.allow_plaintext {
            refuse("url", "must begin with https://, unless allowPlaintext is true");
            continue;
        }
        let (clusters, called_services) = match entry.local_tenant.as_str() {
            SINGLE_TENANT => (&mut settings.clusters, &mut settings.called_services),
            _ if spec.auth.mode != crds::cluster::security::AuthMode::Header => {
                refuse(
                    "localTenant",
                    "needs spec.auth.mode: Header; leave it out in a cluster with one tenant",
                );
                continue;
            }
            tenant => {
                let own = settings.tenants.entry(tenant.to_owned()).or_default();
                (&mut own.clusters, &mut own.called_services)
            }
        };
        clusters.push(settings::RemoteCluster {
            name: entry.name.clone(),
            url: entry.url.clone(),
            token_file: token_file(entry).map(path),
            ca_file: ca_file(entry).map(path),
            tenant: entry.tenant.clone(),
            allow_plaintext: entry.allow_plaintext,
        });
        called_services.extend(entry.called_services.iter().cloned());
    }
    settings
}
