//! The part of the admin API that the query port serves, so that a single node needs no admin port.

use admin_protocol::{Command, NodeStatus};
use futures::future::BoxFuture;

use crate::api_error::ApiError;

pub trait AdminService: Send + Sync + 'static {
    /// The answer to [`admin_protocol::STATUS_PATH`] with this query string.
    fn status<'a>(&'a self, query: Option<&'a str>) -> BoxFuture<'a, NodeStatus>;

    /// Runs a command that arrived on the query port.
    ///
    /// Errors: the command is only for the admin port, or it failed.
    fn command(&self, command: Command) -> BoxFuture<'_, Result<(), ApiError>>;
}
