//! The attribute statistics of an open section, kept in their stored encoding.
//!
//! A service may have thousands of attributes, and a node has thousands of blocks open. The entries therefore stay
//! encoded, at about 50 bytes each instead of 300, and are looked up by number or by key.
//!
//! Invariant: every entry was decoded once when the section was opened, so decoding it again does not fail.

use model::casts::to_u32;
use model::{ByteReader, ValueType};

use super::{AttributeSummary, read_list, read_value_type};
use crate::format::CATALOGUE_KEYS_MAX;
use crate::schema::AttributeKey;

#[derive(Debug, Clone, Default)]
pub(super) struct StoredStats {
    bytes: Box<[u8]>,
    /// The offset of each entry, by entry number.
    starts: Box<[u32]>,
    /// Entry numbers, sorted by key and type.
    by_key: Box<[u32]>,
}

/// The leading fields of an entry.
struct Head<'a> {
    value_type: ValueType,
    key: &'a [u8],
    values: u64,
    distinct: u64,
    distinct_bytes: u64,
    flags: u8,
    /// Listed values and range.
    rest: ByteReader<'a>,
}

const HAS_LIST: u8 = 1;
const HAS_RANGE: u8 = 2;

impl<'a> Head<'a> {
    fn read(mut c: ByteReader<'a>) -> Option<Self> {
        Some(Self {
            value_type: read_value_type(&mut c)?,
            key: c.bytes()?,
            values: c.varint()?,
            distinct: c.varint()?,
            distinct_bytes: c.varint()?,
            flags: c.u8()?,
            rest: c,
        })
    }

    fn order(&self) -> (&'a [u8], ValueType) {
        (self.key, self.value_type)
    }

    /// The listed values; `None` if there were too many.
    fn listed(&self) -> Option<impl Iterator<Item = &'a [u8]> + use<'a>> {
        let mut c = self.rest.clone();
        let count = match self.flags & HAS_LIST {
            0 => return None,
            _ => c.count(usize::MAX)?,
        };
        Some((0..count).map_while(move |_| c.bytes()))
    }

    fn summary(&self) -> Option<AttributeSummary> {
        let mut c = self.rest.clone();
        let listed = match self.flags & HAS_LIST {
            0 => None,
            _ => Some(read_list(&mut c)?),
        };
        let range = match self.flags & HAS_RANGE {
            0 => None,
            _ => Some((f64::from_le_bytes(c.array()?), f64::from_le_bytes(c.array()?))),
        };
        Some(AttributeSummary {
            attribute: AttributeKey::new(self.key, self.value_type),
            values: self.values,
            distinct: self.distinct,
            distinct_bytes: self.distinct_bytes,
            listed,
            range,
        })
    }

    /// A reader positioned after the entry.
    fn end(&self) -> Option<ByteReader<'a>> {
        let mut c = self.rest.clone();
        if self.flags & HAS_LIST != 0 {
            for _ in 0..c.count(usize::MAX)? {
                c.bytes()?;
            }
        }
        if self.flags & HAS_RANGE != 0 {
            c.take(16)?;
        }
        Some(c)
    }
}

impl StoredStats {
    /// Reads the entries, which fill the rest of an index part. `None` if they are corrupt.
    pub(super) fn read(mut c: ByteReader<'_>) -> Option<Self> {
        let count = c.count(CATALOGUE_KEYS_MAX)?;
        let bytes = c.rest();
        let (mut starts, mut by_key) = (Vec::with_capacity(count), Vec::with_capacity(count));
        for number in 0..to_u32(count) {
            starts.push(u32::try_from(bytes.len() - c.len()).ok()?);
            let head = Head::read(c)?;
            by_key.push((head.order(), number));
            c = head.end()?;
        }
        by_key.sort_unstable();
        c.is_empty().then(|| Self {
            bytes: bytes.into(),
            starts: starts.into(),
            by_key: by_key.into_iter().map(|(_, number)| number).collect(),
        })
    }

    fn head(&self, number: u32) -> Option<Head<'_>> {
        let start = *self.starts.get(number as usize)? as usize;
        Head::read(ByteReader::new(self.bytes.get(start..)?))
    }

    /// [`Head::order`], without decoding the rest of the head.
    fn order(&self, number: u32) -> Option<(&[u8], ValueType)> {
        let mut c = ByteReader::new(self.bytes.get(*self.starts.get(number as usize)? as usize..)?);
        let value_type = read_value_type(&mut c)?;
        Some((c.bytes()?, value_type))
    }

    /// The number of an attribute's entry.
    pub(super) fn number(&self, attribute: &AttributeKey) -> Option<u32> {
        let wanted = Some((&*attribute.key, attribute.value_type));
        let place = self
            .by_key
            .binary_search_by_key(&wanted, |number| self.order(*number))
            .ok()?;
        self.by_key.get(place).copied()
    }

    /// The numbers of a key's entries, one for each of its types.
    pub(super) fn numbers(&self, key: &[u8]) -> &[u32] {
        let key_of = |number: &u32| Some(self.order(*number)?.0);
        let from_key = &self.by_key[self.by_key.partition_point(|number| key_of(number) < Some(key))..];
        &from_key[..from_key.iter().take_while(|number| key_of(number) == Some(key)).count()]
    }

    /// Whether an entry of any type has this key.
    pub(super) fn has_key(&self, key: &[u8]) -> bool {
        self.by_key
            .binary_search_by_key(&Some(key), |number| Some(self.order(*number)?.0))
            .is_ok()
    }

    pub(super) fn summary(&self, number: u32) -> Option<AttributeSummary> {
        self.head(number)?.summary()
    }

    /// All entries, in the order of their numbers.
    pub(super) fn summaries(&self) -> impl Iterator<Item = AttributeSummary> {
        (0..to_u32(self.starts.len())).filter_map(|number| self.summary(number))
    }

    /// The keys, ascending. A key with values of several types appears once per type.
    pub(super) fn keys(&self) -> impl Iterator<Item = &[u8]> {
        self.by_key.iter().filter_map(|number| Some(self.order(*number)?.0))
    }

    /// Whether `value` is among an attribute's listed values; `None` if they are not listed.
    pub(super) fn lists(&self, number: u32, value: &[u8]) -> Option<bool> {
        let mut listed = self.head(number)?.listed()?;
        Some(listed.any(|known| known == value))
    }

    pub(super) fn memory_bytes(&self) -> usize {
        self.bytes.len() + 4 * (self.starts.len() + self.by_key.len())
    }
}
