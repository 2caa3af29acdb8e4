//! A real Kubernetes for the operator's tests, and a client for its API.
//!
//! [`control::ControlPlane`] runs etcd, kube-apiserver and the controllers as plain processes. Pods run in one of two
//! ways. [`kubelet::Kubelet`] starts our binaries as processes, which needs no root, container runtime or image; every
//! component that the operator talks to is still real. [`local_cluster::LocalCluster`] has standard Kubernetes nodes
//! (kubelet, containerd, runc, CNI, kube-proxy and CoreDNS), each in Linux namespaces of its own, and needs root.

pub mod control;
pub mod isolation;
pub mod kubelet;
mod kubelet_client;
pub mod local_cluster;
pub mod machine;
mod reflector;
pub mod service_proxy;
pub mod volumes;

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, bail};
use reqwest::{Method, StatusCode};
use serde_json::{Value, json};

use crate::base64;
use crate::process::find_binary;

/// Environment variable: the `vivace-operator` binary to test.
pub const OPERATOR_BIN: &str = "VIVACE_OPERATOR_BIN";
/// The client timeout of one watch request.
const WATCH_TIMEOUT: Duration = Duration::from_secs(3_600);
const POLL_INTERVAL_MIN: Duration = Duration::from_millis(100);
/// The polling interval backs off to this within a few seconds.
const POLL_INTERVAL_MAX: Duration = Duration::from_millis(500);
/// The field manager of the tests, which act as a user with kubectl.
const FIELD_MANAGER: &str = "person";

/// The operator binary that [`OPERATOR_BIN`] names, or the newest build.
pub fn operator_bin() -> anyhow::Result<PathBuf> {
    find_binary(OPERATOR_BIN, "vivace-operator")
}

/// A Kubernetes API client that authenticates with a bearer token.
#[derive(Debug, Clone)]
pub struct Kube {
    http: reqwest::Client,
    url: String,
    token: String,
}

impl Kube {
    pub fn new(url: &str, token: &str, ca: &Path) -> anyhow::Result<Self> {
        let pem = std::fs::read(ca)?;
        let certificates = reqwest::Certificate::from_pem_bundle(&pem)?;
        let http = reqwest::Client::builder()
            .tls_certs_only(certificates)
            .no_proxy()
            .timeout(Duration::from_secs(30))
            .build()?;
        Ok(Self {
            http,
            url: url.to_owned(),
            token: token.to_owned(),
        })
    }

    /// Writes a kubeconfig for a user with a token.
    pub fn kubeconfig(&self, dir: &Path, name: &str, token: &str, ca: &Path) -> anyhow::Result<PathBuf> {
        let config = json!({
            "apiVersion": "v1",
            "kind": "Config",
            "current-context": "it",
            "clusters": [{"name": "it", "cluster": {"server": self.url, "certificate-authority": ca}}],
            "users": [{"name": "it", "user": {"token": token}}],
            "contexts": [{"name": "it", "context": {"cluster": "it", "user": "it"}}],
        });
        let path = dir.join(format!("{name}.kubeconfig"));
        std::fs::write(&path, config.to_string())?;
        Ok(path)
    }

    /// Sends one request and returns its status and body, whatever the status.
    pub async fn call(
        &self,
        method: Method,
        path: &str,
        content_type: &str,
        body: Option<String>,
    ) -> anyhow::Result<(StatusCode, Value)> {
        let mut request = self
            .http
            .request(method, format!("{}{path}", self.url))
            .bearer_auth(&self.token);
        if let Some(body) = body {
            request = request.header("content-type", content_type).body(body);
        }
        let response = request.send().await?;
        let status = response.status();
        let text = response.text().await?;
        Ok((status, serde_json::from_str(&text).unwrap_or(Value::String(text))))
    }

    async fn call_ok(&self, method: Method, path: &str, content_type: &str, body: Value) -> anyhow::Result<Value> {
        let (status, response) = self
            .call(method.clone(), path, content_type, Some(body.to_string()))
            .await?;
        if !status.is_success() {
            bail!(
                "{method} {path}: {status}: {}",
                response["message"].as_str().unwrap_or_default()
            );
        }
        Ok(response)
    }

    /// Gets an object or a list; `None` for 404.
    pub async fn get(&self, path: &str) -> anyhow::Result<Option<Value>> {
        let (status, response) = self.call(Method::GET, path, "application/json", None).await?;
        match status {
            StatusCode::NOT_FOUND => Ok(None),
            status if status.is_success() => Ok(Some(response)),
            status => bail!("GET {path}: {status}: {response}"),
        }
    }

