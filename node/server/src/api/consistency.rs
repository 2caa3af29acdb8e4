//! Read consistency levels: the header `X-Vivace-Consistency`, or metadata of that name over gRPC.
//!
//! `strict`, the default: everything acknowledged before the query, confirmed by majorities. `recent`: the cluster's
//! map and catalog as this node knew them a moment ago, which saves a round to their leader. `stale`: the nearest
//! replica's data, unconfirmed. An answer that may be less than strict because it was asked for says so in the same
//! header; one that lacks more than that is partial as always.

use http::{HeaderMap, HeaderName, HeaderValue};

use super::params::refuse;
use crate::api_error::ApiError;
use crate::backend::querier::Consistency;

const HEADER: HeaderName = HeaderName::from_static("x-vivace-consistency");

const WORDS: [(&str, Consistency); 3] = [
    ("strict", Consistency::Strict),
    ("recent", Consistency::Recent),
    ("stale", Consistency::Stale),
];

/// The consistency level that the headers request.
pub(super) fn of(headers: &HeaderMap) -> Result<Consistency, ApiError> {
    let mut values = headers.get_all(HEADER).iter();
    let Some(value) = values.next() else {
        return Ok(Consistency::default());
    };
    let known = WORDS.iter().find(|(word, _)| value.as_bytes() == word.as_bytes());
    match (known, values.next()) {
        (Some((_, consistency)), None) => Ok(*consistency),
        _ => Err(refuse(
            "X-Vivace-Consistency: one of strict, recent and stale is expected",
        )),
    }
}

/// The response header for the requested level; `None` for strict.
pub(super) fn mark(headers: &HeaderMap) -> Option<(HeaderName, HeaderValue)> {
    let asked = of(headers).ok().filter(|asked| *asked != Consistency::Strict)?;
    let (word, _) = WORDS.iter().find(|(_, consistency)| *consistency == asked)?;
    Some((HEADER, HeaderValue::from_static(word)))
}
