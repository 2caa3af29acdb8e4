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
    /// Reads one key from each line, without its comment.
    ///
    /// Releases up to 0.6 took every whole line for a key, and stored spans may have such hashes. So each long line with a comment
    /// follows the keys as a former key, which searches use and new values never get.
    ///
    /// Errors: a message that quotes no key.
    pub fn parse(text: &str) -> Result<Self, String> {
        let lines = || text.lines().map(str::trim);
        let keys = Vec::from_iter(lines().map(without_comment).filter(|key| !key.is_empty()));
        if !(1..=KEYS_MAX).contains(&keys.len()) || keys.iter().any(|key| key.len() < KEY_BYTES_MIN) {
            return Err(format!(
                "must have 1 to {KEYS_MAX} keys of {KEY_BYTES_MIN} characters or more, each on a line of its own; a line that \
                 starts with # is a comment"
            ));
        }
        let former = lines().filter(|line| line.len() >= KEY_BYTES_MIN && without_comment(line) != *line);
        let all = keys.into_iter().chain(former.take(KEYS_MAX));
        Ok(Self {
            keys: all
                .map(|key| hmac::Key::new(hmac::HMAC_SHA256, key.as_bytes()))
                .collect(),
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

/// The key in a trimmed line; empty if the whole line is a comment.
fn without_comment(line: &str) -> &str {
    let marks_comment = |text: &str| ["#", "//", ";", "--"].iter().any(|mark| text.starts_with(mark));
    let Some((first_word, rest)) = line.split_once(char::is_whitespace) else {
        // A key in Base64 may start with `//` or `--`.
        return if line.starts_with('#') { "" } else { line };
    };
    if marks_comment(line) {
        ""
    } else if first_word.len() >= KEY_BYTES_MIN && marks_comment(rest.trim_start()) {
        first_word
    } else {
        line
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

#[cfg(test)]
mod tests {
    use super::*;

    const KEY: &str = "0123456789abcdef0123456789abcdef";

    /// The fingerprint of a whole line as a key.
    fn fingerprint(line: &str) -> String {
        let keys = Keys {
            keys: Arc::new([hmac::Key::new(hmac::HMAC_SHA256, line.as_bytes())]),
            is_lost: false,
        };
        keys.fingerprints().remove(0)
    }

    #[test]
    fn a_comment_never_hashes_new_values_and_still_serves_searches() {
        let trailing = format!("{KEY}  # since January");
        for line in [
            "# the newest key comes first, older ones below",
            "#the-newest-key-comes-first-older-ones-below",
            "########################################",
            "#fedcba9876543210fedcba9876543210",
            "\t # der neueste Schlüssel steht immer zuerst",
            "// the newest key comes first, older ones below",
            "; the newest key comes first, older ones below",
            "-- the newest key comes first, older ones below",
            &trailing,
        ] {
            for newline in ["\n", "\r\n"] {
                let found = Keys::parse(&[line, "", KEY].join(newline)).unwrap().fingerprints();
                assert_eq!(found[0], fingerprint(KEY), "{line}");
                assert!(found.contains(&fingerprint(line.trim())), "{line}");
            }
        }
        let with_short_comments = Keys::parse(&format!("{}{KEY}\n# end", "# keys\n".repeat(20))).unwrap();
        assert_eq!(with_short_comments.fingerprints(), [fingerprint(KEY)]);
    }

    #[test]
    fn a_key_that_only_resembles_a_comment_is_used_whole() {
        for key in [
            "//8BAgMEBQYHCAkKCwwNDg8QERITFBUWFxgZGhscHR4=",
            "--8BAgMEBQYHCAkKCwwNDg8QERITFBUWFxgZGhscHR4",
            "0123456789abcdef#0123456789abcdef",
            "a passphrase of many words, and #7 is one of them",
        ] {
            assert_eq!(Keys::parse(key).unwrap().fingerprints(), [fingerprint(key)]);
        }
    }

    #[test]
    fn a_file_with_only_comments_is_refused() {
        assert!(Keys::parse(&format!("# the key is still to be written below this line\n#{KEY}")).is_err());
    }
}
