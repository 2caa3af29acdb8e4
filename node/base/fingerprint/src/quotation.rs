//! Finds the end of a quoted text, and decides whether it is a value, a name or the reason of the error.
//!
//! Most quoted texts are values. A reason is known by its place, and in a doubtful place also by its words:
//!
//! | place | example | is a reason |
//! |---|---|---|
//! | after a label or a key | `'message': 'Overloaded'` | always |
//! | among an exception's arguments | `(2006, 'MySQL server has gone away')` | if it is a phrase, and not a proper name |
//! | in another list, after `failed` or `said` | `{'age': ['Not a number']}` | if it has the words of a failure |
//! | anywhere | `body "{\"error\": …}"` | if it has a key or an exception of the first two rows |

use std::borrow::Cow;

use crate::GroupingVersion::{self, V1};
use crate::labels::PrecedingText;
use crate::summary::summary;
use crate::words::{is_exception_name, is_word_char};

const QUOTES: [(char, char); 6] = [
    ('"', '"'),
    ('\'', '\''),
    ('“', '”'),
    ('‘', '’'),
    ('«', '»'),
    ('「', '」'),
];
/// Runtimes and validators quote code after one of these, or before one of the next.
const BEFORE_CODE: [&str; 10] = [
    "invoke",
    "because",
    "return value of",
    "variable",
    "array key",
    "import name",
    "undefined constant",
    "index #, name",
    "validation for",
    "failed on the",
];
const AFTER_CODE: [&str; 7] = [
    " is not defined",
    " is undefined",
    " is required",
    " is a required",
    " as it is ",
    " object has ",
    " object is ",
];
const PYTHON_TYPES: [&str; 9] = [
    "NoneType", "str", "int", "float", "bool", "bytes", "list", "tuple", "dict",
];
/// The values of these keys are reasons, besides those after the [labels of names](PrecedingText::is_name_label).
const REASON_KEYS: [&str; 10] = [
    "detail",
    "msg",
    "errmsg",
    "error_msg",
    "error_description",
    "err",
    "errors",
    "cause",
    "stderr",
    "str",
];
/// The values of these keys are reasons in some APIs, and users' texts in others.
const DOUBTFUL_KEYS: [&str; 6] = ["description", "title", "text", "info", "hint", "m"];
/// The lists after these keys name the field that a validator has refused.
const FIELD_KEYS: [&str; 3] = ["loc", "path", "param"];
/// The endings of the names of exceptions.
const EXCEPTIONS: [&str; 7] = [
    "error",
    "exception",
    "timeout",
    "fault",
    "failure",
    "warning",
    "errordetail",
];
/// A text after one of these may be the answer of another program.
const REPORTING_WORDS: [&str; 12] = [
    "failed",
    "failure",
    "exception",
    " with",
    " by",
    " said",
    " says",
    " returned",
    " replied",
    " answered",
    "response",
    "body",
];
/// Reasons have these words, and names of people, products and files rarely do. Ascending.
const FAILURE_WORDS: [&str; 57] = [
    "aborted",
    "already",
    "bad",
    "broken",
    "busy",
    "canceled",
    "cancelled",
    "cannot",
    "closed",
    "conflict",
    "deadlock",
    "declined",
    "denied",
    "disabled",
    "down",
    "empty",
    "error",
    "exceeded",
    "exceeds",
    "exception",
    "exhausted",
    "expected",
    "expired",
    "failed",
    "failure",
    "forbidden",
    "full",
    "gone",
    "illegal",
    "incorrect",
    "insufficient",
    "interrupted",
    "invalid",
    "locked",
    "lost",
    "malformed",
    "mismatch",
    "missing",
    "must",
    "no",
    "not",
    "overloaded",
    "refused",
    "rejected",
    "required",
    "reset",
    "should",
    "timed",
    "timeout",
    "too",
    "unable",
    "unauthorized",
    "unavailable",
    "unexpected",
    "unknown",
    "unreachable",
    "unsupported",
];
/// `Not Found` and `Too Many Requests` are reasons, and longer texts with a capital in most words are titles.
const CAPITALISED_WORDS_MAX: usize = 3;
/// More open quotations of one kind are stray quotes. Without this bound, each would be followed to the end of the message.
const UNESCAPED_DEPTH_MAX: usize = 3;
/// The characters that count as a word in scripts such as Chinese.
const UNSPACED_WORD_CHARS: usize = 5;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Content {
    /// An expression of the program.
    Code,
    /// A name or a reason, which may have values of its own.
    Text,
    Value,
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct Quotation<'a> {
    pub(crate) opening: char,
    pub(crate) inner: &'a str,
    pub(crate) closing: char,
    pub(crate) after: &'a str,
}

