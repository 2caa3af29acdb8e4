//! Masks the values in an error's message: numbers, ids, addresses, paths, quoted texts and the values of `key=value`.
//!
//! A value stays if the words before it say that it names the kind of the error, like the status in `status code 503` or the name
//! in `constraint "login_key"`.

use std::borrow::Cow;

use crate::GroupingVersion::{self, V1, V2};
use crate::addresses::with_ipv4_only;
use crate::beginning;
use crate::labels::PrecedingText;
use crate::quotation::{Content, Quotation};
use crate::summary::summary;
use crate::words::{HASH_BYTES_MIN, has_digit, is_exception_name, is_hash, is_random, is_word_char};

pub(crate) const MESSAGE_BYTES_MAX: usize = 2048;
/// The length of a masked message in a fingerprint, and the part of that which is kept from its end.
const CHARS_MAX: usize = 400;
const END_CHARS: usize = 150;
const V1_CHARS_MAX: usize = 200;
pub(crate) const MASK: &str = "#";
const ESCAPE: char = '\x1b';
/// A quotation that lies within so many others is masked whole.
const DEPTH_MAX: usize = 6;
/// Java leaves the values after these without quotes, also if they have spaces.
const VALUE_LABELS: [&str; 2] = ["UUID string", "enum constant"];
/// SQL Server leaves the values after this without quotes.
const DUPLICATE_KEY: &str = "key value is (";
/// A number from 400 to 599 after one of these is an HTTP status.
const STATUS_LABELS: [&str; 6] = ["status", "code", "http", "error", "returned", "response"];
/// Any short code after one of these names the error.
const CODE_LABELS: [&str; 6] = ["sqlstate", "errno", "error code", "exit code", "exit status", "(code"];
/// So does the value of one of these keys.
const CODE_KEYS: [&str; 4] = ["code", "error_code", "errorCode", "errcode"];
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
const PRIVATE_DOMAINS: [&str; 4] = [".internal", ".local", ".svc", ".example"];

/// The first characters of a message's summary, with `#` for each value or list of values.
pub fn masked_message(message: &str, chars_max: usize) -> String {
    first_chars(masked_after("", message, GroupingVersion::NEWEST), chars_max)
}

/// Whether `masked` is `text` with `#` in place of some of its parts.
pub fn is_masked_form(masked: &str, text: &str) -> bool {
    let mut parts = masked.split('#');
    let (Some(start), Some(end)) = (parts.next(), parts.next_back()) else {
        return false;
    };
    let inner = text.strip_prefix(start).and_then(|rest| rest.strip_suffix(end));
    inner.is_some_and(|inner| {
        parts
            .try_fold(inner, |rest, part| Some(rest.split_once(part)?.1))
            .is_some()
    })
}

/// A message as a fingerprint has it. It continues a text that is `masked` already.
///
/// Wrappers and descriptions of objects put the reason last, so a long message loses its middle. If its end was not read, the
/// last characters depend on the lengths of its values, and it loses those instead.
pub(crate) fn message_of_group(masked: &str, message: &str, version: GroupingVersion) -> String {
    let text = masked_after(masked, message, version);
    if version == V1 {
        return first_chars(text, V1_CHARS_MAX);
    }
    if message.len() > MESSAGE_BYTES_MAX || text.len() <= CHARS_MAX || text.chars().count() <= CHARS_MAX {
        return first_chars(text, CHARS_MAX);
    }
    let (end, _) = text.char_indices().nth_back(END_CHARS - 1).unwrap_or_default();
    let end = format!("…{}", &text[end..]);
    first_chars(text, CHARS_MAX - END_CHARS - 1) + &end
}

fn first_chars(mut text: String, count: usize) -> String {
    if text.len() > count {
        text.truncate(text.char_indices().nth(count).map_or(text.len(), |(at, _)| at));
    }
    text
}

fn masked_after(masked: &str, message: &str, version: GroupingVersion) -> String {
    let plain = without_colours(beginning(message, MESSAGE_BYTES_MAX));
    let summary = summary(&plain, version);
    let mut masker = Masker {
        out: String::with_capacity(masked.len() + summary.len() + 1),
        version,
        depth: 0,
        quoted_from: 0,
    };
    masker.out.push_str(masked);
    if plain.starts_with(char::is_whitespace) {
        masker.add_char(' ');
    }
    match version {
        V1 => masker.add(&summary),
        V2 => masker.add(&with_ipv4_only(&summary)),
    }
    let mut out = masker.out;
    out.truncate(out.trim_end().len());
    out
}