    /// The objects of a list.
    pub async fn items(&self, path: &str) -> anyhow::Result<Vec<Value>> {
        let list = self.get(path).await?.with_context(|| format!("no such list: {path}"))?;
        Ok(list["items"].as_array().cloned().unwrap_or_default())
    }

    /// Server-side apply, like `kubectl apply --server-side`.
    pub async fn apply(&self, object: &Value) -> anyhow::Result<Value> {
        let path = format!("{}?fieldManager={FIELD_MANAGER}&force=true", path_of(object)?);
        self.call_ok(Method::PATCH, &path, "application/apply-patch+yaml", object.clone())
            .await
    }

    /// Validates an object by a server-side dry run.
    pub async fn dry_run(&self, object: &Value) -> anyhow::Result<Value> {
        let path = format!(
            "{}?fieldManager={FIELD_MANAGER}&force=true&dryRun=All",
            path_of(object)?
        );
        self.call_ok(Method::PATCH, &path, "application/apply-patch+yaml", object.clone())
            .await
    }

    pub async fn create(&self, path: &str, body: Value) -> anyhow::Result<Value> {
        self.call_ok(Method::POST, path, "application/json", body).await
    }

    pub async fn merge(&self, path: &str, patch: Value) -> anyhow::Result<Value> {
        let path = format!("{path}?fieldManager={FIELD_MANAGER}");
        self.call_ok(Method::PATCH, &path, "application/merge-patch+json", patch)
            .await
    }

    pub async fn delete(&self, path: &str, options: Value) -> anyhow::Result<()> {
        let (status, response) = self
            .call(Method::DELETE, path, "application/json", Some(options.to_string()))
            .await?;
        if !status.is_success() && status != StatusCode::NOT_FOUND {
            bail!("DELETE {path}: {status}: {response}");
        }
        Ok(())
    }

    /// Waits for the token that the operator puts into this Secret of the namespace "default".
    pub async fn issued_token(&self, secret: &str) -> anyhow::Result<String> {
        let path = format!("/api/v1/namespaces/default/secrets/{secret}");
        let mut token = None;
        let is_issued = async || {
            token = secret_text(&self.get(&path).await?.unwrap_or_default(), "token");
            Ok(token.is_some())
        };
        self.until(Duration::from_secs(120), secret, is_issued).await?;
        token.context("no token")
    }

    /// A ServiceAccount token like the default one of a pod.
    pub async fn token(&self, namespace: &str, account: &str) -> anyhow::Result<String> {
        self.token_for(namespace, account, &[]).await
    }

    /// A projected ServiceAccount token for these audiences; with none, it is for the API server.
    pub async fn token_for(&self, namespace: &str, account: &str, audiences: &[&str]) -> anyhow::Result<String> {
        let path = format!("/api/v1/namespaces/{namespace}/serviceaccounts/{account}/token");
        let spec = json!({"audiences": audiences, "expirationSeconds": 7200});
        let body = json!({"apiVersion": "authentication.k8s.io/v1", "kind": "TokenRequest", "spec": spec});
        let response = self.create(&path, body).await?;
        Ok(response["status"]["token"]
            .as_str()
            .context("a token request without a token")?
            .to_owned())
    }

    /// Watches one object, starting with its current state.
    pub async fn watch(&self, path: &str) -> anyhow::Result<Watch> {
        let (list, name) = path.rsplit_once('/').context("a path without a name")?;
        self.watch_list(&format!("{list}?fieldSelector=metadata.name%3D{name}"))
            .await
    }

    /// `list` is a path with a query.
    async fn watch_list(&self, list: &str) -> anyhow::Result<Watch> {
        let url = format!("{}{list}&watch=1", self.url);
        let request = self.http.get(url).bearer_auth(&self.token).timeout(WATCH_TIMEOUT);
        let response = request.send().await?.error_for_status()?;
        Ok(Watch {
            response,
            buffer: Vec::new(),
        })
    }

    /// Polls until a condition holds.
    pub async fn until(
        &self,
        within: Duration,
        what: &str,
        mut holds: impl AsyncFnMut() -> anyhow::Result<bool>,
    ) -> anyhow::Result<()> {
        let deadline = tokio::time::Instant::now() + within;
        let mut pause = POLL_INTERVAL_MIN;
        loop {
            let held = holds().await;
            if matches!(held, Ok(true)) {
                return Ok(());
            }
            if tokio::time::Instant::now() > deadline {
                held.with_context(|| format!("waiting for {what}"))?;
                bail!("timed out after {within:?} waiting for: {what}");
            }
            tokio::time::sleep(pause).await;
            pause = POLL_INTERVAL_MAX.min(pause + pause / 4);
        }
    }
}

