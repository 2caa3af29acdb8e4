//! The Secrets that a spec names, and the keys that each needs. Pure.
//!
//! [`references`] is the one list of them, for the condition `SecretsReady` and for the watch of Secrets. A new field that
//! names a Secret is added here. Not here: the Secrets of TracingTenants, which their own conditions report.

use crds::TracingClusterSpec;
use crds::cluster::storage::{SecretKeys, StorageType};
use k8s_openapi::api::core::v1::PodSpec;

use super::notifications::{Files, SourceKind};
use super::span_metrics::{self, Source};
use super::{pod_template, remote_clusters};

/// The key of a Secret with the secret of a sign-in client.
pub(crate) const CLIENT_SECRET: &str = "client-secret";
const CERTIFICATE: [&str; 2] = ["tls.crt", "tls.key"];

/// The keys of a Secret with credentials for an object store.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct StoreKeys<'a> {
    pub(crate) access_key_id: &'a str,
    pub(crate) secret_access_key: &'a str,
    pub(crate) session_token: &'a str,
    pub(crate) service_account_key: &'a str,
    pub(crate) account_key: &'a str,
    /// The spec names the session token's key, so it must be there.
    needs_session_token: bool,
}

impl<'a> StoreKeys<'a> {
    pub(crate) fn new(written: Option<&'a SecretKeys>) -> Self {
        let named = |field: fn(&SecretKeys) -> &Option<String>| written.and_then(|keys| field(keys).as_deref());
        let session_token = named(|keys| &keys.session_token);
        Self {
            access_key_id: named(|keys| &keys.access_key_id).unwrap_or("access_key_id"),
            secret_access_key: named(|keys| &keys.secret_access_key).unwrap_or("access_key_secret"),
            session_token: session_token.unwrap_or("session_token"),
            service_account_key: named(|keys| &keys.service_account_key).unwrap_or("key.json"),
            account_key: named(|keys| &keys.account_key).unwrap_or("account_key"),
            needs_session_token: session_token.is_some(),
        }
    }

    pub(crate) fn of_storage(spec: &'a TracingClusterSpec) -> Self {
        let credentials = spec.storage.credentials.as_ref();
        Self::new(credentials.and_then(|credentials| credentials.secret_keys.as_ref()))
    }

    /// The keys without which nodes cannot use a store of this kind.
    pub(crate) fn needed(self, kind: StorageType) -> Vec<&'a str> {
        match kind {
            StorageType::S3 if self.needs_session_token => {
                vec![self.access_key_id, self.secret_access_key, self.session_token]
            }
            StorageType::S3 => vec![self.access_key_id, self.secret_access_key],
            StorageType::GCS => vec![self.service_account_key],
            StorageType::Azure => vec![self.account_key],
            StorageType::Filesystem => Vec::new(),
        }
    }
}

/// A Secret in the cluster's namespace.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Reference {
    /// The field of the spec that names it.
    pub field: &'static str,
    pub name: String,
    pub keys: Vec<String>,
}

#[derive(Default)]
struct References(Vec<Reference>);

impl References {
    fn add(&mut self, field: &'static str, name: &str, keys: &[&str]) {
        self.0.push(Reference {
            field,
            name: name.to_owned(),
            keys: keys.iter().map(|key| (*key).to_owned()).collect(),
        });
    }

