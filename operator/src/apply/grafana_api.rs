//! Provisions Grafana through its HTTP API, idempotent by uid.
//!
//! **Always holds:** only the operator's fields are compared and written; a data source with another cluster's mark is
//! never overwritten or pruned; Grafana's token is read for each run and not kept. An unreachable Grafana is reported in
//! the status and blocks nothing else.

use crds::cluster::grafana::GrafanaApi;
use crds::cluster::status::DatasourceStatus;
use kube::Client;
use reqwest::{Method, StatusCode};
use serde_json::{Value, json};

use crate::admin::trust_hash;
use crate::api::{config_map_value, secret_value};
use crate::cluster::Cluster;
use crate::objects::grafana::{Datasource, TOKEN};

/// Key in jsonData that names the owning cluster.
const OWNER: &str = "vivaceCluster";
/// Longest namespace, a slash, and the longest name of a cluster.
const OWNER_CHARS_MAX: usize = 63 + 1 + 40;
/// Key in jsonData with the hash of the CA that issued the nodes' certificate.
const AUTHORITY: &str = "vivaceAuthority";

/// Why Grafana could not be configured; the text ends with the remedy.
type Problem = String;

/// Provisions the data sources in every configured Grafana, and returns the state of each.
pub async fn sync(
    client: &Client,
    http: &reqwest::Client,
    cluster: &Cluster,
    datasources: &[Datasource],
) -> Vec<DatasourceStatus> {
    let mut reported = Vec::new();
    for grafana in &cluster.spec.grafana.api {
        let opened = open(client, http, cluster, grafana).await;
        for source in datasources {
            let result = match &opened {
                Ok(session) => session.put(source).await,
                Err(problem) => Err(problem.clone()),
            };
            reported.push(DatasourceStatus {
                target: grafana.url.clone(),
                tenant: source.tenant.clone().unwrap_or_else(|| "*".to_owned()),
                grant: source.grant.clone(),
                uid: source.uid.clone(),
                state: if result.is_ok() { "Synced" } else { "Failed" }.to_owned(),
                message: result.err(),
            });
        }
        if let Ok(session) = &opened
            && let Err(trouble) = session.prune(datasources).await
        {
            tracing::warn!(trouble, "old data sources could not be removed");
        }
    }
    reported
}

async fn open(
    client: &Client,
    http: &reqwest::Client,
    cluster: &Cluster,
    grafana: &GrafanaApi,
) -> Result<Session, Problem> {
    let reference = &grafana.token_secret_ref;
    let token = secret_value(client, &cluster.namespace, &reference.name, &reference.key).await;
    let token = token.map_err(|error| error.to_string())?;
    let token = token.and_then(|token| String::from_utf8(token.0).ok()).ok_or_else(|| {
        format!(
            "Secret {} has no {}: put a token of a Grafana service account there",
            reference.name, reference.key
        )
    })?;
    let http = match &grafana.ca_config_map_ref {
        None => http.clone(),
        Some(reference) => {
            let pem = config_map_value(client, &cluster.namespace, &reference.name, &reference.key).await;
            let pem = pem.map_err(|error| error.to_string())?.ok_or_else(|| {
                format!(
                    "ConfigMap {} has no {}: put Grafana's CA there",
                    reference.name, reference.key
                )
            })?;
            let certificates =
                reqwest::Certificate::from_pem_bundle(pem.as_bytes()).map_err(|error| error.to_string())?;
            reqwest::Client::builder()
                .timeout(crate::admin::TIMEOUT)
                .tls_certs_merge(certificates)
                .build()
                .map_err(|error| error.to_string())?
        }
    };
    Ok(Session {
        http,
        url: grafana.url.trim_end_matches('/').to_owned(),
        token: token.trim().to_owned(),
        organisation: grafana.org_id,
        owner: format!("{}/{}", cluster.namespace, cluster.name),
    })
}

struct Session {
    http: reqwest::Client,
    url: String,
    token: String,
    organisation: Option<i32>,
    owner: String,
}

impl Session {
    async fn send_request(
        &self,
        method: Method,
        path: &str,
        body: Option<&Value>,
    ) -> Result<(StatusCode, Value), Problem> {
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
        let unreachable =
            |error: reqwest::Error| format!("{} does not answer: {}; check the URL", self.url, error.without_url());
        let response = request.send().await.map_err(unreachable)?;
        let status = response.status();
        let body = response.bytes().await.map_err(unreachable)?;
        Ok((status, serde_json::from_slice(&body).unwrap_or_default()))
    }

