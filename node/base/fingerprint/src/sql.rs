//! The fingerprint of SQL, and of languages with similar tokens such as CQL and Cypher.

use std::sync::LazyLock;

use crate::lexer::{IN_DOUBLE_QUOTES, IN_SINGLE_QUOTES, Lexer, NUMBER, Row, SPACE, Token, WORD};
use crate::writer::Writer;

/// The ways to write a string.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Dialect {
    /// A backslash is an ordinary character, except in PostgreSQL's `E'…'`.
    Standard,
    /// Backslashes escape, and double quotes enclose strings too.
    MySql,
    /// Backslashes escape, and double quotes enclose names.
    Other,
}

const QUOTED_NAME: Row = (Token::Quoted, r#""[^"]*"?"#);
const STANDARD_STRINGS: [Row; 3] = [
    (Token::Literal, r"(?s)[Ee]'(?:[^'\\]|''|\\.)*(?:'|\\?$)"),
    (Token::Literal, r"'(?:[^']|'')*'?"),
    QUOTED_NAME,
];
const COMMON: [Row; 12] = [
    SPACE,
    // sqlcommenter puts the trace's id into a comment.
    (Token::Space, r"--[^\n]*|(?s)/\*.*?(?:\*/|$)"),
    (Token::Quoted, r"`[^`]*`?"),
    (Token::Literal, r"(?s)\$[A-Za-z_]*\$.*?(?:\$[A-Za-z_]*\$|$)"),
    // Cassandra's UUIDs have no quotes, nor have the e-mail addresses in the keys of an unknown cache.
    (Token::Literal, r"(?i-u)[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}"),
    (Token::Literal, r"(?-u)[\w.+]{1,64}@[\w-]{1,64}\.[\w.-]+"),
    // The numbers of placeholders depend on the lengths of the lists before them.
    (Token::Literal, r"(?-u)\$\d+|%s|%\(\w+\)s"),
    (Token::Punctuation, "::"),
    (Token::Literal, r"(?-u)[@:][A-Za-z_]*\d\w*"),
    (Token::Literal, r"(?i-u)[a-f][0-9a-f]{15,}"),
    NUMBER,
    WORD,
];

static STANDARD: LazyLock<Lexer> = LazyLock::new(|| lexer(&STANDARD_STRINGS));
static MYSQL: LazyLock<Lexer> =
    LazyLock::new(|| lexer(&[(Token::Literal, IN_SINGLE_QUOTES), (Token::Literal, IN_DOUBLE_QUOTES)]));
static OTHER: LazyLock<Lexer> = LazyLock::new(|| lexer(&[(Token::Literal, IN_SINGLE_QUOTES), QUOTED_NAME]));

fn lexer(strings: &[Row]) -> Lexer {
    Lexer::new(&[strings, &COMMON].concat())
}

pub(crate) fn fingerprint(statement: &str, dialect: Dialect) -> String {
    let lexer = match dialect {
        Dialect::Standard => &STANDARD,
        Dialect::MySql => &MYSQL,
        Dialect::Other => &OTHER,
    };
    let mut writer = Writer::default();
    let mut end = 0;
    for (token, text) in lexer.tokens_with(statement, plain_token) {
        end += text.len();
        let is_prefix_of_string = || matches!(text, "N" | "X" | "x" | "B" | "b") && statement[end..].starts_with('\'');
        match token {
            Token::Space => writer.space(),
            Token::Literal => writer.literal(),
            Token::Punctuation => writer.punctuation(text),
            Token::Word if is_prefix_of_string() => {}
            Token::Word if is_constant(text) && writer.expects_value() => writer.literal(),
            // ORMs number their savepoints.
            Token::Word | Token::Quoted if writer.follows("SAVEPOINT") => writer.literal(),
            Token::Word | Token::Quoted => writer.name(text),
        }
    }
    writer.finish()
}

fn is_constant(word: &str) -> bool {
    ["NULL", "TRUE", "FALSE"]
        .iter()
        .any(|constant| constant.eq_ignore_ascii_case(word))
}

/// The shortest hexadecimal id that [`COMMON`] takes for a value although it begins with a letter.
const HEX_ID_BYTES_MIN: usize = 16;

/// The bytes of plain names and numbers. A table, because a branch for each kind is unpredictable.
static IS_PLAIN: [bool; 256] = {
    let mut table = [false; 256];
    let mut byte = 0_u8;
    while byte.is_ascii() {
        table[byte as usize] = byte.is_ascii_alphanumeric() || byte == b'_';
        byte += 1;
    }
    table
};

/// The first token and its length, if it is so plain that every dialect's table gives the same. Most tokens are, and the
/// automaton takes several times as long for them.
#[inline]
fn plain_token(text: &[u8]) -> Option<(Token, usize)> {
    match text {
        [b' ', b'!'..=b'~', ..] => Some((Token::Space, 1)),
        [b',' | b'(' | b')' | b'=' | b'<' | b'>' | b';', ..] => Some((Token::Punctuation, 1)),
        [b'\'', rest @ ..] => {
            let inside = rest.iter().position(|byte| matches!(byte, b'\'' | b'\\'))?;
            let is_closed = rest[inside] == b'\'' && rest.get(inside + 1) != Some(&b'\'');
            is_closed.then_some((Token::Literal, inside + 2))
        }
        _ => {
            let length = text.iter().position(|byte| !IS_PLAIN[usize::from(*byte)])?;
            // Other bytes may continue a number, a name, a UUID or an e-mail address.
            let is_ended = length > 0 && matches!(text[length], b' ' | b',' | b'(' | b')' | b'=' | b'\n');
            let start = text
                .first_chunk::<HEX_ID_BYTES_MIN>()
                .filter(|_| length >= HEX_ID_BYTES_MIN);
            if !is_ended || start.is_some_and(|start| start.iter().all(u8::is_ascii_hexdigit)) {
                return None;
            }
            Some((
                if text[0].is_ascii_digit() {
                    Token::Literal
                } else {
                    Token::Word
                },
                length,
            ))
        }
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn the_shortcut_gives_the_tokens_of_every_dialect(
            text in r#"([ -~]|[ \n\t,()'\\é]|[ ,']|[aeEfx_]{1,3}|[0-9]{1,3}|[a-f0-9]{7,9}|deadBEEF|-[a-f0-9]{4}|@a\.b|--|\$1){0,40}"#,
        ) {
            for lexer in [&STANDARD, &MYSQL, &OTHER] {
                prop_assert_eq!(Vec::from_iter(lexer.tokens_with(&text, plain_token)), Vec::from_iter(lexer.tokens(&text)));
            }
        }
    }

    #[test]
    fn the_lists_of_a_long_statement_do_not_need_the_automaton() {
        let rows = "(17, 'left at the door', NULL, '2027-01-09 10:15:00'), ".repeat(100);
        let statement = format!("INSERT INTO orders (id, note, paid_at, created_at) VALUES {rows}(1.5)");
        let searches = Cell::new(0);
        let counting = |text: &[u8]| {
            let token = plain_token(text);
            searches.set(searches.get() + usize::from(token.is_none() && !text.is_empty()));
            token
        };
        assert!(STANDARD.tokens_with(&statement, counting).count() > 1_000);
        assert_eq!(searches.get(), 1);
    }
}
