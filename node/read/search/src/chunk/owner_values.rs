//! One attribute of a block's resources or scopes, dictionary-encoded. Thousands of pods have only hundreds of services and a few
//! zones, so each value is decoded, stored and tested once.

use std::sync::{Arc, OnceLock};

use hashbrown::HashMap;
use model::Value;
use model::column::{Column, Dict, OwnedValues};
use model::proto::Malformed;

#[derive(Debug)]
pub struct OwnerValues {
    /// By owner: an index into `distinct`. Empty if no owner has the attribute.
    codes: Vec<u32>,
    distinct: Arc<Dict>,
    /// The owners, ascending by their text; `None` if a value is not a string.
    by_text: OnceLock<Option<Vec<u32>>>,
}

/// Collects the encoded values of one attribute, in the order of their owners.
#[derive(Default)]
struct Builder<'a> {
    codes: Vec<u32>,
    distinct: Vec<Option<&'a [u8]>>,
    known: HashMap<Option<&'a [u8]>, u32>,
}

impl<'a> Builder<'a> {
    /// Gives `value` to each owner below `end` that has none yet.
    fn fill(&mut self, end: usize, value: Option<&'a [u8]>) {
        if self.codes.len() < end {
            let code = self.known.entry(value).or_insert_with(|| {
                self.distinct.push(value);
                self.distinct.len() as u32 - 1
            });
            self.codes.resize(end, *code);
        }
    }

    fn finish(mut self, owners: usize) -> Result<OwnerValues, Malformed> {
        if !self.codes.is_empty() {
            self.fill(owners, None);
        }
        let decoded = self
            .distinct
            .iter()
            .map(|any| any.map(Value::from_any_value).transpose());
        Ok(OwnerValues::new(self.codes, decoded.collect::<Result<_, _>>()?))
    }
}

impl OwnerValues {
    fn new(mut codes: Vec<u32>, distinct: Vec<Option<Value>>) -> Self {
        codes.shrink_to_fit();
        Self {
            codes,
            distinct: Arc::new(Dict::Values(distinct)),
            by_text: OnceLock::new(),
        }
    }

    /// Takes a value for each owner, and does not look for equal ones.
    pub fn of_each(mut values: Vec<Option<Value>>) -> Self {
        if values.iter().all(Option::is_none) {
            values = Vec::new();
        }
        Self::new(Vec::from_iter(0..values.len() as u32), values)
    }

    /// Decodes these distinct keys in one pass. The attributes are field `number` of each owner; of equal keys the first counts.
    pub fn decode<'a>(
        owners: impl ExactSizeIterator<Item = &'a [u8]>,
        number: u32,
        keys: &[&str],
    ) -> Result<Vec<Self>, Malformed> {
        let positions: HashMap<&[u8], usize> = keys.iter().map(|key| key.as_bytes()).zip(0..).collect();
        let mut builders = Vec::from_iter(keys.iter().map(|_| Builder::default()));
        let count = owners.len();
        for (id, owner) in owners.enumerate() {
            let mut missing = keys.len();
            for pair in model::otlp::attributes(model::table::read_owner(owner)?.0.unwrap_or_default(), number) {
                let (key, value) = pair?;
                let wanted = positions.get(key).map(|at| &mut builders[*at]);
                if let Some(builder) = wanted.filter(|builder| builder.codes.len() <= id) {
                    builder.fill(id, None);
                    builder.fill(id + 1, Some(value));
                    missing -= 1;
                }
                if missing == 0 {
                    break;
                }
            }
        }
        builders.into_iter().map(|builder| builder.finish(count)).collect()
    }

    pub fn is_absent(&self) -> bool {
        self.codes.is_empty()
    }

    /// By owner: an index into [`Self::distinct`].
    pub fn codes(&self) -> &[u32] {
        &self.codes
    }

    pub fn distinct(&self) -> &[Option<Value>] {
        match &*self.distinct {
            Dict::Values(values) => values,
            Dict::Bytes { .. } => unreachable!("the attributes of owners are decoded to values"),
        }
    }

    pub fn get(&self, owner: u32) -> Option<&Value> {
        self.distinct()[*self.codes.get(owner as usize)? as usize].as_ref()
    }

    /// The column of rows with these owners, which must exist.
    pub(super) fn column(&self, rows: Option<&[u32]>, owners: Vec<u32>) -> Column {
        Column {
            rows: rows.map(<[u32]>::to_vec),
            values: OwnedValues::Dict {
                ids: owners.into_iter().map(|owner| self.codes[owner as usize]).collect(),
                dict: Arc::clone(&self.distinct),
            },
        }
    }

    /// The owners with this text, so that a hundred row groups need not each compare all pods. `None` if a value is not a string.
    pub fn owners_with(&self, text: &str) -> Option<&[u32]> {
        let text_of = |owner: &u32| match self.get(*owner) {
            Some(Value::String(text)) => Some(text.as_str()),
            _ => None,
        };
        let sort = || {
            let mut owners = Vec::from_iter(0..self.codes.len() as u32);
            owners.sort_by_key(text_of);
            let are_strings = self
                .distinct()
                .iter()
                .flatten()
                .all(|value| matches!(value, Value::String(_)));
            are_strings.then_some(owners)
        };
        let sorted = self.by_text.get_or_init(sort).as_ref()?;
        let rest = &sorted[sorted.partition_point(|owner| text_of(owner) < Some(text))..];
        Some(&rest[..rest.partition_point(|owner| text_of(owner) == Some(text))])
    }

    /// Includes `by_text`, because a cache weighs its entries only once.
    pub(super) fn heap_bytes(&self) -> usize {
        2 * size_of_val(&*self.codes) + self.distinct.heap_bytes()
    }
}
