//! The templates of [`query::templates`], short enough for a sentence.

/// Well below [`crate::facts::TEXT_BYTES_MAX`], because at that cut the length of an id would shift the end of a text.
const CHARS_MAX: usize = 100;

pub(crate) fn without_numbers(message: &str) -> String {
    query::templates::without_numbers(message, CHARS_MAX)
}

/// A long statement loses its list of columns first, and then its end.
pub(crate) fn without_literals(statement: &str) -> String {
    let mut text = query::templates::without_literals(statement);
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
    fn a_long_statement_keeps_its_table() {
        let statement = format!("select {} from t2 where id = 7", ["a.column"; 20].join(", "));
        assert_eq!(without_literals(&statement), "select … from t2 where id = ?");
        assert_eq!(without_literals(&"é".repeat(999)).chars().count(), 2 * CHARS_MAX + 1);
    }
}
