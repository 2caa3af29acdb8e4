//! The ports of Zipkin, Jaeger and AWS X-Ray: their receivers and their query APIs.
//!
//! Every one is off until the settings name it: UDP is unauthenticated, an agent on the host may hold the port, and most
//! installations need one protocol. [`Port`] lists them for the node and for the operator. The limits and the TLS of
//! [`crate::listen`] apply to the TCP ports here too.

use std::fmt;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;

use serde::de::{Deserializer, Error, Visitor};
use serde::{Deserialize, Serialize};

use crate::NodeSettings;
use crate::listen::{check_origins, is_same_socket};
use crate::problem::Problems;
use crate::quantity::Period;
use crate::section::section;

section! {
    /// Receivers for protocols other than OTLP traces.
    pub struct ReceiverSettings {
        /// Jaeger's collector and agent protocols.
        #[serde(skip_serializing_if = "Option::is_none")]
        jaeger: Option<JaegerSettings> = None,
        /// Zipkin's v1 and v2 protocols.
        #[serde(skip_serializing_if = "Option::is_none")]
        zipkin: Option<ZipkinSettings> = None,
        /// The protocols of the X-Ray daemon.
        #[serde(skip_serializing_if = "Option::is_none")]
        xray: Option<XraySettings> = None,
        /// Accept OTLP logs on the OTLP ports: events and exceptions are added to their spans, and other records dropped.
        #[serde(skip_serializing_if = "std::ops::Not::not")]
        log_events: bool = false,
    }
}

section! {
    /// Jaeger's receivers. A port that is absent is closed.
    pub struct JaegerSettings {
        /// `CollectorService` and `SamplingManager`; Jaeger uses 14250.
        #[serde(skip_serializing_if = "Option::is_none")]
        grpc: Option<ListenAddress> = None,
        /// Thrift at `/api/traces`; Jaeger uses 14268.
        #[serde(skip_serializing_if = "Option::is_none")]
        http: Option<ListenAddress> = None,
        /// Compact Thrift in datagrams, without authentication; Jaeger uses 6831.
        #[serde(skip_serializing_if = "Option::is_none")]
        udp_compact: Option<ListenAddress> = None,
        /// Binary Thrift in datagrams, without authentication; Jaeger uses 6832.
        #[serde(skip_serializing_if = "Option::is_none")]
        udp_binary: Option<ListenAddress> = None,
        /// The tenant of spans that arrive over UDP. Required with multitenancy.
        #[serde(skip_serializing_if = "Option::is_none")]
        tenant: Option<String> = None,
        /// Remote sampling.
        sampling: SamplingSettings = SamplingSettings::default(),
    }
}

section! {
    /// Jaeger's remote sampling. These static strategies are the same for all tenants, and `sampling_strategies` in `limits`
    /// takes precedence over them.
    pub struct SamplingSettings {
        /// Strategies as JSON; Jaeger uses 5778.
        #[serde(skip_serializing_if = "Option::is_none")]
        http: Option<ListenAddress> = None,
        /// Strategies in Jaeger's format. The file is reloaded when it changes.
        #[serde(skip_serializing_if = "Option::is_none")]
        strategies_file: Option<PathBuf> = None,
        /// Sampling probability of services for which the file has no strategy.
        rate: f64 = 0.001,
        /// Answer without a credential where `access` requires one: most samplers cannot send any.
        anonymous: bool = false,
    }
}

section! {
    /// Zipkin's receiver.
    pub struct ZipkinSettings {
        /// HTTP and gRPC; with `query.zipkin` also the query API.
        address: ListenAddress = ListenAddress::loopback(9411),
        /// Origins of web pages that may send spans, written as in `listen.allowed_origins`.
        allowed_origins: Vec<String> = Vec::new(),
    }
}

section! {
    /// X-Ray's receivers. A port that is absent is closed.
    pub struct XraySettings {
        /// Segments in datagrams, without authentication; the daemon uses 2000.
        #[serde(skip_serializing_if = "Option::is_none")]
        udp: Option<ListenAddress> = None,
        /// Sampling rules and segments over HTTP; the daemon uses 2000.
        #[serde(skip_serializing_if = "Option::is_none")]
        tcp: Option<ListenAddress> = None,
        /// The tenant of the segments. Required with multitenancy.
        #[serde(skip_serializing_if = "Option::is_none")]
        tenant: Option<String> = None,
        /// Sampling probability of requests beyond the reservoir.
        rate: f64 = 0.05,
        /// Requests per second that each SDK samples before `rate` applies.
        reservoir: u32 = 1,
    }
}

