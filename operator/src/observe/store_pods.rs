//! Resolves in-cluster Services to their pods' ports, for the egress rules to the object store, remote-write receivers
//! and token issuers.
//!
//! A NetworkPolicy matches the destination pod's port, not the Service's. MinIO listens on 9000 behind a Service that
//! has 80.

use std::collections::BTreeSet;

use crds::cluster::placement::PodTemplate;
use k8s_openapi::api::core::v1::Service;
use k8s_openapi::api::discovery::v1::EndpointSlice;
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use kube::Client;
use kube::api::{Api, ListParams};

use crate::cluster::span_metrics::all_receivers;
use crate::cluster::{Cluster, remote_clusters};
use crate::objects::endpoint::{Endpoint, StorePods, endpoint};
use crate::refusal::tolerate;

/// The name and namespace of the Service that a host may refer to, and whether that is certain.
fn service_of(host: &str, namespace: &str) -> Option<(String, String, bool)> {
    if host.starts_with('[') || host.parse::<std::net::Ipv4Addr>().is_ok() {
        return None;
    }
    let parts: Vec<&str> = host.trim_end_matches('.').split('.').collect();
    match parts[..] {
        [name] => Some((name.to_owned(), namespace.to_owned(), true)),
        [name, namespace] => Some((name.to_owned(), namespace.to_owned(), false)),
        [name, namespace, "svc", ..] => Some((name.to_owned(), namespace.to_owned(), true)),
        _ => None,
    }
}

/// The pods' ports behind a port of a Service; empty where that is not known.
fn ports_of(service: &Service, slices: &[EndpointSlice], port: i32) -> BTreeSet<i32> {
    let spec = service.spec.clone().unwrap_or_default();
    // A headless Service resolves to the pods themselves.
    if spec.cluster_ip.as_deref() == Some("None") {
        return [port].into();
    }
    let ports = spec.ports.unwrap_or_default();
    let Some(found) = ports.iter().find(|found| found.port == port) else {
        return BTreeSet::new();
    };
    match &found.target_port {
        Some(IntOrString::Int(target)) if spec.selector.is_some() => [*target].into(),
        None if spec.selector.is_some() => [port].into(),
        // A named target port, or manually managed endpoints.
        _ => {
            let of_slices = slices.iter().flat_map(|slice| slice.ports.iter().flatten());
            let is_this = |name: &Option<String>| name.as_deref().unwrap_or("") == found.name.as_deref().unwrap_or("");
            of_slices
                .filter(|port| is_this(&port.name))
                .filter_map(|port| port.port)
                .collect()
        }
    }
}

/// The pods behind the object store's endpoint, if it is a Service in this Kubernetes cluster.
pub(crate) async fn store(client: &Client, cluster: &Cluster) -> Result<StorePods, kube::Error> {
    let has_policy = cluster.spec.exposure.network_policy.enabled;
    match endpoint(cluster).filter(|_| has_policy) {
        Some(endpoint) => pods_behind(client, cluster, &endpoint).await,
        None => Ok(StorePods::Elsewhere),
    }
}

/// The ports of remote-write receivers, token issuers, remote clusters, proxies and the backup's store, with the pods behind them.
pub(crate) async fn receivers(client: &Client, cluster: &Cluster) -> Result<Vec<(i32, StorePods)>, kube::Error> {
    let issuers = cluster.spec.auth.access.iter().flat_map(|access| &access.issuers);
    let urls = issuers.flat_map(|issuer| {
        let sign_in = issuer.sign_in.iter();
        let sign_in = sign_in.flat_map(|sign_in| sign_in.token_url.iter().chain([&issuer.issuer]));
        sign_in.chain([issuer.jwks_url.as_ref().unwrap_or(&issuer.issuer)])
    });
    let backup = cluster.spec.backup.iter().flat_map(|backup| {
        let of_s3 = backup.storage.s3.iter().flat_map(|s3| &s3.endpoint);
        of_s3.chain(backup.storage.azure.iter().flat_map(|azure| &azure.endpoint))
    });
    let proxies = proxies(&cluster.spec.pod_template);
    let remote = remote_clusters::entries(&cluster.spec).map(|entry| &entry.url);
    let others = urls.chain(remote).chain(backup).chain(&proxies).filter_map(|url| {
        let url = reqwest::Url::parse(url).ok()?;
        Some((url.host_str()?.to_owned(), url.port_or_known_default()?))
    });
    let endpoints: BTreeSet<(String, u16)> = all_receivers(&cluster.settings.span_metrics)
        .filter_map(|receiver| receiver.host_and_port())
        .map(|(host, port)| (host.to_owned(), port))
        .chain(others)
        .filter(|_| cluster.spec.exposure.network_policy.enabled)
        .collect();
    let mut found = Vec::new();
    for (host, port) in endpoints {
        let port = i32::from(port);
        let pods = pods_behind(client, cluster, &Endpoint { host, port }).await?;
        found.push((port, pods));
    }
    Ok(found)
}

