//! The one message of a call, checked before the call begins.
//!
//! The generated service answers bytes that are no message with INTERNAL, which reads like a fault of ours, and waits for
//! them as long as it takes. So the message is read first, within the bounds of every other query in a body, checked
//! here, and passed on whole and decompressed.

use prost::{DecodeError, Message};
use wire::tempopb;

use crate::api::params::Params;
use crate::api_error::{ApiError, Kind};

const SERVICE: &str = "/tempopb.StreamingQuerier/";
/// How much of the name of an unknown method is echoed; several times the longest that there is.
const NAMED_CHARS_MAX: usize = 128;

/// Decodes a method's request message, only to validate it.
type Decode = fn(&[u8]) -> Result<(), DecodeError>;

/// The method at `path`. For an unknown one the generated service gives no message, so the error is made here.
pub(in crate::api) fn method(path: &str) -> Result<Decode, ApiError> {
    let method = path.strip_prefix(SERVICE).unwrap_or_default();
    Ok(match method {
        "Search" => decode::<tempopb::SearchRequest>,
        "SearchTags" | "SearchTagsV2" => decode::<tempopb::SearchTagsRequest>,
        "SearchTagValues" | "SearchTagValuesV2" => decode::<tempopb::SearchTagValuesRequest>,
        "MetricsQueryRange" => decode::<tempopb::QueryRangeRequest>,
        "MetricsQueryInstant" => decode::<tempopb::QueryInstantRequest>,
        _ => {
            // As gRPC names methods: `package.Service/Method`.
            let asked: String = path.trim_start_matches('/').chars().take(NAMED_CHARS_MAX).collect();
            let message = format!(
                "unknown method {asked}; tempopb.StreamingQuerier has Search, SearchTags, SearchTagsV2, \
                 SearchTagValues, SearchTagValuesV2, MetricsQueryRange and MetricsQueryInstant"
            );
            return Err(ApiError::new(Kind::WrongMethod, message));
        }
    })
}

/// Checks that `message` is a valid request for the method at `path`.
pub(crate) fn check(path: &str, message: &[u8]) -> Result<(), ApiError> {
    let checked = method(path)?(message);
    checked.map_err(|error| ApiError::new(Kind::Rejected, format!("not a message of this method: {error}")))
}

fn decode<M: Message + Default>(message: &[u8]) -> Result<(), DecodeError> {
    M::decode(message).map(drop)
}

/// A search as its query string, for the fuzzer. `None`: it is no search.
pub(crate) fn search_params(message: &[u8]) -> Option<Params> {
    tempopb::SearchRequest::decode(message).ok().map(super::search_params)
}
