//! Parses a client's JSON within bounds: every `serde_json::Value` of outside text comes from [`parse`] or [`Tree`].
//!
//! `Value`'s own `Deserialize` is unsafe for such text. In an object whose first key is `$serde_json::private::RawValue` it
//! parses the member's string as JSON, with a new recursion limit, so nested strings overflow the stack.

use std::fmt;
use std::marker::PhantomData;

use serde::de::{Deserialize, Deserializer, MapAccess, SeqAccess, Visitor};
use serde_json::{Map, Value};

use crate::{Error, Result};

/// The nesting of lists and objects that `serde_json` accepts.
pub const DEPTH_MAX: usize = 127;

/// Parses any JSON. A tree takes up to 130 times the bytes of its text, so a long text needs [`check_values`] first.
pub fn parse(text: &[u8]) -> Result<Value> {
    Ok(serde_json::from_slice::<Tree>(text)?.0)
}

/// Refuses JSON with more than `values_max` members of lists and objects, without parsing it. An empty list or object
/// counts as having one.
pub fn check_values(text: &[u8], values_max: usize) -> Result<()> {
    let mut values = 0;
    let mut is_quoted = false;
    let mut is_escaped = false;
    for byte in text {
        match byte {
            _ if is_escaped => is_escaped = false,
            b'\\' => is_escaped = is_quoted,
            b'"' => is_quoted = !is_quoted,
            b'[' | b'{' | b',' if !is_quoted => values += 1,
            _ => {}
        }
    }
    match values > values_max {
        true => Err(Error::Malformed(format!("the JSON has more than {values_max} values"))),
        false => Ok(()),
    }
}

/// Any JSON value as a member of a struct.
#[derive(Debug)]
pub struct Tree(pub Value);

impl<'de> Deserialize<'de> for Tree {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        tree(deserializer).map(Self)
    }
}

/// [`Tree`] for `deserialize_with`.
pub(crate) fn tree<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Value, D::Error> {
    deserializer.deserialize_any(TreeVisitor)
}

struct TreeVisitor;

impl<'de> Visitor<'de> for TreeVisitor {
    type Value = Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a JSON value")
    }

    fn visit_unit<E>(self) -> Result<Value, E> {
        Ok(Value::Null)
    }

    fn visit_bool<E>(self, flag: bool) -> Result<Value, E> {
        Ok(flag.into())
    }

    fn visit_i64<E>(self, number: i64) -> Result<Value, E> {
        Ok(number.into())
    }

    fn visit_u64<E>(self, number: u64) -> Result<Value, E> {
        Ok(number.into())
    }

    fn visit_f64<E>(self, number: f64) -> Result<Value, E> {
        Ok(number.into())
    }

    fn visit_str<E>(self, text: &str) -> Result<Value, E> {
        Ok(text.into())
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<Value, A::Error> {
        let mut items = Vec::new();
        while let Some(Tree(item)) = list.next_element()? {
            items.push(item);
        }
        Ok(Value::Array(items))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut object: A) -> Result<Value, A::Error> {
        let mut members = Map::new();
        while let Some((key, Tree(value))) = object.next_entry()? {
            members.insert(key, value);
        }
        Ok(Value::Object(members))
    }
}

/// Passes each element of a JSON list to `visit`, up to the first error.
pub(crate) fn each_element<'a, T: Deserialize<'a>>(
    text: &'a str,
    mut visit: impl FnMut(T) -> Result<()>,
) -> Result<()> {
    let mut json = serde_json::Deserializer::from_str(text);
    let mut visited = Ok(());
    let each = |element| {
        visited = visit(element);
        visited.is_ok()
    };
    let read = json.deserialize_seq(Elements(each, PhantomData::<T>));
    visited?;
    Ok(read.and_then(|()| json.end())?)
}

/// Passes each element of a list to a function, until the function returns false.
pub(crate) struct Elements<T, F>(pub(crate) F, pub(crate) PhantomData<T>);

impl<'de, T: Deserialize<'de>, F: FnMut(T) -> bool> Visitor<'de> for Elements<T, F> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a list")
    }

    fn visit_seq<A: SeqAccess<'de>>(mut self, mut list: A) -> Result<(), A::Error> {
        while list.next_element()?.is_some_and(&mut self.0) {}
        Ok(())
    }
}
