//! Tests the verdict on tokens with given headers and claims, signed by a generated key.

use aws_lc_rs::rand::SystemRandom;
use aws_lc_rs::rsa::KeySize;
use aws_lc_rs::signature::{
    ECDSA_P256_SHA256_FIXED_SIGNING, ECDSA_P384_SHA384_FIXED_SIGNING, EcdsaKeyPair, Ed25519KeyPair, KeyPair as _,
    RSA_PKCS1_SHA256, RSA_PKCS1_SHA384, RSA_PKCS1_SHA512, RSA_PSS_SHA256, RSA_PSS_SHA384, RSA_PSS_SHA512, RsaEncoding,
    RsaKeyPair,
};
use serde_json::json;

use super::*;

const NOW: i64 = 1_700_000_000;

struct Issuer {
    key: EcdsaKeyPair,
    keys: KeySet,
}

impl Issuer {
    fn new() -> Self {
        let key = EcdsaKeyPair::generate(&ECDSA_P256_SHA256_FIXED_SIGNING).unwrap();
        let mut jwk = jwk(&key);
        jwk["kid"] = json!("one");
        let keys = KeySet::parse(json!({"keys": [jwk]}).to_string().as_bytes()).unwrap();
        Self { key, keys }
    }

    fn sign(&self, header: &Value, claims: &Value) -> String {
        let [header, claims] = [header, claims].map(|part| URL_SAFE_NO_PAD.encode(part.to_string()));
        let message = format!("{header}.{claims}");
        let signature = self.key.sign(&SystemRandom::new(), message.as_bytes()).unwrap();
        format!("{message}.{}", URL_SAFE_NO_PAD.encode(signature))
    }

    fn verdict(&self, token: &str) -> String {
        verdict(&self.keys, token)
    }
}

fn verdict(keys: &KeySet, token: &str) -> String {
    let settings = IssuerSettings {
        audiences: vec!["vivace".to_owned(), "traces".to_owned()],
        ..IssuerSettings::default()
    };
    let token = match UnverifiedJwt::parse(token) {
        Err(reason) => return reason.to_owned(),
        Ok(token) => token,
    };
    match token.signature(keys) {
        Signature::Valid => match token.check(&settings, Timestamp::from_second(NOW).unwrap()) {
            Ok(()) => "good".to_owned(),
            Err(fault) => format!("{fault:?}"),
        },
        signature => format!("{signature:?}"),
    }
}

/// The public part of a key as a JWK, labelled as P-256.
fn jwk(key: &EcdsaKeyPair) -> Value {
    let point = key.public_key().as_ref();
    let (x, y) = point[1..].split_at(point.len() / 2);
    let [x, y] = [x, y].map(|number| URL_SAFE_NO_PAD.encode(number));
    json!({"kty": "EC", "crv": "P-256", "alg": "ES256", "x": x, "y": y})
}

/// `object` with the fields of `changes`; `null` removes a field.
fn with(mut object: Value, changes: &Value) -> Value {
    for (name, value) in changes.as_object().unwrap() {
        object[name] = value.clone();
        if value.is_null() {
            object.as_object_mut().unwrap().remove(name);
        }
    }
    object
}

#[test]
fn claims_are_checked_by_type_and_time() {
    let issuer = Issuer::new();
    let default_claims = json!({"aud": "vivace", "exp": NOW + 3_600, "iat": NOW, "nbf": NOW});
    let unreadable = "JWT: a claim that is a time cannot be read";
    for (changes, expected) in [
        (json!({}), "good"),
        (json!({"aud": ["other", "traces"]}), "good"),
        (json!({"aud": "https://kubernetes.default.svc"}), "Audience"),
        (json!({"aud": null}), "Audience"),
        (json!({"aud": ["viv", 1]}), "Audience"),
        (json!({"exp": null}), "JWT: it has no exp claim"),
        (json!({"exp": "9999999999"}), unreadable),
        (json!({"exp": true}), unreadable),
        (json!({"exp": 1e300}), unreadable),
        (json!({"nbf": "1"}), unreadable),
        (json!({"iat": [1]}), unreadable),
        (json!({"iat": 1.7e9, "nbf": null}), "good"),
        // The leeway is a minute at both ends.
        (json!({"exp": NOW - 59, "iat": NOW - 600}), "good"),
        (
            json!({"exp": NOW - 60, "iat": NOW - 600}),
            "Expired(2023-11-14T22:12:20Z)",
        ),
        (json!({"nbf": NOW + 60}), "good"),
        (json!({"nbf": NOW + 61}), "Early"),
        (json!({"iat": NOW + 600}), "Early"),
        (json!({"nbf": NOW + 601}), "Future"),
        // The lifetime is at most a day.
        (json!({"exp": NOW + 86_400}), "good"),
        (json!({"exp": NOW + 86_401}), "Lifetime"),
        (json!({"exp": NOW + 60, "iat": NOW - 86_400}), "Lifetime"),
        (json!({"exp": NOW + 86_401, "iat": null, "nbf": null}), "Lifetime"),
    ] {
        let token = issuer.sign(
            &json!({"alg": "ES256", "kid": "one"}),
            &with(default_claims.clone(), &changes),
        );
        assert_eq!(issuer.verdict(&token), expected, "{changes}");
    }
}