impl<'a> Quotation<'a> {
    /// `None` unless the text begins with a quotation. Python's bytes have a `b` before theirs.
    pub(crate) fn at(text: &'a str, version: GroupingVersion) -> Option<Self> {
        let text = text.strip_prefix('b').filter(|_| version > V1).unwrap_or(text);
        let first = text.chars().next()?;
        let (opening, closing) = QUOTES.into_iter().find(|(opening, _)| *opening == first)?;
        let rest = &text[opening.len_utf8()..];
        let nearest = rest.find(closing)?;
        let end = match version > V1 && opening == closing {
            true => matching_quote(rest, closing).unwrap_or(nearest),
            false => nearest,
        };
        Some(Self {
            opening,
            inner: &rest[..end],
            closing,
            after: &rest[end + closing.len_utf8()..],
        })
    }

    pub(crate) fn content(&self, before: PrecedingText<'_>) -> Content {
        let Self { inner, after, .. } = *self;
        let is_code = before.is_label(&BEFORE_CODE)
            || AFTER_CODE.iter().any(|words| after.starts_with(words))
            || (self.opening == '\'' && PYTHON_TYPES.contains(&inner));
        let is_whole_message = before.text.is_empty() && (after.is_empty() || after.starts_with(" object"));
        let is_key = after.starts_with(':') && before.text.trim_end().ends_with(['{', ',']);
        if is_code && !inner.contains(['@', '/']) {
            Content::Code
        } else if is_whole_message || is_key || before.is_name_label() || self.is_reason(before) {
            Content::Text
        } else {
            Content::Value
        }
    }

    /// The inner text as it was before a program quoted it, without the lines after its reason.
    pub(crate) fn text(&self, version: GroupingVersion) -> Cow<'a, str> {
        if version == V1 || !self.inner.contains('\\') {
            return self.inner.into();
        }
        let (mut plain, mut chars) = (String::with_capacity(self.inner.len()), self.inner.chars());
        while let Some(c) = chars.next() {
            match (c, chars.clone().next()) {
                ('\\', Some(escaped @ ('"' | '\'' | '\\' | '/'))) => plain.push(escaped),
                ('\\', Some('n')) => plain.push('\n'),
                ('\\', Some('r' | 't')) => plain.push(' '),
                _ => {
                    plain.push(c);
                    continue;
                }
            }
            chars.next();
        }
        summary(&plain, version).into()
    }

    /// See the table above.
    pub(crate) fn is_reason(&self, before: PrecedingText<'_>) -> bool {
        if before.version == V1 {
            return false;
        }
        let is_one_of = |key: Option<&str>, keys: &[&str]| key.is_some_and(|key| is_listed(key, keys));
        let is_element = before.text.trim_end().ends_with(['(', '[', ',']);
        let list = is_element.then(|| before.enclosing()).flatten();
        let is_field = match list {
            Some((outer, _)) => is_one_of(outer.key(), &FIELD_KEYS),
            None => is_one_of(before.key(), &["param"]),
        };
        if is_field || is_one_of(before.key(), &REASON_KEYS) || follows_apple_code(before.text) {
            return true;
        }
        if before.text.ends_with("KeyError(") || has_reason_inside(self.inner) {
            return true;
        }
        // Django REST framework writes `ErrorDetail(string='…')`.
        let list = list.or_else(|| before.text.ends_with("(string=").then(|| before.enclosing())?);
        let is_announced = before.is_label(&REPORTING_WORDS) || is_one_of(before.key(), &DOUBTFUL_KEYS);
        // Validators give the reasons for each field as sentences.
        let is_sentence = self.inner.starts_with(char::is_uppercase) && self.inner.ends_with('.');
        if list.is_none() && !is_announced && !(is_sentence && before.text.starts_with('{')) {
            return false;
        }
        let wording = Wording::of(self.inner);
        let is_phrase = wording.words > 1 && !wording.is_capitalised();
        let tells_failure = wording.has_failure_word && (is_phrase || wording.words <= CAPITALISED_WORDS_MAX);
        match list {
            Some((outer, _)) if has_arguments_of_exception(outer) => is_phrase || tells_failure,
            Some((_, b'[')) if is_phrase && is_sentence => true,
            _ => tells_failure && wording.words > 1,
        }
    }
}

