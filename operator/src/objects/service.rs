//! A cluster's Services: a combined one, one for ingest, one for queries, and a headless one for the pods' DNS names.
//!
//! A node serves queries over HTTP/1.1 and streaming gRPC on one port. Meshes and gateways rely on a port's declared
//! protocol (`appProtocol`; Istio also on the first part of its name), and a port can declare only one. So the Services
//! have two query ports: [`names::QUERY`] declares nothing, so that meshes detect the protocol and gateways use
//! HTTP/1.1; [`names::QUERY_HTTP2`] declares HTTP/2, which the node accepts for every request.

use std::collections::BTreeMap;

use crds::cluster::client_tls::ClientTlsMode;
use crds::cluster::exposure::ServiceType;
use k8s_openapi::api::core::v1::{Service, ServicePort, ServiceSpec};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use settings::receivers::Port;

use super::{client_tls, metadata};
use crate::cluster::{Cluster, ports};
use crate::names;

/// Annotation that makes OpenShift write the Service's serving certificate into a Secret.
const SERVING_CERTIFICATE: &str = "service.beta.openshift.io/serving-cert-secret-name";
/// HTTP/2 without TLS.
const H2C: &str = "kubernetes.io/h2c";

fn port(name: &str, port: i32, protocol: &str) -> ServicePort {
    ServicePort {
        name: Some(name.to_owned()),
        port,
        target_port: Some(IntOrString::String(name.to_owned())),
        protocol: Some("TCP".to_owned()),
        app_protocol: Some(protocol.to_owned()),
        node_port: None,
    }
}

/// A port's `appProtocol`: `plain`, or `https` if TLS is required.
fn declared<'a>(cluster: &Cluster, plain: &'a str) -> &'a str {
    if client_tls::refuses_plaintext(cluster) {
        "https"
    } else {
        plain
    }
}

fn ingest_ports(cluster: &Cluster) -> Vec<ServicePort> {
    let otlp = &cluster.spec.receivers.otlp;
    let mut ports = Vec::new();
    if otlp.grpc.enabled {
        ports.push(port("otlp-grpc", otlp.grpc.port, declared(cluster, H2C)));
    }
    if otlp.http.enabled {
        ports.push(port("otlp-http", otlp.http.port, declared(cluster, "http")));
    }
    ports
}

fn query_ports(cluster: &Cluster) -> [ServicePort; 2] {
    // The container's port has this name too.
    let declared = port("http-query", names::QUERY_HTTP2, declared(cluster, H2C));
    let detected = ServicePort {
        name: Some("query".to_owned()),
        port: names::QUERY,
        app_protocol: None,
        ..declared.clone()
    };
    [detected, declared]
}

/// Appends ports of Jaeger, Zipkin and X-Ray.
fn with_protocols(cluster: &Cluster, mut ports: Vec<ServicePort>, others: Vec<Port>) -> Vec<ServicePort> {
    for other in others {
        let app_protocol = match other {
            Port::JaegerGrpc | Port::JaegerQueryGrpc => Some(H2C),
            Port::JaegerHttp | Port::JaegerSampling | Port::XrayTcp => Some("http"),
            // The first two ports serve both HTTP/1.1 and gRPC.
            Port::Zipkin | Port::JaegerQuery | Port::JaegerCompact | Port::JaegerBinary | Port::XrayUdp => None,
        };
        ports.push(ServicePort {
            protocol: ports::transport(other),
            app_protocol: app_protocol.map(|plain| declared(cluster, plain).to_owned()),
            ..port(other.name(), other.standard().into(), "")
        });
    }
    ports
}

pub(super) fn build(cluster: &Cluster) -> Vec<Service> {
    let exposed = &cluster.spec.exposure.service;
    let mut both = ingest_ports(cluster);
    // The spec may have assigned a query port's number to OTLP.
    let is_free = |port: &ServicePort| both.iter().all(|other| other.port != port.port);
    let queries: Vec<ServicePort> = query_ports(cluster).into_iter().filter(is_free).collect();
    both.extend(queries);
    // This Service may be a load balancer: some refuse mixed protocols, and UDP has no authentication.
    let tcp = ports::all_ports(cluster).into_iter().filter(|port| !port.is_udp());
    let both = with_protocols(cluster, both, tcp.collect());
    let mut clients = service(cluster, &cluster.name, both);
    let mut annotations = exposed.annotations.clone();
    if cluster.spec.client_tls.mode == ClientTlsMode::OpenShift {
        annotations.insert(SERVING_CERTIFICATE.to_owned(), client_tls::secret(cluster.locator()));
    }
    if !annotations.is_empty() {
        clients.metadata.annotations = Some(annotations);
    }
    if let Some(spec) = &mut clients.spec {
        spec.type_ = Some(
            match exposed.r#type {
                ServiceType::ClusterIP => "ClusterIP",
                ServiceType::NodePort => "NodePort",
                ServiceType::LoadBalancer => "LoadBalancer",
            }
            .to_owned(),
        );
        if exposed.r#type == ServiceType::LoadBalancer {
            spec.load_balancer_class.clone_from(&exposed.load_balancer_class);
            let ranges = &exposed.load_balancer_source_ranges;
            spec.load_balancer_source_ranges = (!ranges.is_empty()).then(|| ranges.clone());
        }
    }
    // Both carry TLS, which Istio's sidecar refuses on a port that is declared as HTTP. The declaration overrides the name.
    let nodes = [
        port("raft", names::PEER, "tcp"),
        port("http-admin", names::ADMIN, "tcp"),
    ];
    let all = nodes.into_iter().chain(query_ports(cluster)).collect();
    let mut peers = service(cluster, &names::peers(&cluster.name), all);
    if let Some(spec) = &mut peers.spec {
        spec.cluster_ip = Some("None".to_owned());
        // Peers must resolve a learner before it is ready.
        spec.publish_not_ready_addresses = Some(true);
    }
    let ingest = with_protocols(cluster, ingest_ports(cluster), ports::receiver_ports(cluster));
    let mut ingest = service(cluster, &names::ingest(&cluster.name), ingest);
    if let Some(spec) = &mut ingest.spec {
        // Kubernetes up to 1.33 does not accept the newer name of this value, PreferSameZone.
        spec.traffic_distribution = cluster.prefers_same_zone.then(|| "PreferClose".to_owned());
    }
    let query = with_protocols(cluster, query_ports(cluster).into(), ports::query_ports(cluster));
    vec![
        clients,
        ingest,
        service(cluster, &names::query(&cluster.name), query),
        peers,
    ]
}

fn service(cluster: &Cluster, name: &str, ports: Vec<ServicePort>) -> Service {
    let selector: BTreeMap<String, String> = names::selector(&cluster.name);
    Service {
        metadata: metadata(cluster, name),
        spec: Some(ServiceSpec {
            type_: Some("ClusterIP".to_owned()),
            selector: Some(selector),
            ports: Some(ports),
            // Dual-stack where the Kubernetes cluster supports it, single-stack elsewhere.
            ip_family_policy: Some("PreferDualStack".to_owned()),
            ..ServiceSpec::default()
        }),
        ..Service::default()
    }
}
