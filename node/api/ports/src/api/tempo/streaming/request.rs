//! Validates the request message of a streaming call before the call starts.
//!
//! The generated service reports a malformed message as INTERNAL, which suggests a server fault, and waits for the
//! message without a timeout. So the message is read first, with the same limits as any other query body, validated
//! here, and passed on complete and decompressed.

use prost::{DecodeError, Message};
use wire::tempopb;

use crate::api::params::Params;
use backend::api_error::{ApiError, Kind};

/// Maximum length of an unknown method's name in an error; several times the longest real name.
const METHOD_CHARS_MAX: usize = 128;

/// Decodes a method's request message, only to validate it.
type Decode = fn(&[u8]) -> Result<(), DecodeError>;

struct Method {
    path: &'static str,
    decode: Decode,
}

const METHODS: [Method; 7] = [
    Method::of::<tempopb::SearchRequest>("/tempopb.StreamingQuerier/Search"),
    Method::of::<tempopb::SearchTagsRequest>("/tempopb.StreamingQuerier/SearchTags"),
    Method::of::<tempopb::SearchTagsRequest>("/tempopb.StreamingQuerier/SearchTagsV2"),
    Method::of::<tempopb::SearchTagValuesRequest>("/tempopb.StreamingQuerier/SearchTagValues"),
    Method::of::<tempopb::SearchTagValuesRequest>("/tempopb.StreamingQuerier/SearchTagValuesV2"),
    Method::of::<tempopb::QueryRangeRequest>("/tempopb.StreamingQuerier/MetricsQueryRange"),
    Method::of::<tempopb::QueryInstantRequest>("/tempopb.StreamingQuerier/MetricsQueryInstant"),
];

impl Method {
    const fn of<M: Message + Default>(path: &'static str) -> Self {
        Self {
            path,
            decode: decode::<M>,
        }
    }

    fn at(path: &str) -> Option<&'static Self> {
        METHODS.iter().find(|method| method.path == path)
    }
}

/// The label `route` of a call.
pub(in crate::api) fn route(path: &str) -> &'static str {
    Method::at(path).map_or("other", |method| method.path)
}

/// The decoder for the method at `path`. The error for an unknown method is built here, because the generated service's
/// error has no message.
pub(in crate::api) fn method(path: &str) -> Result<Decode, ApiError> {
    Method::at(path).map(|method| method.decode).ok_or_else(|| {
        // As gRPC names methods: `package.Service/Method`.
        let requested: String = path.trim_start_matches('/').chars().take(METHOD_CHARS_MAX).collect();
        let message = format!(
            "unknown method {requested}; tempopb.StreamingQuerier has Search, SearchTags, SearchTagsV2, \
             SearchTagValues, SearchTagValuesV2, MetricsQueryRange and MetricsQueryInstant"
        );
        ApiError::new(Kind::WrongMethod, message)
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

/// Converts a search request to query parameters, for the fuzzer. `None` if it cannot be decoded.
pub(crate) fn search_params(message: &[u8]) -> Option<Params> {
    tempopb::SearchRequest::decode(message).ok().map(super::search_params)
}
