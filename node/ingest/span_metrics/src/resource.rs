//! Converts resource attributes, and attribute values of any type, to label text.

use std::borrow::Cow;
use std::sync::Arc;

use model::proto::Malformed;
use model::table::read_owner;
use model::{Value, ValueRef, otlp};

/// Maximum bytes of a label value; longer values are truncated.
const VALUE_BYTES_MAX: usize = 2048;

/// A resource's attributes that can be represented as label text.
#[derive(Debug, Default)]
pub(crate) struct Resource {
    attributes: Vec<(Box<str>, Arc<str>)>,
}

impl Resource {
    /// Reads an owner blob of a span table. Malformed data is left out: ingest refuses it.
    pub(crate) fn read(blob: &[u8]) -> Self {
        Self::try_read(blob).unwrap_or_default()
    }

    fn try_read(blob: &[u8]) -> Result<Self, Malformed> {
        let (message, _) = read_owner(blob)?;
        let mut attributes: Vec<(Box<str>, Arc<str>)> = Vec::new();
        for pair in otlp::attributes(message.unwrap_or_default(), 1) {
            let (key, value) = pair?;
            let text = text(ValueRef::from_any_value(value)?).map(|text| Arc::from(&*text));
            if let (Ok(key), Some(text)) = (std::str::from_utf8(key), text)
                && !attributes.iter().any(|(known, _)| **known == *key)
            {
                attributes.push((key.into(), text));
            }
        }
        Ok(Self { attributes })
    }

    pub(crate) fn get(&self, key: &str) -> Option<&Arc<str>> {
        self.iter().find_map(|(known, value)| (known == key).then_some(value))
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (&str, &Arc<str>)> {
        self.attributes.iter().map(|(key, value)| (&**key, value))
    }
}

/// A value as the text of a label; `None` if it has none.
pub(crate) fn text(value: ValueRef<'_>) -> Option<Cow<'_, str>> {
    let text = match value {
        ValueRef::String(text) => Cow::Borrowed(cut(std::str::from_utf8(text).ok()?)),
        ValueRef::Bool(value) => Cow::Borrowed(if value { "true" } else { "false" }),
        ValueRef::Int(value) => Cow::Owned(value.to_string()),
        ValueRef::Double(value) => Cow::Owned(value.to_string()),
        ValueRef::Raw(message) => {
            let mut text = String::new();
            write_nested(&Value::from_any_value(message).ok()?, &mut text);
            Cow::Owned(cut(&text).to_owned())
        }
    };
    (!text.is_empty()).then_some(text)
}

pub(crate) fn cut(text: &str) -> &str {
    &text[..text.floor_char_boundary(VALUE_BYTES_MAX)]
}

/// Writes lists and maps like JSON, but without quotes around nested strings.
fn write_nested(value: &Value, out: &mut String) {
    match value {
        Value::Empty => {}
        Value::String(text) => out.push_str(text),
        Value::Bool(value) => out.push_str(&value.to_string()),
        Value::Int(value) => out.push_str(&value.to_string()),
        Value::Double(value) => out.push_str(&value.to_string()),
        Value::Bytes(bytes) => bytes.iter().for_each(|byte| out.push_str(&format!("{byte:02x}"))),
        Value::Array(items) => {
            out.push('[');
            for (position, item) in items.iter().enumerate() {
                if position > 0 {
                    out.push_str(", ");
                }
                write_nested(item, out);
            }
            out.push(']');
        }
        Value::KvList(pairs) => {
            out.push('{');
            for (position, (key, item)) in pairs.iter().enumerate() {
                if position > 0 {
                    out.push_str(", ");
                }
                out.push_str(key);
                out.push_str(": ");
                write_nested(item, out);
            }
            out.push('}');
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_of_every_type_convert_to_label_text() {
        let nested = Value::Array(vec![
            Value::Int(1),
            Value::String("a".into()),
            Value::KvList(vec![("k".into(), Value::Bool(true))]),
        ]);
        for (value, expected) in [
            (Value::String("shop".into()), Some("shop")),
            (Value::String(String::new()), None),
            (Value::Int(-3), Some("-3")),
            (Value::Double(0.5), Some("0.5")),
            (Value::Bool(false), Some("false")),
            (Value::Empty, None),
            (nested, Some("[1, a, {k: true}]")),
            (Value::Bytes(vec![1, 255]), Some("01ff")),
        ] {
            let mut message = Vec::new();
            value.write_any_value(&mut message);
            let text = text(ValueRef::from_any_value(&message).unwrap());
            assert_eq!(text.as_deref(), expected, "{value:?}");
        }
    }

    #[test]
    fn long_values_are_truncated_at_a_character_boundary() {
        let long = "ä".repeat(2000);
        assert_eq!(cut(&long).len(), 2048);
        assert_eq!(cut(&format!("x{long}")).len(), 2047);
    }
}
