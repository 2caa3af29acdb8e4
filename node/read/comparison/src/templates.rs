//! The [`fingerprint`]s of errors and statements, short enough for a sentence.

use fingerprint::{Source, StatementTexts};
use model::Scope;
use query::source::ColumnRef;
use query::value::Static;

/// Well below [`crate::facts::TEXT_BYTES_MAX`], because at that cut the length of an id would shift the end of a text.
pub const CHARS_MAX: usize = 100;

pub(crate) fn without_numbers(path: &str) -> String {
    query::templates::without_numbers(path, CHARS_MAX)
}

pub(crate) fn masked_message(message: &str) -> String {
    fingerprint::masked_message(message, CHARS_MAX)
}

/// The columns that [`statement`] takes the values of.
pub fn statement_columns() -> Vec<ColumnRef> {
    let column = |source| match source {
        Source::Span(key) => ColumnRef::Attribute(Scope::Span, key.into()),
        Source::Event(key) => ColumnRef::Attribute(Scope::Event, key.into()),
        Source::StatusMessage => ColumnRef::StatusMessage,
    };
    StatementTexts::sources().into_iter().flatten().map(column).collect()
}

fn statement_texts(mut values: &[Static]) -> StatementTexts<'_> {
    StatementTexts::new(StatementTexts::sources().map(|sources| {
        let of_text = values.split_off(..sources.len()).unwrap_or_default();
        let first = of_text.iter().find_map(|value| match value {
            Static::Str(text) => Some(&**text),
            _ => None,
        });
        first.unwrap_or_default()
    }))
}

pub fn has_statement(values: &[Static]) -> bool {
    values
        .iter()
        .take(conventions::STATEMENT.len())
        .any(|value| matches!(value, Static::Str(_)))
}

/// Empty without a statement. A long one loses its list of columns first, and then its end.
pub fn statement(values: &[Static]) -> String {
    let mut text = statement_texts(values).fingerprint();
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
