//! The nodes' pod disruption budget (PDB), and the network policies and cert-manager certificates of nodes and scanners.

use std::collections::{BTreeMap, BTreeSet};

use crds::cluster::incidents::ReceiverType;
use crds::cluster::observability::When;
use crds::cluster::security::{IssuerReference, TlsMode};
use crds::cluster::storage::CredentialsMode;
use k8s_openapi::api::networking::v1::{
    IPBlock, NetworkPolicy, NetworkPolicyEgressRule, NetworkPolicyIngressRule, NetworkPolicyPeer, NetworkPolicyPort,
    NetworkPolicySpec,
};
use k8s_openapi::api::policy::v1::{PodDisruptionBudget, PodDisruptionBudgetSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{LabelSelector, LabelSelectorRequirement};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use serde_json::json;
use settings::receivers::Port;

use super::bucket_access::BucketAccess;
use super::{DiscoveredKinds, ObjectInputs, OptionalObjects, metadata};
use crate::cluster::{Cluster, ports};
use crate::names;
use crate::objects::endpoint::{StorePods, endpoint};

/// Ports of DNS pods; OpenShift's listen on 5353 behind port 53.
const DNS: [i32; 2] = [53, 5353];
const ALERTMANAGER: i32 = 9093;
/// Label of the operator's own pods, as the chart writes it.
const OPERATOR: (&str, &str) = (names::NAME, names::OPERATOR);
const KUBERNETES_NAMESPACE: &str = "kubernetes.io/metadata.name";
/// Istio's ambient mode tunnels every connection to this port of the target pod (HBONE).
const ISTIO_TUNNEL: i32 = 15008;
/// Linkerd sends meshed connections to this port of the target pod's proxy.
const LINKERD_TUNNEL: i32 = 4143;
/// Istio's sidecars get their configuration and certificates at this port of istiod.
const ISTIOD: i32 = 15012;
/// In ambient mode the kubelet's probes come from these addresses.
const ISTIO_PROBES: [&str; 2] = ["169.254.7.127/32", "fd16:9254:7127:1337:ffff:ffff:ffff:ffff/128"];
/// Label of the namespace of Linkerd's control plane.
const LINKERD: (&str, &str) = ("linkerd.io/is-control-plane", "true");
/// Metadata services: of the machine (all clouds), of EKS Pod Identity, of GKE; then the first two, and Google's, over IPv6.
const METADATA: [&str; 6] = [
    "169.254.169.254/32",
    "169.254.170.23/32",
    "169.254.169.252/32",
    "fd00:ec2::254/128",
    "fd00:ec2::23/128",
    "fd20:ce::254/128",
];

fn block(cidr: &str) -> NetworkPolicyPeer {
    NetworkPolicyPeer {
        ip_block: Some(IPBlock {
            cidr: cidr.to_owned(),
            except: None,
        }),
        ..NetworkPolicyPeer::default()
    }
}

fn selected(pairs: impl IntoIterator<Item = (impl Into<String>, impl Into<String>)>) -> LabelSelector {
    let pairs = pairs.into_iter().map(|(key, value)| (key.into(), value.into()));
    LabelSelector {
        match_labels: Some(pairs.collect()),
        match_expressions: None,
    }
}

/// The ready pods that may be evicted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Evictions {
    /// Any one across all zones. One or two nodes get no such budget, because it would block machine drains for ever.
    OneAtATime,
    Only(String),
    None,
}

pub fn disruption_budget(
    cluster: &Cluster,
    given: &ObjectInputs,
    evictions: &Evictions,
) -> Option<PodDisruptionBudget> {
    let pods: u32 = given.pods.iter().sum();
    let is_open = *evictions == Evictions::OneAtATime;
    let mut selector = selected(names::selector(&cluster.name));
    if let Evictions::Only(pod) = evictions {
        selector.match_expressions = Some(vec![LabelSelectorRequirement {
            key: "statefulset.kubernetes.io/pod-name".to_owned(),
            operator: "NotIn".to_owned(),
            values: Some(vec![pod.clone()]),
        }]);
    }
    (pods > 2 || !is_open).then(|| PodDisruptionBudget {
        // Kubernetes counts again when a pod or the budget changes, but not when a StatefulSet gives up a pod that never existed.
        metadata: ObjectMeta {
            annotations: Some([(names::PODS.to_owned(), pods.to_string())].into()),
            ..metadata(cluster, &cluster.name)
        },
        spec: Some(PodDisruptionBudgetSpec {
            max_unavailable: Some(IntOrString::Int(is_open.into())),
            selector: Some(selector),
            // An unhealthy pod may always be evicted, or it would block a machine drain for ever.
            unhealthy_pod_eviction_policy: Some("AlwaysAllow".to_owned()),
            min_available: None,
        }),
        status: None,
    })
}