section! {
    /// Jaeger's query APIs. They also answer on `listen.http`, the HTTP ones below `/jaeger`.
    pub struct JaegerQuerySettings {
        /// HTTP and gRPC.
        address: ListenAddress = ListenAddress::loopback(16686),
        /// A second port with the same services, for gRPC clients that expect 16685.
        #[serde(skip_serializing_if = "Option::is_none")]
        grpc: Option<ListenAddress> = None,
    }
}

section! {
    /// Zipkin's query API, on `receivers.zipkin.address` and on `listen.http` below `/zipkin`.
    pub struct ZipkinQuerySettings {
        /// The time range of a query that names none.
        lookback: Period = Period::days(1),
        /// Tags whose values Lens suggests.
        autocomplete_keys: Vec<String> = Vec::new(),
    }
}

/// `host:port`, or a port alone, which is then on 127.0.0.1.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(transparent)]
pub struct ListenAddress(pub SocketAddr);

impl ListenAddress {
    /// A port that only this machine reaches.
    pub fn loopback(port: u16) -> Self {
        Self((Ipv4Addr::LOCALHOST, port).into())
    }
}

impl<'de> Deserialize<'de> for ListenAddress {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct AddressVisitor;
        impl Visitor<'_> for AddressVisitor {
            type Value = ListenAddress;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a port, or an address such as 0.0.0.0:9411")
            }

            fn visit_u64<E: Error>(self, port: u64) -> Result<ListenAddress, E> {
                self.visit_str(&port.to_string())
            }

            fn visit_str<E: Error>(self, text: &str) -> Result<ListenAddress, E> {
                let port = text.parse().map(ListenAddress::loopback);
                port.or_else(|_| text.parse().map(ListenAddress))
                    .map_err(|_| E::invalid_value(serde::de::Unexpected::Str(text), &self))
            }
        }
        deserializer.deserialize_any(AddressVisitor)
    }
}

/// A port that is closed unless the settings name it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Port {
    Zipkin,
    JaegerGrpc,
    JaegerHttp,
    JaegerCompact,
    JaegerBinary,
    JaegerSampling,
    JaegerQuery,
    JaegerQueryGrpc,
    XrayUdp,
    XrayTcp,
}

impl Port {
    fn row(self) -> (&'static str, &'static str, u16) {
        match self {
            Self::Zipkin => ("receivers.zipkin.address", "zipkin", 9411),
            Self::JaegerGrpc => ("receivers.jaeger.grpc", "jaeger-grpc", 14250),
            Self::JaegerHttp => ("receivers.jaeger.http", "jaeger-http", 14268),
            Self::JaegerCompact => ("receivers.jaeger.udp_compact", "jaeger-compact", 6831),
            Self::JaegerBinary => ("receivers.jaeger.udp_binary", "jaeger-binary", 6832),
            Self::JaegerSampling => ("receivers.jaeger.sampling.http", "jaeger-sampling", 5778),
            Self::JaegerQuery => ("query.jaeger.address", "jaeger-query", 16686),
            Self::JaegerQueryGrpc => ("query.jaeger.grpc", "jaeger-api-grpc", 16685),
            Self::XrayUdp => ("receivers.xray.udp", "xray-udp", 2000),
            Self::XrayTcp => ("receivers.xray.tcp", "xray-tcp", 2000),
        }
    }

    /// The setting that opens the port.
    pub fn field(self) -> &'static str {
        self.row().0
    }

    /// The name under which the node announces the port; short enough for a Kubernetes port name.
    pub fn name(self) -> &'static str {
        self.row().1
    }

    /// The port number that the protocol's clients use by default.
    pub fn standard(self) -> u16 {
        self.row().2
    }

    /// The `transport` label of the receiver's metrics; `None` for a port that accepts no spans.
    pub fn transport(self) -> Option<&'static str> {
        Some(match self {
            Self::Zipkin => "zipkin",
            Self::JaegerGrpc => "jaeger_grpc",
            Self::JaegerHttp => "jaeger_http",
            Self::JaegerCompact => "jaeger_udp_compact",
            Self::JaegerBinary => "jaeger_udp_binary",
            Self::XrayUdp => "xray_udp",
            Self::XrayTcp => "xray_tcp",
            Self::JaegerSampling | Self::JaegerQuery | Self::JaegerQueryGrpc => return None,
        })
    }

    pub fn is_udp(self) -> bool {
        matches!(self, Self::JaegerCompact | Self::JaegerBinary | Self::XrayUdp)
    }
}

