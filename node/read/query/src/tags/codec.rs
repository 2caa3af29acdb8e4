//! Serialization of tag names and tag values between nodes.
//!
//! A collection's limit is not sent: the receiver merges the entries into a collection with its own.

#![cfg_attr(not(test), deny(clippy::cast_possible_truncation))]

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::{KINDS, TagNames, TagValues};
use crate::codec::{Codec, Malformed, read_bytes, write_bytes};

impl Codec for TagNames {
    fn write(&self, out: &mut Vec<u8>) {
        self.is_truncated.write(out);
        self.scopes.write(out);
    }
    fn read(from: &mut &[u8]) -> Result<Self, Malformed> {
        let mut names = Self::default();
        names.is_truncated = Codec::read(from)?;
        for (scope, ascending) in BTreeMap::<_, BTreeSet<Arc<str>>>::read(from)? {
            names.add_ascending(scope, &Vec::from_iter(ascending));
        }
        Ok(names)
    }
}

impl Codec for TagValues {
    fn write(&self, out: &mut Vec<u8>) {
        let mut values = self.clone();
        values.sort();
        (values.is_truncated, values.ceiling.is_some()).write(out);
        values.sorted.len().write(out);
        let entries = values.sorted.iter();
        let entries = entries.map(|entry| (entry.kind(), entry.text(&values.texts)));
        for (kind, text) in values
            .ceiling
            .iter()
            .map(|(kind, text)| (*kind, &**text))
            .chain(entries)
        {
            kind.write(out);
            write_bytes(text, out);
        }
    }
    fn read(from: &mut &[u8]) -> Result<Self, Malformed> {
        let ((is_truncated, has_ceiling), count) = <((bool, bool), usize)>::read(from)?;
        let mut values = Self {
            is_truncated,
            ..Self::default()
        };
        if has_ceiling {
            let (kind, text) = read_value(from)?;
            values.ceiling = Some((kind, text.into()));
        }
        for _ in 0..count {
            let (kind, text) = read_value(from)?;
            values.add_text(kind, text);
        }
        Ok(values)
    }
}

fn read_value<'a>(from: &mut &'a [u8]) -> Result<(u8, &'a [u8]), Malformed> {
    let (kind, text) = (u8::read(from)?, read_bytes(from)?);
    (usize::from(kind) < KINDS.len())
        .then_some((kind, text))
        .ok_or(Malformed)
}
