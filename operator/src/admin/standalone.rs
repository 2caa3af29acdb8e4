//! Client of a standalone node, which has no admin port and serves the admin API on its query port.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use reqwest::{Method, RequestBuilder, StatusCode};

use super::http::{body, send_command, unreachable};
use super::{AdminError, COMMAND_PATH, Command, NodeAddress, NodeStatus, STATUS_PATH, TIMEOUT};
use crate::names;
use crate::objects::client_tls::ClientCa;
use crate::token::Token;

/// The client for a standalone node.
#[derive(Debug, Clone)]
pub struct StandaloneAdmin {
    http: reqwest::Client,
    /// The operator's token, if access control is on.
    token: Option<Token>,
    /// The CA to trust if the node serves clients over TLS.
    ca: ClientCa,
    pub(super) port: i32,
}

impl StandaloneAdmin {
    pub fn new(http: reqwest::Client, token: Option<Token>, ca: ClientCa) -> Self {
        Self {
            http,
            token,
            ca,
            port: names::QUERY,
        }
    }

    pub async fn status(&self, node: &NodeAddress) -> Result<NodeStatus, AdminError> {
        let (code, text) = self.fetch(node, STATUS_PATH).await?;
        if code.is_client_error() {
            // The node is of version 0.1, or does not know the operator's token yet.
            return self.status_from_pages(node).await;
        }
        let mut status: NodeStatus = serde_json::from_str(&text).map_err(|error| unreachable(node, error))?;
        // A standalone node is not told its pod's name.
        let members = status.view.iter_mut().flat_map(|view| &mut view.members);
        for member in members.filter(|member| member.incarnation == status.incarnation) {
            member.pod.clone_from(&node.pod);
        }
        Ok(status)
    }

    pub async fn send_command(&self, node: &NodeAddress, command: &Command) -> Result<(), AdminError> {
        send_command(node, self.request(node, Method::POST, COMMAND_PATH)?, command).await
    }

    fn request(&self, node: &NodeAddress, method: Method, path: &str) -> Result<RequestBuilder, AdminError> {
        let (http, url) = query_endpoint(&self.http, &self.ca, node, self.port)?;
        let request = http.request(method, format!("{url}{path}"));
        Ok(match &self.token {
            Some(token) => request.bearer_auth(token.as_str()),
            None => request,
        })
    }

    pub(super) async fn fetch(&self, node: &NodeAddress, path: &str) -> Result<(StatusCode, String), AdminError> {
        let response = self.request(node, Method::GET, path)?.send().await;
        let response = response.map_err(|error| unreachable(node, error))?;
        let status = response.status();
        Ok((
            status,
            String::from_utf8_lossy(&body(node, response).await?).into_owned(),
        ))
    }
}

/// The client and base URL for a node's query port. It connects to the pod's IP and verifies the certificate against
/// the Service's name.
pub(crate) fn query_endpoint(
    http: &reqwest::Client,
    ca: &ClientCa,
    node: &NodeAddress,
    port: i32,
) -> Result<(reqwest::Client, String), AdminError> {
    let Some(host) = &node.client_host else {
        return Ok((http.clone(), format!("http://{}:{port}", bracketed(&node.ip))));
    };
    let ip: IpAddr = node.ip.parse().map_err(|error| unreachable(node, error))?;
    let mut builder = reqwest::Client::builder()
        .timeout(TIMEOUT)
        .no_proxy()
        // Port 0 means the port of the URL.
        .resolve(host, SocketAddr::new(ip, 0));
    if let Some(pem) = &ca.0 {
        let certificates = reqwest::Certificate::from_pem_bundle(pem.as_bytes());
        builder = builder.tls_certs_only(certificates.map_err(|error| unreachable(node, error))?);
    }
    let http = builder.build().map_err(|error| unreachable(node, error))?;
    Ok((http, format!("https://{host}:{port}")))
}

fn bracketed(ip: &str) -> String {
    if ip.contains(':') {
        format!("[{ip}]")
    } else {
        ip.to_owned()
    }
}

/// The HTTP client for nodes. It ignores the proxy variables of the environment.
pub fn client(timeout: Duration) -> Result<reqwest::Client, reqwest::Error> {
    reqwest::Client::builder().timeout(timeout).no_proxy().build()
}
