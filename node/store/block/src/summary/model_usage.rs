//! The part of a summary that counts calls to language models and their tokens, by service, model, status and five minutes.
//!
//! ```text
//! groups; per group: service, model, status, cells; per cell: interval delta, the nine counts       numbers are LEB128
//! ```
//! Tokens are stored without prices, so a corrected price also corrects the past.

use std::collections::BTreeMap;
use std::sync::Arc;

use model::ByteReader;
use model::cells::interval_of;
use model::llm::{Call, Resolver};
use model::proto::{write_sized, write_varint};

use super::{Service, service_of};
use crate::error::Result;
use crate::rows::RowsView;

/// A block with more cells stores none, and is scanned.
const CELLS_MAX: usize = 100_000;
/// Maximum calls that a reader accepts in one cell, so that sums of many summaries cannot overflow.
const CALLS_MAX: u64 = 1 << 32;

/// A service, a model and an OTLP `StatusCode`.
pub type ModelGroup = (Service, Arc<str>, u8);

/// The counts of one cell: all calls; then four times the calls that report a count, and its sum. The counts are input, output,
/// cached and uncached input tokens; every call with any tokens reports the last.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Usage([u64; 9]);

impl Usage {
    fn new(call: &Call) -> Self {
        let counts = call.tokens.into_iter().map(|count| count.map(u64::from));
        let mut usage = [1; 9];
        for (pair, count) in usage[1..]
            .chunks_mut(2)
            .zip(counts.chain([call.billed().map(|[fresh, ..]| fresh)]))
        {
            pair.copy_from_slice(&[count.is_some().into(), count.unwrap_or(0)]);
        }
        Self(usage)
    }

    pub fn calls(&self) -> u64 {
        self.0[0]
    }

    /// The calls that report the count at this position of [`model::llm::Tokens`], and its sum.
    pub fn tokens(&self, position: usize) -> (u64, u64) {
        (self.0[1 + 2 * position], self.0[2 + 2 * position])
    }

    /// The calls that report any tokens, and the sums of [`Call::billed`].
    pub fn billed(&self) -> (u64, [u64; 3]) {
        (self.tokens(3).0, [3, 1, 2].map(|position| self.tokens(position).1))
    }
}

/// The cells of each group, by [`interval_of`] their calls' starts.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ModelUsage(pub BTreeMap<ModelGroup, BTreeMap<u32, Usage>>);

impl ModelUsage {
    /// Counts the finished spans, except the ascending rows `left_out`, which are numbered through all sources.
    pub(super) fn count(sources: &[RowsView<'_>], left_out: &[u32]) -> Result<Option<Self>> {
        let mut counted = Self::default();
        for (rows, base) in sources.iter().zip(crate::order::bases(sources)) {
            let mut resolver = Resolver::default();
            for attribute in &rows.attributes {
                resolver.add_column(attribute.key, || attribute.column, &(0..rows.len() as u32));
            }
            for (row, fields) in rows.tail.rows.iter().zip(rows.tail.text.iter()) {
                resolver.add_fields(*row, fields);
            }
            for (row, call) in resolver.finish().calls() {
                let at = row as usize;
                if rows.completion(at).is_part() || left_out.binary_search(&(base + row)).is_ok() {
                    continue;
                }
                let service = service_of(rows.resources.get(rows.resource[at] as usize))?;
                let group = (service, Arc::clone(&call.model), rows.status[at].saturating_sub(1));
                counted.add(group, [(interval_of(rows.start[at]), Usage::new(call))]);
            }
        }
        Ok(counted.bounded())
    }

    fn add(&mut self, group: ModelGroup, cells: impl IntoIterator<Item = (u32, Usage)>) {
        let known = self.0.entry(group).or_default();
        for (interval, usage) in cells {
            let sums = known.entry(interval).or_default().0.iter_mut();
            sums.zip(usage.0)
                .for_each(|(sum, count)| *sum = sum.saturating_add(count));
        }
    }

    fn bounded(self) -> Option<Self> {
        (self.0.values().map(BTreeMap::len).sum::<usize>() <= CELLS_MAX).then_some(self)
    }

    /// `None` if the sum has too many cells.
    pub(super) fn plus(mut self, other: Self) -> Option<Self> {
        other.0.into_iter().for_each(|(group, cells)| self.add(group, cells));
        self.bounded()
    }

    /// Counts the calls of the services that `is_erased` accepts as those of no service.
    pub fn forget_services(&mut self, is_erased: &dyn Fn(&[u8]) -> bool) {
        for (mut group, cells) in std::mem::take(&mut self.0) {
            if matches!(&group.0, Service::Named(name) if is_erased(name)) {
                group.0 = Service::Unnamed;
            }
            self.add(group, cells);
        }
    }

    pub(super) fn write(&self, out: &mut Vec<u8>) {
        write_varint(out, self.0.len() as u64);
        for ((service, model, status), cells) in &self.0 {
            out.push(u8::from(matches!(service, Service::Named(_))));
            if let Service::Named(name) = service {
                write_sized(out, name);
            }
            write_sized(out, model.as_bytes());
            out.push(*status);
            write_varint(out, cells.len() as u64);
            let mut before = 0;
            for (interval, usage) in cells {
                write_varint(out, (interval - std::mem::replace(&mut before, *interval)).into());
                usage.0.into_iter().for_each(|count| write_varint(out, count));
            }
        }
    }

    /// `None` if the bytes are malformed.
    pub(super) fn read(from: &mut ByteReader<'_>) -> Option<Self> {
        let (mut read, mut cells_left) = (Self::default(), CELLS_MAX);
        for _ in 0..from.count(CELLS_MAX)? {
            let service = match from.u8()? {
                0 => Service::Unnamed,
                _ => Service::Named(from.bytes()?.into()),
            };
            let group = (service, std::str::from_utf8(from.bytes()?).ok()?.into(), from.u8()?);
            let (mut cells, mut interval) = (Vec::new(), 0_u32);
            for _ in 0..from.count(cells_left)? {
                interval = interval
                    .checked_add(from.varint32()?)
                    .filter(|sum| *sum <= interval_of(u64::MAX))?;
                let mut usage = Usage::default();
                for (at, count) in usage.0.iter_mut().enumerate() {
                    let is_sum = at > 0 && at % 2 == 0;
                    *count = from.varint().filter(|count| is_sum || *count <= CALLS_MAX)?;
                }
                cells.push((interval, usage));
            }
            cells_left -= cells.len();
            read.add(group, cells);
        }
        Some(read)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn usage_reads_back_whole_or_not_at_all(
            calls in prop::collection::vec(("[ab]?", "[mn]", 0..3_u8, 0..9_u32, any::<[Option<u32>; 3]>()), 0..20),
            cut in any::<prop::sample::Index>(),
        ) {
            let (mut usage, mut bytes) = (ModelUsage::default(), Vec::new());
            for (service, model, status, interval, tokens) in calls {
                let call = Call { model: model.into(), provider: None, tokens };
                let group = (Service::Named(service.as_bytes().into()), Arc::clone(&call.model), status);
                usage.add(group, [(interval, Usage::new(&call))]);
            }
            usage.forget_services(&|name| name == b"a");
            usage.write(&mut bytes);
            prop_assert_eq!(ModelUsage::read(&mut ByteReader::new(&bytes[..cut.index(bytes.len())])), None);
            prop_assert_eq!(ModelUsage::read(&mut ByteReader::new(&bytes)), Some(usage));
        }
    }
}