impl NodeSettings {
    /// The optional ports that these settings open.
    pub fn optional_ports(&self) -> Vec<(Port, SocketAddr)> {
        let (mut receivers, mut query) = (self.receivers.clone(), self.query.jaeger.clone());
        let ports = addresses(&mut receivers, query.as_mut()).into_iter();
        ports.map(|(port, address)| (port, *address)).collect()
    }

    /// As [`NodeSettings::optional_ports`], for replacing port 0 with the port that was bound.
    pub fn optional_ports_mut(&mut self) -> Vec<(Port, &mut SocketAddr)> {
        addresses(&mut self.receivers, self.query.jaeger.as_mut())
    }

    /// Reports optional ports that collide with each other or with those of `listen`.
    pub(crate) fn check_optional_ports(&self, problems: &mut Problems) {
        let listen = &self.listen;
        let mut taken = Vec::from(listen.addresses().map(|(field, _, address)| (field, false, address)));
        taken.extend(listen.peer.map(|address| ("listen.peer", false, address)));
        taken.extend(listen.admin.map(|address| ("listen.admin", false, address)));
        for (port, address) in self.optional_ports() {
            for (field, is_udp, other) in &taken {
                if *is_udp == port.is_udp() && is_same_socket(address, *other) {
                    problems.add(
                        port.field(),
                        format!("{address} is also {field}: each needs its own port"),
                    );
                }
            }
            taken.push((port.field(), port.is_udp(), address));
        }
    }
}

fn addresses<'a>(
    receivers: &'a mut ReceiverSettings,
    query: Option<&'a mut JaegerQuerySettings>,
) -> Vec<(Port, &'a mut SocketAddr)> {
    let mut open = Vec::new();
    let mut add = |port, address: Option<&'a mut ListenAddress>| {
        open.extend(address.map(|address| (port, &mut address.0)));
    };
    if let Some(zipkin) = &mut receivers.zipkin {
        add(Port::Zipkin, Some(&mut zipkin.address));
    }
    if let Some(jaeger) = &mut receivers.jaeger {
        add(Port::JaegerGrpc, jaeger.grpc.as_mut());
        add(Port::JaegerHttp, jaeger.http.as_mut());
        add(Port::JaegerCompact, jaeger.udp_compact.as_mut());
        add(Port::JaegerBinary, jaeger.udp_binary.as_mut());
        add(Port::JaegerSampling, jaeger.sampling.http.as_mut());
    }
    if let Some(query) = query {
        add(Port::JaegerQuery, Some(&mut query.address));
        add(Port::JaegerQueryGrpc, query.grpc.as_mut());
    }
    if let Some(xray) = &mut receivers.xray {
        add(Port::XrayUdp, xray.udp.as_mut());
        add(Port::XrayTcp, xray.tcp.as_mut());
    }
    open
}

impl ReceiverSettings {
    /// Whether every receiver is off. The section is then not serialized.
    pub fn is_default(&self) -> bool {
        *self == Self::default()
    }

    pub(crate) fn check(&self, problems: &mut Problems, is_multitenant: bool) {
        if let Some(zipkin) = &self.zipkin {
            check_origins(problems, "zipkin.allowed_origins", &zipkin.allowed_origins);
        }
        if let Some(jaeger) = &self.jaeger {
            let udp = jaeger.udp_compact.or(jaeger.udp_binary);
            if udp.or(jaeger.grpc).or(jaeger.http).or(jaeger.sampling.http).is_none() {
                problems.add("jaeger", "names no port: set for example {grpc: 14250, http: 14268}");
            }
            let is_required = is_multitenant && udp.is_some();
            check_tenant(problems, "jaeger.tenant", jaeger.tenant.as_deref(), is_required);
            check_probability(problems, "jaeger.sampling.rate", jaeger.sampling.rate);
        }
        if let Some(xray) = &self.xray {
            if xray.udp.or(xray.tcp).is_none() {
                problems.add("xray", "names no port: set for example {udp: 2000, tcp: 2000}");
            }
            check_tenant(problems, "xray.tenant", xray.tenant.as_deref(), is_multitenant);
            check_probability(problems, "xray.rate", xray.rate);
        }
    }
}

fn check_tenant(problems: &mut Problems, field: &str, tenant: Option<&str>, is_required: bool) {
    match tenant {
        None if is_required => problems.add(
            field,
            "is required with multitenancy: this protocol cannot name a tenant",
        ),
        Some(name) if !crate::limits::is_tenant_id(name) => {
            problems.add(field, format!("{name:?} is not a valid tenant name"));
        }
        _ => {}
    }
}

fn check_probability(problems: &mut Problems, field: &str, rate: f64) {
    if !(0.0..=1.0).contains(&rate) {
        problems.add(field, "must be 0 to 1");
    }
}
