//! Finds the secrets of `header-credentials` and `url-credentials` in decoded text: the values of names that denote a secret,
//! the user and password before a host, and bearer tokens.
//!
//! A name says how likely its value is a secret ([`Name`]), and the text before it says where the value ends ([`Syntax`]).

use std::cell::OnceCell;
use std::ops::Range;
use std::sync::LazyLock;

use regex::bytes::Regex;

use super::names::{Name, may_denote_secret};
use super::values::{self, JUDGED_BYTES_MAX, is_placeholder, is_prose, looks_generated};
use super::words::{CONTEXT_BYTES, ends_in, is_among, last_word, line_end, quoted, without_closers, word_end};
use super::{RuleSet, compile, sql};

/// The bytes before a name in which the start of its line is looked for.
const LINE_BYTES_MAX: usize = 256;

/// Each alternative has its secret in a group. A password may hold an `@` or a `/` that nobody has escaped.
static IN_ADDRESS: LazyLock<[Regex; 4]> = LazyLock::new(|| {
    let alternatives = [
        r#"://([^/?#\s"':\[]*:(?:[^/?#\s"'][^/?#\s"]*|\d*[a-z+!*_-][^\s"@:]*))@"#,
        r"https?://([\w-]{20,}):?@",
        r#"([\w.-]+:[^\s"]+)@(?:tcp|unix)\("#,
        r#"jdbc:oracle:\w+:([^\s"@/]+/[^\s@]+)@"#,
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
static NEXT_PAIR: LazyLock<Regex> =
    LazyLock::new(|| compile(r"^(?:[&,][\w.-]{1,40}|; ?[\w.-]{1,40}(?: \w{1,20}){0,3})="));
static FIRST_PAIR: LazyLock<Regex> = LazyLock::new(|| compile(r"^\w{1,20}(?: \w{1,20})? ?="));
/// A function of SQL that gets a password as it was typed.
static HASHING_CALL: LazyLock<Regex> = LazyLock::new(|| compile(r"^(?:crypt|md5|sha\d{0,3})\( ?'"));
static TRACEBACK: LazyLock<Regex> = LazyLock::new(|| compile(r#"File \\*"[^"\n]+", line \d"#));
/// An error code of any vendor, before its message.
static CODE_AND_MESSAGE: LazyLock<Regex> = LazyLock::new(|| compile(r"^(?-i:[A-Z]{1,8}[-_]?\d{3,7}): "));

pub(super) fn in_addresses(text: &[u8]) -> impl Iterator<Item = Range<usize>> {
    let matches = IN_ADDRESS.iter().flat_map(|pattern| pattern.captures_iter(text));
    // Libraries print `ada:***@`, and programs have `{user}:{password}@`. A token may stand in place of the user.
    let is_masked = |both: &[u8]| match both.iter().position(|byte| *byte == b':') {
        Some(colon) => colon + 1 < both.len() && is_placeholder(&both[colon + 1..]) && !looks_generated(&both[..colon]),
        None => false,
    };
    let secrets = matches.filter_map(|groups| groups.get(1));
    secrets
        .filter(move |secret| !is_masked(secret.as_bytes()))
        .map(|secret| secret.range())
}

pub(super) fn after_schemes(text: &[u8]) -> impl Iterator<Item = Range<usize>> {
    BARE_SCHEME.captures_iter(text).filter_map(|groups| {
        let token = groups.get(1)?;
        let is_alone = groups[0].len() == text.len() && text[..6].eq_ignore_ascii_case(b"bearer");
        let is_secret = looks_generated(token.as_bytes()) || (is_alone && !is_prose(token.as_bytes()));
        is_secret.then(|| token.range())
    })
}

/// A whole text, and what kind of text it is. Each question is answered once, when it is first asked.
pub(super) struct Document<'t> {
    pub(super) text: &'t [u8],
    has_sql: OnceCell<bool>,
    has_traceback: OnceCell<bool>,
}

impl<'t> Document<'t> {
    pub(super) fn new(text: &'t [u8]) -> Self {
        Self {
            text,
            has_sql: OnceCell::new(),
            has_traceback: OnceCell::new(),
        }
    }

    pub(super) fn has_sql(&self) -> bool {
        *self.has_sql.get_or_init(|| sql::has_statement(self.text))
    }

    fn has_traceback(&self) -> bool {
        *self.has_traceback.get_or_init(|| TRACEBACK.is_match(self.text))
    }

    /// The secret values of the names in `part`, each with the rules that cover it.
    pub(super) fn in_pairs(&self, part: Range<usize>) -> Vec<(Range<usize>, RuleSet)> {
        let (text, mut found, mut from) = (&self.text[..part.end], Vec::new(), part.start);
        while let Some(offset) = text[from..].iter().position(|byte| matches!(byte, b'=' | b':' | b'>')) {
            let sign = from + offset;
            from = sign + 1 + usize::from(text[sign..].starts_with(b"=>"));
            let Some((name, place)) = name_before(&text[..sign]) else {
                continue;
            };
            let pair = Pair {
                document: self,
                name,
                written: &text[place.clone()],
                before: &text[..place.start],
                sign: &text[place.end..from],
                rest: &text[from..],
            };
            if let Some(value) = pair.secret().filter(|value| !value.is_empty()) {
                found.push((
                    from + value.start..from + value.end,
                    pair.rules(&pair.rest[value.clone()]),
                ));
                from += value.end;
            }
        }
        found
    }
}

/// The secret's name with which `text` ends, apart from quotes, brackets and spaces, and its place.
#[inline]
pub(super) fn name_before(text: &[u8]) -> Option<(Name, Range<usize>)> {
    let is_gap = |byte: &&u8| matches!(byte, b']' | b'"' | b'\'' | b'`' | b' ' | b'\t');
    let name = &text[..text.len() - text.iter().rev().take_while(is_gap).count()];
    // A form encodes the brackets of `user[password]`.
    let name = match name {
        [inner @ .., b'%', b'5', b'D' | b'd'] => inner,
        _ => name,
    };
    if !may_denote_secret(name) {
        return None;
    }
    let mut start = name.len() - last_word(name, b".").len();
    if name[..start].ends_with(b"%") && name[start..].len() > 2 && name[start..start + 2].eq_ignore_ascii_case(b"5b") {
        start += 2;
    }
    // `API key` and `api[key]` are one name, but `SET key` and `status code` are none.
    if let [before @ .., b' ' | b'['] = &name[..start]
        && is_among(&name[start..], &["key", "code"])
    {
        start -= 1 + last_word(before, b"").len();
    }
    Some((Name::of(&name[start..])?, start..name.len()))
}

/// The rules that cover the value of a name in a text. Both have always covered `api_key`, and headers such as `X-Auth-Token`.
fn rules_of(name: Name, written: &[u8]) -> RuleSet {
    match name {
        Name::Authorization | Name::Cookie => RuleSet::HEADER,
        _ if ends_in(written, &["-token", "-secret", "api-key", "api_key", "apikey"]) => {
            RuleSet::HEADER.with(RuleSet::URL)
        }
        _ => RuleSet::URL,
    }
}

/// The name in a text that ends in `"name":` or `name: [`, and the rules that cover its value.
pub(super) fn member_name(before: &[u8]) -> Option<(Name, RuleSet)> {
    let before = before.trim_ascii_end();
    let key = before.strip_suffix(b"[").unwrap_or(before).trim_ascii_end();
    let key = key.strip_suffix(b":")?;
    nested_name(key).or_else(|| name_before(key).map(|(name, place)| (name, rules_of(name, &key[place]))))
}

/// The name in a text that ends in `"outer": {"inner"`, which is that of the attribute `outer.inner`.
fn nested_name(text: &[u8]) -> Option<(Name, RuleSet)> {
    let text = text.trim_ascii_end().strip_suffix(b"\"")?;
    let inner = last_word(text, b"");
    let mut rest = &text[..text.len() - inner.len()];
    for sign in [b"\"", b"{", b":", b"\""] {
        rest = rest.trim_ascii_end().strip_suffix(sign)?;
    }
    listed_name(&[last_word(rest, b""), b".", inner].concat())
}

/// The same for the name in `{"name": "DB_PASSWORD", "value": "…"}`, as Kubernetes and HAR files have it.
pub(super) fn listed_name(written: &[u8]) -> Option<(Name, RuleSet)> {
    Name::of(written).map(|name| (name, rules_of(name, written)))
}

/// The secret in a value whose ends are known.
pub(super) fn in_member(name: Name, value: &[u8]) -> Option<Range<usize>> {
    match name {
        Name::Authorization => in_authorization(value),
        _ => values::is_secret(name, value).then_some(0..value.len()),
    }
}

/// The credential at the start of a text, without its scheme.
fn in_authorization(text: &[u8]) -> Option<Range<usize>> {
    let groups = AUTHORIZATION.captures(head(text))?;
    let is_token = |token: &[u8]| !is_prose(token) && !is_placeholder(token);
    let of_known = || groups.get(2).filter(|token| is_token(token.as_bytes()));
    let of_other = || groups.get(3).filter(|token| looks_generated(token.as_bytes()));
    let start = groups.get(1).or_else(of_known).or_else(of_other)?.start();
    Some(start..AUTHORIZATION.find(text)?.end())
}

/// The piece of a value that is read before the value is known to be a secret. That keeps the search linear.
fn head(value: &[u8]) -> &[u8] {
    &value[..value.len().min(JUDGED_BYTES_MAX)]
}

/// The place of a value that ends where `end_of` says, if `is_secret` accepts its start.
fn accepted(value: &[u8], end_of: impl Fn(&[u8]) -> usize, is_secret: impl Fn(&[u8]) -> bool) -> Option<Range<usize>> {
    is_secret(&value[..end_of(head(value))]).then(|| 0..end_of(value))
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
        if matches!(start(b".[]%"), [.., b'?' | b'&' | b'#']) || before.ends_with(b"&amp;") {
            Self::Query
        } else if start(b".: ").ends_with(b";") && last_word(before, b".: ").split(|byte| *byte == b' ').count() <= 3 {
            Self::Semicolons
        } else {
            Self::Words
        }
    }
}

/// A name, the sign after it, and the text on both sides.
struct Pair<'t> {
    document: &'t Document<'t>,
    name: Name,
    written: &'t [u8],
    before: &'t [u8],
    /// With the name's closing quote and any spaces.
    sign: &'t [u8],
    rest: &'t [u8],
}

impl Pair<'_> {
    fn rules(&self, secret: &[u8]) -> RuleSet {
        match self.is_header() && !looks_generated(secret) {
            true => RuleSet::HEADER,
            false => rules_of(self.name, self.written),
        }
    }

    fn is_header(&self) -> bool {
        self.sign == b":" && self.written.contains(&b'-') && rules_of(self.name, self.written).overlaps(RuleSet::HEADER)
    }

    /// The secret's place in `rest`.
    fn secret(&self) -> Option<Range<usize>> {
        let (rest, syntax, is_equals) = (self.rest, Syntax::after(self.before), self.sign.ends_with(b"="));
        let is_whole_header = matches!(self.name, Name::Authorization | Name::Cookie);
        if self.sign.ends_with(b">") && !self.sign.ends_with(b"=>") {
            return self.in_element();
        }
        if is_equals && syntax == Syntax::Query && !self.sign.contains(&b' ') && self.name != Name::Authorization {
            let end_of = |value: &[u8]| word_end(value, |rest| b"&#;<>".contains(&rest[0]));
            return accepted(rest, end_of, |value| self.is_parameter_secret(value));
        }
        // `a::b`, `a == b`, a key of a cache such as `session:token:1`, and a host such as `http://token:8080`.
        let is_in_key = matches!(self.before, [.., b':' | b'@'] | [.., b'/', b'/']);
        if matches!(rest, [b':' | b'=', ..]) && (!is_equals || self.sign.contains(&b' ')) || (!is_equals && is_in_key) {
            return None;
        }
        let mut start = rest.iter().take_while(|byte| matches!(byte, b' ' | b'\t')).count();
        let is_spaced = start > 0;
        start += usize::from((!is_equals || is_whole_header) && rest[start..].starts_with(b"["));
        start += match rest[start..] {
            [b'b' | b'u' | b'N' | b'E', b'\'', ..] => 1,
            [b'S', b'o', b'm', b'e', b'(', b'"', ..] => 5,
            _ => HASHING_CALL.find(head(&rest[start..])).map_or(0, |call| call.end() - 1),
        };
        let value = &rest[start..];
        let found = match value.first()? {
            quote @ (b'"' | b'\'' | b'{')
                if *quote != b'{'
                    || (is_equals && !is_whole_header && (syntax == Syntax::Semicolons || self.before.is_empty())) =>
            {
                start += 1;
                self.in_quotes(value)
            }
            // The name is in quotes and the value is not, so the value is a number or a piece of code.
            _ if !is_equals && self.sign.iter().any(|byte| b"\"'".contains(byte)) => {
                let digits = value.iter().take_while(|byte| byte.is_ascii_digit()).count();
                let is_integer = !matches!(value[digits..], [b'.' | b'e' | b'E', ..]);
                (is_integer && values::is_secret(self.name, &value[..digits])).then_some(0..digits)
            }
            _ if self.name == Name::Authorization => in_authorization(value).filter(|_| !self.is_in_source_line()),
            _ if self.name == Name::Cookie => {
                let has_pair = value
                    .iter()
                    .take(4 * CONTEXT_BYTES)
                    .find(|byte| b"= (,\n".contains(byte))
                    == Some(&b'=');
                has_pair.then(|| 0..without_closers(&value[..line_end(value, |rest| b"']".contains(&rest[0]))]))
            }
            _ if is_equals && (!is_spaced || syntax == Syntax::Semicolons) => self.assigned(value, syntax),
            _ => {
                let word = &value[..word_end(head(value), |rest| b":=,;".contains(&rest[0]))];
                self.is_stated_secret(word, head(value), is_spaced)
                    .then(|| 0..word_end(value, |rest| rest.starts_with(b": ") || NEXT_PAIR.is_match(rest)))
            }
        }?;
        Some(start + found.start..start + found.end)
    }

    /// The secret in `<name>value</name>`.
    fn in_element(&self) -> Option<Range<usize>> {
        let opening = &self.before[..self.before.len() - last_word(self.before, b":").len()];
        if self.sign != b">" || !opening.ends_with(b"<") {
            return None;
        }
        let end = self.rest.iter().position(|byte| b"<\"".contains(byte))?;
        let is_closed = self.rest[end..].starts_with(b"</") && !self.rest[..end].trim_ascii().is_empty();
        in_member(self.name, &self.rest[..end]).filter(|_| is_closed)
    }

    /// The secret in the content of the quotes with which `value` begins.
    fn in_quotes(&self, value: &[u8]) -> Option<Range<usize>> {
        let start = quoted(head(value));
        let is_name_quoted = self.sign.starts_with(b"\"") || value[start.len() + 1..].starts_with(b"\".");
        if value[0] == b'"' && is_name_quoted && self.is_in_sql() {
            // `"a"."token" = "b"."id"`
            return None;
        }
        let name = match self.name {
            Name::Ambiguous if self.sign.ends_with(b"=") && self.has_one_meaning_as_parameter() => Name::Token,
            name => name,
        };
        in_member(name, start)?;
        in_member(name, quoted(value))
    }

    /// Whether an ambiguous name with `=` denotes a secret whatever its value is, as `token=abc` does and `auth=basic` does not.
    fn has_one_meaning_as_parameter(&self) -> bool {
        let names = [
            "token",
            "sig",
            "signature",
            "pass",
            "credential",
            "credentials",
            "accountkey",
        ];
        ends_in(self.written, &names)
    }

    fn is_parameter_secret(&self, value: &[u8]) -> bool {
        match self.name {
            Name::Unlikely => values::is_long_token(value),
            Name::Parameter => {
                let is_plain = value.iter().all(u8::is_ascii_alphanumeric) && values::is_secret(Name::Unlikely, value);
                // The keys of Google, and the tickets of CAS.
                is_plain || value.starts_with(b"AIza") || (value.starts_with(b"ST-") && values::is_long_token(value))
            }
            Name::Cookie => !is_placeholder(value),
            Name::Ambiguous if self.has_one_meaning_as_parameter() => {
                let is_code = value.len() >= 4 && value.iter().all(u8::is_ascii_digit);
                is_code || values::is_secret(Name::Token, value)
            }
            name => values::is_secret(name, value),
        }
    }

    /// The secret at the start of an unquoted value after `=`.
    fn assigned(&self, value: &[u8], syntax: Syntax) -> Option<Range<usize>> {
        let is_directory = self.written.ends_with(b"PWD") && self.written != b"MYSQL_PWD" && value.starts_with(b"/");
        if is_directory && syntax == Syntax::Words {
            return None;
        }
        let ends: &[u8] = match syntax {
            // Java puts `;jsessionid=` between the path and the query.
            Syntax::Semicolons if ends_in(self.written, &["sessionid"]) => b";?#",
            Syntax::Semicolons => b";",
            Syntax::Query | Syntax::Words => b"",
        };
        let end_of = |value: &[u8]| word_end(value, |rest| ends.contains(&rest[0]) || NEXT_PAIR.is_match(rest));
        let is_secret = |word: &[u8]| match self.name {
            // `url.query` has no `?` before its first parameter.
            Name::Parameter | Name::Unlikely if !self.before.is_empty() => {
                values::is_secret(self.name, word) || word.starts_with(b"AIza")
            }
            Name::Ambiguous if word.len() <= 2 => false,
            _ => self.is_parameter_secret(word) && !self.is_code(word) && !values::is_exception(word),
        };
        let mut end = accepted(value, end_of, is_secret)?.end;
        if syntax == Syntax::Semicolons || self.before.is_empty() {
            let long = value
                .iter()
                .position(|byte| b";\r\n".contains(byte))
                .unwrap_or(value.len());
            let is_ended = match syntax {
                Syntax::Semicolons => value[long..].starts_with(b";") || FIRST_PAIR.is_match(head(self.before)),
                Syntax::Query | Syntax::Words => NEXT_PAIR.is_match(&value[long..]),
            };
            end = if is_ended { long } else { end };
        }
        Some(0..end)
    }

    /// Whether the word after `name:` or `name = ` is a secret. In a message it is more often a reason. `value` begins with it.
    fn is_stated_secret(&self, word: &[u8], value: &[u8], is_spaced: bool) -> bool {
        // Go joins errors with colons, and each may begin with the path of a package.
        let is_package =
            || word.contains(&b'/') && value[word.len()..].starts_with(b": ") && !values::looks_random(word);
        let is_reason = || values::is_reason(word) || CODE_AND_MESSAGE.is_match(value) || is_package();
        if is_placeholder(word) || is_prose(word) || is_reason() || self.is_code(word) {
            return false;
        }
        // `GET auth:17` and `otp:4711` are keys of a cache, but Go prints a structure as `{Pin:4711}`.
        let is_key = !is_spaced && self.sign == b":" && !self.written[0].is_ascii_uppercase();
        let is_number = word.len() >= 4 && word.iter().all(u8::is_ascii_digit);
        let is_field = || self.is_field(&value[word.len()..]) && !word.iter().any(|byte| b"([{</".contains(byte));
        match self.name {
            Name::Key | Name::Token if self.is_header() => values::is_secret(self.name, word),
            Name::Key | Name::Token | Name::Ambiguous if values::is_numbered_identifier(word) && !is_field() => false,
            Name::Ambiguous if is_spaced && values::is_numbered_identifier(word) => false,
            Name::Password => {
                let is_phrase = values::word_count(word) > Some(1) && !word.iter().any(|byte| b"./".contains(byte));
                is_number || is_phrase || looks_generated(word) || is_field()
            }
            Name::Key | Name::Token => looks_generated(word) || (is_field() && values::is_secret(self.name, word)),
            Name::Pin => !is_key && (is_number || is_field()) && values::is_secret(Name::Pin, word),
            Name::Ambiguous if is_key && !self.has_one_meaning_as_parameter() => false,
            name => values::is_secret(name, word),
        }
    }

    /// Whether the pair stands by itself, as in YAML or a printed structure, and not in a sentence. `after` follows its value.
    fn is_field(&self, after: &[u8]) -> bool {
        let indent = self.before.iter().rev().take(CONTEXT_BYTES);
        let opener = indent.copied().find(|byte| !b" \t-".contains(byte));
        let closer = after.iter().find(|byte| **byte != b' ');
        let is_opened = matches!(opener, None | Some(b'\n' | b'{' | b',' | b'(' | b'['));
        let is_in_structure = closer == Some(&b'}') && self.sign == b":";
        is_in_structure || (is_opened && matches!(closer, None | Some(b'\r' | b'\n' | b'}' | b',' | b')' | b'#')))
    }

    /// Whether an unquoted value is a piece of SQL or of a program.
    fn is_code(&self, value: &[u8]) -> bool {
        self.is_variable(value)
            // The parameters of a stored procedure: `@token = @t1`.
            || (self.before.ends_with(b"@") && value.starts_with(b"@"))
            || values::is_expression(value)
            || (values::is_reference(value) && (self.is_in_sql() || self.is_in_source_line()))
    }

    /// Whether the value only repeats the name, as in `token=:token` and `a.token=b.token`. A password may be `password`.
    fn is_variable(&self, value: &[u8]) -> bool {
        let word = last_word(value, b"");
        let is_argument = self.before.ends_with(b"(") || self.before.ends_with(b", ") || self.before.ends_with(b"{ ");
        value.len() <= CONTEXT_BYTES
            && word.eq_ignore_ascii_case(last_word(self.written, b""))
            && match value[..value.len() - word.len()] {
                [] => is_argument,
                [b':' | b'@' | b'$'] | [.., b'.'] => true,
                _ => false,
            }
    }

    /// Whether the name stands where a statement compares or sets a column.
    fn is_in_sql(&self) -> bool {
        let qualifiers = last_word(self.before, b".\"`[]\\@$");
        let before = self.before[..self.before.len() - qualifiers.len()].trim_ascii_end();
        let keywords = [
            "set", "where", "and", "or", "on", "not", "when", "having", "update", "select",
        ];
        (matches!(before, [.., b',' | b'(' | b'{']) || is_among(last_word(before, b""), &keywords))
            && self.document.has_sql()
    }

    /// Whether the name stands in a line of source code that a traceback of Python quotes.
    fn is_in_source_line(&self) -> bool {
        let near = &self.before[self.before.len().saturating_sub(LINE_BYTES_MAX)..];
        let is_break = |at: &usize| near[..*at].ends_with(b"\n") || near[..*at].ends_with(br"\n");
        let line = (0..=near.len()).rev().find(is_break).map(|start| &near[start..]);
        let is_quoted = |line: &[u8]| match line.trim_ascii_start() {
            // The members of an exception group have a margin.
            [b'|', rest @ ..] => rest.starts_with(b"    "),
            _ => line.starts_with(b"    "),
        };
        line.is_some_and(is_quoted) && self.document.has_traceback()
    }
}
