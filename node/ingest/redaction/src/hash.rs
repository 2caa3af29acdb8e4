//! The keyed hash of a value: HMAC-SHA256, cut to 128 bits and written as `hmac:` and 32 hexadecimal digits.

use std::sync::Arc;

use aws_lc_rs::hmac;

const PREFIX: &[u8] = b"hmac:";
const DIGITS: usize = 32;
pub(crate) const HASH_BYTES: usize = PREFIX.len() + DIGITS;
/// A shorter key could be guessed from one value and its hash.
const KEY_BYTES_MIN: usize = 32;
/// Each key adds a comparison to every search for a hashed value.
const KEYS_MAX: usize = 8;

/// The current key, and then the former ones. Its `Debug` shows no key.
#[derive(Debug, Clone, Default)]
pub struct Keys {
    keys: Arc<[hmac::Key]>,
    is_lost: bool,
}

impl Keys {
    /// Reads one key from each line that is not blank.
    ///
    /// Errors: a message that quotes no key.
    pub fn parse(text: &str) -> Result<Self, String> {
        let lines = Vec::from_iter(text.lines().map(str::trim).filter(|line| !line.is_empty()));
        if !(1..=KEYS_MAX).contains(&lines.len()) || lines.iter().any(|line| line.len() < KEY_BYTES_MIN) {
            return Err(format!(
                "must have 1 to {KEYS_MAX} lines of {KEY_BYTES_MIN} characters or more"
            ));
        }
        let key = |line: &&str| hmac::Key::new(hmac::HMAC_SHA256, line.as_bytes());
        Ok(Self {
            keys: lines.iter().map(key).collect(),
            is_lost: false,
        })
    }

    /// Stands for a key that hashed stored values and is not in the file any more.
    pub fn lost() -> Self {
        Self {
            keys: Arc::default(),
            is_lost: true,
        }
    }

    pub(crate) fn is_lost(&self) -> bool {
        self.is_lost
    }

    /// A name of each key that does not reveal it, the current key's first.
    pub fn fingerprints(&self) -> Vec<String> {
        let of = |key| String::from_utf8_lossy(&hash(Some(key), b"fingerprint")[PREFIX.len()..][..16]).into_owned();
        self.keys.iter().map(of).collect()
    }

    pub fn is_empty(&self) -> bool {
        self.keys.is_empty()
    }

    pub(crate) fn current(&self) -> Option<&hmac::Key> {
        self.keys.first()
    }

    pub(crate) fn all(&self) -> &[hmac::Key] {
        &self.keys
    }
}

/// The hash of a text that is not one already. Without a key it is only the prefix.
pub(crate) fn hash(key: Option<&hmac::Key>, text: &[u8]) -> Vec<u8> {
    if text.len() == HASH_BYTES && begins_with_hash(text) {
        return text.to_vec();
    }
    let tag = key.map(|key| hmac::sign(key, text));
    let bytes = tag.iter().flat_map(|tag| tag.as_ref().iter().take(DIGITS / 2));
    let digits = bytes
        .flat_map(|byte| [byte >> 4, byte & 15])
        .map(|digit| b"0123456789abcdef"[usize::from(digit)]);
    PREFIX.iter().copied().chain(digits).collect()
}

pub(crate) fn begins_with_hash(text: &[u8]) -> bool {
    let digits = text.strip_prefix(PREFIX).and_then(|rest| rest.get(..DIGITS));
    digits.is_some_and(|digits| digits.iter().all(|digit| matches!(digit, b'0'..=b'9' | b'a'..=b'f')))
}
