//! The client of Grafana's HTTP API for data sources.
//!
//! **Always holds:** no redirect is followed and only Grafana's own JSON counts as success, so a sign-in page is a failure; Grafana's
//! token is read for each run and not kept; only a data source with this cluster's mark is deleted.

use std::time::Duration;

use crds::cluster::grafana::GrafanaApi;
use kube::Client;
use reqwest::redirect::Policy;
use reqwest::{Method, StatusCode};
use serde_json::Value;

use crate::api::{config_map_value, secret_value};
use crate::cluster::locator::Locator;
use crate::objects::delivery::Delivery;
use crate::objects::grafana::inventory::{host_of, is_uid};

/// Key in jsonData that names the owning cluster.
pub(crate) const OWNER: &str = "vivaceCluster";
const TIMEOUT: Duration = Duration::from_secs(5);
/// The list of ten thousand data sources fits.
const BODY_BYTES_MAX: usize = 32 << 20;

/// Why a request has failed. The text ends with the remedy.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Problem {
    /// Further requests would fail too.
    #[error("{0}")]
    Unreachable(String),
    #[error("{0}")]
    Refused(String),
}

pub(crate) struct Session {
    http: reqwest::Client,
    url: String,
    token: String,
    organisation: Option<i32>,
    /// Namespace and name of the cluster.
    pub(crate) owner: String,
}

struct Response {
    status: StatusCode,
    body: Vec<u8>,
}

impl Response {
    fn json(&self) -> Value {
        serde_json::from_slice(&self.body).unwrap_or_default()
    }

    fn message(&self) -> String {
        self.json()["message"]
            .as_str()
            .unwrap_or_default()
            .chars()
            .take(400)
            .collect()
    }
}

impl Session {
    pub(crate) async fn open(client: &Client, cluster: Locator<'_>, grafana: &GrafanaApi) -> Result<Self, Problem> {
        let unusable = |error: &dyn std::error::Error| Problem::Unreachable(error.to_string());
        let reference = &grafana.token_secret_ref;
        let token = secret_value(client, cluster.namespace, &reference.name, &reference.key).await;
        let token = token.map_err(|error| unusable(&error))?;
        let token = token.and_then(|token| String::from_utf8(token.0).ok()).ok_or_else(|| {
            Problem::Unreachable(format!(
                "Secret {} has no {}: put a token of a Grafana service account there",
                reference.name, reference.key
            ))
        })?;
        let mut builder = reqwest::Client::builder().timeout(TIMEOUT).redirect(Policy::none());
        if let Some(reference) = &grafana.ca_config_map_ref {
            let pem = config_map_value(client, cluster.namespace, &reference.name, &reference.key).await;
            let pem = pem.map_err(|error| unusable(&error))?.ok_or_else(|| {
                Problem::Unreachable(format!(
                    "ConfigMap {} has no {}: put Grafana's CA there",
                    reference.name, reference.key
                ))
            })?;
            let certificates =
                reqwest::Certificate::from_pem_bundle(pem.as_bytes()).map_err(|error| unusable(&error))?;
            builder = builder.tls_certs_merge(certificates);
        } else if !is_external(&grafana.url) {
            builder = builder.no_proxy();
        }
        Ok(Self {
            http: builder.build().map_err(|error| unusable(&error))?,
            url: grafana.url.trim_end_matches('/').to_owned(),
            token: token.trim().to_owned(),
            organisation: grafana.org_id,
            owner: format!("{}/{}", cluster.namespace, cluster.name),
        })
    }

    pub(crate) async fn list(&self) -> Result<Vec<Value>, Problem> {
        let response = self.send(Method::GET, "/api/datasources", None).await?;
        match self.accepted(&response)? {
            Value::Array(sources) => Ok(sources),
            _ => Err(self.not_grafana(response.status)),
        }
    }

    pub(crate) async fn get(&self, uid: &str) -> Result<Option<Value>, Problem> {
        let response = self.send(Method::GET, &path_of(uid), None).await?;
        if response.status == StatusCode::NOT_FOUND {
            return Ok(None);
        }
        self.accepted(&response).map(Some)
    }

    pub(crate) async fn create(&self, source: &Value) -> Result<(), Problem> {
        let response = self.send(Method::POST, "/api/datasources", Some(source)).await?;
        self.accepted(&response).map(drop)
    }

    pub(crate) async fn update(&self, uid: &str, source: &Value) -> Result<(), Problem> {
        let response = self.send(Method::PUT, &path_of(uid), Some(source)).await?;
        self.accepted(&response).map(drop)
    }

