//! Parses a request's credential: the token in its `Authorization` header, as bearer token or as password of basic
//! auth.
//!
//! Pure and allocation-free, because it runs for every request that needs a credential. Only a token's digest leaves
//! this module, except that [`jwt`] returns the full text of a JWT.
//!
//! Some OpenTelemetry SDKs send the value of `OTEL_EXPORTER_OTLP_HEADERS` verbatim, so `Bearer%20TOKEN` is
//! percent-decoded first. Some versions of Grafana's data source repeat the header, and proxies join repeated headers
//! with commas: equal values count as one. A token may itself contain commas.

use aws_lc_rs::digest;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD_PAD_INDIFFERENT;
use http::header::{AUTHORIZATION, HeaderValue};
use http::{HeaderMap, HeaderName};

/// Maximum length of the header's value.
pub(super) const BYTES_MAX: usize = 8 << 10;
/// Shorter tokens could be guessed from their digest, so they are never looked up.
pub const TOKEN_BYTES_MIN: usize = 32;
/// The prefix of tokens that Vivace generates.
pub const TOKEN_PREFIX: &str = "vvt_";

/// A token that a request presented.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PresentedToken {
    /// SHA-256.
    pub(super) digest: [u8; 32],
    /// The token has Vivace's prefix, so it is random, and a part of its digest may be logged.
    pub(super) is_ours: bool,
    /// The token was sent as basic auth, which browsers attach automatically, even to cross-site requests.
    pub(super) is_basic: bool,
    /// The token has the form of a JWT and was sent as a bearer token.
    pub(super) is_jwt: bool,
}

/// Why a credential header yields no token.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CredentialError {
    /// Several headers that differ.
    Several,
    /// An unsupported scheme, or a token that is too short or wrongly encoded.
    Malformed,
    /// A header value of more than 8 KiB, such as a JWT that lists many groups.
    TooLong,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Scheme {
    Bearer,
    Basic,
}

/// The token of a request; `None` without a credential header. `token_headers` take precedence over `Authorization`.
pub fn presented_token(
    headers: &HeaderMap,
    token_headers: &[HeaderName],
) -> Result<Option<PresentedToken>, CredentialError> {
    find(headers, token_headers, digest_of)
}

/// The full token, if it has the form of a JWT.
pub(super) fn jwt(headers: &HeaderMap, token_headers: &[HeaderName]) -> Option<String> {
    let token = find(headers, token_headers, |token, is_basic| {
        let token = std::str::from_utf8(token).map_err(|_| CredentialError::Malformed)?;
        Ok((!is_basic && is_jwt(token.as_bytes())).then(|| token.to_owned()))
    });
    token.ok().flatten().flatten()
}

/// Finds the token and passes it to `consume`, with whether it was sent as basic auth.
fn find<T>(
    headers: &HeaderMap,
    token_headers: &[HeaderName],
    consume: impl FnOnce(&[u8], bool) -> Result<T, CredentialError>,
) -> Result<Option<T>, CredentialError> {
    for name in token_headers {
        // These headers are for JWTs, which have no commas.
        if let Some(value) = single_value(headers.get_all(name).iter(), |_| true)? {
            return match scheme(value) {
                Some(_) => read(value, consume).map(Some),
                None if value.len() <= BYTES_MAX => consume(value, false).map(Some),
                None => Err(CredentialError::TooLong),
            };
        }
    }
    let value = single_value(headers.get_all(AUTHORIZATION).iter(), |next| scheme(next).is_some())?;
    value.map(|value| read(value, consume)).transpose()
}

/// The value of a header, which must be the same in every occurrence. `starts_value` decides whether the text after a
/// comma is another value.
fn single_value<'h>(
    lines: impl Iterator<Item = &'h HeaderValue>,
    starts_value: impl Fn(&[u8]) -> bool,
) -> Result<Option<&'h [u8]>, CredentialError> {
    let mut one: Option<&[u8]> = None;
    for line in lines {
        for value in split_joined(line.as_bytes(), &starts_value) {
            match one {
                Some(one) if one != value => {
                    let is_known = scheme(one).is_some() && scheme(value).is_some();
                    return Err(if is_known {
                        CredentialError::Several
                    } else {
                        CredentialError::Malformed
                    });
                }
                _ => one = Some(value),
            }
        }
    }
    Ok(one)
}

