//! The files of a receiver of notifications: their sources, and their names in the pods. Pure.
//!
//! [`Files`] is the one list of them, for the nodes' settings, the pods' volume and the condition `SecretsReady`.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use crds::cluster::grafana::SecretKey;
use crds::cluster::incidents::NotificationReceiver;

use super::NOTIFICATION_FILES;

/// The key of a Secret with the URL of a receiver.
const URL_KEY: &str = "url";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum SourceKind {
    Secret,
    ConfigMap,
}

/// One key of an object in the cluster's namespace.
#[derive(Debug)]
pub(crate) struct File<'a> {
    pub(crate) kind: SourceKind,
    pub(crate) object: &'a str,
    pub(crate) key: &'a str,
    /// Its name in the volume. A receiver's name has no dot, so the files of two receivers never collide.
    pub(crate) name: String,
}

impl File<'_> {
    pub(crate) fn path(&self) -> PathBuf {
        Path::new(NOTIFICATION_FILES).join(&self.name)
    }
}

#[derive(Debug)]
pub(crate) struct Files<'a> {
    pub(crate) url: File<'a>,
    pub(crate) token: Option<File<'a>>,
    /// By the header's name.
    pub(crate) headers: BTreeMap<&'a str, File<'a>>,
    pub(crate) ca: Option<File<'a>>,
    pub(crate) certificate: Option<File<'a>>,
    pub(crate) key: Option<File<'a>>,
}

impl<'a> Files<'a> {
    pub(crate) fn of(receiver: &'a NotificationReceiver) -> Self {
        let secret = |object: &'a str, key: &'a str, suffix: &str| File {
            kind: SourceKind::Secret,
            object,
            key,
            name: format!("{}{suffix}", receiver.name),
        };
        let selected = |reference: &'a SecretKey, suffix: &str| secret(&reference.name, &reference.key, suffix);
        let tls = receiver.tls.as_ref();
        let identity = tls.and_then(|tls| tls.secret_ref.as_ref());
        let headers = receiver.header_secret_refs.iter();
        Self {
            url: secret(&receiver.secret_name, URL_KEY, ""),
            token: receiver
                .bearer_token_secret_ref
                .as_ref()
                .map(|token| selected(token, ".token")),
            headers: headers
                .map(|(name, value)| (name.as_str(), selected(value, &format!(".header.{name}"))))
                .collect(),
            ca: tls.and_then(|tls| tls.ca_config_map_ref.as_ref()).map(|map| File {
                kind: SourceKind::ConfigMap,
                ..secret(&map.name, &map.key, ".ca.crt")
            }),
            certificate: identity.map(|identity| secret(&identity.name, "tls.crt", ".tls.crt")),
            key: identity.map(|identity| secret(&identity.name, "tls.key", ".tls.key")),
        }
    }

    pub(crate) fn all(self) -> impl Iterator<Item = File<'a>> {
        let Self {
            url,
            token,
            headers,
            ca,
            certificate,
            key,
        } = self;
        let single = [Some(url), token, ca, certificate, key].into_iter().flatten();
        single.chain(headers.into_values())
    }
}
