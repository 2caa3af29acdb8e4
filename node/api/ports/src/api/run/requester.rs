//! The sender of a query, for the query log.

use std::net::IpAddr;

use http::{HeaderMap, HeaderValue};
use serde::{Deserialize, Serialize};
use settings::Role;

use super::Api;
use net::client_identity::Client;

const REQUESTER_HEADER: &str = "x-vivace-requester";

/// The sender of a query, as far as it is known.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(super) struct Requester {
    grant: Option<String>,
    subject: Option<String>,
    address: Option<IpAddr>,
}

impl Requester {
    pub(crate) fn of(headers: &HeaderMap) -> Self {
        let noted = headers.get(REQUESTER_HEADER).map(HeaderValue::as_bytes);
        let requester = noted.and_then(|json| serde_json::from_slice(json).ok());
        requester.unwrap_or_default()
    }
}

impl Api {
    /// Records the sender of an authorized request in its headers, if queries are logged.
    pub(super) async fn note_requester(&self, roles: &[Role], headers: &mut HeaderMap, client: &Client) {
        headers.remove(REQUESTER_HEADER);
        if self.settings.log.queries_slower_than.is_none() {
            return;
        }
        let (grant, subject) = self.access.identify(roles, headers, client).await.unzip();
        let requester = Requester {
            grant,
            subject: subject.flatten(),
            address: client.peer.map(|peer| peer.ip()),
        };
        // DEL is the one character that JSON leaves as it is and a header may not hold.
        let json = serde_json::to_string(&requester).unwrap_or_default();
        if let Ok(value) = HeaderValue::from_bytes(json.replace('\x7f', "\\u007f").as_bytes()) {
            headers.insert(REQUESTER_HEADER, value);
        }
    }
}
