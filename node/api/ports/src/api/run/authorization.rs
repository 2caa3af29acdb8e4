//! Authorizes a request to any API of the query port.

use http::request;
use settings::Role;

use super::{Api, origin};
use backend::api_error::ApiError;
use net::client_identity::Client;

impl Api {
    /// Authorizes a request before its body is read. Empty `roles` allow every caller; `port` is for the log.
    pub(crate) async fn authorize(
        &self,
        port: &'static str,
        roles: &[Role],
        head: &mut request::Parts,
        client: &Client,
    ) -> Result<(), ApiError> {
        if roles.is_empty() {
            return Ok(());
        }
        let authorized = self
            .access
            .authorize_request(port, &self.tenancy, (roles, client), &mut head.headers);
        let is_ambient = authorized.await?;
        if is_ambient && !origin::is_same_or_allowed_origin(&head.uri, &head.headers, &self.settings.query.mcp_origins)
        {
            return Err(origin::forbidden_origin());
        }
        self.note_requester(roles, &mut head.headers, client).await;
        Ok(())
    }

    /// Authorizes a change of saved work. The caller needs the roles `read` and `save`, and must not be a foreign web page.
    pub(crate) async fn authorize_save(&self, head: &mut request::Parts, client: &Client) -> Result<(), ApiError> {
        self.authorize("http", &[Role::Read], head, client).await?;
        self.access.authorize_save(&self.tenancy, client, &head.headers).await?;
        origin::check_write(&head.uri, &head.headers)
    }
}
