//! Masks the values in an error's message: numbers, ids, addresses, paths, quoted texts and the values of `key=value`.
//!
//! A value stays if the words before it say that it names the kind of the error, like the status in `status code 503` or the name
//! in `constraint "login_key"`.

use crate::beginning;
use crate::summary::summary;
use crate::words::{has_digit, is_random};

pub(crate) const MESSAGE_BYTES_MAX: usize = 2048;
const MASK: &str = "#";
const ESCAPE: char = '\x1b';
const QUOTES: [(char, char); 6] = [
    ('"', '"'),
    ('\'', '\''),
    ('“', '”'),
    ('‘', '’'),
    ('«', '»'),
    ('「', '」'),
];
/// A text in quotes or after `=` that follows one of these is a name in the code or the schema, or a message itself.
const NAME_LABELS: [&str; 28] = [
    "constraint",
    "relation",
    "column",
    "table",
    "index",
    "for key",
    "field",
    "attribute",
    "property",
    "reading",
    "setting",
    "module",
    "named",
    "function",
    "method",
    "argument",
    "parameter",
    "class",
    "type",
    "error",
    "errno",
    "code",
    "status",
    "reason",
    "message",
    "details",
    "desc",
    "\"path",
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
/// Java leaves the values after these without quotes.
const VALUE_LABELS: [&str; 2] = ["UUID string", "enum constant"];
/// A number from 400 to 599 after one of these is an HTTP status.
const STATUS_LABELS: [&str; 6] = ["status", "code", "http", "error", "returned", "response"];
/// Any short code after one of these names the error.
const CODE_LABELS: [&str; 6] = ["sqlstate", "errno", "error code", "exit code", "exit status", "(code"];
const CODE_BYTES_MAX: usize = 5;
/// The unit of a number depends on its size.
const UNITS: [&str; 16] = [
    "ns", "us", "ms", "s", "sec", "second", "seconds", "byte", "bytes", "B", "KB", "MB", "GB", "KiB", "MiB", "GiB",
];
const DATE_WORDS: [&str; 19] = [
    "Mon", "Tue", "Wed", "Thu", "Fri", "Sat", "Sun", "Jan", "Feb", "Mar", "Apr", "May", "Jun", "Jul", "Aug", "Sep",
    "Oct", "Nov", "Dec",
];
const TOP_LEVEL_DOMAINS: [&str; 4] = [".com", ".net", ".org", ".io"];

/// The first characters of a message's summary, with `#` for each value or list of values.
pub fn masked_message(message: &str, chars_max: usize) -> String {
    let mut masker = Masker::default();
    masker.add(&summary(&without_colours(beginning(message, MESSAGE_BYTES_MAX))));
    masker.out.trim_end().chars().take(chars_max).collect()
}

/// The text without the escape sequences of terminals.
pub(crate) fn without_colours(text: &str) -> String {
    let mut pieces = text.split(ESCAPE);
    let mut plain = pieces.next().unwrap_or_default().to_owned();
    for piece in pieces {
        let after_sequence = piece
            .strip_prefix('[')
            .and_then(|sequence| sequence.split_once(|c| ('@'..='~').contains(&c)));
        plain.push_str(after_sequence.map_or(piece, |(_, rest)| rest));
    }
    plain
}

/// The scripts from Thai on, such as Chinese, have no spaces between their words and a number.
fn is_word_char(c: char) -> bool {
    c.is_alphanumeric() && c < '\u{0E00}'
}

fn is_token_char(c: char) -> bool {
    is_word_char(c) || matches!(c, '-' | '_' | '.' | '/' | '\\' | '@' | '+' | '%' | '~')
}

/// The length of the text up to the first character that ends it.
fn length_until(text: &str, is_end: impl Fn(char) -> bool) -> usize {
    text.find(is_end).unwrap_or(text.len())
}

/// The length of a URL, a path or the value of a key, without the punctuation of the sentence around it.
fn value_length(text: &str) -> usize {
    let is_end = |c: char| c.is_whitespace() || "\"'`,;)]>，。".contains(c);
    text[..length_until(text, is_end)].trim_end_matches(['.', ':']).len()
}

fn is_path(token: &str) -> bool {
    let is_absolute = token.starts_with(['/', '\\']) || token.starts_with("./") || token.starts_with("~/");
    token.contains(is_word_char) && (is_absolute || token.matches('/').count() >= 2)
}

/// Whether the token is an e-mail address, a host, or a file before its line number.
fn is_address(token: &str, after: &str) -> bool {
    let has_port = after
        .strip_prefix(':')
        .is_some_and(|port| port.starts_with(|c: char| c.is_ascii_digit()));
    let has_domain = TOP_LEVEL_DOMAINS.iter().any(|domain| token.ends_with(domain));
    token.contains('.') && (token.contains('@') || has_port || has_domain)
}

fn begins_date(token: &str, after: &str) -> bool {
    let next = after.trim_start_matches([' ', ',']);
    let continues_date =
        next.starts_with(|c: char| c.is_ascii_digit()) || DATE_WORDS.iter().any(|word| next.starts_with(word));
    DATE_WORDS.contains(&token) && continues_date
}

#[derive(Default)]
struct Masker {
    out: String,
}

impl Masker {
    /// Calls itself for a quoted text, which has no quote of the same kind, so the depth is at most the number of [`QUOTES`].
    fn add(&mut self, text: &str) {
        let mut rest = text;
        while let Some(first) = rest.chars().next() {
            let length = match first {
                '=' => self.add_assignment(rest),
                _ if is_token_char(first) => self.add_token(rest),
                _ => self.add_quoted(rest).unwrap_or_else(|| self.add_char(first)),
            };
            rest = &rest[length..];
        }
    }

    /// This method and the next three return the number of bytes that they have taken.
    fn add_char(&mut self, c: char) -> usize {
        if !c.is_whitespace() && !c.is_control() {
            self.out.push(c);
        } else if !self.out.is_empty() && !self.out.ends_with(' ') {
            self.out.push(' ');
        }
        c.len_utf8()
    }

    fn add_assignment(&mut self, text: &str) -> usize {
        let value = &text[1..];
        let has_key = self.out.ends_with(|c| is_word_char(c) || matches!(c, ')' | '#'));
        let is_value = has_key && !self.follows(&NAME_LABELS) && !value.starts_with(['=', '>', '"', '\'', '{']);
        self.out.push('=');
        if !is_value {
            return 1;
        }
        self.out.push_str(MASK);
        let closing = [('(', ')'), ('[', ']')]
            .into_iter()
            .find_map(|(opening, closing)| value.strip_prefix(opening)?.find(closing));
        1 + closing.map_or_else(
            || length_until(&value[..value_length(value)], |c| c == '}'),
            |inner| inner + 2,
        )
    }

    /// `None` unless the text begins with a quotation. An apostrophe follows a letter.
    fn add_quoted(&mut self, text: &str) -> Option<usize> {
        let (opening, closing) = QUOTES.into_iter().find(|(opening, _)| text.starts_with(*opening))?;
        let (inner, after) = text[opening.len_utf8()..].split_once(closing)?;
        if opening == '\'' && self.out.ends_with(is_word_char) {
            return None;
        }
        let is_whole_message = self.out.is_empty() && (after.is_empty() || after.starts_with(" object"));
        let is_json_key = after.starts_with(':') && self.out.trim_end().ends_with(['{', ',']);
        let is_code = self.follows(&BEFORE_CODE)
            || AFTER_CODE.iter().any(|words| after.starts_with(words))
            || (opening == '\'' && PYTHON_TYPES.contains(&inner));
        if is_code && !inner.contains(['@', '/']) {
            // The number of a variable or a closure changes with the code around it.
            self.out.push(opening);
            for piece in inner.split_inclusive(|c: char| c.is_ascii_digit() || c.is_control()) {
                let name = piece.trim_end_matches(|c: char| c.is_ascii_digit() || c.is_control());
                self.out.push_str(name);
                if name.len() < piece.len() && !self.out.ends_with(MASK) {
                    self.out.push_str(MASK);
                }
            }
            self.out.push(closing);
        } else if is_whole_message || is_json_key || self.follows(&NAME_LABELS) {
            self.out.push(opening);
            self.add(inner);
            self.out.push(closing);
        } else {
            self.add_mask(&format!("{opening}{MASK}{closing}"));
        }
        Some(text.len() - after.len())
    }

    fn add_token(&mut self, text: &str) -> usize {
        let whole = &text[..length_until(text, |c| !is_token_char(c))];
        let token = Some(whole.trim_end_matches('.'))
            .filter(|token| !token.is_empty())
            .unwrap_or(whole);
        let after = &text[token.len()..];
        if after.starts_with("://") || is_path(token) {
            self.add_mask(MASK);
            return value_length(text).max(token.len());
        }
        let is_unit = UNITS.contains(&token) && self.out.trim_end().ends_with(MASK);
        if self.is_code(token, after) {
            self.out.push_str(token);
        } else if self.follows(&VALUE_LABELS) {
            self.out.push_str(token.trim_end_matches(|c| c != '.'));
            self.out.push_str(MASK);
        } else if is_address(token, after) || begins_date(token, after) || is_unit {
            self.add_mask(MASK);
        } else if has_digit(token) || token.split('.').any(is_random) {
            self.add_mask(MASK);
            // The module of a class may have a digit, like `psycopg2`.
            let is_class = |name: &&str| name.starts_with(char::is_uppercase) && !has_digit(name) && !is_random(name);
            if let Some(class) = token.rsplit('.').next().filter(is_class) {
                self.out.extend([".", class]);
            }
        } else {
            self.out.push_str(token);
        }
        token.len()
    }

    /// Values in a row are one: a list, an address with its port, or the parts of a time.
    fn add_mask(&mut self, mask: &str) {
        let before = self.out.trim_end_matches([' ', ',', ':', ';', '.', '-', '/']);
        match before.ends_with(mask) {
            true => self.out.truncate(before.len()),
            false => self.out.push_str(mask),
        }
    }

    fn is_code(&self, token: &str, after: &str) -> bool {
        let is_status = token.len() == 3 && token.parse().is_ok_and(|code: u16| (400..600).contains(&code));
        let precedes_phrase = after.trim_start_matches([' ', ':']).starts_with(char::is_uppercase);
        let is_http = is_status && (self.follows(&STATUS_LABELS) || (self.out.is_empty() && precedes_phrase));
        is_http || (token.len() <= CODE_BYTES_MAX && has_digit(token) && self.follows(&CODE_LABELS))
    }

    /// Whether the last word ends with one of the labels, as `statusCode` and `KeyError` do.
    fn follows(&self, labels: &[&str]) -> bool {
        let before = self.out.trim_end_matches([' ', ':', '=', '"', '[']).as_bytes();
        let ends_with =
            |label: &&str| before[before.len().saturating_sub(label.len())..].eq_ignore_ascii_case(label.as_bytes());
        labels.iter().any(ends_with)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[track_caller]
    fn check(cases: &[(&str, &str)]) {
        for (message, expected) in cases {
            assert_eq!(masked_message(message, 200), *expected);
        }
    }

    #[test]
    fn values_are_masked() {
        check(&[
            ("no account for ann.lee@example.com.", "no account for #."),
            (
                r#"Get "http://catalog/items/ab?c=d": deadline exceeded"#,
                r##"Get "#": deadline exceeded"##,
            ),
            ("fetch https://a.example/b?c=d failed", "fetch # failed"),
            ("open /var/data/ann: no such file", "open #: no such file"),
            (r"cannot read C:\Users\ann\a.txt", "cannot read C:#"),
            ("dial tcp 10.0.0.7:5432: refused", "dial tcp #: refused"),
            ("no route to db.shop.svc:5432", "no route to #"),
            ("user 'ann lee' can't sign in", "user '#' can't sign in"),
            ("denied user=ann role= ids=[a, b] ok", "denied user=# role=# ids=# ok"),
            ("Key (login)=(ann) exists", "Key (login)=# exists"),
            ("missing 1, -2, 3 and 'a', 'b'", "missing # and '#'"),
            ("took 1.5 s for 20 KB", "took # for #"),
            ("expired on Mon, Jan 4 13:01:21 2027", "expired on #"),
            ("bad token hGtRbQwXzLmNpKvCdFsAeYuJ", "bad token #"),
            ("订单17不存在", "订单#不存在"),
        ]);
    }

    #[test]
    fn names_and_codes_are_kept() {
        let kept = [
            r#"duplicate key value violates unique constraint "login_key""#,
            "Cannot read properties of undefined (reading 'price')",
            "'NoneType' object has no attribute 'id'",
            "Request failed with status code 503",
            "404 Not Found",
            "rpc error: code = Unavailable desc = I/O error",
            "failed (SQLSTATE 40P01) with reason=timeout",
            r#"{"error":"card expired"}"#,
            r#"Cannot invoke "shop.Customer.getEmail()" because "this.customer" is null"#,
            "name 'total' is not defined",
            r#"Undefined array key "price""#,
            "unsupported operand type(s) for +: 'int' and 'NoneType'",
            r"App\Models\User has no DataIntegrityViolationException",
        ];
        check(&kept.map(|message| (message, message)));
        check(&[
            (r#"because "<local12>" is null"#, r#"because "<local#>" is null"#),
            ("No enum constant shop.Colour.pink", "No enum constant shop.Colour.#"),
            ("500 items have status 7", "# items have status #"),
            ("psycopg2.errors.DeadlockDetected", "#.DeadlockDetected"),
        ]);
    }

    #[test]
    fn colours_details_and_stack_traces_are_dropped() {
        check(&[
            ("\x1b[1;31mtimeout\x1b[39m", "timeout"),
            ("duplicate key\nDETAIL: ann exists", "duplicate key"),
            ("boom at Cart.java:17\n\tat shop.Cart.add(Cart.java:17)", "boom at #"),
            (
                "\nInvalid invocation:\n\n  no such row\nmore",
                "Invalid invocation: no such row",
            ),
            (
                "Traceback (most recent call last):\n  File \"a.py\", line 7\nOSError: full",
                "OSError: full",
            ),
        ]);
    }

    #[test]
    fn a_first_line_without_a_reason_is_continued() {
        check(&[
            (
                "[\n  {\n    \"path\": [\n      \"email\"\n    ],\n    \"received\": \"ann\"\n  }\n]",
                r##"[ { "path": [ "email" ], "received": "#" } ]"##,
            ),
            (
                "Invalid `order.create()` invocation in\n/srv/a.js:14:31\n→ 14 order.create(\nTimed out",
                "Invalid `order.create()` invocation: Timed out",
            ),
            (
                "1 validation error for Order\nemail\n  Field required [type=missing, input_value={'ann': 1}]\n  See #",
                "# validation error for Order email Field required",
            ),
            ("Request failed\ncard expired\nat noon", "Request failed card expired"),
            ("Error\n    at pay (/srv/a.js:1:2)", "Error"),
        ]);
    }

    proptest! {
        #[test]
        fn any_text_gives_one_short_line(any in r#"([-=:/.'"“”(\[)\x1b\n ]|code|a|7|é|订|\PC){0,400}"#) {
            let masked = masked_message(&any, 200);
            prop_assert!(masked.chars().count() <= 200 && !masked.contains(char::is_control));
        }

        #[test]
        fn the_values_do_not_matter(name in "[a-z]{1,12}", number in any::<i64>()) {
            let message = format!("order {number} of {name}@shop.example at /srv/{name} by user={name} is '{name}'");
            prop_assert_eq!(masked_message(&message, 200), "order # of # at # by user=# is '#'");
        }
    }
}
