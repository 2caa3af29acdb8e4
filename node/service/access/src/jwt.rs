//! JSON Web Tokens (JWT, RFC 7519): parsing, signature verification, and checks of audience and validity period. Pure.
//!
//! Invariants:
//! - the key, not the token, determines the algorithms, and keys or URLs in a token are ignored;
//! - a claim of the wrong type makes the token invalid and is never treated as absent;
//! - no claim is trusted before the signature is verified, except to find the issuer and the key.

use std::fmt;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use jiff::{SignedDuration, Timestamp};
use jsonwebtoken::Algorithm;
use jsonwebtoken::crypto::verify;
use serde_json::{Map, Value};
use settings::{IssuerSettings, JwtProof};
use wire::json::tree::Tree;

use super::jwks::{KeySet, algorithm};

/// The tolerated clock skew.
pub(super) const LEEWAY: SignedDuration = SignedDuration::from_secs(60);
/// A token that becomes valid later than this from now cannot be explained by clock skew.
const AHEAD_MAX: SignedDuration = SignedDuration::from_mins(10);
/// The longest accepted lifetime of a token.
const LIFETIME_MAX: SignedDuration = SignedDuration::from_hours(24);

pub(super) const EMAIL: &str = "email";

pub(crate) type Claims = Map<String, Value>;

/// A token that is parsed but not verified.
pub struct UnverifiedJwt<'t> {
    /// The signed part: header and payload.
    message: &'t str,
    signature: &'t str,
    algorithm: Algorithm,
    key_id: Option<String>,
    claims: Claims,
    /// `iat` and `nbf`.
    times: [Option<Timestamp>; 2],
    expires: Timestamp,
}

impl fmt::Debug for UnverifiedJwt<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // Without the message and its signature, which together are the token.
        f.debug_struct("UnverifiedJwt")
            .field("key_id", &self.key_id)
            .finish_non_exhaustive()
    }
}

/// The result of verifying a token's signature.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Signature {
    Valid,
    Invalid,
    /// The token was signed with a key that is not in the set.
    UnknownKey,
}

/// Why a correctly signed token is not valid.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Fault {
    Audience,
    /// The token's lifetime exceeds the maximum.
    Lifetime,
    Expired(Timestamp),
    /// The token becomes valid soon, which suggests clock skew.
    Early,
    /// The token becomes valid later than skew explains.
    Future,
}

