//! Read consistency levels: the header `X-Vivace-Consistency`, or metadata of that name over gRPC.
//!
//! `strict`, the default, reads everything acknowledged before the query, confirmed by majorities. `recent` uses this
//! node's latest view of the shard map and catalog, which saves a round trip to their leader. `stale` reads the nearest
//! replica's data, unconfirmed. A response at a level weaker than `strict` names that level in the same header. A
//! result that misses data for another reason is marked as partial, as usual.

use http::{HeaderMap, HeaderName, HeaderValue};

use crate::api::params::refuse;
use backend::api_error::ApiError;
use backend::querier::Consistency;

const HEADER: HeaderName = HeaderName::from_static("x-vivace-consistency");

const LEVELS: [(&str, Consistency); 3] = [
    ("strict", Consistency::Strict),
    ("recent", Consistency::Recent),
    ("stale", Consistency::Stale),
];

/// The consistency level that the headers request.
pub(crate) fn of(headers: &HeaderMap) -> Result<Consistency, ApiError> {
    let mut values = headers.get_all(HEADER).iter();
    let Some(value) = values.next() else {
        return Ok(Consistency::default());
    };
    let known = LEVELS.iter().find(|(name, _)| value.as_bytes() == name.as_bytes());
    match (known, values.next()) {
        (Some((_, consistency)), None) => Ok(*consistency),
        _ => Err(refuse(
            "X-Vivace-Consistency: one of strict, recent and stale is expected",
        )),
    }
}

/// The response header for the requested level; `None` for strict.
pub(crate) fn mark(headers: &HeaderMap) -> Option<(HeaderName, HeaderValue)> {
    let requested = of(headers).ok().filter(|requested| *requested != Consistency::Strict)?;
    let (name, _) = LEVELS.iter().find(|(_, consistency)| *consistency == requested)?;
    Some((HEADER, HeaderValue::from_static(name)))
}
