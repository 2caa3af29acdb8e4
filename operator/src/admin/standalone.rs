//! Client of a standalone node, which has no admin port and serves the admin API on its query port.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use reqwest::{Method, RequestBuilder, StatusCode};

use super::http::{body, send_command, unreachable};
use super::{AdminError, COMMAND_PATH, Command, NodeAddress, NodeStatus, STATUS_PATH, StorageView, TIMEOUT};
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
    port: i32,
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
        if [StatusCode::UNAUTHORIZED, StatusCode::FORBIDDEN].contains(&code) {
            return self.status_without_token(node).await;
        }
        let mut status: NodeStatus = serde_json::from_str(&text).map_err(|error| unreachable(node, error))?;
        // A standalone node is not told its pod's name.
        let members = status.view.iter_mut().flat_map(|view| &mut view.members);
        for member in members.filter(|member| member.incarnation == status.incarnation) {
            member.pod.clone_from(&node.pod);
        }
        Ok(status)
    }

    /// A node that has not loaded the operator's token yet shows only whether it is ready.
    async fn status_without_token(&self, node: &NodeAddress) -> Result<NodeStatus, AdminError> {
        let ready = self.fetch(node, "/ready").await?.0.is_success();
        Ok(NodeStatus {
            ready,
            // A node checks its store before it becomes ready.
            storage: match ready {
                true => StorageView::Usable { used_bytes: None },
                false => StorageView::Unknown,
            },
            ..NodeStatus::default()
        })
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

    async fn fetch(&self, node: &NodeAddress, path: &str) -> Result<(StatusCode, String), AdminError> {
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

#[cfg(test)]
mod tests {
    //! Tests the status of a node that refuses the operator's token.

    use axum::Router;
    use axum::routing::get;
    use tokio::net::TcpListener;

    use super::*;
    use crate::admin::AccessView;

    #[tokio::test]
    async fn a_node_that_refuses_the_token_is_seen_without_settings_or_tenants() {
        for (refusal, readiness) in [
            (StatusCode::UNAUTHORIZED, StatusCode::OK),
            (StatusCode::FORBIDDEN, StatusCode::SERVICE_UNAVAILABLE),
        ] {
            let app = Router::new()
                .route(STATUS_PATH, get(async move || refusal))
                .route("/ready", get(async move || readiness));
            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            let mut admin = StandaloneAdmin::new(client(TIMEOUT).unwrap(), None, ClientCa(None));
            admin.port = listener.local_addr().unwrap().port().into();
            tokio::spawn(axum::serve(listener, app).into_future());
            let node = NodeAddress {
                pod: "main-node-0".to_owned(),
                host: String::new(),
                ip: "127.0.0.1".to_owned(),
                client_host: None,
            };
            let status = admin.status(&node).await.unwrap();
            assert_eq!(status.ready, readiness.is_success());
            assert_eq!(status.storage != StorageView::Unknown, status.ready);
            assert_eq!(status.stored_tenants(), None);
            assert_eq!((status.limits, status.access), (None, AccessView::Unknown));
        }
    }
}