#[test]
fn the_key_and_not_the_token_chooses_the_algorithm() {
    let (issuer, other) = (Issuer::new(), Issuer::new());
    let claims = json!({"aud": "vivace", "exp": NOW + 3_600});
    let own_key = jwk(&other.key);
    let no_public_key = "JWT: its algorithm is not one with a public key";
    for (header, signer, expected) in [
        (json!({"alg": "ES256", "kid": "one", "typ": "at+jwt"}), &issuer, "good"),
        (json!({"alg": "ES256"}), &issuer, "good"),
        (json!({"alg": "ES256", "kid": "two"}), &issuer, "UnknownKey"),
        (json!({"alg": "ES256", "kid": "one"}), &other, "Invalid"),
        (json!({"alg": "ES256"}), &other, "UnknownKey"),
        (json!({"alg": "RS256", "kid": "one"}), &issuer, "Invalid"),
        (
            json!({"alg": "ES256", "jwk": own_key, "jku": "https://a.example"}),
            &other,
            "UnknownKey",
        ),
        (json!({"alg": "none"}), &issuer, no_public_key),
        (json!({"alg": "HS256", "kid": "one"}), &issuer, no_public_key),
        (json!({"kid": "one"}), &issuer, no_public_key),
        (
            json!({"alg": "ES256", "kid": 1}),
            &issuer,
            "JWT: its header cannot be read",
        ),
        (
            json!({"alg": "ES256", "crit": ["exp"]}),
            &issuer,
            "JWT: its header asks for an extension",
        ),
        (
            json!({"alg": "ES256", "crit": null}),
            &issuer,
            "JWT: its header asks for an extension",
        ),
    ] {
        assert_eq!(issuer.verdict(&signer.sign(&header, &claims)), expected, "{header}");
    }
    let verified = issuer.sign(&json!({"alg": "ES256", "kid": "one"}), &claims);
    let (message, signature) = verified.rsplit_once('.').unwrap();
    let printed = format!("{:?}", UnverifiedJwt::parse(&verified).unwrap());
    assert!(!printed.contains(message) && !printed.contains(signature), "{printed}");
    assert_eq!(issuer.verdict(&format!("{message}.")), "Invalid");
    assert_eq!(issuer.verdict(&format!("{message}.{signature}=")), "Invalid");
    assert_eq!(issuer.verdict("ey.ey.ey"), "JWT: its header cannot be read");
}

