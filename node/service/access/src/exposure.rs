//! Warns of ports that the settings expose to other machines. Pure.

use std::fmt;

use settings::{AccessMode, AccessSettings, NodeSettings};

/// Ports that other machines can reach, and a warning about the access that these ports allow.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Exposure {
    addresses: String,
    warning: &'static str,
}

impl Exposure {
    /// `None` if there is nothing to warn of.
    pub fn of(settings: &NodeSettings, access: Option<&AccessSettings>) -> Option<Self> {
        let mut exposed = settings.exposed_ports();
        let is_open = access.is_none_or(|access| access.mode == AccessMode::Open);
        let warning = if is_open {
            "listening beyond this machine without authentication: any client that can connect may read and \
             write all data. `vivace token` prints a token and the `access` settings that require it"
        } else if settings.listen.tls.is_none() && exposed.iter().any(|port| !port.is_udp) {
            if exposed.iter().any(|port| port.is_udp) {
                "listening beyond this machine without TLS: tokens can be read in transit, and the UDP ports accept \
                 spans without a token"
            } else {
                "listening beyond this machine without TLS: tokens can be read in transit"
            }
        } else {
            exposed.retain(|port| port.is_udp);
            "listening beyond this machine on UDP: these ports accept spans without a token"
        };
        let exposed: Vec<_> = exposed.iter().map(|port| port.address.to_string()).collect();
        (!exposed.is_empty()).then(|| Self {
            addresses: exposed.join(", "),
            warning,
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
