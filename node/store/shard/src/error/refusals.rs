//! Classifies the object store's refusals of a write: whether it lacks space, and whether the write can still take effect.
//!
//! The client's error types are private, so only their text can be matched. It is matched at the start of a cause, where no
//! key of ours can appear. `object_store_client` tests the wording with the real client.

use std::error::Error;
use std::io::{self, ErrorKind};

const STATUS_PREFIX: &str = "Server returned non-2xx status code: ";
const REQUEST_PREFIX: &str = "Error performing ";
/// Follows the request's duration if the client has sent it more than once.
const RETRIED: &str = ", after ";
/// Of Azure and of S3.
const BATCH_PREFIXES: [&str; 2] = [
    "Bulk delete request failed for key ",
    "DeleteObjects request failed for key ",
];
const REQUEST_TIMEOUT: u16 = 408;
const TOO_MANY_REQUESTS: u16 = 429;
const INSUFFICIENT_STORAGE: u16 = 507;
/// Parts of the error codes of Ceph and MinIO, and of the messages of stores that answer `AccessDenied`.
const SIGNS_OF_QUOTA: [&str; 3] = ["QuotaExceeded</Code>", "quota is reached", "storage cap exceeded"];

/// An HTTP response with an error.
#[derive(Debug)]
pub struct Response {
    pub status: u16,
    pub body: String,
}

fn causes<'a>(error: &'a (dyn Error + 'static)) -> impl Iterator<Item = &'a (dyn Error + 'static)> {
    std::iter::successors(Some(error), |&cause| cause.source())
}

/// The store's last response; `None` if there was none.
pub fn response(error: &(dyn Error + 'static)) -> Option<Response> {
    causes(error).find_map(|cause| {
        // The text has the form "403 Forbidden: body".
        let message = cause.to_string();
        let (status, rest) = message.strip_prefix(STATUS_PREFIX)?.split_at_checked(3)?;
        Some(Response {
            status: status.parse().ok()?,
            body: rest.split_once(": ").map_or("", |(_, body)| body).to_owned(),
        })
    })
}

/// Whether the store has answered the last attempt with an error, other than throttling. Stores have no common answer for a
/// used-up quota, so any of these may mean that.
pub fn is_lasting(error: &(dyn Error + 'static)) -> bool {
    is_full(error)
        || response(error).is_some_and(|response| ![REQUEST_TIMEOUT, TOO_MANY_REQUESTS].contains(&response.status))
}

/// Whether the store has taken a batch of deletions, and refused this one. The client keeps no status of it.
pub(crate) fn is_in_batch(error: &(dyn Error + 'static)) -> bool {
    causes(error).any(|cause| {
        BATCH_PREFIXES
            .iter()
            .any(|prefix| cause.to_string().starts_with(prefix))
    })
}

/// Whether the store says that a quota, or its space, is used up. This chooses the advice; recovery needs only [`is_lasting`].
pub fn is_full(error: &(dyn Error + 'static)) -> bool {
    let Some(Response { status, body }) = response(error) else {
        let mut of_files = causes(error).filter_map(|cause| cause.downcast_ref::<io::Error>());
        return of_files.any(|error| matches!(error.kind(), ErrorKind::StorageFull | ErrorKind::QuotaExceeded));
    };
    let names_quota = SIGNS_OF_QUOTA.iter().any(|sign| body.contains(sign));
    status == INSUFFICIENT_STORAGE || (names_quota && status != TOO_MANY_REQUESTS)
}

/// Whether the store has refused the only attempt of a request. After a timeout, an error of the server or a retry, an
/// attempt may still take effect.
pub fn has_no_effect(error: &(dyn Error + 'static)) -> bool {
    let is_refusal = |status| (400..500).contains(&status) && ![REQUEST_TIMEOUT, TOO_MANY_REQUESTS].contains(&status);
    let is_only_attempt = causes(error).any(|cause| {
        let message = cause.to_string();
        message.starts_with(REQUEST_PREFIX) && !message.contains(RETRIED)
    });
    is_only_attempt && response(error).is_some_and(|response| is_refusal(response.status))
}
