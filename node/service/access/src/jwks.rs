//! The public keys of an issuer: a JSON Web Key Set (JWKS, RFC 7517). Pure.
//!
//! Each key determines the algorithms that it verifies. Keys of unsupported types are skipped, because issuers also
//! publish keys for other consumers.

use jsonwebtoken::jwk::{AlgorithmParameters, EllipticCurve, Jwk, KeyOperations, PublicKeyUse};
use jsonwebtoken::{Algorithm, AlgorithmFamily, DecodingKey, DecodingKeyKind};
use serde::Deserialize;
use wire::json::tree::Tree;

/// Maximum size of a key set.
pub(super) const BYTES_MAX: usize = 256 << 10;
const KEYS_MAX: usize = 64;
/// Maximum number of keys that are tried for a token without a key id (`kid`).
const CANDIDATES_MAX: usize = 4;

/// The keys of one issuer.
#[derive(Debug)]
pub struct KeySet {
    keys: Vec<Key>,
}

#[derive(Debug)]
struct Key {
    id: Option<String>,
    algorithms: Vec<Algorithm>,
    key: DecodingKey,
}

impl KeySet {
    /// Errors: the set as a whole is invalid.
    pub fn parse(json: &[u8]) -> Result<Self, &'static str> {
        #[derive(Deserialize)]
        struct Set {
            keys: Vec<Tree>,
        }
        if json.len() > BYTES_MAX {
            return Err("the key set has more than 256 KiB");
        }
        let set: Set =
            serde_json::from_slice(json).map_err(|_| "the key set is not a JSON object with a list of keys")?;
        if set.keys.len() > KEYS_MAX {
            return Err("the key set has more than 64 keys");
        }
        let keys: Vec<_> = set.keys.into_iter().filter_map(Key::parse).collect();
        if keys.is_empty() {
            return Err("the key set has no key for signatures by RSA, ECDSA (P-256, P-384) or Ed25519");
        }
        Ok(Self { keys })
    }

    /// The candidate keys for a signature; empty if the key is unknown.
    pub(super) fn candidates(&self, id: Option<&str>, algorithm: Algorithm) -> impl Iterator<Item = &DecodingKey> {
        let fits = move |key: &&Key| {
            let is_named = id.is_none() || key.id.as_deref() == id;
            is_named && key.algorithms.contains(&algorithm)
        };
        self.keys.iter().filter(fits).take(CANDIDATES_MAX).map(|key| &key.key)
    }

    /// Whether any key has this id, regardless of its algorithms.
    pub(super) fn contains_id(&self, id: &str) -> bool {
        self.keys.iter().any(|key| key.id.as_deref() == Some(id))
    }
}

impl Key {
    /// `None` if the key is malformed or not for a supported signature algorithm.
    fn parse(Tree(json): Tree) -> Option<Self> {
        let jwk = Jwk::deserialize(&json).ok()?;
        let common = &jwk.common;
        let is_for_signatures = matches!(common.public_key_use, None | Some(PublicKeyUse::Signature));
        let verifies = |operations: &Vec<_>| operations.contains(&KeyOperations::Verify);
        if !is_for_signatures || !common.key_operations.as_ref().is_none_or(verifies) {
            return None;
        }
        let possible: &[Algorithm] = match &jwk.algorithm {
            AlgorithmParameters::RSA(_) => AlgorithmFamily::Rsa.algorithms(),
            AlgorithmParameters::EllipticCurve(key) if key.curve == EllipticCurve::P256 => &[Algorithm::ES256],
            AlgorithmParameters::EllipticCurve(key) if key.curve == EllipticCurve::P384 => &[Algorithm::ES384],
            AlgorithmParameters::OctetKeyPair(key) if key.curve == EllipticCurve::Ed25519 => &[Algorithm::EdDSA],
            _ => return None,
        };
        // From the JSON, because `Jwk` does not know the name `Ed25519`.
        let algorithms = match json["alg"].as_str() {
            Some(name) => vec![algorithm(name).filter(|algorithm| possible.contains(algorithm))?],
            None => possible.to_vec(),
        };
        let key = DecodingKey::from_jwk(&jwk).ok()?;
        let key = match key.kind() {
            DecodingKeyKind::RsaModulusExponent { n, e } => {
                DecodingKey::from_rsa_raw_components(without_leading_zeros(n)?, without_leading_zeros(e)?)
            }
            // A point is a format byte and two coordinates of the curve's size.
            DecodingKeyKind::SecretOrDer(point) => match (possible, point.len()) {
                ([Algorithm::ES256], 65) | ([Algorithm::ES384], 97) | ([Algorithm::EdDSA], _) => key,
                _ => return None,
            },
        };
        let id = jwk.common.key_id;
        Some(Self { id, algorithms, key })
    }
}