/// The URLs in the proxy variables of the pods' overlay.
fn proxies(overlay: &PodTemplate) -> Vec<String> {
    let containers = overlay
        .spec
        .get("containers")
        .and_then(|containers| containers.as_array());
    let variables = containers
        .into_iter()
        .flatten()
        .filter_map(|container| container["env"].as_array())
        .flatten();
    let urls = variables.filter_map(|variable| {
        let name = variable["name"].as_str()?.to_uppercase();
        let url = variable["value"].as_str()?;
        let scheme = if url.contains("://") { "" } else { "http://" };
        ["HTTP_PROXY", "HTTPS_PROXY", "ALL_PROXY"]
            .contains(&name.as_str())
            .then(|| format!("{scheme}{url}"))
    });
    urls.collect()
}

async fn pods_behind(client: &Client, cluster: &Cluster, endpoint: &Endpoint) -> Result<StorePods, kube::Error> {
    let Some((name, namespace, is_certain)) = service_of(&endpoint.host, &cluster.namespace) else {
        return Ok(StorePods::Elsewhere);
    };
    let unseen = match is_certain {
        true => StorePods::Unseen {
            namespace: namespace.clone(),
        },
        false => StorePods::Elsewhere,
    };
    let service = Api::<Service>::namespaced(client.clone(), &namespace)
        .get_opt(&name)
        .await;
    let Some(service) = tolerate(&[403], service)?.flatten() else {
        return Ok(unseen);
    };
    if service.spec.as_ref().and_then(|spec| spec.type_.as_deref()) == Some("ExternalName") {
        return Ok(StorePods::Elsewhere);
    }
    let theirs = ListParams::default().labels(&format!("kubernetes.io/service-name={name}"));
    let slices = Api::<EndpointSlice>::namespaced(client.clone(), &namespace);
    let slices = tolerate(&[403], slices.list(&theirs).await)?.map_or_else(Vec::new, |list| list.items);
    let ports = ports_of(&service, &slices, endpoint.port);
    Ok(match ports.is_empty() {
        true => StorePods::Unseen { namespace },
        false => StorePods::Ports(ports),
    })
}

#[cfg(test)]
mod tests {
    //! Tests of the resolution of hosts to Services, and of Service ports to pod ports.

    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn a_proxy_of_the_overlay_is_a_destination() {
        let overlay =
            "spec: {containers: [{env: [{name: https_proxy, value: 'squid:3128'}, {name: NO_PROXY, value: a}]}]}";
        assert_eq!(proxies(&crate::test_yaml::parse(overlay)), ["http://squid:3128"]);
    }

    #[test]
    fn in_cluster_hosts_resolve_to_services() {
        let service =
            |name: &str, namespace: &str, is_certain| Some((name.to_owned(), namespace.to_owned(), is_certain));
        for (host, wanted) in [
            ("minio", service("minio", "own", true)),
            ("minio.store", service("minio", "store", false)),
            ("minio.store.svc", service("minio", "store", true)),
            ("minio.store.svc.cluster.local", service("minio", "store", true)),
            ("s3.eu-west-1.amazonaws.com", None),
            ("10.0.0.1", None),
            ("[fd00::1]", None),
        ] {
            assert_eq!(service_of(host, "own"), wanted, "{host}");
        }
    }

    #[test]
    fn service_ports_resolve_to_pod_ports() {
        let slice = json!({"addressType": "IPv4", "endpoints": [], "ports": [{"name": "api", "port": 9000}, {"name": "console", "port": 9001}]});
        let slices: Vec<EndpointSlice> = vec![serde_json::from_value(slice).unwrap()];
        let app = json!({"app": "minio"});
        for (spec, wanted) in [
            (
                json!({"selector": app, "ports": [{"port": 80, "targetPort": 9000}]}),
                &[9000][..],
            ),
            (json!({"selector": app, "ports": [{"port": 80}]}), &[80]),
            (
                json!({"selector": app, "ports": [{"name": "api", "port": 80, "targetPort": "http"}]}),
                &[9000],
            ),
            // Manually managed endpoints may have any port.
            (
                json!({"ports": [{"name": "api", "port": 80, "targetPort": 80}]}),
                &[9000],
            ),
            (
                json!({"clusterIP": "None", "selector": app, "ports": [{"port": 9000}]}),
                &[80],
            ),
            (
                json!({"selector": app, "ports": [{"port": 81, "targetPort": 9000}]}),
                &[],
            ),
        ] {
            let spec: Value = spec;
            let service: Service = serde_json::from_value(json!({"spec": spec})).unwrap();
            let wanted: BTreeSet<i32> = wanted.iter().copied().collect();
            assert_eq!(ports_of(&service, &slices, 80), wanted, "{spec}");
        }
    }
}
