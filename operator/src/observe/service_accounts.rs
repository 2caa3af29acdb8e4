//! OIDC discovery of the ServiceAccount token issuer, which the API server offers to every ServiceAccount.

use axum::http::Request;
use crds::cluster::access;
use kube::Client;
use serde::Deserialize;

use crate::cluster::Cluster;
use crate::cluster::tenants::Candidate;
use crate::names::KUBERNETES;
use crate::refusal::tolerate;

/// Paths of the OIDC discovery document and of the API server's JSON Web Key Set.
const DISCOVERY: &str = "/.well-known/openid-configuration";
const KEYS: &str = "/openid/v1/jwks";

/// The issuer of ServiceAccount tokens, and its keys.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ServiceAccountIssuer {
    /// The claim `iss`.
    pub issuer: String,
    /// A JSON Web Key Set.
    pub keys: String,
}

/// Whether any grant admits a ServiceAccount, so that nodes need the API server's keys.
pub fn are_keys_needed(cluster: &Cluster, candidates: &[Candidate]) -> bool {
    let grants = cluster.spec.auth.access.iter().flat_map(|access| &access.grants);
    let mut proofs = grants.filter_map(|grant| grant.jwt.as_ref());
    let is_kubernetes = |jwt: &access::JwtProof| jwt.issuer == KUBERNETES;
    let mut tenants = candidates.iter().map(|candidate| &candidate.tenant.spec.access);
    proofs.any(is_kubernetes)
        || tenants.any(|access| !access.service_accounts.is_empty() || access.readers.iter().any(is_kubernetes))
}

#[derive(Deserialize)]
struct Discovery {
    issuer: String,
}

/// Reads the issuer and its keys; `None` if that is forbidden or the API server has no such issuer.
pub(super) async fn read(client: &Client) -> Result<Option<ServiceAccountIssuer>, kube::Error> {
    let get = async |path: &str| {
        let request = Request::get(path).body(Vec::new()).map_err(kube::Error::HttpError)?;
        tolerate(&[403, 404], client.request_text(request).await)
    };
    let (Some(discovery), Some(keys)) = (get(DISCOVERY).await?, get(KEYS).await?) else {
        return Ok(None);
    };
    let Discovery { issuer } = serde_json::from_str(&discovery).map_err(kube::Error::SerdeError)?;
    Ok(Some(ServiceAccountIssuer { issuer, keys }))
}