/// Splits the values that a proxy has joined with commas.
fn split_joined(line: &[u8], starts_value: impl Fn(&[u8]) -> bool) -> impl Iterator<Item = &[u8]> {
    let mut rest = Some(line);
    std::iter::from_fn(move || {
        let values = rest.take()?;
        let is_end = |at: &usize| values[*at] == b',' && starts_value(values[*at + 1..].trim_ascii_start());
        let end = (0..values.len()).find(is_end);
        rest = end.map(|end| &values[end + 1..]);
        Some(values[..end.unwrap_or(values.len())].trim_ascii())
    })
}

fn read<T>(
    value: &[u8],
    consume: impl FnOnce(&[u8], bool) -> Result<T, CredentialError>,
) -> Result<T, CredentialError> {
    if value.len() > BYTES_MAX {
        return Err(CredentialError::TooLong);
    }
    match scheme(value) {
        Some((scheme, b' ', rest)) => token(scheme, rest, consume),
        Some(_) => {
            let mut buffer = [0; BYTES_MAX];
            let decoded = percent_decoded(value, &mut buffer).ok_or(CredentialError::Malformed)?;
            match scheme(decoded) {
                Some((scheme, b' ', rest)) => token(scheme, rest, consume),
                _ => Err(CredentialError::Malformed),
            }
        }
        None => Err(CredentialError::Malformed),
    }
}

/// The scheme, the byte after it (a space, or `%` if the space is percent-encoded), and the rest.
fn scheme(value: &[u8]) -> Option<(Scheme, u8, &[u8])> {
    [(Scheme::Bearer, "bearer"), (Scheme::Basic, "basic")]
        .into_iter()
        .find_map(|(scheme, name)| {
            let (head, rest) = value.split_at_checked(name.len())?;
            let (next, rest) = rest.split_first()?;
            let is_encoded = *next == b'%' && rest.starts_with(b"20");
            (head.eq_ignore_ascii_case(name.as_bytes()) && (*next == b' ' || is_encoded))
                .then_some((scheme, *next, rest))
        })
}

fn token<T>(
    scheme: Scheme,
    value: &[u8],
    consume: impl FnOnce(&[u8], bool) -> Result<T, CredentialError>,
) -> Result<T, CredentialError> {
    let value = value.trim_ascii();
    match scheme {
        Scheme::Bearer => consume(value, false),
        Scheme::Basic => {
            let mut buffer = [0; BYTES_MAX];
            let length = STANDARD_PAD_INDIFFERENT.decode_slice(value, &mut buffer);
            let pair = &buffer[..length.map_err(|_| CredentialError::Malformed)?];
            // The user name is ignored.
            let colon = pair
                .iter()
                .position(|byte| *byte == b':')
                .ok_or(CredentialError::Malformed)?;
            consume(&pair[colon + 1..], true)
        }
    }
}

fn digest_of(token: &[u8], is_basic: bool) -> Result<PresentedToken, CredentialError> {
    if token.len() < TOKEN_BYTES_MIN {
        return Err(CredentialError::Malformed);
    }
    let mut digest = [0; 32];
    digest.copy_from_slice(digest::digest(&digest::SHA256, token).as_ref());
    Ok(PresentedToken {
        digest,
        is_ours: token.starts_with(TOKEN_PREFIX.as_bytes()),
        is_basic,
        is_jwt: !is_basic && is_jwt(token),
    })
}

/// Whether the token has three dot-separated parts and starts like a base64-encoded JSON object.
fn is_jwt(token: &[u8]) -> bool {
    token.starts_with(b"ey") && token.iter().filter(|byte| **byte == b'.').count() == 2
}