/// Some issuers encode numbers with leading zeros, which aws-lc refuses. `None` for zero.
fn without_leading_zeros(number: &[u8]) -> Option<&[u8]> {
    number.get(number.iter().position(|byte| *byte != 0)?..)
}

/// Asymmetric algorithms only: with a shared secret, any verifier could forge tokens.
pub(super) fn algorithm(name: &str) -> Option<Algorithm> {
    // RFC 9864 names the curve.
    let algorithm: Algorithm = if name == "Ed25519" { "EdDSA" } else { name }.parse().ok()?;
    (algorithm.family() != AlgorithmFamily::Hmac).then_some(algorithm)
}

#[cfg(test)]
mod tests {
    //! Tests which keys of a set are usable, and for which algorithms.

    use serde_json::{Value, json};

    use super::*;

    fn key(changes: Value) -> Value {
        let seeds: Value = serde_json::from_slice(include_bytes!("../../../server/fuzz/corpus/jwks/seed-0")).unwrap();
        let mut key = seeds["keys"][0].clone();
        for (name, value) in changes.as_object().unwrap() {
            key[name] = value.clone();
        }
        key
    }

    #[test]
    fn a_key_verifies_only_the_algorithms_that_it_declares() {
        let rsa = AlgorithmFamily::Rsa.algorithms();
        let algorithms = |changes: Value| Key::parse(Tree(key(changes))).map(|key| key.algorithms);
        assert_eq!(algorithms(json!({})), Some(vec![Algorithm::RS256]));
        assert_eq!(algorithms(json!({"alg": "PS384"})), Some(vec![Algorithm::PS384]));
        assert_eq!(algorithms(json!({"alg": null})), Some(rsa.to_vec()));
        assert_eq!(
            algorithms(json!({"alg": null, "use": null, "key_ops": ["verify"]})),
            Some(rsa.to_vec())
        );
        for changes in [
            json!({"alg": "ES256"}),
            json!({"alg": "HS256"}),
            json!({"alg": "RSA-OAEP"}),
            json!({"use": "enc"}),
            json!({"key_ops": ["encrypt"]}),
            json!({"kty": "oct", "k": "AAAA"}),
            json!({"kty": "EC", "crv": "P-521", "x": "AA", "y": "AA"}),
            json!({"kty": "EC", "crv": "P-256", "alg": "ES256", "x": "AA", "y": "AA"}),
            json!({"kty": "oct", "alg": "HS256", "k": "AAAA"}),
            json!({"n": "AA"}),
            json!({"n": "?"}),
            json!({"n": 1}),
        ] {
            assert_eq!(algorithms(changes.clone()), None, "{changes}");
        }
    }

    #[test]
    fn a_key_set_needs_a_usable_key_and_is_limited_in_size() {
        let set =
            |keys: Vec<Value>| KeySet::parse(json!({"keys": keys}).to_string().as_bytes()).map(|set| set.keys.len());
        assert_eq!(set(vec![key(json!({})), key(json!({"use": "enc"}))]), Ok(1));
        assert!(set(vec![]).is_err() && set(vec![key(json!({"use": "enc"}))]).is_err());
        assert_eq!(set(vec![key(json!({})); KEYS_MAX]), Ok(KEYS_MAX));
        assert_eq!(
            set(vec![key(json!({})); KEYS_MAX + 1]),
            Err("the key set has more than 64 keys")
        );
        let text = json!({"keys": [key(json!({}))]}).to_string();
        let padded =
            |length: usize| KeySet::parse((text.clone() + &" ".repeat(length - text.len())).as_bytes()).is_ok();
        assert!(padded(BYTES_MAX) && !padded(BYTES_MAX + 1));
        assert!(KeySet::parse(b"[]").is_err());
    }
}
