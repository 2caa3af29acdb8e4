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
    let mut tokens = lexer.tokens(statement).peekable();
    while let Some((token, text)) = tokens.next() {
        let is_prefix_of_string = matches!(text, "N" | "X" | "x" | "B" | "b")
            && tokens.peek().is_some_and(|(_, next)| next.starts_with('\''));
        match token {
            Token::Space => writer.space(),
            Token::Literal => writer.literal(),
            Token::Punctuation => writer.punctuation(text),
            Token::Word if is_prefix_of_string => {}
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
