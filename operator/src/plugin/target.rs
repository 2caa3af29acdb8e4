//! Resolves the name that a command is given to a cluster, a tenant, and the way to reach them.

use anyhow::{Context as _, bail};
use crds::cluster::access::AccessMode;
use crds::cluster::client_tls::ClientTlsMode;
use crds::cluster::security::AuthMode;
use crds::{TracingCluster, TracingTenant};
use k8s_openapi::api::core::v1::{ConfigMap, Secret};
use kube::{Api, Client};
use quoting::shell;

use super::kubeconfig::KubeFlags;
use super::session::Session;
use crate::cluster::exposed_url;
use crate::cluster::tenants::tenant_id;
use crate::ledger::READ;
use crate::names;
use crate::objects::client_tls::{CA_KEY, Hosts};
use crate::objects::token;

/// The clients' transport security.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Encryption {
    None,
    /// TLS with a publicly trusted CA.
    Known,
    /// TLS with a private CA, which is in a ConfigMap beside the token's Secret.
    Own,
}

/// The cluster and tenant that the client connects to.
#[derive(Debug)]
pub(super) struct Target {
    pub(super) cluster: String,
    /// The cluster's namespace.
    pub(super) namespace: String,
    pub(super) hosts: Hosts,
    /// Port of OTLP over HTTP.
    pub(super) otlp_http: i32,
    pub(super) encryption: Encryption,
    /// Namespace and name of the TracingTenant; `None` for a single-tenant cluster.
    pub(super) tenant: Option<(String, String)>,
}

/// The parts of a request that a [`Target`] does not name.
#[derive(Debug, Default)]
pub(super) struct QueryAccess {
    pub(super) kube: KubeFlags,
    /// `None` for a single-tenant cluster.
    pub(super) tenant_id: Option<String>,
    /// The cluster's own certificate authority, as PEM.
    pub(super) authority: Option<String>,
    /// Whether the cluster is known to require no token.
    pub(super) is_open: bool,
    /// `None` if the caller may not read the cluster.
    pub(super) client_tls: Option<ClientTlsMode>,
    /// The address of the queries outside Kubernetes.
    pub(super) exposed_url: Option<String>,
}

impl Target {
    /// Namespace and name of the Secret with the token of `grant`.
    pub(super) fn secret(&self, grant: &str) -> (&str, String) {
        match &self.tenant {
            Some((namespace, tenant)) => (namespace, names::tenant_token(tenant, grant)),
            None => (&self.namespace, names::cluster_token(&self.cluster, grant)),
        }
    }

    /// Name of the ConfigMap with the private CA.
    pub(super) fn authority(&self) -> String {
        match &self.tenant {
            Some((_, tenant)) => names::tenant_ca(tenant),
            None => names::cluster_ca(&self.cluster),
        }
    }

    pub(super) fn scheme(&self) -> &'static str {
        match self.encryption {
            Encryption::None => "http",
            Encryption::Known | Encryption::Own => "https",
        }
    }

    /// `text` if clients need a custom CA, otherwise nothing.
    pub(super) fn for_authority<'a>(&self, text: &'a str) -> &'a str {
        if self.encryption == Encryption::Own { text } else { "" }
    }
}

impl Session {
    /// Resolves a TracingTenant, or a TracingCluster that has tokens of its own, by name.
    pub(super) async fn target(&self, name: &str) -> anyhow::Result<(Target, QueryAccess)> {
        let tenants = Api::<TracingTenant>::namespaced(self.client.clone(), &self.namespace);
        let tenant = tenants.get_opt(name).await?;
        let reference = tenant.as_ref().map(|tenant| &tenant.spec.cluster_ref);
        let namespace = reference.and_then(|reference| reference.namespace.clone());
        let namespace = namespace.unwrap_or_else(|| self.namespace.clone());
        let cluster = reference.map_or(name, |reference| &reference.name);
        let clusters = Api::<TracingCluster>::namespaced(self.client.clone(), &namespace);
        let found = match clusters.get_opt(cluster).await {
            // A team may have read access only to its own namespace.
            Err(kube::Error::Api(status)) if status.code == 403 && tenant.is_some() => None,
            found => Some(found?.with_context(|| {
                format!("there is no TracingTenant {name} and no TracingCluster {cluster} in {namespace}: try -n")
            })?),
        };
        let access = found
            .as_ref()
            .and_then(|cluster| cluster.status.as_ref()?.access.as_ref());
        let has_own_tokens = access.is_some_and(|access| !access.secrets.is_empty());
        let spec = found.map(|cluster| cluster.spec);
        let auth = spec.as_ref().map(|spec| &spec.auth);
        let is_open = auth.is_some_and(|auth| auth.access_mode() == AccessMode::Open);
        let has_tenants = auth.is_none_or(|auth| auth.mode == AuthMode::Header);
        if has_tenants && tenant.is_none() && !has_own_tokens {
            bail!(
                "{cluster} has several tenants: name a TracingTenant, `kubectl tracing tenants {}` shows them",
                shell::word(cluster)
            );
        }
        let of_tenant = tenant.as_ref().filter(|_| has_tenants);
        let (beside, authority) = match of_tenant {
            Some(_) => (&self.namespace, names::tenant_ca(name)),
            None => (&namespace, names::cluster_ca(cluster)),
        };
        let authority = Api::<ConfigMap>::namespaced(self.client.clone(), beside)
            .get_opt(&authority)
            .await?;
        let mode = spec.as_ref().map(|spec| spec.client_tls.mode);
        let encryption = match (&authority, mode) {
            (Some(_), _) => Encryption::Own,
            (None, Some(ClientTlsMode::Secret | ClientTlsMode::CertManager)) => Encryption::Known,
            _ => Encryption::None,
        };
        let access = QueryAccess {
            kube: self.kube.clone(),
            tenant_id: of_tenant.map(tenant_id),
            authority: authority.and_then(|authority| authority.data?.remove(CA_KEY)),
            is_open,
            client_tls: mode,
            exposed_url: spec.as_ref().and_then(exposed_url),
        };
        let otlp = spec.map(|spec| spec.receivers.otlp).unwrap_or_default();
        let target = Target {
            hosts: Hosts::of(cluster, &namespace, mode.unwrap_or_default()),
            encryption,
            cluster: cluster.to_owned(),
            namespace,
            otlp_http: otlp.http.port,
            tenant: of_tenant.map(|_| (self.namespace.clone(), name.to_owned())),
        };
        Ok((target, access))
    }
}

/// The target's read token; `None` if it needs none, or the operator has not written it yet.
pub(super) async fn read_token(
    client: Client,
    target: &Target,
    access: &QueryAccess,
) -> anyhow::Result<Option<String>> {
    if access.is_open {
        return Ok(None);
    }
    let (namespace, name) = target.secret(READ);
    let secret = Api::<Secret>::namespaced(client, namespace).get_opt(&name).await?;
    let token = secret.and_then(|secret| secret.data?.remove(token::KEY));
    Ok(token.map(|token| String::from_utf8_lossy(&token.0).trim().to_owned()))
}