/// The position of the quote that closes a quotation. It passes over escaped quotes, apostrophes and inner quotations.
fn matching_quote(text: &str, quote: char) -> Option<usize> {
    let mut depth = 0;
    for (at, _) in text.match_indices(quote) {
        let (before, after) = (&text[..at], &text[at + 1..]);
        let is_escaped = (before.len() - before.trim_end_matches('\\').len()) % 2 == 1;
        let is_apostrophe = quote == '\'' && before.ends_with(is_word_char) && after.starts_with(is_word_char);
        let is_opening = before.ends_with([' ', '(', '[', '{', '=', ':', ','])
            && after.starts_with(|c: char| !c.is_whitespace() && !matches!(c, ')' | ']' | '}' | ',' | ':' | ';' | '.'));
        match () {
            () if is_escaped || is_apostrophe => {}
            () if is_opening && depth == UNESCAPED_DEPTH_MAX => return None,
            () if is_opening => depth += 1,
            () if depth > 0 => depth -= 1,
            () => return Some(at),
        }
    }
    None
}

fn is_listed(word: &str, list: &[&str]) -> bool {
    list.iter().any(|listed| listed.eq_ignore_ascii_case(word))
}

/// Apple's errors have their description after `Code=-1001`.
fn follows_apple_code(before: &str) -> bool {
    let before_number = before.trim_end_matches(|c: char| c.is_ascii_digit() || matches!(c, ' ' | '-' | '#'));
    before_number.ends_with(" Code=")
}

/// Whether the bracket after this text has the arguments of an exception. Python prints them without a name as the whole message,
/// and SQLAlchemy after the name in brackets.
fn has_arguments_of_exception(before: PrecedingText<'_>) -> bool {
    let text = before.text.trim_end_matches([' ', ')']);
    text.is_empty() || PrecedingText { text, ..before }.is_label(&EXCEPTIONS)
}

/// Whether the text is an exception with its arguments, or a document with the key of a reason.
fn has_reason_inside(text: &str) -> bool {
    if text.starts_with(['{', '[']) {
        let mut words = text.split(['"', '\'']).map(|word| word.trim_end_matches('\\'));
        let is_key = |word: &str| is_listed(word, &["error", "message", "reason"]) || is_listed(word, &REASON_KEYS);
        return words.any(is_key);
    }
    let rest = text.trim_start_matches(|c: char| c.is_ascii_alphanumeric() || c == '.');
    let name = &text[..text.len() - rest.len()];
    rest.starts_with(['(', ':']) && name.rsplit('.').next().is_some_and(is_exception_name)
}

fn is_failure_word(word: &str) -> bool {
    let lowercase = || word.bytes().map(|byte| byte.to_ascii_lowercase());
    FAILURE_WORDS
        .binary_search_by(|listed| listed.bytes().cmp(lowercase()))
        .is_ok()
}

/// The words of a text, without its numbers and ids.
#[derive(Default)]
struct Wording {
    words: usize,
    capitalised: usize,
    has_failure_word: bool,
}

impl Wording {
    fn of(text: &str) -> Self {
        let mut wording = Self::default();
        for word in text
            .split(' ')
            .map(|word| word.trim_matches(|c: char| !c.is_alphanumeric()))
        {
            if word.is_empty()
                || !word
                    .chars()
                    .all(|c| c.is_alphabetic() || matches!(c, '\'' | '\\' | '-' | '_'))
            {
                continue;
            }
            // Without spaces, a text that is longer than a person's name counts as several words.
            let unspaced = word.chars().filter(|c| c.is_alphabetic() && !is_word_char(*c)).count();
            wording.words += 1 + unspaced / UNSPACED_WORD_CHARS;
            wording.capitalised += usize::from(word.starts_with(char::is_uppercase));
            wording.has_failure_word =
                wording.has_failure_word || word.ends_with("n't") || word.split('_').any(is_failure_word);
        }
        wording
    }