fn port(number: i32) -> NetworkPolicyPort {
    NetworkPolicyPort {
        port: Some(IntOrString::Int(number)),
        protocol: Some("TCP".to_owned()),
        end_port: None,
    }
}

fn pods_with(labels: BTreeMap<String, String>) -> NetworkPolicyPeer {
    NetworkPolicyPeer {
        pod_selector: Some(selected(labels)),
        ..NetworkPolicyPeer::default()
    }
}

/// The nodes' ingress and egress rules.
pub(super) fn network_policy(cluster: &Cluster, given: &ObjectInputs) -> Option<NetworkPolicy> {
    let wanted = &cluster.spec.exposure.network_policy;
    if !wanted.enabled {
        return None;
    }
    let own = pods_with(names::selector(&cluster.name));
    let scanners = given
        .scanners
        .as_ref()
        .map(|_| pods_with(names::scanner_selector(&cluster.name)));
    let operator = NetworkPolicyPeer {
        namespace_selector: Some(selected([(KUBERNETES_NAMESPACE, &cluster.operator_namespace)])),
        pod_selector: Some(selected([OPERATOR])),
        ip_block: None,
    };
    // An empty list allows all sources.
    let from = |peers: &[NetworkPolicyPeer]| (!peers.is_empty()).then(|| peers.to_vec());
    let mut query_from = from(&wanted.query_from);
    if let Some(peers) = &mut query_from {
        peers.extend([own.clone(), operator.clone()]);
        peers.extend(ISTIO_PROBES.map(block));
    }
    // The tunnel leads to every port, so it admits only peers that may both send and query.
    let mut tunnel_from = match (&wanted.ingest_from[..], &wanted.query_from[..]) {
        ([], only) | (only, []) => from(only),
        (senders, readers) => Some(senders.iter().filter(|peer| readers.contains(peer)).cloned().collect()),
    };
    if let Some(peers) = &mut tunnel_from {
        peers.extend([own.clone(), operator.clone()]);
        // In a mesh, scanners have no other way to the peer port.
        peers.extend(scanners.clone());
    }
    let ports = |own: &[i32], others: Vec<Port>| {
        let others = others.into_iter().map(|other| NetworkPolicyPort {
            protocol: ports::transport(other),
            ..port(other.standard().into())
        });
        Some(own.iter().copied().map(port).chain(others).collect())
    };
    let mut ingress = vec![
        NetworkPolicyIngressRule {
            from: from(&wanted.ingest_from),
            ports: ports(&[names::OTLP_GRPC, names::OTLP_HTTP], ports::receiver_ports(cluster)),
        },
        NetworkPolicyIngressRule {
            from: query_from,
            ports: ports(&[names::QUERY], ports::query_ports(cluster)),
        },
        NetworkPolicyIngressRule {
            from: Some(vec![own.clone()]),
            ports: Some(vec![port(names::PEER), port(names::ADMIN)]),
        },
        NetworkPolicyIngressRule {
            from: Some(vec![operator]),
            ports: Some(vec![port(names::ADMIN)]),
        },
        NetworkPolicyIngressRule {
            from: tunnel_from,
            ports: Some(vec![port(ISTIO_TUNNEL), port(LINKERD_TUNNEL)]),
        },
    ];
    ingress.extend(scanners.map(|scanners| NetworkPolicyIngressRule {
        from: Some(vec![scanners]),
        ports: Some(vec![port(names::PEER)]),
    }));
    ingress.extend(wanted.extra_ingress.clone());
    Some(NetworkPolicy {
        metadata: metadata(cluster, &cluster.name),
        spec: Some(NetworkPolicySpec {
            pod_selector: Some(selected(names::selector(&cluster.name))),
            policy_types: Some(vec!["Ingress".to_owned(), "Egress".to_owned()]),
            ingress: Some(ingress),
            egress: Some(egress(cluster, of_nodes(cluster, given, own))),
        }),
    })
}

