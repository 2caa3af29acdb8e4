//! Finds credentials in decoded text: the values of telling names, the user and password before a host, and bearer tokens.
//!
//! A name says how likely its value is a secret ([`Name`]), and the text before it says where the value ends ([`Syntax`]).

use std::ops::Range;
use std::sync::LazyLock;

use regex::bytes::Regex;
use settings::redaction::NamedRule;

use super::compile;
use super::escapes::json_escape;

pub(super) const HEADER_WORDS: &str = "authorization|cookie|api[_-]?key|-token|-secret";
pub(super) const PARAMETER_WORDS: &str = "token|secret|pass(?:word|wd|phrase)?|pwd|sig(?:nature)?|credentials?|accesskeyid|(?:api|access|account|secret|private|subscription)[_-]?key";
/// The start of an assignment in any encoding.
const ENCODED_SIGN: &str = r#"[\]"'\s+]*[=:%\\]"#;
/// The bytes around a name that are looked at to tell its syntax.
const CONTEXT_BYTES: usize = 48;

/// [`super::screen`] must pass whatever this or [`URL_PREFILTER`] matches.
pub(super) static HEADER_PREFILTER: LazyLock<Regex> =
    LazyLock::new(|| compile(&format!(r"(?:{HEADER_WORDS}){ENCODED_SIGN}|(?:bearer|basic)[ +%\\]")));
pub(super) static URL_PREFILTER: LazyLock<Regex> = LazyLock::new(|| {
    let encoded = |sign: char| format!(r"(?:{sign}|(?:%(?:25)*|u00){:x})", u32::from(sign));
    let [colon, at, equals] = [':', '@', '='].map(encoded);
    compile(&format!(
        r#"(?:{PARAMETER_WORDS}){ENCODED_SIGN}|{colon}[^\s"]*{at}|code\\*{equals}|(?-i:AIza)"#
    ))
});
static ASSIGNMENT: LazyLock<Regex> = LazyLock::new(|| {
    compile(&format!(
        r#"({HEADER_WORDS}|{PARAMETER_WORDS})(?:\]|%5d)?["']?[ \t]*(?:=>|[=:])"#
    ))
});
/// Each alternative has its secret in a group. A password may hold an `@` or a `/` that nobody has escaped.
static IN_ADDRESS: LazyLock<[Regex; 6]> = LazyLock::new(|| {
    let alternatives = [
        r#"://([^/?#\s"':\[]*:(?:[^/?#\s"'][^/?#\s"]*|\d*[a-z+!*_-][^\s"@:]*))@"#,
        r"https?://([\w-]{20,}):?@",
        r#"([\w.-]+:[^\s"]+)@(?:tcp|unix)\("#,
        r#"jdbc:oracle:\w+:([^\s"@/]+/[^\s@]+)@"#,
        r"\bkey=((?-i:AIza)[\w-]+)",
        r"[?&]code=([\w.~%/=-]{20,})",
    ];
    // In one pattern, a long near miss of one would be read again for each match of another.
    alternatives.map(compile)
});
static BARE_SCHEME: LazyLock<Regex> = LazyLock::new(|| compile(r"(?:\bbearer|^basic) +([\w.~+/|-]{7,}[\w~+/-]=*)"));
/// A scheme with parameters; a known scheme; or one or two words.
static AUTHORIZATION: LazyLock<Regex> = LazyLock::new(|| {
    let token = r"([\w.~+/%|:-]+=*)";
    compile(&format!(
        r#"^(?:[\w-]+ +(\w+=[\w"][^\r\n']*)|(?:basic|bearer|token|negotiate|ntlm|api-?key)(?: +|\+|%20){token}|aws4-\S+|(?:[a-z-]+ +)?{token})"#
    ))
});
/// Stands where a secret would: in SQL, templates and code, and in texts that are masked already.
static PLACEHOLDER: LazyLock<Regex> = LazyLock::new(|| {
    compile(
        r"^(?:\?\d*|\$\d{1,3}|@p?\d{1,3}|%s|%\(\w+\)s|[$#]?\{+[\w.]*\}+|<[a-z_ -]+>|\*+|\.\.\.|null|none|nil|undefined|true|false|\[?redacted\]*|)$",
    )
});
/// Words that follow the name of a header or a scheme in messages.
static PROSE: LazyLock<Regex> = LazyLock::new(|| {
    compile(
        r"^(?:auth|authentication|authorization|tokens?|credentials?|header|scheme|required|missing|invalid|expired|failed|is|not|was)\.?$",
    )
});
static NEXT_PAIR: LazyLock<Regex> =
    LazyLock::new(|| compile(r"^(?:[&,][\w.-]{1,40}|; ?[\w.-]{1,40}(?: \w{1,20}){0,3})="));
