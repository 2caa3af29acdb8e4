//! How the store is reached: which protocols, Services, Ingress, Gateway API, OpenShift's routes, NetworkPolicy.

use std::collections::BTreeMap;

use k8s_openapi::api::networking::v1::{NetworkPolicyEgressRule, NetworkPolicyIngressRule, NetworkPolicyPeer};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::protocols::{JaegerReceiver, XrayReceiver, ZipkinReceiver};
use crate::rule::{INVALID, REQUIRED, rule, rules, value};
use crate::section::section;

section! {
    /// Which protocols the Services offer. Containers always listen on the usual ports.
    pub struct Receivers {
        /// OpenTelemetry's own protocol.
        otlp: Otlp = Otlp::default(),
        /// Jaeger's protocols.
        jaeger: JaegerReceiver = JaegerReceiver::default(),
        /// Zipkin's protocols.
        zipkin: ZipkinReceiver = ZipkinReceiver::default(),
        /// The protocols of AWS X-Ray.
        xray: XrayReceiver = XrayReceiver::default(),
    }
}

section! {
    /// OTLP over gRPC and over HTTP.
    #[schemars(extend("x-kubernetes-validations" = rules([
        rule(
            INVALID,
            ".grpc.enabled",
            "one of grpc and http must be enabled, or no spans could be received",
            format!("{} || {}", value("self", "grpc.enabled", "true"), value("self", "http.enabled", "true")),
        ),
        rule(
            INVALID,
            ".http.port",
            "grpc and http need ports of their own, and 3200 is the query port",
            format!(
                "{http} != {grpc} && {http} != 3200 && {grpc} != 3200",
                http = value("self", "http.port", "4318"),
                grpc = value("self", "grpc.port", "4317")
            ),
        ),
    ])))]
    pub struct Otlp {
        /// OTLP over gRPC.
        grpc: GrpcReceiver = GrpcReceiver::default(),
        /// OTLP over HTTP.
        http: HttpReceiver = HttpReceiver::default(),
    }
}

section! {
    /// OTLP over gRPC.
    pub struct GrpcReceiver {
        /// Whether the Services offer it. Change: live.
        enabled: bool = true,
        /// Port of the Services. Change: live.
        #[schemars(range(min = 1, max = 65535))]
        port: i32 = 4317,
    }
}

section! {
    /// OTLP over HTTP.
    pub struct HttpReceiver {
        /// Whether the Services offer it. Change: live.
        enabled: bool = true,
        /// Port of the Services. Change: live.
        #[schemars(range(min = 1, max = 65535))]
        port: i32 = 4318,
        /// Origins of web pages whose browsers may send spans: https://shop.example, or a pattern in which * stands for any
        /// characters, https://*.shop.example. Default: none. Change: rolling restart.
        #[schemars(length(max = 64), inner(length(min = 1, max = 300)), extend("x-kubernetes-list-type" = "set"))]
        #[serde(skip_serializing_if = "Vec::is_empty")]
        allowed_origins: Vec<String> = Vec::new(),
    }
}

section! {
    /// Services, Ingress, Gateway API, routes of OpenShift, NetworkPolicy.
    pub struct Exposure {
        /// The Service that clients use, named after the cluster.
        service: ClientService = ClientService::default(),
        /// Whether the ingest Service routes a sender to a node in its own zone, while one is ready there. Set Never if
        /// most senders are in one zone. Change: live, for new connections.
        prefer_same_zone: ZonePreference = ZonePreference::Auto,
        /// An Ingress to queries and OTLP/HTTP.
        ingress: IngressExposure = IngressExposure::default(),
        /// Routes of the Gateway API to queries, OTLP/HTTP and OTLP/gRPC.
        gateway: GatewayExposure = GatewayExposure::default(),
        /// Routes of OpenShift to queries, OTLP/HTTP and OTLP/gRPC.
        route: RouteExposure = RouteExposure::default(),
        /// Ingress and egress rules of the nodes.
        network_policy: NetworkPolicyExposure = NetworkPolicyExposure::default(),
    }
}