/// The text without the escape sequences of terminals.
pub(crate) fn without_colours(text: &str) -> Cow<'_, str> {
    if !text.contains(ESCAPE) {
        return text.into();
    }
    let mut pieces = text.split(ESCAPE);
    let mut plain = pieces.next().unwrap_or_default().to_owned();
    for piece in pieces {
        let after_sequence = piece
            .strip_prefix('[')
            .and_then(|sequence| sequence.split_once(|c| ('@'..='~').contains(&c)));
        plain.push_str(after_sequence.map_or(piece, |(_, rest)| rest));
    }
    plain.into()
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
fn is_address(token: &str, after: &str, version: GroupingVersion) -> bool {
    let has_port = after
        .strip_prefix(':')
        .is_some_and(|port| port.starts_with(|c: char| c.is_ascii_digit()));
    let has_domain = |domains: [&str; 4]| domains.iter().any(|domain| token.ends_with(domain));
    let is_host = || has_port || has_domain(TOP_LEVEL_DOMAINS) || (version >= V2 && has_domain(PRIVATE_DOMAINS));
    token.contains('.') && (token.contains('@') || is_host())
}

fn begins_date(token: &str, after: &str) -> bool {
    let next = after.trim_start_matches([' ', ',']);
    let continues_date =
        next.starts_with(|c: char| c.is_ascii_digit()) || DATE_WORDS.iter().any(|word| next.starts_with(word));
    DATE_WORDS.contains(&token) && continues_date
}

struct Masker {
    out: String,
    version: GroupingVersion,
    /// The number of quotations around the text that is being added.
    depth: usize,
    /// The position in `out` at which the innermost of them begins.
    quoted_from: usize,
}

impl Masker {
    fn add(&mut self, text: &str) {
        let mut rest = text;
        while let Some(first) = rest.chars().next() {
            let is_escaped = text[..text.len() - rest.len()].ends_with('\\');
            let length = match first {
                ' ' => self.add_char(first),
                '=' => self.add_assignment(rest),
                'b' => self.add_quoted(rest, false).unwrap_or_else(|| self.add_token(rest)),
                _ if is_token_char(first) => self.add_token(rest),
                _ => self
                    .add_quoted(rest, is_escaped)
                    .unwrap_or_else(|| self.add_char(first)),
            };
            rest = &rest[length..];
        }
    }