static FIRST_PAIR: LazyLock<Regex> = LazyLock::new(|| compile(r"^\w{1,20}(?: \w{1,20})? ?="));

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Name {
    Authorization,
    Cookie,
    /// Any other header.
    Header,
    Password,
    /// `access_token`, `AccountKey`
    Key,
    /// `token`, `signature`: a word with other meanings.
    Ambiguous,
}

impl Name {
    fn of(rule: NamedRule, written: &[u8]) -> Option<Self> {
        let name = String::from_utf8_lossy(written).to_ascii_lowercase();
        let letters = name.replace(['-', '_'], "");
        let ends = |text: &str, ends: &[&str]| ends.iter().any(|end| text.ends_with(end));
        let harmless = [
            "page",
            "next",
            "continuation",
            "pagination",
            "skip",
            "first",
            "output",
            "publickey",
        ];
        if letters
            .strip_suffix("token")
            .is_some_and(|start| ends(start, &harmless))
        {
            return None;
        }
        let keys = ["api", "access", "account", "secret", "private", "subscription"];
        Some(match rule {
            NamedRule::HeaderCredentials if name.ends_with("authorization") => Self::Authorization,
            NamedRule::HeaderCredentials if name.ends_with("cookie") => Self::Cookie,
            NamedRule::HeaderCredentials if ends(&name, &["api-key", "-token", "-secret"]) => Self::Header,
            NamedRule::HeaderCredentials if letters.ends_with("apikey") => Self::Key,
            NamedRule::HeaderCredentials | NamedRule::CardNumbers => return None,
            _ if ends(&name, &["password", "passwd", "passphrase", "pwd"]) => Self::Password,
            _ if matches!(&*name, "token" | "sig" | "pass")
                || ends(&name, &["_pass", "signature", "credential", "credentials"]) =>
            {
                Self::Ambiguous
            }
            _ if ends(&name, &["token", "secret", "accesskeyid"])
                || letters.strip_suffix("key").is_some_and(|start| ends(start, &keys)) =>
            {
                Self::Key
            }
            _ => return None,
        })
    }
}

/// The kind of text around `name=value`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Syntax {
    /// `?a=b&name=value`
    Query,
    /// `A=b;Name=value`, as ADO.NET, ODBC and JDBC have it. Values may hold spaces, `&` and `#`.
    Semicolons,
    /// libpq, logfmt, the environment, code, and the first pair of any list.
    Words,
}

impl Syntax {
    fn after(before: &[u8]) -> Self {
        let start = |more: &[u8]| &before[..before.len() - last_word(before, more).len()];
        if matches!(start(b".[%"), [.., b'?' | b'&' | b'#']) || before.ends_with(b"&amp;") {
            Self::Query
        } else if start(b".: ").ends_with(b";") && last_word(before, b".: ").split(|byte| *byte == b' ').count() <= 3 {
            Self::Semicolons
        } else {
            Self::Words
        }
    }
}

/// The end of `text` that has only the characters of names, and `more`.
fn last_word<'t>(text: &'t [u8], more: &[u8]) -> &'t [u8] {
    let is_inside = |byte: &&u8| byte.is_ascii_alphanumeric() || b"-_".contains(byte) || more.contains(byte);
    &text[text.len() - text.iter().rev().take(CONTEXT_BYTES).take_while(is_inside).count()..]
}

/// Whether a value is more like a generated token than like a word, a phrase or an identifier.
fn looks_generated(value: &[u8]) -> bool {
    let count = |class: fn(&u8) -> bool| value.iter().filter(|byte| class(byte)).count();
    let has_mixed_case = 4 * count(u8::is_ascii_uppercase) > value.len() && count(u8::is_ascii_lowercase) > 0;
    value.len() >= 6
        && count(|byte| byte.is_ascii_whitespace() || *byte == b'(') == 0
        && (count(u8::is_ascii_digit) > 0 || has_mixed_case || value.len() >= 24)
}

pub(super) fn find(rule: NamedRule, text: &[u8]) -> Vec<Range<usize>> {
    let mut found = Vec::new();
    if rule == NamedRule::UrlCredentials {
        let secrets = IN_ADDRESS
            .iter()
            .flat_map(|pattern| pattern.captures_iter(text))
            .filter_map(|groups| groups.get(1));
        found.extend(secrets.map(|secret| secret.range()));
    } else {
        found.extend(BARE_SCHEME.captures_iter(text).filter_map(|groups| {
            let token = groups.get(1)?;
            let is_alone = groups[0].len() == text.len() && text[..6].eq_ignore_ascii_case(b"bearer");
            let is_secret = looks_generated(token.as_bytes()) || (is_alone && !PROSE.is_match(token.as_bytes()));
            is_secret.then(|| token.range())
        }));
    }
    let mut from = 0;
    while let Some((all, word)) = ASSIGNMENT
        .captures_at(text, from)
        .and_then(|groups| groups.get(0).zip(groups.get(1)))
    {
        let written = last_word(&text[..word.end()], b"");
        from = all.end();
        let Some(name) = Name::of(rule, written) else { continue };
        let pair = Pair {
            name,
            written,
            before: &text[..word.end() - written.len()],
            sign: &text[word.end()..from],
            rest: &text[from..],
        };
        if let Some(value) = pair.secret().filter(|value| !value.is_empty()) {
            found.push(from + value.start..from + value.end);
            from += value.end;
        }
    }
    found
}

