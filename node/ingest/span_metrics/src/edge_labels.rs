//! The labels of a service graph edge, derived from its two endpoints.

use std::sync::Arc;

use settings::span_metrics::processors::{ServiceGraphsProcessor, label_of};

use crate::endpoints::{EdgeEndpoint, Role};
use crate::series::Labels;

/// The client name for an unknown caller.
const USER: &str = "user";

/// Whether the edge is a message rather than a request. A consumer's own calls are not messages.
pub(crate) fn is_message(client: Option<&EdgeEndpoint>, server: Option<&EdgeEndpoint>) -> bool {
    let is = |endpoint: Option<&EdgeEndpoint>, role| {
        endpoint.is_some_and(|endpoint| endpoint.is_messaging && endpoint.role == role)
    };
    is(client, Role::Calls) || is(server, Role::Serves)
}

/// The rules that derive an edge's labels.
#[derive(Debug, PartialEq)]
pub(crate) struct EdgeLabels {
    /// The label of each dimension, or its separate client and server labels.
    dimensions: Vec<Dimension>,
    has_virtual_node: bool,
}

#[derive(Debug, PartialEq)]
enum Dimension {
    /// The server's value, else the client's.
    Merged(Arc<str>),
    PerEndpoint {
        client: Arc<str>,
        server: Arc<str>,
    },
}

impl EdgeLabels {
    pub(crate) fn new(processor: &ServiceGraphsProcessor) -> Self {
        let dimension = |key: &String| match processor.enable_client_server_prefix {
            true => Dimension::PerEndpoint {
                client: format!("client_{}", label_of(key)).into(),
                server: format!("server_{}", label_of(key)).into(),
            },
            false => Dimension::Merged(label_of(key).into()),
        };
        Self {
            dimensions: processor.dimensions.iter().map(dimension).collect(),
            has_virtual_node: processor.enable_virtual_node_label,
        }
    }

    pub(crate) fn of(&self, client: Option<&EdgeEndpoint>, server: Option<&EdgeEndpoint>) -> Labels {
        let pair = |name: &str, value: &str| (Arc::from(name), Arc::from(value));
        let database = client
            .and_then(|client| client.database.as_ref())
            .filter(|_| server.is_none());
        let of_peer = |other: Option<&EdgeEndpoint>| match other? {
            other if other.is_messaging => Some(other.queue_name()),
            other => other.peer.clone(),
        };
        let client_name = client.map(|endpoint| Arc::clone(&endpoint.service));
        let client_name = client_name.or_else(|| of_peer(server)).unwrap_or_else(|| USER.into());
        let server_name = server.map(|endpoint| Arc::clone(&endpoint.service));
        let server_name = server_name.or_else(|| database.cloned()).or_else(|| of_peer(client));
        let mut pairs = vec![(Arc::from("client"), client_name)];
        pairs.extend(server_name.map(|name| (Arc::from("server"), name)));
        let virtual_node = match (client, server) {
            _ if database.is_some() => {
                pairs.push(pair("connection_type", "database"));
                None
            }
            (Some(_), None) => Some("server"),
            (None, _) => Some("client"),
            (Some(_), Some(_)) => {
                if is_message(client, server) {
                    pairs.push(pair("connection_type", "messaging_system"));
                }
                None
            }
        };
        if let Some(virtual_node) = virtual_node {
            // A broker that is named as a peer is a virtual node like any other.
            let is_queue = client
                .or(server)
                .is_some_and(|only| only.is_messaging && only.peer.is_none());
            let connection_type = if is_queue { "messaging_system" } else { "virtual_node" };
            pairs.push(pair("connection_type", connection_type));
            if self.has_virtual_node {
                pairs.push(pair("virtual_node", virtual_node));
            }
        }
        for (position, dimension) in self.dimensions.iter().enumerate() {
            let of = |endpoint: Option<&EdgeEndpoint>| {
                endpoint.and_then(|endpoint| endpoint.dimensions.get(position)?.clone())
            };
            let mut push = |name: &Arc<str>, value: Option<Arc<str>>| {
                pairs.extend(value.map(|value| (Arc::clone(name), value)));
            };
            match dimension {
                Dimension::Merged(name) => push(name, of(server).or_else(|| of(client))),
                Dimension::PerEndpoint {
                    client: of_client,
                    server: of_server,
                } => {
                    push(of_client, of(client));
                    push(of_server, of(server));
                }
            }
        }
        Labels::new(pairs)
    }
}