    /// Deletes the data sources with this cluster's mark, except those whose uid `is_wanted`.
    pub(crate) async fn prune(&self, is_wanted: impl Fn(&str) -> bool) -> Result<(), Problem> {
        for source in self.list().await? {
            let uid = source["uid"].as_str().unwrap_or_default();
            if source["jsonData"][OWNER] == self.owner.as_str() && is_uid(uid) && !is_wanted(uid) {
                let response = self.send(Method::DELETE, &path_of(uid), None).await?;
                if response.status != StatusCode::NOT_FOUND {
                    self.accepted(&response)?;
                }
            }
        }
        Ok(())
    }

    /// Has Grafana query the nodes through a data source, whose address is `address`.
    pub(crate) async fn check_health(&self, uid: &str, address: &str) -> Result<Delivery, Problem> {
        let mut response = self
            .send(Method::GET, &format!("{}/health", path_of(uid)), None)
            .await?;
        let mut is_healthy = response.json()["status"] == "OK";
        // Older versions of the plugin have no health check, and their page sends this request.
        if [StatusCode::NOT_FOUND, StatusCode::NOT_IMPLEMENTED].contains(&response.status) {
            let echo = format!("/api/datasources/proxy/uid/{uid}/api/echo");
            response = self.send(Method::GET, &echo, None).await?;
            is_healthy = response.body.trim_ascii() == b"echo";
        }
        let Self { url, .. } = self;
        Ok(match response.status {
            StatusCode::OK if is_healthy => {
                Delivery::Confirmed("Grafana's health check has reached the nodes".to_owned())
            }
            StatusCode::FORBIDDEN => Delivery::Pending(format!(
                "{url} has the data sources and forbids their health check: let the token query data sources"
            )),
            status => Delivery::Failed(format!(
                "{url} has the data sources, but its health check of {address} gives {status}: {}; if the nodes run, set an address \
                 that Grafana can reach in spec.grafana.datasource.url",
                response.message()
            )),
        })
    }

    async fn send(&self, method: Method, path: &str, body: Option<&Value>) -> Result<Response, Problem> {
        let mut request = self
            .http
            .request(method, format!("{}{path}", self.url))
            .bearer_auth(&self.token);
        if let Some(organisation) = self.organisation {
            request = request.header("X-Grafana-Org-Id", organisation);
        }
        if let Some(body) = body {
            request = request.json(body);
        }
        let unreachable = |error: reqwest::Error| {
            Problem::Unreachable(format!(
                "{} does not answer: {}; check the URL",
                self.url,
                error.without_url()
            ))
        };
        let mut response = request.send().await.map_err(unreachable)?;
        let mut body = Vec::new();
        while let Some(chunk) = response.chunk().await.map_err(unreachable)? {
            body.extend_from_slice(&chunk);
            if body.len() > BODY_BYTES_MAX {
                return Err(self.not_grafana(response.status()));
            }
        }
        Ok(Response {
            status: response.status(),
            body,
        })
    }

    /// The JSON of a successful response.
    fn accepted(&self, response: &Response) -> Result<Value, Problem> {
        let Self { url, .. } = self;
        let message = || response.message();
        match response.status {
            status if status.is_success() || status.is_redirection() => {
                let body = response.json();
                let is_grafanas = status.is_success() && (body.is_object() || body.is_array());
                is_grafanas.then_some(body).ok_or_else(|| self.not_grafana(status))
            }
            StatusCode::UNAUTHORIZED => Err(Problem::Unreachable(format!(
                "{url} rejects the token: {}; create a new one",
                message()
            ))),
            StatusCode::FORBIDDEN => Err(Problem::Refused(format!(
                "{url} forbids it: {}; the data source is provisioned in another way, or the token may not write data sources",
                message()
            ))),
            status => Err(Problem::Refused(format!("{url} answers {status}: {}", message()))),
        }
    }

    fn not_grafana(&self, status: StatusCode) -> Problem {
        Problem::Unreachable(format!(
            "{} answers {status}, but not as Grafana's API does: set the address that needs no redirect and no sign-in page in \
             spec.grafana.api",
            self.url
        ))
    }
}

fn path_of(uid: &str) -> String {
    format!("/api/datasources/uid/{uid}")
}

/// Whether the proxy variables of the environment apply. Few list all the names of Services in `NO_PROXY`.
fn is_external(url: &str) -> bool {
    let host = host_of(url).unwrap_or_default();
    let is_service = !host.contains('.') || host.split('.').nth(2) == Some("svc");
    url.starts_with("https://") && !is_service
}

#[cfg(test)]
mod tests {
    #[test]
    fn only_a_grafana_outside_kubernetes_is_reached_through_a_proxy() {
        for (url, expected) in [
            ("https://grafana.example.com", true),
            ("https://grafana.monitoring.svc.cluster.local", false),
            ("https://grafana:3000", false),
            ("http://grafana.monitoring", false),
        ] {
            assert_eq!(super::is_external(url), expected, "{url}");
        }
    }
}