    fn refused(&self, status: StatusCode, body: &Value) -> Problem {
        let message = body["message"].as_str().unwrap_or_default();
        match status {
            StatusCode::UNAUTHORIZED => format!("{} rejects the token: {message}; create a new one", self.url),
            StatusCode::FORBIDDEN => format!(
                "{} forbids it: {message}; the data source is provisioned in another way, or the token may not write data sources",
                self.url
            ),
            _ => format!("{} answers {status}: {message}", self.url),
        }
    }

    /// Creates or updates a data source. One without any cluster's mark is adopted, so that it can move here from
    /// another way of provisioning.
    async fn put(&self, source: &Datasource) -> Result<(), Problem> {
        let wanted = wanted(&self.owner, source);
        let path = format!("/api/datasources/uid/{}", source.uid);
        let (status, found) = self.send_request(Method::GET, &path, None).await?;
        let (status, body) = if status == StatusCode::NOT_FOUND {
            self.send_request(Method::POST, "/api/datasources", Some(&wanted))
                .await?
        } else if !status.is_success() {
            (status, found)
        } else if let Some(other) = found["jsonData"][OWNER].as_str().filter(|owner| *owner != self.owner) {
            return Err(format!(
                "data source {} in {} belongs to TracingCluster {other:.OWNER_CHARS_MAX$} and is left as it is: give one of \
                 the two clusters another spec.grafana.datasource.uid, or delete the data source in Grafana if that cluster is gone",
                source.uid, self.url
            ));
        } else if is_same(&wanted, &found) {
            return Ok(());
        } else {
            self.send_request(Method::PUT, &path, Some(&wanted)).await?
        };
        if status.is_success() {
            Ok(())
        } else {
            Err(self.refused(status, &body))
        }
    }

    /// Deletes this cluster's data sources that are no longer desired.
    async fn prune(&self, datasources: &[Datasource]) -> Result<(), Problem> {
        let (status, found) = self.send_request(Method::GET, "/api/datasources", None).await?;
        if !status.is_success() {
            return Err(self.refused(status, &found));
        }
        for entry in found.as_array().into_iter().flatten() {
            let uid = entry["uid"].as_str().unwrap_or_default();
            let is_ours = entry["jsonData"][OWNER].as_str() == Some(&self.owner);
            if is_ours && !datasources.iter().any(|source| source.uid == uid) {
                let path = format!("/api/datasources/uid/{uid}");
                let (status, response) = self.send_request(Method::DELETE, &path, None).await?;
                if !status.is_success() && status != StatusCode::NOT_FOUND {
                    return Err(self.refused(status, &response));
                }
            }
        }
        Ok(())
    }
}

/// A data source in the format of Grafana's API; `owner` is the cluster's namespace and name.
pub fn wanted(owner: &str, source: &Datasource) -> Value {
    let mut wanted = source.common_fields();
    wanted["uid"] = json!(source.uid);
    wanted["jsonData"][OWNER] = json!(owner);
    // Grafana never returns secure fields, so these digests reveal an outdated token or CA.
    if let Some(token) = &source.token {
        wanted["jsonData"][TOKEN] = json!(token.digest().short());
    }
    if let Some(pem) = source.authority() {
        wanted["jsonData"][AUTHORITY] = json!(trust_hash(pem));
    }
    let secure = source.secure_json_data();
    if !secure.is_empty() {
        wanted["secureJsonData"] = secure.into();
    }
    wanted
}

/// Whether Grafana has the desired data source. Secure fields cannot be read back, so only their presence is
/// compared.
pub fn is_same(wanted: &Value, found: &Value) -> bool {
    let plain = ["uid", "name", "type", "access", "url", "isDefault", "jsonData"];
    let has_basic_auth = |source: &Value| source["basicAuth"].as_bool().unwrap_or_default();
    let mut secret = wanted["secureJsonData"].as_object().into_iter().flatten();
    let has_secrets = secret.all(|(key, _)| found["secureJsonFields"][key] == json!(true));
    has_secrets && has_basic_auth(wanted) == has_basic_auth(found) && plain.iter().all(|key| wanted[key] == found[key])
}
