//! Texts without their values, so that the statements and the errors of different requests compare equal.

use std::sync::LazyLock;

use regex::Regex;

/// Longer statements are read up to here.
const STATEMENT_BYTES_MAX: usize = 16 << 10;

/// Patterns with their replacements, in the order in which they apply.
static LITERALS: LazyLock<Vec<(Regex, &str)>> = LazyLock::new(|| {
    let row = r"\((?:[^()]|\([^()]*\))*\)";
    let json_string = r#""(?:[^"\\]|\\.)*""#;
    let rules = [
        // Strings of SQL and of JSON.
        (r"(?s:'(?:[^'\\]|''|\\.)*(?:'|\\?$))", "?"),
        (&format!(r"(:\s*){json_string}?"), "$1?"),
        (&format!(r"\[\s*{json_string}(?:\s*,\s*{json_string})*\s*\]"), "[?]"),
        // UUIDs, hashes and e-mail addresses, which the keys of caches have without quotes.
        (
            r"(?i-u)[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}|\b[0-9a-f]{16,}\b|[\w.+-]+@[\w-]+\.[\w.-]+",
            "?",
        ),
        // Placeholders, whose numbers depend on the lengths of the lists before them.
        (r"(?-u)\$\d+|%s\b|%\(\w+\)s", "?"),
        (r"(?-u)([\s(,=])[@:]\w*\d\b", "$1?"),
        (r"(^|[^\w$])\d[\w.-]*", "$1?"),
        // Lists of values and of rows, also if the sender has cut the last one.
        (r"-?\?(?:\s*,\s*-?\?)+(?:\s*,$)?", "?"),
        (r"\(\s*-?\?\s*\)(?:\s*,\s*\(\s*\?\s*\))*", "(?)"),
        (&format!(r"(?i)(VALUES\s*{row})(?:\s*,\s*{row})*(?:\s*,[^)]*$)?"), "$1"),
    ];
    Vec::from_iter(rules.map(|(pattern, with)| (Regex::new(pattern).expect("a valid pattern"), with)))
});

/// The first characters of a message, with `#` for every word that has a digit.
pub fn without_numbers(message: &str, chars_max: usize) -> String {
    let is_separator = |c: char| !c.is_alphanumeric() && c != '-' && c != '_';
    let pieces = message.split_inclusive(is_separator).flat_map(|piece| {
        let (word, separator) = piece.split_at(piece.trim_end_matches(is_separator).len());
        let has_digit = word.bytes().any(|byte| byte.is_ascii_digit());
        [if has_digit { "#" } else { word }, separator]
    });
    pieces.flat_map(str::chars).take(chars_max).collect()
}

/// A statement with `?` for each literal, placeholder or list of them.
pub fn without_literals(statement: &str) -> String {
    let mut text = statement[..statement.floor_char_boundary(STATEMENT_BYTES_MAX)]
        .trim()
        .to_owned();
    for (pattern, with) in &*LITERALS {
        if let std::borrow::Cow::Owned(replaced) = pattern.replace_all(&text, *with) {
            text = replaced;
        }
    }
    // Redis separates the keys of one command by spaces.
    let mut words = Vec::from_iter(text.split_whitespace());
    words.dedup_by(|word, previous| word == previous && word.contains('?'));
    words.join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn statements_lose_their_literals_and_keep_their_names() {
        for (statement, expected) in [
            (
                "UPDATE t2\n  SET n = n - 1 WHERE who = 'O''Neil 7'",
                "UPDATE t2 SET n = n - ? WHERE who = ?",
            ),
            (
                r#"SELECT "a" FROM t WHERE b IN (1, -2.5,'x') AND c = $4"#,
                r#"SELECT "a" FROM t WHERE b IN (?) AND c = ?"#,
            ),
            (
                "a IN ($1, $2) OR b IN (%s,%s) OR c IN (@p0, @p1) OR d::int4",
                "a IN (?) OR b IN (?) OR c IN (?) OR d::int4",
            ),
            ("(a, b) IN ((1, 2), (3, 4))", "(a, b) IN ((?))"),
            (
                "INSERT INTO t VALUES (1, now()), (2, NULL) RETURNING a, b",
                "INSERT INTO t VALUES (?, now()) RETURNING a, b",
            ),
            (
                "INSERT INTO t VALUES (1, 'a'), (2, 'b'), (3, 'c",
                "INSERT INTO t VALUES (?)",
            ),
            (
                r#"{"mail": "a@b", "n": 3, "$in": ["x", "y"]}"#,
                r#"{"mail": ?, "n": ?, "$in": [?]}"#,
            ),
            ("MGET user:42 user:ann@example.com", "MGET user:?"),
            (
                "HGET items:f47ac10b-58cc-4372-a567-0e02b2c3d479 price",
                "HGET items:? price",
            ),
        ] {
            assert_eq!(without_literals(statement), expected);
        }
    }

    proptest::proptest! {
        #[test]
        fn no_part_of_a_string_is_left(secret in "\\PC{0,40}", padding in 0..20_000_usize, any in "\\PC*") {
            let literal = format!("{}{secret}", "x".repeat(padding)).replace('\\', "\\\\").replace('\'', "''");
            proptest::prop_assert_eq!(without_literals(&format!("SET a = '{literal}'")), "SET a = ?");
            proptest::prop_assert!(without_literals(&any).len() <= any.len());
        }
    }
}
