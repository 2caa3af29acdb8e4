//! Listen addresses, client TLS and connection limits.
//!
//! Owns [`ListenSettings`], [`ClientTlsSettings`] and [`TenancySettings`]. These limits protect the node before it knows a
//! request's tenant; limits per tenant are in [`crate::limits`]. The syntax of origins is in [`crate::origin`].

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;

use serde::Serialize;

use crate::origin::{ORIGINS_MAX, is_origin_pattern};
use crate::problem::{Problem, Problems};
use crate::quantity::{ByteSize, Period};
use crate::section::{named, section};

const LOOPBACK: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);
const HOSTS_MAX: usize = 64;

section! {
    /// Addresses and connection limits. Every address is loopback unless written otherwise; port 0 takes any free port.
    pub struct ListenSettings {
        /// OTLP over gRPC.
        otlp_grpc: SocketAddr = SocketAddr::new(LOOPBACK, 4317),
        /// OTLP over HTTP (`/v1/traces`).
        otlp_http: SocketAddr = SocketAddr::new(LOOPBACK, 4318),
        /// Queries, status and metrics: HTTP and gRPC (h2c) on one port.
        http: SocketAddr = SocketAddr::new(LOOPBACK, 3200),
        /// Other nodes. Absent: this node is standalone.
        #[serde(skip_serializing_if = "Option::is_none")]
        peer: Option<SocketAddr> = None,
        /// The admin API: membership, drains, health. On an address other than localhost, it needs `peer` and
        /// `cluster.tls`. Absent: the node has no admin port.
        #[serde(skip_serializing_if = "Option::is_none")]
        admin: Option<SocketAddr> = None,
        /// TLS on the three client ports above. Absent: plain text.
        #[serde(skip_serializing_if = "Option::is_none")]
        tls: Option<ClientTlsSettings> = None,
        /// Connections of all three ports together; further ones are closed at once.
        connections_max: u32 = 4_096,
        /// Time a client may take to send its request head, and a TLS or HTTP/2 handshake.
        header_timeout: Period = Period::secs(10),
        /// Age of a connection, varied by up to a quarter, after which its client is asked to reconnect, so that load
        /// reaches new nodes. 0s: never. Absent: 30s in a cluster, never on a standalone node.
        #[serde(skip_serializing_if = "Option::is_none")]
        connection_age_max: Option<Period> = None,
        /// Requests in flight on one HTTP/2 connection.
        http2_streams_max: u32 = 128,
        /// Origins of web pages whose browsers may send spans over OTLP/HTTP (CORS): `https://shop.example`, or a pattern in
        /// which `*` stands for any characters, `https://*.shop.example` or `http://localhost:*`; `*` alone allows all.
        /// Clients other than browsers need no entry.
        // Not serialized while empty, because a node that is older than the operator refuses the key.
        #[serde(skip_serializing_if = "Vec::is_empty")]
        allowed_origins: Vec<String> = Vec::new(),
        /// Host names, such as a proxy's or `host.docker.internal`, under which a port on loopback serves clients without a
        /// token. It always serves IP addresses and `localhost`, and refuses other names, so that no web page reaches it.
        #[serde(skip_serializing_if = "Vec::is_empty")]
        allowed_hosts: Vec<String> = Vec::new(),
        /// Bytes of a request as sent, compressed or not. A larger request gets 413, as does one that exceeds
        /// `request_bytes_max`.
        request_wire_bytes_max: ByteSize = ByteSize::mib(64),
        /// Bytes of a request after decompression. A larger request gets 413, as soon as decompression reaches the
        /// limit.
        request_bytes_max: ByteSize = ByteSize::mib(64),
        /// Highest compression ratio of a request, checked after the first MiB. A higher ratio gets 413, which stops
        /// compression bombs.
        inflate_ratio_max: u32 = 100,
        /// Bytes per second below which a body that is still arriving is aborted.
        body_rate_min: ByteSize = ByteSize::kib(1),
        /// How long a body may be slower than `body_rate_min`.
        body_rate_grace: Period = Period::secs(10),
        /// Time for requests in flight to end after SIGTERM before the node stops without them. The whole shutdown takes
        /// at most `flush.stop_timeout` and 10s more.
        shutdown_grace: Period = Period::secs(10),
    }
}

/// The handling of plaintext clients on a TLS port.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Plaintext {
    /// Plain-text clients are refused with a message that asks for TLS.
    Refuse,
    /// Plain-text clients are served as well, on the same ports.
    Allow,
}

named! { Plaintext { Refuse = "refuse", Allow = "allow", } }

section! {
    /// TLS on the ports of clients. The files are reloaded when they change.
    pub struct ClientTlsSettings {
        /// PEM: the certificate and its intermediates.
        certificate_file: PathBuf = PathBuf::new(),
        /// PEM: its key.
        key_file: PathBuf = PathBuf::new(),
        /// PEM: the CAs of client certificates, for grants with `certificate`. A certificate is requested but optional. Do
        /// not use the nodes' CA: their certificates would be accepted here too.
        #[serde(skip_serializing_if = "Option::is_none")]
        client_ca_file: Option<PathBuf> = None,
        /// `refuse` or `allow` plaintext clients.
        plaintext: Plaintext = Plaintext::Refuse,
    }
}

section! {
    /// Multitenancy.
    pub struct TenancySettings {
        /// Read the tenant from the header `X-Scope-OrgID` and answer 401 without it. Off: the tenant is `single-tenant`.
        multitenancy_enabled: bool = false,
        /// Accept spans of tenants that no setting names, up to `tenants_auto_max`. If this is false, their requests
        /// get 403.
        tenants_auto: bool = true,
        /// Tenants that may be created by their first write; further ones answer 403.
        tenants_auto_max: u32 = 1_000,
    }
}