/// The scanners' rules: they reach the nodes' peer port and the bucket, and serve only their metrics.
pub(super) fn for_scanners(
    cluster: &Cluster,
    given: &ObjectInputs,
    access: BucketAccess<'_>,
    metadata: ObjectMeta,
) -> Option<NetworkPolicy> {
    let wanted = &cluster.spec.exposure.network_policy;
    if !wanted.enabled {
        return None;
    }
    // Prometheus is among the readers, because the nodes' metrics are on their query port.
    let readers = wanted.query_from.iter().cloned().chain(ISTIO_PROBES.map(block));
    let mut ingress = vec![NetworkPolicyIngressRule {
        from: (!wanted.query_from.is_empty()).then(|| readers.collect()),
        ports: Some([names::QUERY, ISTIO_TUNNEL, LINKERD_TUNNEL].map(port).into()),
    }];
    ingress.extend(wanted.extra_ingress.clone());
    let destinations = Destinations {
        nodes: NetworkPolicyEgressRule {
            to: Some(vec![pods_with(names::selector(&cluster.name))]),
            ports: Some(vec![port(names::PEER)]),
        },
        ports: BTreeSet::new(),
        pods: vec![&given.store],
        access,
        signs_requests: false,
    };
    Some(NetworkPolicy {
        metadata,
        spec: Some(NetworkPolicySpec {
            pod_selector: Some(selected(names::scanner_selector(&cluster.name))),
            policy_types: Some(vec!["Ingress".to_owned(), "Egress".to_owned()]),
            ingress: Some(ingress),
            egress: Some(egress(cluster, destinations)),
        }),
    })
}

/// Where one kind of pod connects to, besides DNS, the bucket's port and a service mesh.
struct Destinations<'a> {
    nodes: NetworkPolicyEgressRule,
    /// Ports at any address.
    ports: BTreeSet<i32>,
    /// The pods behind the bucket and those ports.
    pods: Vec<&'a StorePods>,
    access: BucketAccess<'a>,
    /// The pods need a cloud identity for more than the bucket.
    signs_requests: bool,
}

