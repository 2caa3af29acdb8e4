//! The HTTP client of a node's query API, for `query`, `compare` and `retention`.

use clap::Args;
use http::HeaderValue;
use http::header::AUTHORIZATION;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use query::reason::Code;

use super::connect::ConnectArgs;

/// Percent-encodes a path segment or a parameter's value.
pub(super) fn escape(tag: &str) -> String {
    const ESCAPED: AsciiSet = NON_ALPHANUMERIC
        .remove(b'.')
        .remove(b'-')
        .remove(b'_')
        .remove(b'~')
        .remove(b':');
    utf8_percent_encode(tag, &ESCAPED).to_string()
}

/// The flags that name a node's query API, and the tenant and credential for it.
#[derive(Debug, Clone, Args)]
pub struct ApiArgs {
    /// Address of the query API
    #[arg(long, env = "VIVACE_QUERY_URL", default_value = "http://127.0.0.1:3200")]
    url: String,
    #[command(flatten)]
    connect: ConnectArgs,
    /// Tenant, sent as X-Scope-OrgID
    #[arg(long, env = "VIVACE_TENANT")]
    pub(super) tenant: Option<String>,
    #[command(flatten)]
    clusters: ClustersArg,
}

/// The flag that lets a query cover several clusters.
#[derive(Debug, Clone, Default, Args)]
pub struct ClustersArg {
    /// Clusters to query: `all`, or their names with commas [default: only the cluster at --url]
    #[arg(long, env = "VIVACE_CLUSTERS", value_name = "NAMES")]
    clusters: Option<String>,
}

impl ClustersArg {
    /// Names the clusters, unless the flag has.
    pub(super) fn set_default(&mut self, names: Option<&str>) {
        self.clusters = self.clusters.take().or(names.map(str::to_owned));
    }
}

impl ApiArgs {
    pub(super) fn client(&self) -> anyhow::Result<ApiClient> {
        Ok(ApiClient::new(&self.url, self.tenant.clone(), &self.connect)?.covering(&self.clusters))
    }
}

/// A node's address, and the tenant and credential to send.
pub(super) struct ApiClient {
    pub(super) client: reqwest::Client,
    pub(super) url: String,
    tenant: Option<String>,
    clusters: Option<String>,
    authorization: Option<HeaderValue>,
    /// Whether an estimate is a normal answer, as it is for several clusters and for distinct counts.
    pub(super) expects_estimates: bool,
}

pub(super) struct Fetched {
    pub(super) body: bytes::Bytes,
    pub(super) missing: Option<String>,
    /// The reason of an answer that is only provisional, or an expected estimate. It is shown, but it is no failure,
    /// so `missing` is `None`.
    pub(super) provisional: Option<String>,
    /// Why the query may not mean what was intended.
    pub(super) advice: Option<String>,
}

impl ApiClient {
    pub(super) fn new(url: &str, tenant: Option<String>, connect: &ConnectArgs) -> anyhow::Result<Self> {
        anyhow::ensure!(url.contains("://"), "--url needs a scheme: use http://{url}");
        Ok(Self {
            client: connect.client(reqwest::Client::builder().gzip(true))?,
            url: url.trim_end_matches('/').to_owned(),
            tenant,
            clusters: None,
            expects_estimates: false,
            authorization: connect.authorization()?,
        })
    }

    pub(super) fn covering(self, flag: &ClustersArg) -> Self {
        Self {
            clusters: flag.clusters.clone(),
            expects_estimates: flag.clusters.is_some(),
            ..self
        }
    }

    pub(super) fn url_of(&self, path: &str, parameters: &[(&str, String)]) -> String {
        let query: Vec<String> = parameters
            .iter()
            .map(|(name, value)| format!("{name}={}", escape(value)))
            .collect();
        format!("{}{path}?{}", self.url, query.join("&"))
    }

    pub(super) async fn get(&self, path: &str, parameters: &[(&str, String)], accept: &str) -> anyhow::Result<Fetched> {
        let url = self.url_of(path, parameters);
        self.send(self.client.get(&url).header("accept", accept)).await
    }

    pub(super) async fn send(&self, request: reqwest::RequestBuilder) -> anyhow::Result<Fetched> {
        let mut request = request.header("x-vivace-fields", "all");
        if let Some(tenant) = &self.tenant {
            request = request.header("x-scope-orgid", tenant);
        }
        if let Some(clusters) = &self.clusters {
            request = request.header("x-vivace-clusters", clusters);
        }
        if let Some(authorization) = &self.authorization {
            request = request.header(AUTHORIZATION, authorization);
        }
        let response = request.send().await.map_err(|error| {
            anyhow::anyhow!(
                "cannot ask {}: {}; start a node with `vivace serve`, or check --url",
                self.url,
                root_cause(&error)
            )
        })?;
        let status = response.status();
        let header = |name| Some(response.headers().get(name)?.to_str().ok()?.to_owned());
        let mut missing = header("x-vivace-partial");
        let is_harmless =
            |code: &str| code == Code::Provisional.word() || (code == Code::Estimated.word() && self.expects_estimates);
        let is_provisional = header("x-vivace-partial-code").is_some_and(|codes| codes.split(", ").all(is_harmless));
        let provisional = missing.take_if(|_| is_provisional);
        let advice = header("x-vivace-advice");
        let body = response.bytes().await?;
        if !status.is_success() {
            match String::from_utf8_lossy(&body) {
                text if text.is_empty() => anyhow::bail!("{status}"),
                text => anyhow::bail!("{text}"),
            }
        }
        Ok(Fetched {
            body,
            missing,
            provisional,
            advice,
        })
    }
}

fn root_cause(error: &dyn std::error::Error) -> String {
    match error.source() {
        Some(source) => root_cause(source),
        None => error.to_string(),
    }
}