/// The event stream of a watch.
#[derive(Debug)]
pub struct Watch {
    response: reqwest::Response,
    buffer: Vec<u8>,
}

impl Watch {
    /// The next state; `None` when the server has ended the watch.
    pub async fn next(&mut self) -> anyhow::Result<Option<Value>> {
        Ok(self.next_event().await?.map(|mut event| event["object"].take()))
    }

    async fn next_event(&mut self) -> anyhow::Result<Option<Value>> {
        loop {
            if let Some(end) = self.buffer.iter().position(|byte| *byte == b'\n') {
                let line: Vec<u8> = self.buffer.drain(..=end).collect();
                return Ok(Some(serde_json::from_slice(&line)?));
            }
            match self.response.chunk().await? {
                Some(chunk) => self.buffer.extend_from_slice(&chunk),
                None => return Ok(None),
            }
        }
    }
}

/// The directory of the Helm chart.
pub fn charts() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../charts/vivace")
}

/// Status, reason and message of a condition; empty strings if the condition is absent.
pub fn condition(object: &Value, kind: &str) -> (String, String, String) {
    let mut conditions = object["status"]["conditions"].as_array().into_iter().flatten();
    let found = conditions
        .find(|condition| condition["type"] == kind)
        .cloned()
        .unwrap_or_default();
    let text = |key: &str| found[key].as_str().unwrap_or_default().to_owned();
    (text("status"), text("reason"), text("message"))
}

/// A Secret's value for a key; `None` if absent.
pub fn secret_text(secret: &Value, key: &str) -> Option<String> {
    let encoded = secret["data"][key].as_str()?;
    String::from_utf8(base64::decode(encoded).ok()?).ok()
}

/// The API path of an object, derived from its kind.
pub fn path_of(object: &Value) -> anyhow::Result<String> {
    let text = |value: &Value| value.as_str().map(str::to_owned);
    let api_version = text(&object["apiVersion"]).context("an object without apiVersion")?;
    let kind = text(&object["kind"]).context("an object without kind")?;
    let name = text(&object["metadata"]["name"]).context("an object without a name")?;
    let lower = kind.to_lowercase();
    let plural = match lower.strip_suffix('y') {
        Some(stem) => format!("{stem}ies"),
        None if lower.ends_with('s') => format!("{lower}es"),
        None => format!("{lower}s"),
    };
    let root = if api_version.contains('/') { "apis" } else { "api" };
    let unscoped = [
        "CustomResourceDefinition",
        "ClusterRole",
        "ClusterRoleBinding",
        "ValidatingAdmissionPolicy",
        "ValidatingAdmissionPolicyBinding",
        "Namespace",
        "StorageClass",
        "PersistentVolume",
        "Node",
    ];
    let namespace_segment = if unscoped.contains(&kind.as_str()) {
        String::new()
    } else {
        format!(
            "/namespaces/{}",
            text(&object["metadata"]["namespace"]).unwrap_or_else(|| "default".to_owned())
        )
    };
    Ok(format!("/{root}/{api_version}{namespace_segment}/{plural}/{name}"))
}

/// The documents of a YAML file.
pub fn documents(yaml: &str) -> anyhow::Result<Vec<Value>> {
    let parts = yaml.split("\n---").map(|part| part.trim_start_matches("---").trim());
    let mut found = Vec::new();
    for part in parts {
        if part
            .lines()
            .all(|line| line.trim().is_empty() || line.trim_start().starts_with('#'))
        {
            continue;
        }
        found.push(
            serde_saphyr::from_str(part)
                .with_context(|| format!("not YAML: {}", part.lines().next().unwrap_or_default()))?,
        );
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    //! Tests of API paths and of YAML splitting.

    use super::*;

    #[test]
    fn api_paths_are_derived_and_yaml_documents_are_split() {
        for (object, path) in [
            (
                json!({"apiVersion": "v1", "kind": "Service", "metadata": {"name": "a", "namespace": "b"}}),
                "/api/v1/namespaces/b/services/a",
            ),
            (
                json!({"apiVersion": "networking.k8s.io/v1", "kind": "NetworkPolicy", "metadata": {"name": "a"}}),
                "/apis/networking.k8s.io/v1/namespaces/default/networkpolicies/a",
            ),
            (
                json!({"apiVersion": "storage.k8s.io/v1", "kind": "StorageClass", "metadata": {"name": "a"}}),
                "/apis/storage.k8s.io/v1/storageclasses/a",
            ),
        ] {
            assert_eq!(path_of(&object).unwrap(), path);
        }
        assert_eq!(
            documents("# a\n---\n---\na: 1\n---\nb: 2\n").unwrap(),
            [json!({"a": 1}), json!({"b": 2})]
        );
    }
}