/// Whether senders stay in their zone.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
pub enum ZonePreference {
    /// With several topology.zones under the default zoneKey.
    #[default]
    Auto,
    /// Regardless of topology.
    Always,
    /// Senders reach the nodes of all zones.
    Never,
}

/// Kind of Service.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
pub enum ServiceType {
    #[default]
    ClusterIP,
    NodePort,
    LoadBalancer,
}

section! {
    /// The Service that clients use.
    #[schemars(extend("x-kubernetes-validations" = rules([rule(
        INVALID,
        ".loadBalancerSourceRanges",
        "restricts only a Service of type LoadBalancer: set that type, or use exposure.networkPolicy",
        format!(
            "size({}) == 0 || {} == 'LoadBalancer'",
            value("self", "loadBalancerSourceRanges", "[]"),
            value("self", "type", "'ClusterIP'")
        ),
    )])))]
    pub struct ClientService {
        /// Kind of Service. Change: live.
        r#type: ServiceType = ServiceType::ClusterIP,
        /// Class of the load balancer, with type LoadBalancer. Default: the cluster's. Change: live.
        #[schemars(length(min = 1, max = 253))]
        load_balancer_class: Option<String> = None,
        /// Address ranges of the clients that the load balancer admits, such as 10.0.0.0/8. Default: all. Change: live.
        #[schemars(
            length(max = 64),
            inner(length(max = 49), regex(pattern = "^[0-9a-fA-F:.]+/[0-9]{1,3}$")),
            extend("x-kubernetes-list-type" = "set")
        )]
        #[serde(skip_serializing_if = "Vec::is_empty")]
        load_balancer_source_ranges: Vec<String> = Vec::new(),
        /// Annotations, usually for the load balancer. Default: none. Change: live.
        #[schemars(extend("maxProperties" = 32))]
        annotations: BTreeMap<String, String> = BTreeMap::new(),
    }
}

section! {
    /// An Ingress.
    #[schemars(extend("x-kubernetes-validations" = rules([rule(
        REQUIRED,
        ".host",
        "an Ingress needs a host: without one it would match the requests for all hosts",
        "!has(self.enabled) || !self.enabled || (has(self.host) && self.host != '')",
    )])))]
    pub struct IngressExposure {
        /// Whether the object is created. Change: live.
        enabled: bool = false,
        /// Whether the query API and the web UI are published too; false publishes only ingestion. Change: live.
        queries: bool = true,
        /// Ingress class. Default: the cluster's default class. Change: live.
        #[schemars(length(min = 1, max = 253))]
        class_name: Option<String> = None,
        /// Host name. The paths are the same as on the node's own ports. Default: none. Change: live.
        #[schemars(length(min = 1, max = 253))]
        host: Option<String> = None,
        /// Annotations. Default: annotations that raise nginx's body size limit to the nodes' limit. Change: live.
        #[schemars(extend("maxProperties" = 32))]
        annotations: BTreeMap<String, String> = BTreeMap::new(),
        /// Secret with the certificate of the host. Default: none, plain HTTP. Change: live.
        #[schemars(length(min = 1, max = 253))]
        tls_secret_name: Option<String> = None,
    }
}

section! {
    /// Routes of the Gateway API, where its kinds are served.
    #[schemars(extend("x-kubernetes-validations" = rules([rule(
        REQUIRED,
        ".parentRefs",
        "name at least one Gateway to attach to",
        "!has(self.enabled) || !self.enabled || (has(self.parentRefs) && size(self.parentRefs) > 0)",
    )])))]
    pub struct GatewayExposure {
        /// Whether the routes are created. Change: live.
        enabled: bool = false,
        /// Whether the query API and the web UI are published too; false publishes only ingestion. Change: live.
        queries: bool = true,
        /// Gateways to attach to. Default: none. Change: live.
        #[schemars(length(max = 8), extend("x-kubernetes-list-type" = "atomic"))]
        parent_refs: Vec<ParentReference> = Vec::new(),
        /// Host names. Default: the host names of the Gateway's listener. Change: live.
        #[schemars(length(max = 16), inner(length(min = 1, max = 253)), extend("x-kubernetes-list-type" = "set"))]
        hostnames: Vec<String> = Vec::new(),
    }
}

