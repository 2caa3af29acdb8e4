//! The public keys of an issuer: a JSON Web Key Set (JWKS, RFC 7517). Pure.
//!
//! Each key determines the algorithms that it verifies. Keys of unsupported types are skipped, because issuers also
//! publish keys for other consumers.

use aws_lc_rs::signature::{self, RsaParameters, RsaPublicKeyComponents, UnparsedPublicKey, VerificationAlgorithm};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use compat::json::Tree;
use serde::Deserialize;

/// Maximum size of a key set.
pub(super) const BYTES_MAX: usize = 256 << 10;
const KEYS_MAX: usize = 64;
/// Maximum number of keys that are tried for a token without a key id (`kid`).
const CANDIDATES_MAX: usize = 4;
const RSA: [Algorithm; 6] = [
    Algorithm::RS256,
    Algorithm::RS384,
    Algorithm::RS512,
    Algorithm::PS256,
    Algorithm::PS384,
    Algorithm::PS512,
];

/// A signature algorithm (RFC 7518). All are asymmetric.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Algorithm {
    RS256,
    RS384,
    RS512,
    PS256,
    PS384,
    PS512,
    ES256,
    ES384,
    EdDSA,
}

/// A public key in the form that signature verification needs.
#[derive(Debug)]
pub(super) enum PublicKey {
    Rsa(RsaPublicKeyComponents<Vec<u8>>),
    Curve(Vec<u8>),
}

/// The keys of one issuer.
#[derive(Debug)]
pub struct KeySet {
    keys: Vec<Key>,
}

#[derive(Debug)]
struct Key {
    id: Option<String>,
    algorithms: Vec<Algorithm>,
    key: PublicKey,
}

/// A JSON Web Key, as the issuer publishes it.
#[derive(Deserialize)]
struct Jwk {
    kty: String,
    kid: Option<String>,
    #[serde(rename = "use")]
    usage: Option<String>,
    key_ops: Option<Vec<String>>,
    alg: Option<String>,
    crv: Option<String>,
    n: Option<String>,
    e: Option<String>,
    x: Option<String>,
    y: Option<String>,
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
    pub(super) fn candidates(&self, id: Option<&str>, algorithm: Algorithm) -> impl Iterator<Item = &PublicKey> {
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
        let key: Jwk = serde_json::from_value(json).ok()?;
        let verifies = |operations: &Vec<String>| operations.iter().any(|operation| operation == "verify");
        if key.usage.is_some_and(|usage| usage != "sig") || !key.key_ops.as_ref().is_none_or(verifies) {
            return None;
        }
        let bytes = |text: &Option<String>| URL_SAFE_NO_PAD.decode(text.as_ref()?).ok();
        let (possible, public): (&[Algorithm], _) = match (key.kty.as_str(), key.crv.as_deref()) {
            ("RSA", _) => (&RSA, PublicKey::rsa(&bytes(&key.n)?, &bytes(&key.e)?)),
            ("EC", Some("P-256")) => (
                &[Algorithm::ES256],
                PublicKey::point(&bytes(&key.x)?, &bytes(&key.y)?, 32),
            ),
            ("EC", Some("P-384")) => (
                &[Algorithm::ES384],
                PublicKey::point(&bytes(&key.x)?, &bytes(&key.y)?, 48),
            ),
            ("OKP", Some("Ed25519")) => (&[Algorithm::EdDSA], Some(PublicKey::Curve(bytes(&key.x)?))),
            _ => return None,
        };
        let algorithms = match &key.alg {
            Some(name) => vec![algorithm(name).filter(|algorithm| possible.contains(algorithm))?],
            None => possible.to_vec(),
        };
        Some(Self {
            id: key.kid,
            algorithms,
            key: public?,
        })
    }
}

impl PublicKey {
    /// `None` if a component is zero.
    fn rsa(n: &[u8], e: &[u8]) -> Option<Self> {
        // Some issuers encode numbers with leading zeros.
        let number = |bytes: &[u8]| {
            let begin = bytes.iter().position(|byte| *byte != 0)?;
            bytes.get(begin..).map(<[u8]>::to_vec)
        };
        let (n, e) = (number(n)?, number(e)?);
        Some(Self::Rsa(RsaPublicKeyComponents { n, e }))
    }

    /// An elliptic curve point from two coordinates that are `length` bytes long each.
    fn point(x: &[u8], y: &[u8], length: usize) -> Option<Self> {
        const UNCOMPRESSED: u8 = 4;
        let point = [&[UNCOMPRESSED], x, y].concat();
        (x.len() == length && y.len() == length).then_some(Self::Curve(point))
    }

    /// Whether `signature` is a valid signature of `message` for this key.
    pub(super) fn verifies(&self, algorithm: Algorithm, message: &[u8], signature: &[u8]) -> bool {
        let rsa = |parameters: &'static RsaParameters| match self {
            Self::Rsa(key) => key.verify(parameters, message, signature).is_ok(),
            Self::Curve(_) => false,
        };
        let curve = |algorithm: &'static dyn VerificationAlgorithm| match self {
            Self::Curve(key) => UnparsedPublicKey::new(algorithm, key)
                .verify(message, signature)
                .is_ok(),
            Self::Rsa(_) => false,
        };
        match algorithm {
            Algorithm::RS256 => rsa(&signature::RSA_PKCS1_2048_8192_SHA256),
            Algorithm::RS384 => rsa(&signature::RSA_PKCS1_2048_8192_SHA384),
            Algorithm::RS512 => rsa(&signature::RSA_PKCS1_2048_8192_SHA512),
            Algorithm::PS256 => rsa(&signature::RSA_PSS_2048_8192_SHA256),
            Algorithm::PS384 => rsa(&signature::RSA_PSS_2048_8192_SHA384),
            Algorithm::PS512 => rsa(&signature::RSA_PSS_2048_8192_SHA512),
            Algorithm::ES256 => curve(&signature::ECDSA_P256_SHA256_FIXED),
            Algorithm::ES384 => curve(&signature::ECDSA_P384_SHA384_FIXED),
            Algorithm::EdDSA => curve(&signature::ED25519),
        }
    }
}

/// Asymmetric algorithms only: with a shared secret, any verifier could forge tokens.
pub(super) fn algorithm(name: &str) -> Option<Algorithm> {
    match name {
        // RFC 9864 names the curve.
        "EdDSA" | "Ed25519" => Some(Algorithm::EdDSA),
        "ES256" => Some(Algorithm::ES256),
        "ES384" => Some(Algorithm::ES384),
        _ => RSA.into_iter().find(|algorithm| format!("{algorithm:?}") == name),
    }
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
        let algorithms = |changes: Value| Key::parse(Tree(key(changes))).map(|key| key.algorithms);
        assert_eq!(algorithms(json!({})), Some(vec![Algorithm::RS256]));
        assert_eq!(algorithms(json!({"alg": "PS384"})), Some(vec![Algorithm::PS384]));
        assert_eq!(algorithms(json!({"alg": null})), Some(RSA.to_vec()));
        assert_eq!(
            algorithms(json!({"alg": null, "use": null, "key_ops": ["verify"]})),
            Some(RSA.to_vec())
        );
        for changes in [
            json!({"alg": "ES256"}),
            json!({"alg": "HS256"}),
            json!({"alg": "RSA-OAEP"}),
            json!({"use": "enc"}),
            json!({"key_ops": ["encrypt"]}),
            json!({"kty": "oct", "k": "AAAA"}),
            json!({"kty": "EC", "crv": "P-521", "x": "AA", "y": "AA"}),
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
