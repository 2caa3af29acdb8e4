//! Finds the secrets of `command-credentials` in SQL: `PASSWORD '…'`, `IDENTIFIED BY '…'`, and values that are inserted into a
//! secret's column. A comparison such as `password = '…'` is a pair like any other ([`super::credentials`]).

use std::ops::Range;
use std::sync::LazyLock;

use regex::bytes::Regex;

use super::compile;
use super::credentials::{Document, name_before};
use super::names::Name;
use super::values::{is_placeholder, is_secret};
use super::words::{CONTEXT_BYTES, ends_in, quoted};

/// Also Cypher's `MATCH (`, which has the same kinds of parameters.
static STATEMENT: LazyLock<Regex> = LazyLock::new(|| {
    compile(concat!(
        r"\b(?:select\s(?:[^.]|\.\S)*\bfrom\s|update\s+\S+\s+(?:(?:as\s+)?\S+\s+)?set\s|(?:insert|merge)\s+into\s|delete\s+from\s",
        r"|join\s+\S+\s+(?:(?:as\s+)?\S+\s+)?on\s|match\s*\(|call\s+[\w.]+\(|grant\s(?:[^.]|\.\S)+\sto\s",
        r"|(?:create|alter)\s+(?:or\s+replace\s+)?",
        r"(?:table|user|role|login|secret|server|credential|database|stage)\s)",
    ))
});
/// MySQL, MariaDB, Oracle and ClickHouse. The group is the password with any quotes.
static IDENTIFIED: LazyLock<Regex> = LazyLock::new(|| {
    let literal = r#"('(?:[^'\\]|\\.|'')*'?|"[^"]*"?|[\w#$!]+)"#;
    compile(&format!(
        r"\b(?:identified\s+(?:(?:with|via)\s+\S+\s+(?:by|as|using)|by)(?:\s+(?:password|values))?\s+|set\s+password\s+for\s+\S+\s*=\s*){literal}(?:\s+replace\s+{literal})?"
    ))
});
/// The end of the text before `IDENTIFIED`.
static ACCOUNT: LazyLock<Regex> = LazyLock::new(|| compile(r"(?:\b(?:user|role|to|exists)\s+\S+|@\S+)\s+$"));
static INSERT: LazyLock<Regex> =
    LazyLock::new(|| compile(r"\binsert\s+(?:\w+\s+){0,3}[^\s(]+\s*\(([^()']+)\)\s*values\s*\("));

pub(super) fn has_statement(text: &[u8]) -> bool {
    STATEMENT.is_match(text)
}

/// The passwords in `part` that follow a keyword.
pub(super) fn after_keywords(document: &Document<'_>, part: Range<usize>) -> Vec<Range<usize>> {
    let (text, mut found) = (&document.text[part], Vec::new());
    for groups in IDENTIFIED.captures_iter(text) {
        // "Errors are identified by name" is no statement.
        let before = &text[..groups.get_match().start()];
        let has_account = || ACCOUNT.is_match(&before[before.len().saturating_sub(2 * CONTEXT_BYTES)..]);
        let is_set = groups[0][..3].eq_ignore_ascii_case(b"set");
        if !(is_set || groups[0].starts_with(b"IDENTIFIED") || (has_account() && document.has_sql())) {
            continue;
        }
        for literal in groups.iter().skip(1).flatten() {
            let (start, content) = match literal.as_bytes() {
                all @ [b'\'' | b'"', ..] => (literal.start() + 1, quoted(all)),
                word if ends_in(word, &["random", "password", "hmac"]) => continue,
                word => (literal.start(), word),
            };
            if !is_placeholder(content) {
                found.push(start..start + content.len());
            }
        }
    }
    let mut from = 0;
    while let Some(offset) = text[from..].iter().position(|byte| *byte == b'\'') {
        let quote = from + offset;
        from = quote + 1;
        let Some(name) = name_before_literal(&text[..quote]) else {
            continue;
        };
        // A message such as "secret 'db' not found" quotes a name.
        if name == Name::Password || (name == Name::Key && document.has_sql()) {
            let content = quoted(&text[quote..]);
            if !is_placeholder(content) && !matches!(content, [b' ' | b',' | b')', ..]) {
                found.push(from..from + content.len());
            }
            from = text.len().min(from + content.len() + 1);
        }
    }
    found
}

/// The name in a text that ends in `PASSWORD `, `PASSWORD E` or `PASSWORD(`, before a quote.
pub(super) fn name_before_literal(text: &[u8]) -> Option<Name> {
    let ([name @ .., b' ', b'E' | b'N'] | [name @ .., b' ' | b'\t' | b'\n' | b'(']) = text else {
        return None;
    };
    let name = name.trim_ascii_end();
    // A quote after the name closes another literal.
    name.last().filter(|byte| byte.is_ascii_alphabetic())?;
    Some(name_before(name)?.0)
}

/// The literals that `INSERT INTO t (columns) VALUES (…), (…)` gives to the columns of secrets.
pub(super) fn inserted(text: &[u8]) -> Vec<Range<usize>> {
    let (mut found, mut at) = (Vec::new(), 0);
    while let Some(groups) = INSERT.captures_at(text, at) {
        let columns = groups[1].split(|byte| *byte == b',');
        let names = Vec::from_iter(columns.map(|column| Some(name_before(column.trim_ascii())?.0)));
        let (mut column, mut depth) = (0, 1_usize);
        at = groups.get_match().end();
        while let Some(byte) = text.get(at) {
            let name = names.get(column).copied().flatten().filter(|_| depth == 1);
            let literal = match byte {
                b'\'' => Some(at + 1..at + 1 + quoted(&text[at..]).len()),
                b'0'..=b'9' if matches!(text[at - 1], b'(' | b',' | b' ') => {
                    Some(at..at + text[at..].iter().take_while(|byte| byte.is_ascii_digit()).count())
                }
                _ => None,
            };
            match byte {
                b'(' if depth == 0 => (column, depth) = (0, 1),
                b',' | b' ' | b'\t'..=b'\r' if depth == 0 => {}
                _ if depth == 0 => break,
                b'(' => depth += 1,
                b')' => depth -= 1,
                b',' if depth == 1 => column += 1,
                _ => {}
            }
            let closing_quote = usize::from(*byte == b'\'');
            at = text
                .len()
                .min(literal.as_ref().map_or(at + 1, |literal| literal.end + closing_quote));
            found.extend(literal.filter(|literal| name.is_some_and(|name| is_secret(name, &text[literal.clone()]))));
        }
    }
    found
}
