//! Texts without their values, so that the statements and the errors of different requests compare equal.

use std::sync::LazyLock;

use regex::Regex;

/// Longer statements are read up to here.
const STATEMENT_BYTES_MAX: usize = 4096;
/// Well below [`crate::facts::TEXT_BYTES_MAX`], because at that cut the length of an id would shift the end of a text.
const CHARS_MAX: usize = 100;

/// Replacements in their order: SQL's strings, JSON's values, numbers and ids, lists of values, and white space.
static LITERALS: LazyLock<[(Regex, &str); 5]> = LazyLock::new(|| {
    [
        (r"(?s:'(?:[^'\\]|''|\\.)*(?:'|\\?$))", "?"),
        (r#"(:\s*)"(?:[^"\\]|\\.)*"?"#, "$1?"),
        (r"(^|[^\w$])\d[\w.-]*", "$1?"),
        (r"\?(?:\s*,\s*\?)+", "?"),
        (r"\s+", " "),
    ]
    .map(|(pattern, with)| (Regex::new(pattern).expect("a valid pattern"), with))
});

/// The start of a message, with `#` for every word that has a digit, so that numbers and ids do not make errors differ.
pub(crate) fn without_numbers(message: &str) -> String {
    let is_separator = |c: char| !c.is_alphanumeric() && c != '-' && c != '_';
    let pieces = message.split_inclusive(is_separator).flat_map(|piece| {
        let (word, separator) = piece.split_at(piece.trim_end_matches(is_separator).len());
        let has_digit = word.bytes().any(|byte| byte.is_ascii_digit());
        [if has_digit { "#" } else { word }, separator]
    });
    pieces.flat_map(str::chars).take(CHARS_MAX).collect()
}

/// A statement with `?` for its literals. A long one loses its list of columns first, and then its end.
pub(crate) fn without_literals(statement: &str) -> String {
    let mut text = statement[..statement.floor_char_boundary(STATEMENT_BYTES_MAX)]
        .trim()
        .to_owned();
    for (pattern, with) in &*LITERALS {
        text = pattern.replace_all(&text, *with).into_owned();
    }
    let upper = text.to_ascii_uppercase();
    if let Some(from) = upper
        .find(" FROM ")
        .filter(|_| text.len() > CHARS_MAX && upper.starts_with("SELECT "))
    {
        text.replace_range("SELECT".len()..from, " …");
    }
    match text.char_indices().nth(2 * CHARS_MAX) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn statements_lose_their_literals_and_keep_their_names() {
        let columns = format!("select {} from t2 where id = 7", ["a.column"; 20].join(", "));
        for (statement, expected) in [
            (
                "UPDATE stock\n  SET n = n - 1 WHERE who = 'O''Neil 7'",
                "UPDATE stock SET n = n - ? WHERE who = ?",
            ),
            (
                r#"SELECT "a" FROM t WHERE b IN (1, 2.5,'x') AND c = $1"#,
                r#"SELECT "a" FROM t WHERE b IN (?) AND c = $1"#,
            ),
            (
                r#"{"find": {"mail": "a@b", "n": 3}}"#,
                r#"{"find": {"mail": ?, "n": ?}}"#,
            ),
            ("GET user:42", "GET user:?"),
            (&columns, "select … from t2 where id = ?"),
        ] {
            assert_eq!(without_literals(statement), expected);
        }
    }

    proptest::proptest! {
        #[test]
        fn no_part_of_a_string_is_left(secret in "\\PC{0,40}", padding in 0..5000_usize, any in "\\PC*") {
            let literal = format!("{}{secret}", "x".repeat(padding)).replace('\\', "\\\\").replace('\'', "''");
            proptest::prop_assert_eq!(without_literals(&format!("SET a = '{literal}'")), "SET a = ?");
            proptest::prop_assert!(without_literals(&any).chars().count() <= 2 * CHARS_MAX + 1);
        }
    }
}