/// A Gateway, or one of its listeners.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ParentReference {
    /// Name of the Gateway. Required. Change: live.
    #[schemars(length(min = 1, max = 253))]
    pub name: String,
    /// Its namespace. Default: the cluster's own. Change: live.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 63))]
    pub namespace: Option<String>,
    /// One of its listeners. Default: all compatible listeners. Change: live.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub section_name: Option<String>,
}

section! {
    /// Routes of OpenShift. They pass TLS on to the nodes, so that each port needs a host name of its own.
    #[schemars(extend("x-kubernetes-validations" = rules([
        rule(
            REQUIRED,
            ".queryHost",
            "name at least one host: queryHost, otlpHttpHost or otlpGrpcHost",
            "!has(self.enabled) || !self.enabled || has(self.queryHost) || has(self.otlpHttpHost) || has(self.otlpGrpcHost)",
        ),
        rule(
            INVALID,
            ".queryHost",
            "each port needs a host name of its own: passthrough routes are distinguished by host name only",
            "!(has(self.queryHost) && has(self.otlpHttpHost) && self.queryHost == self.otlpHttpHost) && \
             !(has(self.queryHost) && has(self.otlpGrpcHost) && self.queryHost == self.otlpGrpcHost) && \
             !(has(self.otlpHttpHost) && has(self.otlpGrpcHost) && self.otlpHttpHost == self.otlpGrpcHost)",
        ),
    ])))]
    pub struct RouteExposure {
        /// Whether the routes are created. Change: live.
        enabled: bool = false,
        /// Host name for queries. Default: none, and no route to them. Change: live.
        #[schemars(length(min = 1, max = 253))]
        query_host: Option<String> = None,
        /// Host name for OTLP over HTTP. Default: none, and no route to it. Change: live.
        #[schemars(length(min = 1, max = 253))]
        otlp_http_host: Option<String> = None,
        /// Host name for OTLP over gRPC. Default: none, and no route to it. Change: live.
        #[schemars(length(min = 1, max = 253))]
        otlp_grpc_host: Option<String> = None,
    }
}

section! {
    /// Ingress and egress rules of the nodes. They apply where the network enforces NetworkPolicies.
    pub struct NetworkPolicyExposure {
        /// Whether the object is created. Change: live.
        enabled: bool = true,
        /// Peers that may send spans. Default: all. Change: live.
        #[schemars(length(max = 32), extend("x-kubernetes-list-type" = "atomic"))]
        ingest_from: Vec<NetworkPolicyPeer> = Vec::new(),
        /// Peers that may query and read metrics. Default: all. Change: live.
        #[schemars(length(max = 32), extend("x-kubernetes-list-type" = "atomic"))]
        query_from: Vec<NetworkPolicyPeer> = Vec::new(),
        /// Ingress rules in addition to the built-in rules for senders, readers, other nodes and the operator. Default:
        /// none. Change: live.
        #[schemars(length(max = 32), extend("x-kubernetes-list-type" = "atomic"))]
        #[serde(skip_serializing_if = "Vec::is_empty")]
        extra_ingress: Vec<NetworkPolicyIngressRule> = Vec::new(),
        /// Egress rules in addition to the built-in rules for other nodes, DNS and the object store. For a store behind
        /// an in-cluster Service, the ports of its pods are allowed. Default: none. Change: live.
        #[schemars(length(max = 32), extend("x-kubernetes-list-type" = "atomic"))]
        extra_egress: Vec<NetworkPolicyEgressRule> = Vec::new(),
    }
}

impl Exposure {
    /// The first way by which clients outside Kubernetes reach the nodes.
    pub fn entry_point(&self) -> Option<&'static str> {
        match self.service.r#type {
            ServiceType::LoadBalancer => Some("a load balancer"),
            ServiceType::NodePort => Some("a port of every Kubernetes node"),
            ServiceType::ClusterIP if self.ingress.enabled => Some("an Ingress"),
            ServiceType::ClusterIP if self.gateway.enabled => Some("a Gateway"),
            ServiceType::ClusterIP if self.route.enabled => Some("a Route"),
            ServiceType::ClusterIP => None,
        }
    }
}
