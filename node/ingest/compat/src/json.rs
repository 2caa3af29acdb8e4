//! Parses a client's JSON within bounds. Every `serde_json::Value` of outside text comes from [`parse`] or a [`Tree`].

use std::fmt;
use std::marker::PhantomData;

use serde::de::{Deserialize, Deserializer, SeqAccess, Visitor};
use serde_json::Value;
use wire::json::tree::Tree;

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