fn percent_decoded<'a>(value: &[u8], buffer: &'a mut [u8; BYTES_MAX]) -> Option<&'a [u8]> {
    let (mut length, mut at) = (0, 0);
    while let Some(byte) = value.get(at) {
        let digit = |at: usize| value.get(at).and_then(|digit| char::from(*digit).to_digit(16));
        let (byte, taken) = match byte {
            b'%' => (u8::try_from(digit(at + 1)? * 16 + digit(at + 2)?).ok()?, 3),
            byte => (*byte, 1),
        };
        *buffer.get_mut(length)? = byte;
        length += 1;
        at += taken;
    }
    buffer.get(..length)
}

#[cfg(test)]
mod tests {
    //! Tests the parsing of credentials from headers.

    use base64::engine::general_purpose::STANDARD;
    use http::HeaderValue;
    use proptest::prelude::*;

    use super::*;

    const TOKEN: &str = "vvt_0123456789abcdefghijABCDEFGHIJ0123456789abc";

    fn parse(values: &[&str]) -> Result<Option<PresentedToken>, CredentialError> {
        let mut headers = HeaderMap::new();
        for value in values {
            headers.append(AUTHORIZATION, HeaderValue::from_str(value).unwrap());
        }
        presented_token(&headers, &[])
    }

    fn basic(pair: &str) -> String {
        let mut text = vec![0; pair.len() * 2 + 4];
        let length = STANDARD.encode_slice(pair, &mut text).unwrap();
        text.truncate(length);
        String::from_utf8(text).unwrap()
    }

    #[test]
    fn a_token_is_accepted_as_bearer_token_or_basic_auth_password() {
        let of_basic = basic(&format!("anybody:{TOKEN}"));
        let expected = parse(&[&format!("Bearer {TOKEN}")]).unwrap().unwrap();
        assert!(expected.is_ours && !expected.is_basic);
        for value in [
            format!("bearer {TOKEN}"),
            format!("BEARER   {TOKEN} "),
            format!("Bearer%20{TOKEN}"),
            format!("Basic {of_basic}"),
            format!("basic {}", of_basic.trim_end_matches('=')),
            format!("Basic%20{}", of_basic.replace('=', "%3D")),
            format!("Basic {}", basic(&format!(":{TOKEN}"))),
            format!("Bearer {TOKEN}, Bearer {TOKEN}"),
        ] {
            let presented = parse(&[&value]).unwrap().unwrap();
            assert_eq!(presented.digest, expected.digest, "{value}");
            assert_eq!(presented.is_basic, value.to_lowercase().starts_with("basic"), "{value}");
        }
    }

    #[test]
    fn the_digest_is_sha256_of_the_token() {
        let presented = parse(&["Bearer 0123456789abcdef0123456789abcdef"]).unwrap().unwrap();
        // printf %s 0123456789abcdef0123456789abcdef | sha256sum
        let expected = "3eb1bd439947eb762998e566ccc2e099";
        let digest = settings::TokenDigest(presented.digest).to_string();
        assert!(digest.starts_with(expected) && !presented.is_ours, "{digest}");
    }

    #[test]
    fn equal_headers_count_as_one_and_different_headers_are_rejected() {
        let (one, other) = (format!("Bearer {TOKEN}"), format!("Bearer {TOKEN}x"));
        assert_eq!(parse(&[&one, &one]), parse(&[&one]));
        assert_eq!(parse(&[&one, &other]), Err(CredentialError::Several));
        assert_eq!(parse(&[&format!("{one}, {other}")]), Err(CredentialError::Several));
        assert_eq!(parse(&[&one, "Digest a, b"]), Err(CredentialError::Malformed));
        assert_eq!(parse(&[]), Ok(None));
    }

    #[test]
    fn a_token_may_have_commas() {
        for token in [format!("{TOKEN},{TOKEN}"), format!(",{TOKEN},,bearer,")] {
            let (bearer, basic) = (
                format!("Bearer {token}"),
                format!("Basic {}", basic(&format!("a:{token}"))),
            );
            let expected = parse(&[&basic]).unwrap().map(|presented| presented.digest);
            for value in [
                bearer.clone(),
                format!("{bearer}, {bearer}"),
                format!("{bearer},{bearer}"),
            ] {
                let presented = parse(&[&value]);
                assert_eq!(
                    presented.unwrap().map(|presented| presented.digest),
                    expected,
                    "{value}"
                );
            }
            assert_eq!(parse(&[&format!("{bearer}, {basic}")]), Err(CredentialError::Several));
        }
    }

