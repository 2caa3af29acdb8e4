//! Typed objects from YAML, for tests.

use serde::de::DeserializeOwned;
use serde_json::Value;

/// Converts through JSON, as kubectl does. A YAML deserializer for each Kubernetes type would be a third of the tests'
/// machine code.
#[track_caller]
pub(crate) fn parse<T: DeserializeOwned>(text: &str) -> T {
    let value: Value = serde_saphyr::from_str(text).unwrap();
    serde_json::from_str(&value.to_string()).unwrap()
}