    /// A title has small letters only in words such as `of`.
    fn is_capitalised(&self) -> bool {
        4 * self.capitalised >= 3 * self.words
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::masked_message;

    /// The ways in which programs quote a reason. `TEXT` is quoted as Python does it, and `JSON` as JSON does.
    const FORMS: [&str; 16] = [
        "(1213, TEXT)",
        "(1213, bTEXT)",
        "('08S01', TEXT)",
        "(pymysql.err.OperationalError) (1213, TEXT)\n[SQL: SELECT 1]",
        "('Connection aborted.', ConnectionResetError(104, TEXT))",
        "Max retries exceeded with url: /a (Caused by SSLError(SSLCertVerificationError(1, TEXT)))",
        "Error code: 400 - {'type': 'error', 'error': {'type': 'invalid', 'message': TEXT}, 'request_id': 'a'}",
        "{'detail': TEXT}",
        "[{'type': 'missing', 'loc': ('body', 'age'), 'msg': TEXT}]",
        "{'age': [ErrorDetail(string=TEXT, code='invalid')]}",
        "[TEXT]",
        "400, message=TEXT, url='http://shop/a'",
        "<AioRpcError of RPC that terminated with:\n\tstatus = StatusCode.ABORTED\n\tdetails = \"PLAIN\"\n>",
        "400 Bad Request: \"{\"detail\": JSON}\"",
        "Error Domain=Shop Code=1 \"PLAIN\" UserInfo={a=b}",
        "the server answered {\"errors\": [JSON]}",
    ];

    fn written(form: &str, reason: &str) -> String {
        let json = format!("\"{}\"", reason.replace('"', "\\\""));
        let python = match reason.contains('\'') && !reason.contains('"') {
            true => json.clone(),
            false => format!("'{}'", reason.replace('\'', "\\'")),
        };
        let message = form.replace("TEXT", &python).replace("JSON", &json);
        masked_message(&message.replace("PLAIN", reason), 400)
    }

    #[test]
    fn the_words_of_failures_ascend() {
        assert!(FAILURE_WORDS.is_sorted());
    }

    #[test]
    fn a_reason_in_a_doubtful_place_needs_the_words_of_a_failure() {
        for (message, expected) in [
            ("{'age': ['Not a number']}", None),
            ("{'age': ['Enter a whole number.']}", None),
            ("failed with 'connection reset by peer'", None),
            ("query failed: (2006, 'MySQL server can't answer')", None),
            ("(404, 'Not Found')", None),
            ("RemoteDisconnected('Remote end closed connection')", None),
            (
                "broken by 'SSLError(\"no cipher\")': /a",
                Some("broken by 'SSLError(\"no cipher\")': #"),
            ),
            ("{'age': 'This field is required.'}", None),
            ("{'description': 'chat not found'}", None),
            ("RequestError(400, 'index_not_found')", None),
            ("(1213, '检测到死锁请重试')", None),
            ("ResponseError('too many 503 error responses')", None),
            ("the search failed: 'the red shoes'", Some("the search failed: '#'")),
            (
                "the search failed: 'No Country for Old Men'",
                Some("the search failed: '#'"),
            ),
            ("invalid literal: 'not a number'", Some("invalid literal: '#'")),
            ("{'note': 'do not ring'}", Some("{'note': '#'}")),
            ("no film 'not a love story'", Some("no film '#'")),
            ("unknown states ['expired']", Some("unknown states ['#']")),
            ("(7, 'Bob Meyer')", Some("(#, '#')")),
            ("UserNotFoundError('ann')", Some("UserNotFoundError('#')")),
            ("('no such user', 'ann')", Some("('no such user', '#')")),
            ("sold out: ['red shoes', 'blue hat']", Some("sold out: ['#']")),
            ("bad input '{\"ann\": 1}'", Some("bad input '#'")),
            ("Error: \"'ann' is too long\"", Some("Error: \"'#' is too long\"")),
            (r#"user \"ann\" is in "red""#, Some(r##"user \"#" is in "#""##)),
            ("no key b'ann'", Some("no key '#'")),
            ("entry 'o'brien' for key 'login'", Some("entry '#' for key 'login'")),
            (r#"no file "C:\ann\""#, Some(r##"no file "#""##)),
        ] {
            assert_eq!(masked_message(message, 200), expected.unwrap_or(message));
        }
    }

    proptest! {
        #[test]
        fn a_quoted_reason_keeps_its_words_and_loses_its_values(
            form in prop::sample::select(&FORMS[..]),
            reason in prop::sample::select(&[
                "The server has gone away after NUMBER ms",
                "Duplicate entry 'NAME' in row NUMBER",
                "Can't read the file \"NAME\": it's empty",
            ][..]),
            names in prop::array::uniform2("[a-z]{1,8}( [A-Za-z]{1,8}){0,3}"),
            numbers in any::<[u16; 2]>(),
        ) {
            let masked = |at: usize, reason: &str| {
                written(form, &reason.replace("NAME", &names[at]).replace("NUMBER", &numbers[at].to_string()))
            };
            prop_assert_eq!(masked(0, reason), masked(1, reason));
            prop_assert_ne!(masked(0, reason), masked(0, &format!("{reason} again")));
        }
    }
}
