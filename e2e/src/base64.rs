//! Base64 with the standard alphabet and padding, for Content-MD5, Azure shared keys and the ids in Tempo's JSON.

use anyhow::Context as _;
use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, STANDARD_PAD_INDIFFERENT};

pub fn encode(bytes: &[u8]) -> String {
    STANDARD.encode(bytes)
}

pub(crate) fn decode(text: &str) -> anyhow::Result<Vec<u8>> {
    let bytes = STANDARD_PAD_INDIFFERENT.decode(text);
    bytes.with_context(|| format!("{text:?} is not base64"))
}

#[cfg(test)]
mod tests {
    #[test]
    fn round_trip() {
        for (plain, encoded) in [
            ("", ""),
            ("f", "Zg=="),
            ("fo", "Zm8="),
            ("foo", "Zm9v"),
            ("foob", "Zm9vYg=="),
        ] {
            assert_eq!(super::encode(plain.as_bytes()), encoded);
            assert_eq!(super::decode(encoded).unwrap(), plain.as_bytes());
        }
        assert!(super::decode("a b").is_err());
    }
}