/// The tenant of everything while multitenancy is off; the name is Tempo's.
pub const SINGLE_TENANT: &str = "single-tenant";

impl ListenSettings {
    /// `connection_age_max` with its default; `None` if connections may stay for ever.
    pub fn connection_age(&self) -> Option<Duration> {
        let age = self.connection_age_max.or(self.peer.map(|_| Period::secs(30)))?;
        Some(age.duration()).filter(|age| !age.is_zero())
    }

    /// The three addresses with the field and the name each is announced under.
    pub fn addresses(&self) -> [(&'static str, &'static str, SocketAddr); 3] {
        [
            ("listen.otlp_grpc", "otlp-grpc", self.otlp_grpc),
            ("listen.otlp_http", "otlp-http", self.otlp_http),
            ("listen.http", "http", self.http),
        ]
    }

    pub(crate) fn secret_files(&self) -> impl Iterator<Item = (&'static str, &PathBuf)> {
        self.tls.iter().map(|tls| ("listen.tls.key_file", &tls.key_file))
    }

    pub(crate) fn check(&self, problems: &mut Problems) {
        let mut addresses = self.addresses().to_vec();
        addresses.extend(self.peer.map(|address| ("listen.peer", "peer", address)));
        addresses.extend(self.admin.map(|address| ("listen.admin", "admin", address)));
        for (index, (field, _, address)) in addresses.iter().enumerate() {
            for (other_field, _, other) in &addresses[..index] {
                if is_same_socket(*address, *other) {
                    let field = field.trim_start_matches("listen.");
                    problems.add(
                        field,
                        format!("{address} is also {other_field}: each needs its own port"),
                    );
                }
            }
        }
        if let Some(tls) = &self.tls {
            problems.required("tls.certificate_file", &tls.certificate_file);
            problems.required("tls.key_file", &tls.key_file);
        }
        if self.connections_max == 0 || self.connections_max > 100_000 {
            problems.add("connections_max", "must be 1 to 100000");
        }
        if self.http2_streams_max == 0 || self.http2_streams_max > 10_000 {
            problems.add("http2_streams_max", "must be 1 to 10000");
        }
        if self.inflate_ratio_max < 2 {
            problems.add("inflate_ratio_max", "must be at least 2");
        }
        problems.between(
            "header_timeout",
            self.header_timeout,
            Period::millis(100),
            Period::minutes(5),
        );
        problems.between(
            "body_rate_grace",
            self.body_rate_grace,
            Period::millis(100),
            Period::minutes(5),
        );
        if let Some(age) = self.connection_age_max.filter(|age| !age.duration().is_zero()) {
            problems.between("connection_age_max", age, Period::secs(1), Period::hours(24));
        }
        problems.at_most("shutdown_grace", self.shutdown_grace, Period::hours(1));
        problems.at_least("request_wire_bytes_max", self.request_wire_bytes_max, ByteSize::kib(1));
        problems.at_most("request_bytes_max", self.request_bytes_max, ByteSize::gib(1));
        problems.at_least("request_bytes_max", self.request_bytes_max, ByteSize::kib(1));
        check_origins(problems, "allowed_origins", &self.allowed_origins);
        problems.names_at_most("allowed_hosts", self.allowed_hosts.len(), HOSTS_MAX, "names");
    }

    /// The entries of `allowed_hosts` that equal no client's host name. They allow nothing, so a node starts with them.
    pub fn unusable_hosts(&self) -> Vec<Problem> {
        let entries = self.allowed_hosts.iter().enumerate();
        let unusable = entries.filter(|(_, name)| !is_host_name(name));
        Vec::from_iter(unusable.map(|(index, _)| Problem {
            field: format!("listen.allowed_hosts.{index}"),
            message: "can never match: use one whole host name, such as traces.example, without a scheme, a port, a * or a \
                      leading dot"
                .to_owned(),
        }))
    }
}

/// Whether DNS allows this name. Underscores count too, because the names of containers have them.
fn is_host_name(name: &str) -> bool {
    let name = name.trim_end_matches('.');
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_".contains(&byte);
    let is_label = |label: &str| (1..=63).contains(&label.len()) && label.bytes().all(is_plain);
    name.len() <= 253 && name.split('.').all(is_label)
}

impl TenancySettings {
    pub(crate) fn check(&self, problems: &mut Problems) {
        if self.tenants_auto_max > 10_000 {
            problems.add("tenants_auto_max", "must be at most 10000");
        }
    }
}

pub(crate) fn check_origins(problems: &mut Problems, field: &str, patterns: &[String]) {
    problems.names_at_most(field, patterns.len(), ORIGINS_MAX, "origins");
    for (index, pattern) in patterns.iter().enumerate() {
        if !is_origin_pattern(pattern) {
            let message = format!(
                "{pattern:?} is not an origin as browsers send it: use scheme://host or scheme://host:port without a \
                     path, with * for any characters"
            );
            problems.add(&format!("{field}.{index}"), message);
        }
    }
}

/// Whether only this machine reaches a listener.
pub fn is_loopback(address: SocketAddr) -> bool {
    address.ip().to_canonical().is_loopback()
}

/// Two listeners clash on one port when the addresses are equal or one of them is unspecified.
pub(crate) fn is_same_socket(a: SocketAddr, b: SocketAddr) -> bool {
    let overlaps = a.ip() == b.ip() || a.ip().is_unspecified() || b.ip().is_unspecified();
    a.port() != 0 && a.port() == b.port() && overlaps
}
