//! `kubectl tracing retention --try`: queries a node, through `kubectl port-forward`, for the effect of a file's
//! retention rules.

use std::io::{BufRead as _, BufReader};
use std::net::Ipv4Addr;
use std::path::Path;
use std::process::{Child, Stdio};

use anyhow::{Context as _, ensure};
use kube::Client;
use settings::listen::SINGLE_TENANT;
use settings::retention_rules::RetentionRules;

use super::open;
use super::session::Session;
use super::target::{QueryAccess, Target, read_token};

impl Session {
    /// Without `name`, the rules are tried for the resource in `file`.
    pub async fn try_retention(&self, name: Option<String>, file: &Path) -> anyhow::Result<String> {
        let name = name.map_or_else(|| resource_name(file), Ok)?;
        let (target, access) = self.target(&name).await?;
        run(self.client.clone(), &target, &access, file).await
    }
}

/// The name of the resource in a manifest.
fn resource_name(file: &Path) -> anyhow::Result<String> {
    let manifest: serde_json::Value = serde_saphyr::from_str(&settings::read_text(file)?)?;
    let name = manifest["metadata"]["name"].as_str().map(str::to_owned);
    name.context("the file has no metadata.name: name the TracingTenant or TracingCluster before --try")
}

/// Stops kubectl when it is dropped.
struct PortForward(Child);

impl Drop for PortForward {
    fn drop(&mut self) {
        // kubectl may have ended by itself.
        drop(self.0.kill().and_then(|()| self.0.wait()));
    }
}

/// Dry-runs the rules in `file` on a node, and returns the node's table of results.
async fn run(client: Client, target: &Target, access: &QueryAccess, file: &Path) -> anyhow::Result<String> {
    let tenant = access.tenant_id.as_deref().unwrap_or(SINGLE_TENANT);
    let rules = RetentionRules::read(file, tenant)?;
    ask(client, target, access, "/api/retention/try", Some(&rules)).await
}

/// Requests `path` from a node as the target's reader, with POST if there are `rules`, and returns the body.
pub(super) async fn ask(
    client: Client,
    target: &Target,
    access: &QueryAccess,
    path: &str,
    rules: Option<&RetentionRules>,
) -> anyhow::Result<String> {
    let tenant = access.tenant_id.as_deref().unwrap_or(SINGLE_TENANT);
    let mut kubectl = access
        .kube
        .kubectl()
        .args(open::arguments(&target.namespace, &target.cluster, false))
        .stdout(Stdio::piped())
        .spawn()
        .map(PortForward)
        .context("cannot start kubectl, which forwards the port")?;
    let output = BufReader::new(kubectl.0.stdout.as_mut().context("kubectl has no output")?);
    let port = output
        .lines()
        .map_while(Result::ok)
        .find_map(|line| open::port_of(&line));
    let port = port.context("kubectl port-forward has ended")?;

    // The certificate is for the Service's name.
    let host = &target.hosts.query;
    let mut http = reqwest::Client::builder()
        .no_proxy()
        .resolve(host, (Ipv4Addr::LOCALHOST, port).into());
    if let Some(pem) = &access.authority {
        http = http.tls_certs_only(reqwest::Certificate::from_pem_bundle(pem.as_bytes())?);
    }
    let url = format!("{}://{host}:{port}{path}", target.scheme());
    let request = match rules {
        Some(rules) => http.build()?.post(url).json(rules),
        None => http.build()?.get(url),
    };
    let mut request = request.header("X-Scope-OrgID", tenant);
    if let Some(token) = read_token(client, target, access).await? {
        request = request.bearer_auth(token);
    }
    let response = request.send().await?;
    let status = response.status();
    let text = response.text().await?;
    ensure!(status.is_success(), "{status}: {}", text.trim());
    Ok(text)
}
