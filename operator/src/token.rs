//! Bearer tokens for the nodes.
//!
//! Owns [`Token`]. Invariant: a token is written only into Secrets and requests; its `Debug` output hides the value.

use std::fmt;

use aws_lc_rs::digest::{SHA256, digest};
use rand::RngExt as _;
use rand::distr::Alphanumeric;
use serde::{Deserialize, Serialize};
use settings::TokenDigest;

/// The format of `vivace token`: a prefix by which leaked tokens can be found, then 256 random bits.
const PREFIX: &str = "vvt_";
const RANDOM_CHARS: usize = 43;
/// Token lengths that nodes accept: shorter tokens can be guessed, longer ones do not fit into a header.
const CHARS_MIN: usize = 32;
const CHARS_MAX: usize = 8_000;

#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Token(String);

impl fmt::Debug for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Token")
    }
}

impl Token {
    pub fn random() -> Self {
        let random = rand::rng().sample_iter(Alphanumeric).take(RANDOM_CHARS).map(char::from);
        Self(PREFIX.chars().chain(random).collect())
    }

    /// A user-supplied token; `None` if nodes would reject it.
    pub fn of(text: &str) -> Option<Self> {
        // Files and pipes leave a line break at the end.
        let text = text.trim_end();
        let is_sendable = text.bytes().all(|byte| byte.is_ascii_graphic());
        (is_sendable && (CHARS_MIN..=CHARS_MAX).contains(&text.len())).then(|| Self(text.to_owned()))
    }

    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// The SHA-256 digest by which nodes recognise the token.
    pub fn digest(&self) -> TokenDigest {
        let mut bytes = [0; 32];
        bytes.copy_from_slice(digest(&SHA256, self.0.as_bytes()).as_ref());
        TokenDigest(bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn user_supplied_tokens_are_trimmed_and_validated() {
        let long = "x".repeat(CHARS_MIN);
        assert_eq!(Token::of(&format!("{long}\n")).unwrap().as_str(), long);
        for text in ["", &long[1..], &format!("{long} {long}"), &"x".repeat(CHARS_MAX + 1)] {
            assert_eq!(Token::of(text), None, "{text:?}");
        }
    }

    #[test]
    fn a_token_is_random_and_not_printed() {
        let token = Token::random();
        assert_ne!(token, Token::random());
        assert_eq!(Token::of(token.as_str()).as_ref(), Some(&token));
        assert_eq!(format!("{token:?}"), "Token");
        // The expected digest is that of `sha256sum`.
        let known = Token("abc".to_owned()).digest().to_string();
        assert_eq!(
            known,
            "ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad"
        );
    }
}