    fn before(&self) -> PrecedingText<'_> {
        PrecedingText {
            text: &self.out,
            version: self.version,
        }
    }

    /// A quoted text is a message of its own, so its label does not apply to the quotations inside it.
    fn before_quotation(&self) -> PrecedingText<'_> {
        PrecedingText {
            text: &self.out[if self.version >= V2 { self.quoted_from } else { 0 }..],
            version: self.version,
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
        let is_bytes = self.version >= V2 && (value.starts_with("b'") || value.starts_with("b\""));
        let is_value =
            has_key && !self.before().is_name_label() && !value.starts_with(['=', '>', '"', '\'', '{']) && !is_bytes;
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
    fn add_quoted(&mut self, text: &str, is_escaped: bool) -> Option<usize> {
        // An escaped quote ends at the next quote, as every quote does in the first version.
        let quotation = Quotation::at(text, if is_escaped { V1 } else { self.version })?;
        let Quotation { opening, closing, .. } = quotation;
        if opening == '\'' && self.out.ends_with(is_word_char) {
            return None;
        }
        match quotation.content(self.before_quotation()) {
            Content::Code => {
                // The number of a variable or a closure changes with the code around it.
                self.out.push(opening);
                let is_masked = |c: char| c.is_ascii_digit() || c.is_control();
                for piece in quotation.inner.split_inclusive(is_masked) {
                    let name = piece.trim_end_matches(is_masked);
                    self.out.push_str(name);
                    if name.len() < piece.len() && !self.out.ends_with(MASK) {
                        self.out.push_str(MASK);
                    }
                }
                self.out.push(closing);
            }
            Content::Text if self.depth < DEPTH_MAX => {
                self.out.push(opening);
                let outer_from = std::mem::replace(&mut self.quoted_from, self.out.len());
                self.depth += 1;
                self.add(&quotation.text(self.version));
                self.depth -= 1;
                self.quoted_from = outer_from;
                self.out.push(closing);
            }
            Content::Text | Content::Value => self.add_mask(&format!("{opening}{MASK}{closing}")),
        }
        Some(text.len() - quotation.after.len())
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
        let is_number = has_digit(token);
        if is_number && self.is_code(token, after) {
            self.out.push_str(token);
        } else if self.version >= V2 && self.out.ends_with(DUPLICATE_KEY) {
            self.out.push_str(MASK);
            return length_until(text, |c| c == ')');
        } else if self.before().is_label(&VALUE_LABELS) {
            self.out.push_str(token.trim_end_matches(|c| c != '.'));
            self.out.push_str(MASK);
            if self.version >= V2 {
                return length_until(text, |c| matches!(c, ';' | ',' | ')' | ']' | '"'));
            }
        } else if is_address(token, after, self.version) || begins_date(token, after) || is_unit {
            self.add_mask(MASK);
        } else if is_number || self.is_generated(token) {
            self.add_masked_name(token);
        } else {
            self.out.push_str(token);
        }
        token.len()
    }

    /// The module of a class may have a digit, like `psycopg2`. An exception may look like an id, like `SSLCertVerificationError`.
    fn add_masked_name(&mut self, token: &str) {
        let name = token.rsplit('.').next().unwrap_or(token);
        let is_exception = self.version >= V2 && is_exception_name(name);
        if is_exception && name == token {
            return self.out.push_str(token);
        }
        self.add_mask(MASK);
        if is_exception || (name.starts_with(char::is_uppercase) && !has_digit(name) && !is_random(name)) {
            self.out.extend([".", name]);
        }
    }

    /// Values in a row are one: a list, an address with its port, or the parts of a time.
    fn add_mask(&mut self, mask: &str) {
        let before = self.out.trim_end_matches([' ', ',', ':', ';', '.', '-', '/']);
        if before.ends_with(mask) {
            self.out.truncate(before.len());
        } else if self.version >= V2 && mask == MASK && self.out.ends_with("[#]:") {
            self.out.truncate(self.out.len() - "[#]:".len());
            self.add_mask(MASK);
        } else {
            self.out.push_str(mask);
        }
    }

    /// Whether a token without a digit is an id.
    fn is_generated(&self, token: &str) -> bool {
        let has_hash = || self.version >= V2 && token.split(['.', '-', '_', '/', '@']).any(is_hash);
        token.len() >= HASH_BYTES_MIN && (token.split('.').any(is_random) || has_hash())
    }

    fn is_code(&self, token: &str, after: &str) -> bool {
        let is_status = token.len() == 3 && token.parse().is_ok_and(|code: u16| (400..600).contains(&code));
        let precedes_phrase = after.trim_start_matches([' ', ':']).starts_with(char::is_uppercase);
        let before = self.before();
        let is_http = is_status && (before.is_label(&STATUS_LABELS) || (self.out.is_empty() && precedes_phrase));
        let precedes_label = is_status && self.version >= V2 && after.starts_with(" error ");
        let is_key = |key: &str| CODE_KEYS.iter().any(|listed| listed.eq_ignore_ascii_case(key));
        // Python prints an exception's arguments as `(1213, 'Deadlock found')`.
        let precedes_reason = || {
            let next = after.strip_prefix(", ").filter(|_| self.out.ends_with('('));
            let next = next.and_then(|next| Quotation::at(next, self.version));
            next.is_some_and(|quotation| quotation.is_reason(self.before_quotation()))
        };
        let is_short = |code: &str| code.len() <= CODE_BYTES_MAX;
        is_http
            || precedes_label
            || (is_short(token) && before.is_label(&CODE_LABELS))
            || (self.version >= V2
                && is_short(token.trim_start_matches('-'))
                && (before.key().is_some_and(is_key) || precedes_reason()))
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
            ("db.shop.internal timed out", "# timed out"),
            ("no commit deadbeefcafe", "no commit #"),
            (
                "The duplicate key value is (ann, 7).",
                "The duplicate key value is (#).",
            ),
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
            "S3Error after SSLCertVerificationError",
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
            ("Invalid UUID string: Bob Meyer; retry", "Invalid UUID string: #; retry"),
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

    #[test]
    fn the_reason_at_the_end_of_a_long_message_is_kept() {
        let message = format!("{}connection refused", "cannot load the cart: ".repeat(12));
        assert_eq!(message_of_group("", &message, V2), message);
        let group = |id: u64, wrappers: usize, reason: &str| {
            let wrapper = format!("cannot load the cart {id}: ");
            message_of_group("", &(wrapper.repeat(wrappers) + reason), V2)
        };
        let refused = group(7, 40, "connection refused");
        assert!(refused.ends_with("#: connection refused") && refused.chars().count() == CHARS_MAX);
        assert_eq!(group(250_000, 40, "connection refused"), refused);
        assert_eq!(
            group(7, 100, "too long to read"),
            group(250_000, 100, "too long to read")
        );
    }

    proptest! {
        #[test]
        fn any_text_gives_one_short_line(any in r#"([-=:/.,'"“”(\[\]){%\\\x1b\n ]|code|Error|not|::|[ab7é订]|\PC){0,400}"#) {
            let masked = masked_message(&any, 200);
            prop_assert!(masked.chars().count() <= 200 && !masked.contains(char::is_control));
            let class = crate::masked_type(&any);
            prop_assert!(class.len() <= 2 * MESSAGE_BYTES_MAX && !class.contains('\n'));
        }

        #[test]
        fn the_values_do_not_matter(name in "[a-z]{1,12}", number in any::<i64>()) {
            let message = format!("order {number} of {name}@shop.example at /srv/{name} by user={name} is '{name}'");
            prop_assert_eq!(masked_message(&message, 200), "order # of # at # by user=# is '#'");
        }
    }
}
