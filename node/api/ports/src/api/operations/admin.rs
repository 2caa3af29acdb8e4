//! The admin API on the query port: the status of every node, and the one command that a single node needs.

use http::HeaderMap;
use http::header::CONTENT_TYPE;

use crate::api::answer::EncodedAnswer;
use crate::api::run::Api;
use backend::admin::AdminService;
use backend::api_error::{ApiError, Kind};

impl Api {
    fn admin(&self) -> Result<&dyn AdminService, ApiError> {
        let admin = self.admin.as_deref();
        admin.ok_or_else(|| ApiError::new(Kind::NotFound, "this server has no node"))
    }

    pub(crate) async fn admin_status(&self, query: Option<&str>) -> Result<EncodedAnswer, ApiError> {
        let status = self.admin()?.status(query).await;
        let text = serde_json::to_string(&status).expect("a status has only strings as keys");
        Ok(EncodedAnswer::json(text))
    }

    pub(crate) async fn admin_command(&self, headers: &HeaderMap, body: &[u8]) -> Result<EncodedAnswer, ApiError> {
        // Without a preflight, a foreign web page can post only other types.
        let content_type = headers.get(CONTENT_TYPE);
        if !content_type.is_some_and(|value| value.as_bytes().starts_with(b"application/json")) {
            return Err(ApiError::new(
                Kind::UnknownEncoding,
                "content type must be application/json",
            ));
        }
        let command = serde_json::from_slice::<admin_protocol::Command>(body);
        let command = command.map_err(|_| ApiError::new(Kind::Rejected, "the body is not an admin command"))?;
        self.admin()?.command(command).await?;
        Ok(EncodedAnswer::json("{}".to_owned()))
    }
}
