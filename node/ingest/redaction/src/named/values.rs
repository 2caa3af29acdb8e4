//! Decides whether the value of a secret's name is a secret, or a placeholder, a measurement, a reason or a piece of code.
//!
//! Invariant: no function here reads more than [`JUDGED_BYTES_MAX`] of a value, which keeps the search in a text linear.

use std::sync::LazyLock;

use regex::bytes::Regex;

use super::compile;
use super::names::{Name, starts_word};

/// The bytes at the start of a value by which it is judged.
pub(super) const JUDGED_BYTES_MAX: usize = 128;

/// Stands where a secret would: in SQL, templates and code, and in texts that are masked already. Booleans count too.
static PLACEHOLDER: LazyLock<Regex> = LazyLock::new(|| {
    compile(concat!(
        r"^(?:(?:\?\d*|[$:@](?:p|param)?\d{1,3}|@__\w+|%[sv]|%\(\w+\)s)(?:::[\w()\[\]]+)?|[$#]?\{+ ?[\w.]*(?:\(\))? ?\}+|<[a-z_ |-]+>",
        r"|\*+|=+|\.\.\.|null|none|nil|undefined|true|false|yes|no|on|off|(?:bearer|basic) ?|(?-i:hmac:[0-9a-f]{32})",
        r"|[\[(]?(?:redacted|filtered|masked|hidden)[\])]*|)$",
    ))
});
/// A count, a number with a fraction or a unit, an IP address, or a date.
static MEASUREMENT: LazyLock<Regex> = LazyLock::new(|| {
    compile(
        r"^-?(?:\d{1,5}|\d+(?:\.\d+)+(?:e[+-]?\d+)?|\de[+-]\d+|[\d.]+ ?(?:[num]?s|[mhd%]|[kmg]i?b)|\d{4}-\d\d-\d\d(?:t[\d:.+z-]+)?)$",
    )
});
static PATH: LazyLock<Regex> = LazyLock::new(|| compile(r"^(?:~|\.{0,2})/[\w.-]+(?:/[\w.-]*)*$"));
/// Words that follow the name of a secret in messages, and the names of types that follow it in code.
static PROSE: LazyLock<Regex> = LazyLock::new(|| {
    compile(concat!(
        r"^(?:auth|authentication|authorization|tokens?|credentials?|header|scheme|required|missing|invalid|expired|failed",
        r"|is|not|was|must|has|can|cannot|and|or|to|for|with|when|if|the|other|flag|option|argument|parameter|requires|needs",
        r"|instead|empty|unset|set|provided|incorrect|wrong|mismatch|ok|valid|unknown|denied|forbidden|unauthorized|revoked",
        r"|timeout|error|eof|str|string|bytes|int|bool|any)[.!]?$",
    ))
});
/// The name of an exception, an error code, or a technical term that has a digit.
static REASON: LazyLock<Regex> = LazyLock::new(|| {
    compile(concat!(
        r"^(?:(?-i:[\w.$]*[a-z\dA-Z](?:Exception|Error|Fault|Failure)|E[A-Z]{4,14}|(?:ERR|ERROR|SEC_E|STATUS)_[A-Z\d_]+",
        r"|(?:AADSTS|AADB2C|IDX|ORA|PLS|TNS|SQL|SQLSTATE|HTTP|ERR|E)[-_\[]?\d{3,7}\]?)|0x[8c][\da-f]{7}",
        r"|oauth[12]|base(?:32|64)(?:url)?|utf-?(?:8|16)|sha-?\d{1,3}|(?:hs|rs|es|ps|aes)-?\d{3}|x\.?509|pkcs#?\d\d?|ed25519",
        r"|argon2\w{0,2}|pbkdf2|http/?[\d.]+|tlsv?[\d.]+|saml2|auth0|u?int\d\d)\.?$",
    ))
});
/// Makes an identifier such as `AccessDenied` or `invalid_grant` a reason.
static FAILURE_WORD: LazyLock<Regex> = LazyLock::new(|| {
    compile(concat!(
        r"error|invalid|denied|not_?(?:found|set|allowed|valid|authorized)|nosuch|fail|expired|missing|required|exceeded",
        r"|unauth|unavailable|unknown|forbidden|mismatch|time_?d?_?out|too_?(?:short|long|many|weak)|disabled|malformed",
        r"|revoked|refused|incorrect|violation|throttl|exhausted|exists",
    ))
});