impl<'t> UnverifiedJwt<'t> {
    /// Errors: the defect, for logs.
    pub fn parse(token: &'t str) -> Result<Self, &'static str> {
        let (message, signature) = token.rsplit_once('.').ok_or("JWT: it has no signature")?;
        let (header, payload) = message.split_once('.').ok_or("JWT: it has no claims")?;
        let header = object(header).ok_or("JWT: its header cannot be read")?;
        if header.contains_key("crit") {
            return Err("JWT: its header asks for an extension");
        }
        let algorithm = header.get("alg").and_then(Value::as_str).and_then(algorithm);
        let key_id = match header.get("kid") {
            None => None,
            Some(id) => Some(id.as_str().ok_or("JWT: its header cannot be read")?.to_owned()),
        };
        let claims = object(payload).ok_or("JWT: its claims cannot be read")?;
        Ok(Self {
            message,
            signature,
            algorithm: algorithm.ok_or("JWT: its algorithm is not one with a public key")?,
            key_id,
            times: [time(&claims, "iat")?, time(&claims, "nbf")?],
            expires: time(&claims, "exp")?.ok_or("JWT: it has no exp claim")?,
            claims,
        })
    }

    /// The unverified `iss` claim.
    pub(super) fn issuer(&self) -> Option<&str> {
        self.claims.get("iss").and_then(Value::as_str)
    }

    /// The unverified start of the token's validity.
    pub(super) fn not_before(&self) -> Option<Timestamp> {
        self.times.into_iter().flatten().max()
    }

    pub(super) fn expires(&self) -> Timestamp {
        self.expires
    }

    pub(super) fn signature(&self, keys: &KeySet) -> Signature {
        let id = self.key_id.as_deref();
        let signed_with = |key| verify(self.signature, self.message.as_bytes(), key, self.algorithm).unwrap_or(false);
        if keys.candidates(id, self.algorithm).any(signed_with) {
            Signature::Valid
        } else if id.is_some_and(|id| keys.contains_id(id)) {
            Signature::Invalid
        } else {
            Signature::UnknownKey
        }
    }

    /// For the fuzzer.
    pub fn has_valid_signature(&self, keys: &KeySet) -> bool {
        self.signature(keys) == Signature::Valid
    }

    /// Checks the audience and the validity period of a token whose signature is verified.
    pub(super) fn check(&self, issuer: &IssuerSettings, now: Timestamp) -> Result<(), Fault> {
        let is_ours = |audience: &Value| {
            audience
                .as_str()
                .is_some_and(|name| issuer.audiences.iter().any(|ours| ours == name))
        };
        let is_for_us = match self.claims.get("aud") {
            Some(Value::Array(audiences)) => audiences.iter().any(is_ours),
            Some(audience) => is_ours(audience),
            None => false,
        };
        if !is_for_us {
            return Err(Fault::Audience);
        }
        if self.expires.duration_since(now) <= -LEEWAY {
            return Err(Fault::Expired(self.expires));
        }
        let ahead = self.not_before().unwrap_or(now).duration_since(now);
        if ahead > AHEAD_MAX {
            return Err(Fault::Future);
        }
        let issued = self.times.into_iter().flatten().min().unwrap_or(now);
        if self.expires.duration_since(issued) > LIFETIME_MAX {
            return Err(Fault::Lifetime);
        }
        if ahead > LEEWAY {
            return Err(Fault::Early);
        }
        Ok(())
    }

    pub(super) fn into_claims(self) -> Claims {
        self.claims
    }
}

/// Whether a token of `issuer` has the claims that a grant requires.
pub(super) fn matches(proof: &JwtProof, issuer: &str, claims: &Claims) -> bool {
    let has_subject = proof.subject.as_ref().is_none_or(|wanted| {
        let subject = claims.get("sub").and_then(Value::as_str);
        subject.is_some_and(|subject| match wanted.strip_suffix('*') {
            Some(prefix) => subject.starts_with(prefix),
            None => subject == wanted,
        })
    });
    let has_claim = |(name, wanted): (&String, &String)| texts(claims, name).any(|text| text == wanted);
    proof.issuer == issuer && has_subject && proof.claims.iter().all(has_claim)
}

/// Removes the claim `email` unless the issuer vouches for the address, because its user may have typed any. Returns whether
/// [`IssuerSettings::trust_emails`] would have kept it.
pub(super) fn remove_unverified_email(claims: &mut Claims, issuer: &IssuerSettings) -> bool {
    let verified = claims.get("email_verified");
    let is_unstated = verified.is_none();
    // Some providers send the boolean as a string.
    let is_trusted = verified.map_or(issuer.trust_emails, |verified| *verified == true || *verified == "true");
    !is_trusted && claims.remove(EMAIL).is_some() && is_unstated
}

/// The values of a claim, which is a string, a boolean or a list.
pub(super) fn texts<'c>(claims: &'c Claims, name: &str) -> impl Iterator<Item = &'c str> {
    let (one, list) = match claim(claims, name) {
        Some(Value::Array(list)) => (None, list.as_slice()),
        one => (one, &[][..]),
    };
    one.into_iter().chain(list).filter_map(|value| match value {
        Value::Bool(true) => Some("true"),
        Value::Bool(false) => Some("false"),
        value => value.as_str(),
    })
}

/// A claim by its name or dotted path. Names may themselves contain dots: `kubernetes.io.namespace`.
fn claim<'c>(claims: &'c Claims, name: &str) -> Option<&'c Value> {
    claims.get(name).or_else(|| {
        name.match_indices('.')
            .find_map(|(at, _)| match claims.get(&name[..at]) {
                Some(Value::Object(inner)) => claim(inner, &name[at + 1..]),
                _ => None,
            })
    })
}

fn object(part: &str) -> Option<Map<String, Value>> {
    match serde_json::from_slice(&URL_SAFE_NO_PAD.decode(part).ok()?).map(|Tree(json)| json) {
        Ok(Value::Object(members)) => Some(members),
        _ => None,
    }
}

#[expect(clippy::cast_possible_truncation, reason = "a cast of a float saturates")]
fn time(claims: &Claims, name: &str) -> Result<Option<Timestamp>, &'static str> {
    let Some(value) = claims.get(name) else {
        return Ok(None);
    };
    let seconds = value.as_i64().or_else(|| {
        let seconds = value.as_f64().filter(|seconds| seconds.abs() < 1e12)?;
        Some(seconds as i64)
    });
    let time = seconds.and_then(|seconds| Timestamp::from_second(seconds).ok());
    time.map(Some).ok_or("JWT: a claim that is a time cannot be read")
}

#[cfg(test)]
mod tests;
