//! Warns of ports that the settings expose to other machines. Pure.

use std::fmt;
use std::net::SocketAddr;

use settings::{AccessMode, AccessSettings, NodeSettings};

/// Ports that other machines can reach, and a warning about the access that these ports allow.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Exposure {
    addresses: String,
    warning: &'static str,
}

/// The client ports that other machines reach, and whether each is UDP.
pub(super) fn exposed(settings: &NodeSettings) -> impl Iterator<Item = (SocketAddr, bool)> {
    let fixed = settings.listen.addresses().map(|(.., address)| (address, false));
    let optional = settings
        .optional_ports()
        .into_iter()
        .map(|(port, address)| (address, port.is_udp()));
    fixed
        .into_iter()
        .chain(optional)
        .filter(|(address, _)| !address.ip().is_loopback())
}

impl Exposure {
    /// `None` if there is nothing to warn of.
    pub fn of(settings: &NodeSettings, access: Option<&AccessSettings>) -> Option<Self> {
        let mut exposed: Vec<_> = exposed(settings).collect();
        let is_open = access.is_none_or(|access| access.mode == AccessMode::Open);
        let warning = if is_open {
            "listening beyond this machine without authentication: any client that can connect may read and \
             write all data. `vivace token` prints a token and the `access` settings that require it"
        } else if settings.listen.tls.is_none() && exposed.iter().any(|(_, is_udp)| !is_udp) {
            if exposed.iter().any(|(_, is_udp)| *is_udp) {
                "listening beyond this machine without TLS: tokens can be read in transit, and the UDP ports accept \
                 spans without a token"
            } else {
                "listening beyond this machine without TLS: tokens can be read in transit"
            }
        } else {
            exposed.retain(|(_, is_udp)| *is_udp);
            "listening beyond this machine on UDP: these ports accept spans without a token"
        };
        let exposed: Vec<_> = exposed.iter().map(|(address, _)| address.to_string()).collect();
        (!exposed.is_empty()).then(|| Self {
            addresses: exposed.join(", "),
            warning,
        })
    }

    /// `None` unless other machines reach the admin port without a certificate. Tokens do not apply to that port, and
    /// it has TLS only together with the peer port.
    pub fn of_admin_port(settings: &NodeSettings) -> Option<Self> {
        let has_tls = settings.listen.peer.is_some() && settings.cluster.tls.is_some();
        let address = settings
            .listen
            .admin
            .filter(|address| !has_tls && !address.ip().is_loopback())?;
        Some(Self {
            addresses: address.to_string(),
            warning: "the admin port listens beyond this machine without authentication: any client that can connect \
                      may remove nodes and change limits. Set `listen.peer` and `cluster.tls`, or use a loopback address",
        })
    }

    pub fn log(&self) {
        tracing::warn!(addresses = self.addresses, "{}", self.warning);
    }
}

impl fmt::Display for Exposure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.addresses, self.warning)
    }
}

#[cfg(test)]
mod tests {
    //! Tests the warnings for given settings.

    use super::*;

    #[test]
    fn an_exposed_admin_port_without_peer_tls_is_warned_of() {
        let tls = "tls: {certificate_file: a, key_file: b, ca_file: c}";
        for (listen, cluster, is_warned_of) in [
            ("admin: '127.0.0.1:3300'", "", false),
            ("admin: '0.0.0.0:3300'", "", true),
            ("admin: '0.0.0.0:3300'", tls, true),
            ("admin: '0.0.0.0:3300', peer: '127.0.0.1:7946'", "plaintext: true", true),
            ("admin: '0.0.0.0:3300', peer: '10.0.0.1:7946'", tls, false),
        ] {
            let settings = settings::parse(&format!("{{listen: {{{listen}}}, cluster: {{{cluster}}}}}")).unwrap();
            let warning = Exposure::of_admin_port(&settings);
            assert_eq!(warning.is_some(), is_warned_of, "{listen} {cluster}");
        }
    }

    #[test]
    fn exposed_ports_without_tokens_or_tls_are_warned_of() {
        let (http, tls) = ("http: '0.0.0.0:3200'", "tls: {certificate_file: a, key_file: b}");
        let encrypted = format!("{http}, {tls}");
        for (listen, access, expected) in [
            ("", "", None),
            (http, "", Some("without authentication")),
            (http, ", access: {mode: open}", Some("without authentication")),
            (&*encrypted, "", Some("without authentication")),
            (http, ", access: {mode: observe}", Some("without TLS")),
            (http, ", access: {mode: required}", Some("without TLS")),
            (&*encrypted, ", access: {mode: required}", None),
            ("", ", access: {mode: required}", None),
        ] {
            let settings = settings::parse(&format!("{{listen: {{{listen}}}{access}}}")).unwrap();
            let message = Exposure::of(&settings, settings.access.as_ref()).map(|exposure| exposure.to_string());
            match expected {
                None => assert_eq!(message, None, "{listen} {access}"),
                Some(expected) => {
                    let message = message.unwrap();
                    assert!(
                        message.starts_with("0.0.0.0:3200: ") && message.contains(expected),
                        "{message}"
                    );
                }
            }
        }
    }
}