#[test]
fn every_algorithm_is_supported() {
    let (rsa, edwards) = (RsaKeyPair::generate(KeySize::Rsa2048), Ed25519KeyPair::generate());
    let (rsa, edwards) = (rsa.unwrap(), edwards.unwrap());
    let p256 = EcdsaKeyPair::generate(&ECDSA_P256_SHA256_FIXED_SIGNING).unwrap();
    let p384 = EcdsaKeyPair::generate(&ECDSA_P384_SHA384_FIXED_SIGNING).unwrap();
    let random = SystemRandom::new();
    let sign = |algorithm: &str, message: &[u8]| {
        let by_rsa = |encoding: &'static dyn RsaEncoding| {
            let mut signature = vec![0; rsa.public_modulus_len()];
            rsa.sign(encoding, &random, message, &mut signature).unwrap();
            signature
        };
        match algorithm {
            "RS256" => by_rsa(&RSA_PKCS1_SHA256),
            "RS384" => by_rsa(&RSA_PKCS1_SHA384),
            "RS512" => by_rsa(&RSA_PKCS1_SHA512),
            "PS256" => by_rsa(&RSA_PSS_SHA256),
            "PS384" => by_rsa(&RSA_PSS_SHA384),
            "PS512" => by_rsa(&RSA_PSS_SHA512),
            "ES256" => p256.sign(&random, message).unwrap().as_ref().to_vec(),
            "ES384" => p384.sign(&random, message).unwrap().as_ref().to_vec(),
            _ => edwards.sign(message).as_ref().to_vec(),
        }
    };
    // In DER, two headers and a zero precede the 256-byte modulus, and another header precedes the exponent.
    let public = rsa.public_key().as_ref();
    let [n, e, x] =
        [&public[9..265], &public[267..], edwards.public_key().as_ref()].map(|part| URL_SAFE_NO_PAD.encode(part));
    let of_rsa = json!({"kty": "RSA", "n": n, "e": e});
    let of_edwards = json!({"kty": "OKP", "crv": "Ed25519", "x": x});
    let leading_zero = json!({"n": URL_SAFE_NO_PAD.encode(&public[8..265])});
    for (algorithm, key) in [
        ("RS256", of_rsa.clone()),
        ("RS256", with(of_rsa.clone(), &leading_zero)),
        ("RS384", of_rsa.clone()),
        ("RS512", of_rsa.clone()),
        ("PS256", of_rsa.clone()),
        ("PS384", of_rsa.clone()),
        ("PS512", of_rsa),
        ("ES256", jwk(&p256)),
        ("ES384", with(jwk(&p384), &json!({"crv": "P-384", "alg": "ES384"}))),
        ("EdDSA", of_edwards.clone()),
        ("EdDSA", with(of_edwards.clone(), &json!({"alg": "Ed25519"}))),
        ("Ed25519", with(of_edwards.clone(), &json!({"alg": "Ed25519"}))),
        ("Ed25519", with(of_edwards, &json!({"alg": "EdDSA"}))),
    ] {
        let keys = KeySet::parse(json!({"keys": [key]}).to_string().as_bytes()).unwrap();
        let parts = [json!({"alg": algorithm}), json!({"aud": "vivace", "exp": NOW + 3_600})];
        let message = parts.map(|part| URL_SAFE_NO_PAD.encode(part.to_string())).join(".");
        let signature = URL_SAFE_NO_PAD.encode(sign(algorithm, message.as_bytes()));
        assert_eq!(verdict(&keys, &format!("{message}.{signature}")), "good", "{algorithm}");
        let of_other_text = URL_SAFE_NO_PAD.encode(sign(algorithm, b"other"));
        assert_ne!(
            verdict(&keys, &format!("{message}.{of_other_text}")),
            "good",
            "{algorithm}"
        );
    }
}

#[test]
fn grants_match_on_subject_and_claims() {
    let claims = json!({
        "sub": "system:serviceaccount:shop:app", "groups": ["dev", "ops"], "team": "shop", "a.b": "whole", "number": 1,
        "kubernetes.io": {"namespace": "shop", "pod": {"name": "app-1"}}, "realm_access": {"roles": ["reader"]},
    });
    let claims = claims.as_object().unwrap();
    let matches = |subject: Option<&str>, wanted: &[(&str, &str)]| {
        let proof = JwtProof {
            issuer: "sso".to_owned(),
            subject: subject.map(str::to_owned),
            claims: wanted
                .iter()
                .map(|(name, value)| ((*name).to_owned(), (*value).to_owned()))
                .collect(),
        };
        assert!(!matches(&proof, "another", claims));
        matches(&proof, "sso", claims)
    };
    for (subject, expected) in [
        (None, true),
        (Some("system:serviceaccount:shop:app"), true),
        (Some("system:serviceaccount:shop:*"), true),
        (Some("system:serviceaccount:shop:"), false),
        (Some("system:serviceaccount:shop:app:*"), false),
        (Some("*"), true),
    ] {
        assert_eq!(matches(subject, &[]), expected, "{subject:?}");
    }
    for (name, value, expected) in [
        ("groups", "ops", true),
        ("groups", "op", false),
        ("team", "shop", true),
        ("a.b", "whole", true),
        ("kubernetes.io.namespace", "shop", true),
        ("kubernetes.io.pod.name", "app-1", true),
        ("realm_access.roles", "reader", true),
        ("number", "1", false),
        ("nothing", "", false),
        ("kubernetes.io", "namespace", false),
    ] {
        assert_eq!(matches(None, &[(name, value)]), expected, "{name}");
        assert_eq!(matches(None, &[("team", "shop"), (name, value)]), expected, "{name}");
    }
    assert_eq!(texts(claims, "groups").collect::<Vec<_>>(), ["dev", "ops"]);
}

#[test]
fn json_in_a_string_of_the_claims_stays_text() {
    let claims = json!({"a": {"$serde_json::private::RawValue": "[]"}});
    let parsed = object(&URL_SAFE_NO_PAD.encode(claims.to_string()));
    assert_eq!(parsed.as_ref(), claims.as_object());
}
