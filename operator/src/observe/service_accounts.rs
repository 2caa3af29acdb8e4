//! OIDC discovery of the ServiceAccount token issuer, which the API server offers to every ServiceAccount.

use axum::http::Request;
use kube::Client;
use serde::Deserialize;

use crate::plan::jwt::ServiceAccountIssuer;

/// Where OpenID Connect has issuers describe themselves, and where Kubernetes has its keys.
const DISCOVERY: &str = "/.well-known/openid-configuration";
const KEYS: &str = "/openid/v1/jwks";

#[derive(Deserialize)]
struct Discovery {
    issuer: String,
}

/// Reads issuer and keys; none where this may not be read, or the API server signs no such tokens.
pub(super) async fn read(client: &Client) -> Result<Option<ServiceAccountIssuer>, kube::Error> {
    let get = async |path: &str| {
        let request = Request::get(path).body(Vec::new()).map_err(kube::Error::HttpError)?;
        match client.request_text(request).await {
            Err(kube::Error::Api(status)) if [403, 404].contains(&status.code) => Ok(None),
            other => other.map(Some),
        }
    };
    let (Some(discovery), Some(keys)) = (get(DISCOVERY).await?, get(KEYS).await?) else {
        return Ok(None);
    };
    let Discovery { issuer } = serde_json::from_str(&discovery).map_err(kube::Error::SerdeError)?;
    Ok(Some(ServiceAccountIssuer { issuer, keys }))
}
