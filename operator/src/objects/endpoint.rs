//! Destinations of the nodes' egress (object store, remote-write receivers, token issuers), for the NetworkPolicy.

use std::collections::BTreeSet;

use crate::cluster::Cluster;

/// The pods behind an endpoint, as far as known.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum StorePods {
    /// The endpoint is outside this Kubernetes cluster.
    #[default]
    Elsewhere,
    /// The pods listen on these ports.
    Ports(BTreeSet<i32>),
    /// The pods are in this namespace, and their Service cannot be seen.
    Unseen { namespace: String },
}

/// Host and port of a URL in a resource.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Endpoint {
    pub(crate) host: String,
    pub(crate) port: i32,
}

/// The object store's custom endpoint, if the spec has one.
pub(crate) fn endpoint(cluster: &Cluster) -> Option<Endpoint> {
    let storage = &cluster.spec.storage;
    let url = (storage.s3.as_ref().and_then(|s3| s3.endpoint.as_ref()))
        .or_else(|| storage.azure.as_ref().and_then(|azure| azure.endpoint.as_ref()))?;
    endpoint_of(url)
}

fn endpoint_of(url: &str) -> Option<Endpoint> {
    let (scheme, rest) = url.split_once("://")?;
    let authority = rest.split('/').next()?;
    let usual = if scheme == "http" { 80 } else { 443 };
    let (host, port) = match authority.rsplit_once(':') {
        Some((host, port)) if port.parse::<u16>().is_ok() => (host, port.parse().unwrap_or(usual)),
        _ => (authority, usual),
    };
    let host = host.to_owned();
    Some(Endpoint { host, port })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_endpoint_has_a_host_and_a_port() {
        for (url, host, port) in [
            ("http://minio.store.svc", "minio.store.svc", 80),
            ("https://minio/", "minio", 443),
            ("http://minio:9000", "minio", 9000),
            ("http://[fd00::1]", "[fd00::1]", 80),
            ("http://[fd00::1]:9000", "[fd00::1]", 9000),
        ] {
            let host = host.to_owned();
            assert_eq!(endpoint_of(url), Some(Endpoint { host, port }), "{url}");
        }
    }
}
