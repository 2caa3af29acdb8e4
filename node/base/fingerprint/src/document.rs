//! The fingerprint of a command in JSON, or in a language's notation for it: MongoDB's and Elasticsearch's.

use std::sync::LazyLock;

use crate::lexer::{IN_DOUBLE_QUOTES, IN_SINGLE_QUOTES, Lexer, NUMBER, SPACE, Token, WORD};
use crate::words::{is_hash, push_name};
use crate::writer::Writer;

/// MongoDB's commands whose value is a collection. The command is the first key of its document.
const COMMANDS: [&str; 11] = [
    "find",
    "insert",
    "update",
    "delete",
    "aggregate",
    "count",
    "distinct",
    "findAndModify",
    "createIndexes",
    "listIndexes",
    "drop",
];
const CONSTANTS: [&str; 7] = ["true", "false", "null", "nil", "True", "False", "None"];

static LEXER: LazyLock<Lexer> = LazyLock::new(|| {
    Lexer::new(&[
        SPACE,
        (Token::Quoted, IN_SINGLE_QUOTES),
        (Token::Quoted, IN_DOUBLE_QUOTES),
        NUMBER,
        WORD,
        (Token::Punctuation, "=>"),
    ])
});

/// Keeps the keys and the collection. `collection` comes first if the command does not name it.
pub(crate) fn fingerprint(command: &str, collection: &str) -> String {
    let mut writer = Writer::default();
    let mut has_key = false;
    let mut expects_collection = false;
    let mut names_collection = false;
    let mut tokens = LEXER.tokens(command).peekable();
    while let Some((token, text)) = tokens.next() {
        let has_space = tokens.next_if(|(next, _)| *next == Token::Space).is_some();
        let is_key = tokens.peek().is_some_and(|(_, next)| matches!(*next, ":" | "=>"));
        let bare = text.trim_matches(['"', '\'']);
        match token {
            Token::Space => {}
            Token::Punctuation => writer.punctuation(text),
            Token::Literal => writer.literal(),
            Token::Word | Token::Quoted if is_key => {
                expects_collection = !has_key && COMMANDS.contains(&bare);
                has_key = true;
                writer.name(text);
            }
            Token::Word if CONSTANTS.contains(&text) || is_hash(text) => writer.literal(),
            Token::Quoted if !std::mem::take(&mut expects_collection) => writer.literal(),
            Token::Word | Token::Quoted => {
                names_collection |= bare == collection;
                writer.name(text);
            }
        }
        // The value of a command is a plain text, and no list or document.
        expects_collection &= writer.depth() == 1;
        if has_space {
            writer.space();
        }
    }
    let mut fingerprint = String::new();
    if !collection.is_empty() && !names_collection {
        push_name(&mut fingerprint, collection);
        fingerprint.push_str(": ");
    }
    fingerprint + &writer.finish()
}
