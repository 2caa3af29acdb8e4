//! Lists the certificate files with which a node calls other services, for the warnings about their expiry.

use std::collections::BTreeSet;
use std::path::PathBuf;

use context::NodeContext;
use net::certificates::expiry::{CertificateFile, Usage};
use net::certificates::read_file;

/// Names the CAs of every service without a setting of its own. The operator gives it the object store's.
const CA_VARIABLE: &str = "SSL_CERT_FILE";

/// Reads each file once, however many tenants name it.
pub(super) fn read(context: &NodeContext) -> Vec<CertificateFile> {
    let mut files = BTreeSet::new();
    let mut add =
        |setting, usage, path: Option<&PathBuf>| files.extend(path.map(|path| (setting, usage, path.clone())));
    add(
        CA_VARIABLE,
        Usage::Authorities,
        std::env::var_os(CA_VARIABLE).map(PathBuf::from).as_ref(),
    );
    let (storage, backup) = (&context.settings.storage, context.settings.backup.as_ref());
    add("storage.ca_file", Usage::Authorities, storage.ca_file.as_ref());
    let of_backup = backup.and_then(|backup| backup.storage.ca_file.as_ref());
    add("backup.storage.ca_file", Usage::Authorities, of_backup);
    for path in context.access.issuer_ca_files() {
        add("access.issuers.ca_file", Usage::Authorities, Some(&path));
    }
    for receiver in &context.settings.incidents.receivers {
        add(
            "incidents.receivers.ca_file",
            Usage::Authorities,
            receiver.ca_file.as_ref(),
        );
        add(
            "incidents.receivers.certificate_file",
            Usage::Chain,
            receiver.certificate_file.as_ref(),
        );
    }
    for (_, cluster) in context.remote_clusters.load().all() {
        add("remote_clusters.ca_file", Usage::Authorities, cluster.ca_file.as_ref());
    }
    let span_metrics = context.span_metrics.load();
    let of_tenants = span_metrics
        .tenants
        .keys()
        .flat_map(|tenant| span_metrics.remote_write_of(tenant));
    let receivers = span_metrics.remote_write.iter().chain(of_tenants);
    for tls in receivers.filter_map(|receiver| receiver.tls.as_ref()) {
        add("remote_write.tls.ca_file", Usage::Authorities, tls.ca_file.as_ref());
        add(
            "remote_write.tls.certificate_file",
            Usage::Chain,
            tls.certificate_file.as_ref(),
        );
    }
    let parsed = files.into_iter().map(|(setting, usage, path)| {
        let pem = read_file(&path).unwrap_or_default();
        CertificateFile::parse(setting, usage, &path, &pem)
    });
    parsed.collect()
}