fn judged(value: &[u8]) -> &[u8] {
    &value[..value.len().min(JUDGED_BYTES_MAX)]
}

/// Whether a value whose ends are known is a secret. [`super::credentials`] judges the value of an `Authorization`.
pub(super) fn is_secret(name: Name, value: &[u8]) -> bool {
    let value = judged(value);
    let is_integer = value.iter().all(u8::is_ascii_digit);
    !is_placeholder(value)
        && match name {
            Name::Password => true,
            Name::Cookie => value.contains(&b'=') || value.starts_with(b"{\"") || looks_random(value),
            Name::Pin => value.len() >= 3 && (is_integer || looks_generated(value)),
            Name::Key => is_integer || !(is_measurement(value) || is_path(value)),
            Name::Token => !is_measurement(value) && !is_path(value),
            Name::Ambiguous | Name::Authorization => looks_generated(value),
            Name::Unlikely => is_long_token(value) && looks_random(value),
            Name::Parameter => false,
        }
}

pub(super) fn is_placeholder(value: &[u8]) -> bool {
    let value = judged(value);
    // `$DB_PASSWORD` and `:token` are variables, but `@dmin` and `$password1` may be passwords.
    let is_variable = |name: &[u8]| {
        let is_plain = name.iter().all(|byte| byte.is_ascii_alphabetic() || *byte == b'_');
        is_plain && Name::of(name).is_some()
    };
    PLACEHOLDER.is_match(value) || matches!(value, [b'$' | b':' | b'@', name @ ..] if is_variable(name))
}

pub(super) fn is_measurement(value: &[u8]) -> bool {
    MEASUREMENT.is_match(judged(value))
}

/// Base64 may begin with a slash too.
pub(super) fn is_path(value: &[u8]) -> bool {
    PATH.is_match(judged(value)) && !looks_random(value)
}

pub(super) fn is_prose(word: &[u8]) -> bool {
    PROSE.is_match(judged(word))
}

/// Whether a word says what went wrong: `ResourceNotFoundException`, `AADSTS7000222`, `invalid_grant`.
pub(super) fn is_reason(word: &[u8]) -> bool {
    REASON.is_match(judged(word)) || (word_count(word).is_some() && FAILURE_WORD.is_match(judged(word)))
}

/// Whether a word is an identifier with a number inside, such as `EC2MetadataUnavailable` or `db-credentials-v2`. People put the
/// digits of a password at its end.
pub(super) fn is_numbered_identifier(word: &[u8]) -> bool {
    let word = judged(word);
    let letters = Vec::from_iter(word.iter().copied().filter(|byte| !byte.is_ascii_digit()));
    let is_inside = !word.last().is_some_and(u8::is_ascii_digit) || matches!(word, [.., b'-' | b'/', b'v', _]);
    let numbers = word.chunk_by(|one, next| one.is_ascii_digit() == next.is_ascii_digit());
    let has_one_number = numbers.filter(|run| run[0].is_ascii_digit()).count() == 1 && word.len() - letters.len() <= 3;
    is_inside && has_one_number && word_count(&letters) > Some(1) && !looks_random(word)
}

/// Whether a word is the name of an exception. That is no secret even after `=`.
pub(super) fn is_exception(word: &[u8]) -> bool {
    (word.ends_with(b"Exception") || word.ends_with(b"Error")) && word_count(word) > Some(1)
}

/// Whether a value is more like a generated token than like a word, a phrase or an identifier.
pub(super) fn looks_generated(value: &[u8]) -> bool {
    let value = judged(value);
    let count = |class: fn(&u8) -> bool| value.iter().filter(|byte| class(byte)).count();
    let has_mixed_case = 4 * count(u8::is_ascii_uppercase) > value.len() && count(u8::is_ascii_lowercase) > 0;
    value.len() >= 6
        && count(|byte| byte.is_ascii_whitespace() || *byte == b'(') == 0
        && (count(u8::is_ascii_digit) > 0 || has_mixed_case || value.len() >= 24)
        && word_count(value).is_none()
        && !(is_measurement(value) || is_path(value) || is_reason(value))
}

