//! Tells generated ids from names.

/// A name with fewer digits, such as `t2`, `utf8` or `sha256`, is no id.
const ID_DIGITS_MIN: usize = 4;
pub(crate) const HASH_BYTES_MIN: usize = 8;
const RANDOM_BYTES_MIN: usize = 20;

/// The scripts from Thai on, such as Chinese, have no spaces between their words and a number.
pub(crate) fn is_word_char(c: char) -> bool {
    c.is_alphanumeric() && c < '\u{0E00}'
}

pub(crate) fn has_digit(word: &str) -> bool {
    word.bytes().any(|byte| byte.is_ascii_digit())
}

pub(crate) fn is_hash(word: &str) -> bool {
    word.len() >= HASH_BYTES_MIN && word.bytes().all(|byte| byte.is_ascii_hexdigit())
}

/// Whether a word is a token of random letters. A name in camel case has fewer capitals.
pub(crate) fn is_random(word: &str) -> bool {
    let count = |is_counted: fn(&u8) -> bool| word.bytes().filter(is_counted).count();
    word.len() >= RANDOM_BYTES_MIN
        && 4 * count(u8::is_ascii_uppercase) >= word.len()
        && 5 * count(u8::is_ascii_lowercase) >= word.len()
}

pub(crate) fn is_exception_name(word: &str) -> bool {
    let is_name = word.starts_with(char::is_uppercase) && word.bytes().all(|byte| byte.is_ascii_alphanumeric());
    is_name && (word.ends_with("Error") || word.ends_with("Exception"))
}

/// The leading parts of a name such as `events_2027_01` that are plain words, with their separators.
pub(crate) fn plain_prefix(name: &str) -> &str {
    const SEPARATORS: [char; 4] = ['_', '-', '.', '/'];
    let is_plain = |part: &&str| {
        let word = part.trim_end_matches(SEPARATORS);
        word.len() < part.len() && !is_hash(word) && word.bytes().all(|byte| byte.is_ascii_lowercase())
    };
    &name[..name
        .split_inclusive(SEPARATORS)
        .take_while(is_plain)
        .map(str::len)
        .sum()]
}

/// Appends the name of a table or a field, with `?` for a date or an id in it.
pub(crate) fn push_name(out: &mut String, name: &str) {
    if name.bytes().filter(u8::is_ascii_digit).count() < ID_DIGITS_MIN {
        return out.push_str(name);
    }
    let bare = name.trim_matches(['"', '\'', '`']);
    let (opening, closing) = name.split_once(bare).unwrap_or_default();
    out.extend([opening, plain_prefix(bare), "?", closing]);
}