/// The name in a text that ends in `"name":` or `name: [`.
pub(super) fn member_name(rule: NamedRule, before: &[u8]) -> Option<Name> {
    let key = before
        .strip_suffix(b"[")
        .unwrap_or(before)
        .trim_ascii_end()
        .strip_suffix(b":")?
        .trim_ascii_end();
    let key = key.strip_suffix(b"\"").or(key.strip_suffix(b"'")).unwrap_or(key);
    Name::of(rule, last_word(key, b""))
}

/// The secret in a value whose ends are known.
pub(super) fn in_member(name: Name, value: &[u8]) -> Option<Range<usize>> {
    let is_secret = match name {
        Name::Authorization => return in_authorization(value),
        Name::Cookie => value.contains(&b'='),
        Name::Ambiguous => looks_generated(value),
        Name::Header | Name::Password | Name::Key => !PLACEHOLDER.is_match(value),
    };
    is_secret.then_some(0..value.len())
}

/// The credential at the start of a text, without its scheme.
fn in_authorization(text: &[u8]) -> Option<Range<usize>> {
    let groups = AUTHORIZATION.captures(text)?;
    let of_known = || {
        groups
            .get(2)
            .filter(|token| !PROSE.is_match(token.as_bytes()) && !PLACEHOLDER.is_match(token.as_bytes()))
    };
    let of_other = || groups.get(3).filter(|token| looks_generated(token.as_bytes()));
    Some(groups.get(1).or_else(of_known).or_else(of_other)?.range())
}

/// A name, the sign after it, and the text on both sides.
struct Pair<'t> {
    name: Name,
    written: &'t [u8],
    before: &'t [u8],
    /// With the name's closing quote and any spaces.
    sign: &'t [u8],
    rest: &'t [u8],
}