    fn add_buckets(&mut self, spec: &TracingClusterSpec) {
        let storage = &spec.storage;
        if let Some(secret) = storage.credentials.as_ref().and_then(|keys| keys.secret_ref.as_ref()) {
            let keys = StoreKeys::of_storage(spec).needed(storage.r#type);
            self.add("storage.credentials", &secret.name, &keys);
        }
        if let Some(backup) = &spec.backup
            && let Some(credentials) = &backup.storage.credentials
        {
            let keys = StoreKeys::new(credentials.secret_keys.as_ref()).needed(backup.storage.r#type);
            self.add("backup.storage.credentials", &credentials.secret_ref.name, &keys);
        }
    }

    fn add_certificates(&mut self, spec: &TracingClusterSpec) {
        if let Some(secret) = &spec.tls.secret_ref {
            self.add("tls.secretRef", &secret.name, &["tls.crt", "tls.key", "ca.crt"]);
        }
        if let Some(secret) = &spec.client_tls.secret_ref {
            self.add("clientTls.secretRef", &secret.name, &CERTIFICATE);
        }
        if let Some(secret) = &spec.client_tls.ca_secret_ref {
            self.add("clientTls.caSecretRef", &secret.name, &CERTIFICATE);
        }
        let ingress = &spec.exposure.ingress;
        if let Some(name) = ingress.tls_secret_name.as_ref().filter(|_| ingress.enabled) {
            self.add("exposure.ingress.tlsSecretName", name, &CERTIFICATE);
        }
    }

    fn add_services(&mut self, spec: &TracingClusterSpec) {
        for receiver in spec.incidents.iter().flat_map(|incidents| &incidents.receivers) {
            for file in Files::of(receiver).all().filter(|file| file.kind == SourceKind::Secret) {
                self.add("incidents.receivers", file.object, &[file.key]);
            }
        }
        for file in remote_clusters::files(spec).filter(|file| file.kind == SourceKind::Secret) {
            self.add("remoteClusters.clusters", file.object, &[file.key]);
        }
        let issuers = spec.auth.access.iter().flat_map(|access| &access.issuers);
        for name in issuers.filter_map(|issuer| issuer.sign_in.as_ref()?.client_secret_name.as_ref()) {
            self.add("auth.access.issuers", name, &[CLIENT_SECRET]);
        }
        for grafana in &spec.grafana.api {
            let token = &grafana.token_secret_ref;
            self.add("grafana.api", &token.name, &[&token.key]);
        }
        for source in span_metrics::sources("", "", spec, &[]).values() {
            if let Source::Secret { name, key, .. } = source {
                self.add("spanMetrics.remoteWrite", name, &[key]);
            }
        }
    }

    fn add_scanners(&mut self, spec: &TracingClusterSpec) {
        let Some(scanners) = &spec.scanners else { return };
        if let Some(credentials) = &scanners.credentials
            && let Some(secret) = &credentials.secret_ref
        {
            let keys = StoreKeys::new(credentials.secret_keys.as_ref()).needed(spec.storage.r#type);
            self.add("scanners.credentials", &secret.name, &keys);
        }
        if let Some(secret) = &scanners.tls_secret_ref {
            self.add("scanners.tlsSecretRef", &secret.name, &["tls.crt", "tls.key", "ca.crt"]);
        }
        self.add_pod("scanners.podTemplate", &pod_template::pod(&scanners.pod_template));
    }

    /// Leaves out the Secrets that the pod marks as optional.
    fn add_pod(&mut self, field: &'static str, pod: &PodSpec) {
        let mut add = |name: &str, optional: Option<bool>, keys: &[&str]| {
            if optional != Some(true) {
                self.add(field, name, keys);
            }
        };
        for secret in pod.image_pull_secrets.iter().flatten() {
            add(&secret.name, None, &[]);
        }
        for container in pod.containers.iter().chain(pod.init_containers.iter().flatten()) {
            let variables = container.env.iter().flatten();
            for secret in variables.filter_map(|variable| variable.value_from.as_ref()?.secret_key_ref.as_ref()) {
                add(&secret.name, secret.optional, &[&secret.key]);
            }
            for secret in container.env_from.iter().flatten().flat_map(|from| &from.secret_ref) {
                add(&secret.name, secret.optional, &[]);
            }
        }
        for volume in pod.volumes.iter().flatten() {
            if let Some(secret) = &volume.secret {
                let keys = Vec::from_iter(secret.items.iter().flatten().map(|item| item.key.as_str()));
                add(
                    secret.secret_name.as_deref().unwrap_or_default(),
                    secret.optional,
                    &keys,
                );
            }
            let sources = volume.projected.iter().flat_map(|volume| &volume.sources).flatten();
            for secret in sources.flat_map(|source| &source.secret) {
                let keys = Vec::from_iter(secret.items.iter().flatten().map(|item| item.key.as_str()));
                add(&secret.name, secret.optional, &keys);
            }
        }
    }
}

pub fn references(spec: &TracingClusterSpec) -> Vec<Reference> {
    let mut references = References::default();
    references.add_buckets(spec);
    references.add_certificates(spec);
    references.add_services(spec);
    if let Some(name) = &spec.limits.redact_key_secret_name {
        references.add("limits.redactKeySecretName", name, &["key"]);
    }
    for secret in &spec.image.pull_secrets {
        references.add("image.pullSecrets", &secret.name, &[]);
    }
    references.add_pod("podTemplate", &pod_template::pod(&spec.pod_template));
    references.add_scanners(spec);
    references.0
}
