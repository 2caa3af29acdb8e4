//! HTTP client of a clustered node's admin API, which has endpoints for the status, the scan work and commands.

use std::error::Error;
use std::net::{IpAddr, SocketAddr};

use serde::de::DeserializeOwned;

use super::tls_identity::TlsIdentity;
use super::{
    AdminError, COMMAND_PATH, Command, NodeAddress, NodeStatus, SCANNERS_PATH, STATUS_PATH, ScannersView, TIMEOUT,
};
use crate::names;

/// Size limit of a response body. The ring's leader lists every tenant that has spans: up to 100,000, of up to 150
/// bytes each.
const RESPONSE_BYTES_MAX: usize = 16 << 20;

/// The client for clustered nodes.
#[derive(Debug, Clone)]
pub struct HttpAdmin {
    http: reqwest::Client,
    /// `None` if the nodes have no certificates.
    trust: Option<TlsIdentity>,
    port: u16,
}

impl HttpAdmin {
    pub fn new(http: reqwest::Client, trust: Option<TlsIdentity>) -> Self {
        let port = u16::try_from(names::ADMIN).expect("the admin port fits into u16");
        Self { http, trust, port }
    }

    #[cfg(test)]
    pub(crate) fn at(self, port: u16) -> Self {
        Self { port, ..self }
    }

    pub async fn status(&self, node: &NodeAddress) -> Result<NodeStatus, AdminError> {
        self.get(node, &format!("{STATUS_PATH}?brief")).await
    }

    /// The part of the status about scanners, which is cheap enough to poll every few seconds.
    pub async fn scanners(&self, node: &NodeAddress) -> Result<ScannersView, AdminError> {
        self.get(node, SCANNERS_PATH).await
    }

    async fn get<T: DeserializeOwned>(&self, node: &NodeAddress, path: &str) -> Result<T, AdminError> {
        let (http, url) = self.endpoint(node, path)?;
        let response = http.get(url).send().await;
        let response = response
            .and_then(reqwest::Response::error_for_status)
            .map_err(|error| unreachable(node, error))?;
        let body = body(node, response).await?;
        serde_json::from_slice(&body).map_err(|error| unreachable(node, error))
    }

    /// Every command is idempotent.
    pub async fn send_command(&self, node: &NodeAddress, command: &Command) -> Result<(), AdminError> {
        let (http, url) = self.endpoint(node, COMMAND_PATH)?;
        send_command(node, http.post(url), command).await
    }

    /// The client and the address for one node. Connects to the pod's IP, bypassing DNS; the name is used to verify the
    /// certificate.
    fn endpoint(&self, node: &NodeAddress, path: &str) -> Result<(reqwest::Client, String), AdminError> {
        let ip: IpAddr = node.ip.parse().map_err(|error| unreachable(node, error))?;
        let address = SocketAddr::new(ip, self.port);
        let Some(trust) = &self.trust else {
            return Ok((self.http.clone(), format!("http://{address}{path}")));
        };
        let builder = reqwest::Client::builder()
            .timeout(TIMEOUT)
            .no_proxy()
            .resolve(&node.host, address);
        let client = trust.client(builder).map_err(|error| unreachable(node, error))?;
        Ok((client, format!("https://{}:{}{path}", node.host, self.port)))
    }
}

pub(super) async fn send_command(
    node: &NodeAddress,
    post: reqwest::RequestBuilder,
    command: &Command,
) -> Result<(), AdminError> {
    let response = post.json(command).send().await;
    let response = response.map_err(|error| unreachable(node, error))?;
    let status = response.status();
    if status.is_success() {
        return Ok(());
    }
    let message = String::from_utf8_lossy(&body(node, response).await?).into_owned();
    Err(AdminError::Refused {
        pod: node.pod.clone(),
        message,
    })
}

pub(super) fn unreachable(node: &NodeAddress, source: impl Error + Send + Sync + 'static) -> AdminError {
    AdminError::Unreachable {
        pod: node.pod.clone(),
        source: Box::new(source),
    }
}

/// Reads a response body. Errors: the body is longer than [`RESPONSE_BYTES_MAX`], or the connection fails.
pub(super) async fn body(node: &NodeAddress, mut response: reqwest::Response) -> Result<Vec<u8>, AdminError> {
    let mut body = Vec::new();
    while let Some(chunk) = response.chunk().await.map_err(|error| unreachable(node, error))? {
        if body.len() + chunk.len() > RESPONSE_BYTES_MAX {
            return Err(AdminError::Refused {
                pod: node.pod.clone(),
                message: format!("its answer is longer than {RESPONSE_BYTES_MAX} bytes"),
            });
        }
        body.extend_from_slice(&chunk);
    }
    Ok(body)
}

#[cfg(test)]
mod tests;