/// Whether a value could be a login's one-time code or the key of an API, by its length and its characters.
pub(super) fn is_long_token(value: &[u8]) -> bool {
    let is_inside = |byte: &u8| byte.is_ascii_alphanumeric() || b"_.~%/=+-".contains(byte);
    value.len() >= 20 && judged(value).iter().all(is_inside) && looks_generated(value)
}

/// A stricter test than [`looks_generated`]: a run of letters and digits changes often between the cases and digits.
pub(super) fn looks_random(value: &[u8]) -> bool {
    let class = |byte: &u8| (byte.is_ascii_digit(), byte.is_ascii_uppercase());
    judged(value).split(|byte| !byte.is_ascii_alphanumeric()).any(|run| {
        let changes = run.array_windows().filter(|[one, next]| class(one) != class(next));
        let parts = || run.split(u8::is_ascii_digit).filter(|part| !part.is_empty());
        let is_word = |part: &[u8]| word_count(part).is_some();
        let is_acronym = |part: &[u8]| part.len() <= 3 && part.iter().all(u8::is_ascii_uppercase);
        let has_only_words = run.iter().filter(|byte| byte.is_ascii_digit()).count() <= 3
            && parts().all(|part| is_word(part) || is_acronym(part))
            && parts().any(|part| part.len() > 3 && is_word(part));
        run.len() >= 8 && changes.count() >= 3.max(run.len() / 6) && !has_only_words
    })
}

/// The number of words in an identifier such as `settings.API_KEY` or `AccessDenied`; `None` for any other value.
pub(super) fn word_count(value: &[u8]) -> Option<usize> {
    let value = judged(value);
    let (mut words, mut letters, mut vowels, mut length, mut consonants) = (0, 0, 0, 0, 0);
    for (at, byte) in value.iter().enumerate() {
        if b"_-./:$".contains(byte) {
            continue;
        }
        if starts_word(value, at) {
            (words, length, consonants) = (words + 1, 0, 0);
        }
        let is_vowel = b"aeiouy".contains(&byte.to_ascii_lowercase());
        consonants = if is_vowel { 0 } else { consonants + 1 };
        (letters, vowels, length) = (letters + 1, vowels + usize::from(is_vowel), length + 1);
        if !byte.is_ascii_alphabetic() || consonants > 5 || length > 20 {
            return None;
        }
    }
    // Random letters have short words and few vowels.
    (words > 0 && letters >= 3 * words && 4 * vowels >= letters).then_some(words)
}

/// Whether an unquoted value in SQL or in a line of source code is a column, a parameter, a variable or a call.
pub(super) fn is_reference(value: &[u8]) -> bool {
    let value = judged(value);
    let is_plain = |byte: &u8| byte.is_ascii_alphabetic() || *byte == b'_';
    match value {
        _ if looks_random(value) => false,
        [b'$' | b':' | b'@' | b'?' | b'%' | b'#' | b'{' | b'(' | b'[' | b'`', ..] => true,
        [first, ..] => {
            is_plain(first) && (value.iter().all(is_plain) || value.iter().any(|byte| b"._([".contains(byte)))
        }
        [] => true,
    }
}

/// Whether an unquoted value is code wherever it stands: `os.environ[`, `self.token`, `get_token(`.
pub(super) fn is_expression(value: &[u8]) -> bool {
    static EXPRESSION: LazyLock<Regex> = LazyLock::new(|| {
        compile(concat!(
            r"^(?:\$?(?:self|this|settings|config|cfg|conf|os|process|env|req|request|args|options|params|ctx)(?:\.|->)[a-z_]",
            r"|(?-i:[a-z]+(?:[._][a-z]+|[A-Z][a-z]+)+\())",
        ))
    });
    EXPRESSION.is_match(judged(value)) && !looks_random(value)
}
