//! Interns texts and other values as numbers.

use std::hash::Hash;
use std::sync::Arc;

use hashbrown::HashMap;

/// A longer text counts as empty.
const TEXT_BYTES_MAX: usize = 256;

/// The default value has the number 0.
#[derive(Debug)]
pub(crate) struct Numbered<T> {
    pub(crate) values: Vec<T>,
    numbers: HashMap<T, u32>,
}

impl<T: Clone + Eq + Hash + Default> Numbered<T> {
    pub(crate) fn new() -> Self {
        Self {
            values: vec![T::default()],
            numbers: HashMap::from([(T::default(), 0)]),
        }
    }

    pub(crate) fn number(&mut self, value: T) -> u32 {
        *self.numbers.entry(value).or_insert_with_key(|value| {
            self.values.push(value.clone());
            self.values.len() as u32 - 1
        })
    }
}

#[derive(Debug)]
pub(crate) struct Texts(Numbered<Arc<str>>);

impl Texts {
    pub(crate) fn new() -> Self {
        Self(Numbered::new())
    }

    pub(crate) fn number(&mut self, bytes: &[u8]) -> u32 {
        match std::str::from_utf8(bytes) {
            Ok(text) if text.len() <= TEXT_BYTES_MAX => {
                let known = self.0.numbers.get(text).copied();
                known.unwrap_or_else(|| self.0.number(text.into()))
            }
            _ => 0,
        }
    }

    pub(crate) fn get(&self, number: u32) -> &Arc<str> {
        &self.0.values[number as usize]
    }

    pub(crate) fn len(&self) -> usize {
        self.0.values.len()
    }
}