    #[test]
    fn a_jwt_is_accepted_as_bearer_token_or_in_a_token_header() {
        const JWT: &str = "eyJhbGciOiJFUzI1NiJ9.eyJpc3MiOiJhIn0.c2lnbmF0dXJl";
        let own = [HeaderName::from_static("x-id-token")];
        for (lines, expected) in [
            (vec![("authorization", format!("Bearer {JWT}"))], Ok(true)),
            (vec![("authorization", format!("Bearer%20{JWT}"))], Ok(true)),
            (
                vec![("authorization", format!("Basic {}", basic(&format!("a:{JWT}"))))],
                Ok(false),
            ),
            (vec![("authorization", format!("Bearer {TOKEN}"))], Ok(false)),
            (vec![("x-id-token", JWT.to_owned())], Ok(true)),
            (vec![("x-id-token", format!("Bearer {JWT}"))], Ok(true)),
            // The token header takes precedence, with no fallback.
            (
                vec![
                    ("authorization", "Bearer short".to_owned()),
                    ("x-id-token", JWT.to_owned()),
                ],
                Ok(true),
            ),
            (
                vec![
                    ("authorization", format!("Bearer {JWT}")),
                    ("x-id-token", "x".to_owned()),
                ],
                Err(()),
            ),
            (
                vec![("x-id-token", JWT.to_owned()), ("x-id-token", format!("{JWT}x"))],
                Err(()),
            ),
            (vec![("x-id-token", "x".repeat(BYTES_MAX + 1))], Err(())),
        ] {
            let mut headers = HeaderMap::new();
            for (name, value) in &lines {
                headers.append(*name, HeaderValue::from_str(value).unwrap());
            }
            let presented = presented_token(&headers, &own)
                .map(|presented| presented.unwrap().is_jwt)
                .map_err(drop);
            assert_eq!(presented, expected, "{lines:?}");
            let whole = jwt(&headers, &own);
            assert_eq!(whole.as_deref(), (expected == Ok(true)).then_some(JWT), "{lines:?}");
        }
    }

    #[test]
    fn invalid_authorization_headers_are_malformed() {
        let short = "x".repeat(TOKEN_BYTES_MIN - 1);
        assert!(parse(&[&format!("Bearer {short}x")]).is_ok());
        for value in [
            "",
            "Bearer",
            "Bearer ",
            &format!("Bearer {short}"),
            &format!("Basic {}", basic(&format!("user:{short}"))),
            &format!("Basic {}", basic(TOKEN)),
            &format!("Basic {TOKEN}!"),
            &format!("Bearer%2{TOKEN}"),
            &format!("Bearer%20{TOKEN}%"),
            &format!("Bearer%20{TOKEN}%zz"),
            TOKEN,
            &format!("Token {TOKEN}"),
            &format!("Digest username=\"{TOKEN}\", realm=\"x\""),
        ] {
            assert_eq!(parse(&[value]), Err(CredentialError::Malformed), "{value}");
        }
        let longest = "x".repeat(BYTES_MAX - "Bearer ".len());
        assert!(parse(&[&format!("Bearer {longest}")]).is_ok());
        assert_eq!(parse(&[&format!("Bearer {longest}x")]), Err(CredentialError::TooLong));
    }

    proptest! {
        #[test]
        fn the_digest_is_independent_of_scheme_and_encoding(token in "[ -~&&[^% ]]{32,200}", user in "[a-z0-9]{0,20}") {
            let expected = parse(&[&format!("Bearer {token}")]).unwrap().unwrap().digest;
            let encoded: String = token.bytes().map(|byte| format!("%{byte:02x}")).collect();
            let basic = basic(&format!("{user}:{token}"));
            for value in [format!("Bearer%20{encoded}"), format!("Basic {basic}")] {
                prop_assert_eq!(parse(&[&value]).unwrap().unwrap().digest, expected);
            }
        }
    }
}