fn of_nodes<'a>(cluster: &'a Cluster, given: &'a ObjectInputs, own: NetworkPolicyPeer) -> Destinations<'a> {
    let mut ports = BTreeSet::from_iter(given.receivers.iter().map(|(port, _)| *port));
    ports.extend(
        cluster
            .settings
            .self_tracing
            .host_and_port()
            .map(|(_, port)| i32::from(port)),
    );
    let mut notified = cluster.spec.incidents.iter().flat_map(|incidents| &incidents.receivers);
    ports.extend(
        notified
            .any(|receiver| receiver.r#type == ReceiverType::Alertmanager)
            .then_some(ALERTMANAGER),
    );
    let receivers = &cluster.spec.span_metrics.remote_write;
    Destinations {
        nodes: NetworkPolicyEgressRule {
            to: Some(vec![own]),
            ports: None,
        },
        ports,
        pods: std::iter::once(&given.store)
            .chain(given.receivers.iter().map(|(_, pods)| pods))
            .collect(),
        access: BucketAccess::of_nodes(cluster),
        signs_requests: receivers.iter().any(|receiver| receiver.sigv4.is_some()),
    }
}

fn egress(cluster: &Cluster, destinations: Destinations<'_>) -> Vec<NetworkPolicyEgressRule> {
    let udp = |number: i32| NetworkPolicyPort {
        protocol: Some("UDP".to_owned()),
        ..port(number)
    };
    let mut rules = vec![
        destinations.nodes,
        NetworkPolicyEgressRule {
            to: None,
            ports: Some(DNS.into_iter().flat_map(|number| [udp(number), port(number)]).collect()),
        },
    ];
    // An object store has no fixed addresses, so the rule names only ports: the endpoint's and, for an in-cluster
    // store, its pods'.
    let mut ports = destinations.ports;
    ports.insert(443);
    ports.extend(endpoint(cluster).map(|endpoint| endpoint.port));
    let mut unseen = BTreeSet::new();
    for pods in destinations.pods {
        match pods {
            StorePods::Elsewhere => {}
            StorePods::Ports(theirs) => ports.extend(theirs),
            StorePods::Unseen { namespace } => drop(unseen.insert(namespace)),
        }
    }
    rules.extend(unseen.into_iter().map(|namespace| NetworkPolicyEgressRule {
        to: Some(vec![NetworkPolicyPeer {
            namespace_selector: Some(selected([(KUBERNETES_NAMESPACE, namespace)])),
            ..NetworkPolicyPeer::default()
        }]),
        ports: None,
    }));
    rules.push(NetworkPolicyEgressRule {
        to: None,
        ports: Some(ports.into_iter().map(port).collect()),
    });
    rules.push(NetworkPolicyEgressRule {
        to: None,
        ports: Some(vec![port(ISTIO_TUNNEL), port(ISTIOD), port(LINKERD_TUNNEL)]),
    });
    rules.push(NetworkPolicyEgressRule {
        to: Some(vec![NetworkPolicyPeer {
            namespace_selector: Some(selected([LINKERD])),
            ..NetworkPolicyPeer::default()
        }]),
        ports: None,
    });
    let mode = destinations.access.mode();
    if destinations.signs_requests || mode.is_some_and(|mode| mode != CredentialsMode::Static) {
        // Pod Identity's agent runs on the machine itself, which no `ipBlock` matches under Cilium.
        let has_agent = mode == Some(CredentialsMode::PodIdentity);
        rules.push(NetworkPolicyEgressRule {
            to: (!has_agent).then(|| METADATA.map(block).into()),
            ports: Some(vec![port(80), port(988)]),
        });
    }
    rules.extend(cluster.spec.exposure.network_policy.extra_egress.clone());
    rules
}

/// cert-manager's Certificate for the nodes, with tls.mode CertManager.
pub(super) fn certificate(cluster: &Cluster, optional: &mut OptionalObjects<'_>) {
    let tls = &cluster.spec.tls;
    let is_wanted = tls.mode == TlsMode::CertManager && cluster.has_certificates();
    if let Some(issuer) = tls.issuer_ref.as_ref().filter(|_| is_wanted) {
        let (name, usages) = (names::peer_tls(&cluster.name), ["server auth", "client auth"]);
        add_certificate(cluster, &name, &dns_names(cluster), &usages, issuer, optional);
    }
}

/// Adds a cert-manager Certificate that is named after its Secret.
pub(super) fn add_certificate(
    cluster: &Cluster,
    secret: &str,
    hosts: &[String],
    usages: &[&str],
    issuer: &IssuerReference,
    optional: &mut OptionalObjects<'_>,
) {
    if !optional.wants(When::Always, DiscoveredKinds::CERTIFICATE) {
        return;
    }
    let tls = &cluster.spec.tls;
    let seconds = |period: &crds::Period| format!("{}s", period.duration().unwrap_or_default().as_secs());
    let spec = json!({
        "secretName": secret,
        "commonName": cluster.name,
        "dnsNames": hosts,
        "duration": seconds(&tls.duration),
        "renewBefore": seconds(&tls.renew_before),
        "privateKey": {"algorithm": "ECDSA", "size": 256, "rotationPolicy": "Always"},
        "usages": usages,
        "issuerRef": {"name": issuer.name, "kind": format!("{:?}", issuer.kind), "group": "cert-manager.io"},
        "secretTemplate": {"labels": names::labels(&cluster.name)},
    });
    optional.add(DiscoveredKinds::CERTIFICATE, metadata(cluster, secret), spec);
}

/// Subject alternative names of the peer certificate: every pod behind the headless Service.
pub(crate) fn dns_names(cluster: &Cluster) -> Vec<String> {
    let peers = names::peers(&cluster.name);
    vec![
        format!("*.{peers}.{}.svc", cluster.namespace),
        format!("*.{peers}.{}.svc.cluster.local", cluster.namespace),
    ]
}
