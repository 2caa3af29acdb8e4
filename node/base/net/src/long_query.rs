//! URLs beyond the 65,534 bytes that hyper and `http::Uri` hold. Grafana sends TraceQL by GET, with every value of a variable.
//!
//! The socket takes the excess out of an HTTP/1 request line before hyper reads it ([`RequestLine`]), and [`restore`] hands the
//! whole query string to the service.
//!
//! Invariant: only visible characters from within the first line of a head are taken, so the bounds of requests stay as sent.

use bytes::Bytes;
use http::{Request, Response, StatusCode};

use crate::text_response;

const URI_BYTES_MAX: usize = 65_534;
const TARGET_BYTES_MAX: usize = 1 << 20;
const METHOD: &[u8] = b"GET ";
/// The routes that take TraceQL. The handlers of all others read their parameters from the URI, which would be incomplete.
const ROUTES: [&str; 3] = ["/api/search", "/api/v2/search", "/api/metrics/query"];
pub(super) const TOO_LONG: &str =
    "the request line is longer than 65534 bytes, or than 1 MiB for a search or a metrics query";

/// The extension of a request whose URI has only the start of this query string.
#[derive(Debug, Clone)]
pub struct LongQuery(pub String);

/// The position in a head that begins with `GET`.
#[derive(Debug, Default)]
pub(super) struct RequestLine {
    head: Option<u64>,
    /// Bytes so far; `None` after the target's end, and for other methods.
    read: Option<usize>,
}

impl RequestLine {
    /// Takes the next `bytes` of the head with this sequence number, moves their excess to `excess`, and returns how many remain.
    pub(super) fn divert(&mut self, head: u64, bytes: &mut [u8], excess: &mut Vec<u8>) -> usize {
        if self.head.replace(head) != Some(head) {
            self.read = Some(0);
        }
        let Some(before) = self.read else { return bytes.len() };
        let belongs = |(at, byte): &(usize, &u8)| METHOD.get(*at).map_or(byte.is_ascii_graphic(), |own| own == *byte);
        let end = (before..METHOD.len() + TARGET_BYTES_MAX)
            .zip(&*bytes)
            .take_while(belongs)
            .count();
        self.read = (end == bytes.len()).then_some(before + end);
        let start = (METHOD.len() + URI_BYTES_MAX).saturating_sub(before);
        if start >= end {
            return bytes.len();
        }
        excess.extend_from_slice(&bytes[start..end]);
        bytes.copy_within(end.., start);
        bytes.len() - (end - start)
    }
}

/// Gives a request from whose line `excess` was taken its [`LongQuery`], or returns the refusal.
pub(super) fn restore<B>(request: &mut Request<B>, excess: &[u8]) -> Option<Response<Bytes>> {
    if excess.is_empty() {
        return None;
    }
    let uri = request.uri();
    let is_served = uri.to_string().len() == URI_BYTES_MAX && ROUTES.iter().any(|route| uri.path().contains(route));
    let Some(start) = uri.query().filter(|_| is_served) else {
        return Some(text_response(StatusCode::URI_TOO_LONG, TOO_LONG));
    };
    let query = LongQuery([start, &String::from_utf8_lossy(excess)].concat());
    request.extensions_mut().insert(query);
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_excess_of_a_target_is_taken_however_the_bytes_arrive() {
        let long = "x".repeat(70_000);
        for (head, taken) in [
            (
                format!("GET /{long} HTTP/1.1\r\na: {long}\r\n\r\n"),
                70_001 - URI_BYTES_MAX,
            ),
            (
                format!("GET /{} HTTP/1.1\r\n\r\n", long.repeat(16)),
                TARGET_BYTES_MAX - URI_BYTES_MAX,
            ),
            (format!("GET / HTTP/1.1\r\n\r\nGET /{long}"), 0),
            (format!("POST /{long} HTTP/1.1\r\n\r\n"), 0),
        ] {
            let mut line = RequestLine::default();
            for size in [3, 4096, 65_538, 2 << 20] {
                let (mut kept, mut excess) = (Vec::new(), Vec::new());
                for bytes in head.clone().into_bytes().chunks_mut(size) {
                    let remaining = line.divert(size as u64, bytes, &mut excess);
                    kept.extend_from_slice(&bytes[..remaining]);
                }
                let (before, after) = kept.split_at(METHOD.len() + URI_BYTES_MAX);
                assert!(excess.len() == taken && [before, &excess, after].concat() == head.as_bytes());
            }
        }
    }
}
