//! The API server's client certificate for kubelets: `kubectl logs`, `exec` and `port-forward` need it.

use std::path::Path;

use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, ExtendedKeyUsagePurpose, IsCa, KeyPair};

/// The CA by which a kubelet verifies its callers.
pub(super) const CA: &str = "kubelet-clients.crt";
pub(super) const CERTIFICATE: &str = "apiserver-kubelet-client.crt";
pub(super) const KEY: &str = "apiserver-kubelet-client.key";

/// Generates the CA certificate, the client certificate and its key in `dir`.
pub(super) fn make(dir: &Path) -> anyhow::Result<()> {
    let mut authority = CertificateParams::new(Vec::new())?;
    authority.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let authority = CertifiedIssuer::self_signed(authority, KeyPair::generate()?)?;
    let mut client = CertificateParams::new(Vec::new())?;
    client.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
    client
        .distinguished_name
        .push(DnType::CommonName, "kube-apiserver-kubelet-client");
    client
        .distinguished_name
        .push(DnType::OrganizationName, "system:masters");
    let key = KeyPair::generate()?;
    let certificate = client.signed_by(&key, &authority)?;
    std::fs::write(dir.join(CA), authority.pem())?;
    std::fs::write(dir.join(CERTIFICATE), certificate.pem())?;
    std::fs::write(dir.join(KEY), key.serialize_pem())?;
    Ok(())
}
