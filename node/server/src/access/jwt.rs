//! JSON Web Tokens (JWT, RFC 7519): parsing, signature verification, and checks of audience and validity period. Pure.
//!
//! Invariants:
//! - the key decides which algorithms it is for, not the token, and keys or addresses in a token are not looked at;
//! - a claim of the wrong type is a fault of the token, never the same as none;
//! - nothing that a token says counts before its signature is checked, except for finding the issuer and the key.

use std::fmt;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use jiff::{SignedDuration, Timestamp};
use serde_json::{Map, Value};
use settings::{IssuerSettings, JwtProof};

use super::jwks::{Algorithm, KeySet, PublicKey, algorithm};

/// The tolerated clock skew.
pub(super) const GRACE: SignedDuration = SignedDuration::from_secs(60);
/// A token that becomes valid later than this from now cannot be explained by clock skew.
const AHEAD_MAX: SignedDuration = SignedDuration::from_mins(10);
/// The longest accepted lifetime of a token.
const LIFE_MAX: SignedDuration = SignedDuration::from_hours(24);

pub(crate) type Claims = Map<String, Value>;

/// A token that was read and not checked.
pub(crate) struct UnverifiedJwt<'t> {
    /// The signed part: header and payload.
    message: &'t str,
    signature: &'t str,
    algorithm: Algorithm,
    key_id: Option<String>,
    claims: Claims,
    /// `iat` and `nbf`.
    times: [Option<Timestamp>; 2],
    ends: Timestamp,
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
    Genuine,
    Wrong,
    /// The token was signed with a key that is not in the set.
    UnknownKey,
}

/// Why a correctly signed token is not valid.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Fault {
    Audience,
    /// The token's lifetime exceeds the maximum.
    Life,
    Ended(Timestamp),
    /// The token becomes valid soon, which suggests clock skew.
    Early,
    /// The token becomes valid later than skew explains.
    Future,
}

impl<'t> UnverifiedJwt<'t> {
    /// Errors: the defect, for logs.
    pub(crate) fn parse(token: &'t str) -> Result<Self, &'static str> {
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
            ends: time(&claims, "exp")?.ok_or("JWT: it has no exp claim")?,
            claims,
        })
    }

    /// The unverified `iss` claim.
    pub(super) fn issuer(&self) -> Option<&str> {
        self.claims.get("iss").and_then(Value::as_str)
    }

    /// The unverified start of the token's validity.
    pub(super) fn begins(&self) -> Option<Timestamp> {
        self.times.into_iter().flatten().max()
    }

    pub(super) fn ends(&self) -> Timestamp {
        self.ends
    }

    pub(super) fn signature(&self, keys: &KeySet) -> Signature {
        let id = self.key_id.as_deref();
        let signature = URL_SAFE_NO_PAD.decode(self.signature).unwrap_or_default();
        let made_with = |key: &PublicKey| key.verifies(self.algorithm, self.message.as_bytes(), &signature);
        if keys.of(id, self.algorithm).any(made_with) {
            Signature::Genuine
        } else if id.is_some_and(|id| keys.names(id)) {
            Signature::Wrong
        } else {
            Signature::UnknownKey
        }
    }

    /// For the fuzzer.
    pub(crate) fn is_genuine(&self, keys: &KeySet) -> bool {
        self.signature(keys) == Signature::Genuine
    }

    /// Whether a genuine token is meant for us, now.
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
        if self.ends.duration_since(now) <= -GRACE {
            return Err(Fault::Ended(self.ends));
        }
        let ahead = self.begins().unwrap_or(now).duration_since(now);
        if ahead > AHEAD_MAX {
            return Err(Fault::Future);
        }
        let made = self.times.into_iter().flatten().min().unwrap_or(now);
        if self.ends.duration_since(made) > LIFE_MAX {
            return Err(Fault::Life);
        }
        if ahead > GRACE {
            return Err(Fault::Early);
        }
        Ok(())
    }

    pub(super) fn into_claims(self) -> Claims {
        self.claims
    }
}

/// Whether a token of `issuer` has the claims that a grant requires.
pub(super) fn fits(proof: &JwtProof, issuer: &str, claims: &Claims) -> bool {
    let has_subject = proof.subject.as_ref().is_none_or(|wanted| {
        let subject = claims.get("sub").and_then(Value::as_str);
        subject.is_some_and(|subject| match wanted.strip_suffix('*') {
            Some(beginning) => subject.starts_with(beginning),
            None => subject == wanted,
        })
    });
    let has_claim = |(name, wanted): (&String, &String)| texts(claims, name).any(|text| text == wanted);
    proof.issuer == issuer && has_subject && proof.claims.iter().all(has_claim)
}

/// The texts of a claim, which is one or a list.
pub(super) fn texts<'c>(claims: &'c Claims, name: &str) -> impl Iterator<Item = &'c str> {
    let (one, list) = match claim(claims, name) {
        Some(Value::Array(list)) => (None, list.as_slice()),
        one => (one, &[][..]),
    };
    one.into_iter().chain(list).filter_map(Value::as_str)
}

/// A claim by its name, or by a path with dots. Names may have dots of their own: `kubernetes.io.namespace`.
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
    serde_json::from_slice(&URL_SAFE_NO_PAD.decode(part).ok()?).ok()
}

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