impl Pair<'_> {
    /// The secret's place in `rest`.
    ///
    /// Only a bounded piece of a value is read before it is known to be a secret, or else it holds no further pair. That keeps
    /// the search linear.
    fn secret(&self) -> Option<Range<usize>> {
        let (rest, syntax, is_equals) = (self.rest, Syntax::after(self.before), self.sign.ends_with(b"="));
        let is_whole_header = matches!(self.name, Name::Authorization | Name::Cookie);
        if is_equals && syntax == Syntax::Query && !self.sign.contains(&b' ') && self.name != Name::Authorization {
            let end = word_end(rest, |rest| b"&#;<>".contains(&rest[0]));
            return (!PLACEHOLDER.is_match(&rest[..end])).then_some(0..end);
        }
        // `a::b`, `a == b`, and a key of a cache such as `session:token:1`.
        if matches!(rest, [b':' | b'=', ..]) && (!is_equals || self.sign.contains(&b' '))
            || (!is_equals && self.before.ends_with(b":"))
        {
            return None;
        }
        let mut start = rest.iter().take_while(|byte| matches!(byte, b' ' | b'\t')).count();
        let is_spaced = start > 0;
        start += usize::from((!is_equals || is_whole_header) && rest[start..].starts_with(b"["));
        start += usize::from(rest[start..].starts_with(b"b'"));
        let value = &rest[start..];
        let found = match value.first()? {
            quote @ (b'"' | b'\'' | b'{')
                if *quote != b'{'
                    || (is_equals && !is_whole_header && (syntax == Syntax::Semicolons || self.before.is_empty())) =>
            {
                start += 1;
                let name = if is_equals && !is_whole_header {
                    Name::Key
                } else {
                    self.name
                };
                in_member(name, quoted(value))
            }
            // The name is in quotes and the value is not: JSON.
            _ if self.sign.starts_with(b"\"") && !is_equals => {
                let digits = value.iter().take_while(|byte| byte.is_ascii_digit()).count();
                (self.name == Name::Password && !matches!(value[digits..], [b'.' | b'e' | b'E', ..]))
                    .then_some(0..digits)
            }
            _ if self.name == Name::Authorization => in_authorization(value),
            _ if self.name == Name::Cookie => {
                let has_pair = value.iter().take(4 * CONTEXT_BYTES).find(|byte| b"= ".contains(byte)) == Some(&b'=');
                has_pair.then(|| 0..without_closers(&value[..line_end(value, |rest| b"']".contains(&rest[0]))]))
            }
            _ if is_equals && (!is_spaced || syntax == Syntax::Semicolons) => self.assigned(value, syntax),
            _ => {
                let word = &value[..word_end(value, |rest| b":=,;".contains(&rest[0]))];
                let is_header = self.name == Name::Header && !PROSE.is_match(word) && !PLACEHOLDER.is_match(word);
                (is_header || (looks_generated(word) && !self.is_variable(word)))
                    .then(|| 0..word_end(value, |rest| NEXT_PAIR.is_match(rest)))
            }
        }?;
        Some(start + found.start..start + found.end)
    }

    /// The secret at the start of an unquoted value after `=`.
    fn assigned(&self, value: &[u8], syntax: Syntax) -> Option<Range<usize>> {
        let is_directory = self.written.ends_with(b"PWD") && self.written != b"MYSQL_PWD" && value.starts_with(b"/");
        if is_directory && syntax == Syntax::Words {
            return None;
        }
        let mut end = word_end(value, |rest| {
            (syntax == Syntax::Semicolons && rest[0] == b';') || NEXT_PAIR.is_match(rest)
        });
        let is_count = self.name == Name::Ambiguous && end <= 2;
        if is_count || PLACEHOLDER.is_match(&value[..end]) || self.is_variable(&value[..end]) {
            return None;
        }
        if syntax == Syntax::Semicolons || self.before.is_empty() {
            let long = value
                .iter()
                .position(|byte| b";\r\n".contains(byte))
                .unwrap_or(value.len());
            let is_ended = match syntax {
                Syntax::Semicolons => value[long..].starts_with(b";") || FIRST_PAIR.is_match(self.before),
                Syntax::Query | Syntax::Words => NEXT_PAIR.is_match(&value[long..]),
            };
            end = if is_ended { long } else { end };
        }
        Some(0..end)
    }

    /// Whether the value only repeats the name, as in `token=:token` and `a.token=b.token`. A password may be `password`.
    fn is_variable(&self, value: &[u8]) -> bool {
        let word = last_word(value, b"");
        let is_argument = self.before.ends_with(b"(") || self.before.ends_with(b", ");
        value.len() <= CONTEXT_BYTES
            && word.eq_ignore_ascii_case(self.written)
            && match value[..value.len() - word.len()] {
                [] => is_argument,
                [b':' | b'@' | b'$'] | [.., b'.'] => true,
                _ => false,
            }
    }
}

/// The content of the quotes or braces with which `text` begins. A closing one is escaped by a backslash or by doubling.
fn quoted(text: &[u8]) -> &[u8] {
    let (close, content) = (if text[0] == b'{' { b'}' } else { text[0] }, &text[1..]);
    let mut end = 0;
    loop {
        end += match content[end..] {
            [b'\\', _, ..] => 2,
            [one, next, ..] if one == close && next == close => 2,
            [one, ..] if one != close => 1,
            _ => return &content[..end],
        };
    }
}

/// The length up to the end of the line, a quote, an escape of JSON, or the first rest of `text` that `is_end` accepts. The
/// search in the decoded text goes on past an escape.
fn line_end(text: &[u8], is_end: impl Fn(&[u8]) -> bool) -> usize {
    let is_end = |rest: &[u8]| match rest {
        [byte, ..] if byte.is_ascii_alphanumeric() => false,
        [b'"' | b'\'', next, ..] if next.is_ascii_alphanumeric() => false,
        [b'\r' | b'\n' | b'"' | b'\'', ..] => true,
        _ => json_escape(rest).is_some() || is_end(rest),
    };
    (0..text.len()).find(|at| is_end(&text[*at..])).unwrap_or(text.len())
}

/// [`line_end`] for a value without spaces.
fn word_end(text: &[u8], is_end: impl Fn(&[u8]) -> bool) -> usize {
    without_closers(
        &text[..line_end(text, |rest| {
            rest[0].is_ascii_whitespace() || rest.starts_with(b")/") || is_end(rest)
        })],
    )
}

/// The length of a value without the punctuation of the text around it.
fn without_closers(value: &[u8]) -> usize {
    let opened = (*b"([{").map(|open| value.contains(&open));
    let is_outside = |byte: &&u8| {
        b",;`".contains(byte)
            || b")]}"
                .iter()
                .zip(opened)
                .any(|(close, is_open)| close == *byte && !is_open)
    };
    value.len() - value.iter().rev().take_while(is_outside).count()
}
