//! Plans the renewal of the operator's client-facing CA and of the server certificate that nodes present. Pure.
//!
//! The operator cannot know which clients trust a new CA: many load their trust bundle only at startup. So a CA is
//! replaced long before it expires, and clients have most of a certificate's lifetime to load the new one:
//!
//! ```text
//! CA due ─► its last certificate ─► new CA, both trusted ─► that certificate due ─► certificate of the new CA
//! ```
//!
//! Not here: key generation (`apply::client_ca`), the certificates between nodes ([`super::certificates`]).

use std::time::Duration;

use crds::cluster::client_tls::ClientTlsMode;
use jiff::Timestamp;

use crate::cluster::Cluster;
use crate::objects::client_tls::host_names;
use crate::observe::client_tls::{ClientCertificate, ClientCertificates};
use crate::observe::state::ObservedCluster;
use crate::x509::{is_ca_due, is_leaf_due};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ClientCertificateStep {
    /// Create a new CA. The CAs that clients already trust stay in the trust bundle.
    Ca,
    /// Issue a server certificate from the current CA.
    Certificate,
    /// Update the trust bundle in the certificate's Secret.
    Trust,
}

impl ClientCertificates {
    /// The next renewal step for a server certificate that must cover the host names in `names`.
    pub fn next(&self, names: &[String], renew_before: Duration, now: Timestamp) -> Option<ClientCertificateStep> {
        let Some(ca) = self.ca else {
            return Some(ClientCertificateStep::Ca);
        };
        let current = self.certificate.as_ref().filter(|current| current.names == names);
        let Some(ClientCertificate {
            validity,
            has_current_bundle,
            ..
        }) = current
        else {
            return Some(ClientCertificateStep::Certificate);
        };
        if !has_current_bundle {
            return Some(ClientCertificateStep::Trust);
        }
        let is_due = |at| is_ca_due(ca.begin, ca.end, at);
        if is_due(now) {
            let is_last = is_due(validity.begin);
            return Some(if is_last {
                ClientCertificateStep::Ca
            } else {
                ClientCertificateStep::Certificate
            });
        }
        // A certificate that expires with its CA may have a shorter lifetime than usual.
        let third = Duration::try_from(validity.end.duration_since(validity.begin)).unwrap_or_default() / 3;
        is_leaf_due(validity.end, renew_before.min(third), now).then_some(ClientCertificateStep::Certificate)
    }
}

/// The cluster's next renewal step, if the operator issues the certificates.
pub fn renewal(cluster: &Cluster, observed: &ObservedCluster) -> Option<ClientCertificateStep> {
    if cluster.spec.client_tls.mode != ClientTlsMode::SelfSigned {
        return None;
    }
    let renew_before = cluster.spec.tls.renew_before.duration().unwrap_or_default();
    let existing = observed.client_tls_secrets.certificates();
    if cluster.spec.client_tls.ca_secret_ref.is_some() {
        let ca = observed
            .client_tls_secrets
            .supplied_ca()
            .ok()
            .filter(|ca| ca.end > observed.now)?;
        let current = existing
            .certificate
            .filter(|current| current.names == host_names(cluster));
        // No certificate outlives its CA, so one that ends with it is the last.
        let is_due = |end| end < ca.end && is_leaf_due(end, renew_before, observed.now);
        return current
            .is_none_or(|current| is_due(current.validity.end))
            .then_some(ClientCertificateStep::Certificate);
    }
    existing.next(&host_names(cluster), renew_before, observed.now)
}

#[cfg(test)]
mod tests {
    //! Simulates years of renewals and checks that clients keep trusting the nodes.

    use jiff::SignedDuration;
    use proptest::prelude::{ProptestConfig, proptest};

    use super::*;
    use crate::x509::Validity;

    const DAY: Duration = Duration::from_secs(24 * 3_600);

    fn until(begin: Timestamp, days: u32) -> Validity {
        let end = begin + DAY * days;
        Validity { begin, end }
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]
        /// Clients that reload their trust bundle once in a third of a certificate's life are never cut off.
        #[test]
        fn clients_have_time_to_trust_a_new_ca(
            ca_days in 400_u32..2_000,
            days in 30_u32..91,
            renew_days in 1_u32..30,
            reload_days in 1_u32..20,
        ) {
            let names = ["a".to_owned()];
            let mut now: Timestamp = "2026-12-01T00:00:00Z".parse().unwrap();
            // A CA is identified by its creation time.
            let (mut bundle, mut published, mut signed_by) = (Vec::new(), Vec::new(), now);
            let mut trusted = Vec::new();
            let mut state = ClientCertificates::default();
            for day in 0..4 * ca_days {
                let mut steps = 0;
                while let Some(step) = state.next(&names, DAY * renew_days, now) {
                    match step {
                        ClientCertificateStep::Ca => {
                            bundle.insert(0, now);
                            bundle.truncate(2);
                            state.ca = Some(until(now, ca_days));
                            if let Some(certificate) = &mut state.certificate {
                                certificate.has_current_bundle = false;
                            }
                        }
                        ClientCertificateStep::Trust => {
                            published.clone_from(&bundle);
                            state.certificate.as_mut().unwrap().has_current_bundle = true;
                        }
                        ClientCertificateStep::Certificate => {
                            let ca = state.ca.unwrap();
                            signed_by = ca.begin;
                            let mut validity = until(now, days);
                            validity.end = validity.end.min(ca.end);
                            published.clone_from(&bundle);
                            let names = names.to_vec();
                            state.certificate = Some(ClientCertificate { validity, names, has_current_bundle: true });
                        }
                    }
                    steps += 1;
                    assert!(steps < 5, "the renewal steps do not terminate");
                }
                if day % reload_days.min(days / 3) == 0 {
                    trusted.clone_from(&published);
                }
                assert!(trusted.contains(&signed_by), "day {day}");
                assert!(state.certificate.as_ref().unwrap().validity.end > now, "day {day}");
                now += SignedDuration::from_hours(24);
            }
            assert!(bundle[0] > "2027-12-01T00:00:00Z".parse().unwrap(), "the CA was never renewed");
        }
    }

    #[test]
    fn changed_host_names_need_a_new_certificate() {
        let begin: Timestamp = "2026-12-01T00:00:00Z".parse().unwrap();
        let state = ClientCertificates {
            ca: Some(until(begin, 1_825)),
            certificate: Some(ClientCertificate {
                validity: until(begin, 90),
                names: vec!["a".to_owned()],
                has_current_bundle: true,
            }),
        };
        let next = |names: &[&str]| {
            let names: Vec<String> = names.iter().map(|name| (*name).to_owned()).collect();
            state.next(&names, DAY * 30, begin)
        };
        assert_eq!(next(&["a"]), None);
        assert_eq!(next(&["a", "b"]), Some(ClientCertificateStep::Certificate));
    }
}
