//! The options with which all settings are read from YAML.

use serde::de::DeserializeOwned;

pub(crate) fn options() -> serde_saphyr::Options {
    serde_saphyr::options! {
        // A snippet of the file could show a secret.
        with_snippet: false,
        // Templates often put numbers and booleans in quotes.
        coerce_quoted_scalars: true,
    }
}

/// Errors: the reader's message, with the line and the column.
pub(crate) fn from_str<T: DeserializeOwned>(text: &str) -> Result<T, String> {
    serde_saphyr::from_str_with_options(text, options()).map_err(|error| error.to_string())
}
