//! Cost attribution: the stored bytes of a row group by service, span name and attribute.
//!
//! The size of each column is exact. Within a column, numbers and dictionary ids are divided evenly among its values.
//! Strings are divided by the size to which each operation's strings compress on their own, so that a long value that
//! repeats is charged less than a short random one. A dictionary's entry is charged to its first use.
//!
//! Invariant: the parts add up to the row group's length. Columns of fixed width are divided without being read.

use std::sync::Arc;

use hashbrown::HashMap;
use model::TraceId;
use model::casts::to_u32;
use model::proto::Fields;

use super::RowGroup;
use crate::decode::{DecodedRows, Dictionary, PlainValues};
use crate::error::{Error, Result};
use crate::format::ZSTD_LEVEL;
use crate::index::BlockIndex;
use crate::schema::Field;
use crate::section::service_name;

/// Span names, and services, of one row group that are told apart; those with the most spans are chosen.
const NAMES_MAX: usize = 500;
/// The name that stands for all further services, and for hidden traces. Their attributes are not named.
const OTHER_SERVICES: &[u8] = b"(others)";
/// Attribute keys of one column of raw fields that are measured, and the largest of them that are named.
const KEYS_MAX: usize = 20_000;
pub const NAMED_KEYS_MAX: usize = 500;
/// The bytes of an operation's strings that are compressed; the rest is extrapolated from their second half.
const PROBE_BYTES: usize = 32 << 10;
/// Fewer bytes do not compress.
const PROBE_BYTES_MIN: usize = 128;
/// The repeated field of an OTLP event that holds its attributes.
const EVENT_ATTRIBUTES: u32 = 3;

type Name = Arc<[u8]>;

/// A part of spans that takes space.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum SpanPart {
    /// A fixed column, without the attributes in it.
    Field(Field),
    SpanAttribute(Arc<[u8]>),
    EventAttribute(Arc<[u8]>),
}

/// The spans of one service and name in a row group.
#[derive(Debug, Clone, PartialEq)]
pub struct OperationSize {
    /// `None` without a `service.name`.
    pub service: Option<Name>,
    /// `None` for all rare names of the service.
    pub name: Option<Name>,
    pub spans: u64,
    pub bytes: f64,
}

/// The stored bytes of one row group.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct RowGroupSizes {
    pub operations: Vec<OperationSize>,
    /// Bytes by part and service, ordered by them.
    pub parts: Vec<(SpanPart, Option<Name>, f64)>,
}

/// The operation of each row, as an index into `sizes`, and the bytes charged so far.
struct Ledger {
    of_row: Vec<u32>,
    sizes: Vec<OperationSize>,
    /// The first operation with the same service, for each operation.
    service_of: Vec<u32>,
    parts: HashMap<(SpanPart, u32), f64>,
    compressor: zstd::bulk::Compressor<'static>,
}

/// The first strings of one operation and part, and the length of all.
#[derive(Debug, Default)]
pub struct Probe {
    head: Vec<u8>,
    pub length: usize,
}

impl Probe {
    fn push(&mut self, bytes: &[u8]) {
        let room = PROBE_BYTES - self.head.len();
        self.head.extend_from_slice(&bytes[..bytes.len().min(room)]);
        self.length += bytes.len();
    }

    /// The estimated size of all strings after compression.
    fn compressed(&self, compressor: &mut zstd::bulk::Compressor<'_>) -> f64 {
        let mut size = |bytes: &[u8]| match bytes.len() < PROBE_BYTES_MIN {
            true => bytes.len() as f64,
            false => compressor.compress(bytes).map_or(bytes.len(), |out| out.len()) as f64,
        };
        let head = size(&self.head);
        if self.length == self.head.len() {
            return head;
        }
        let half = self.head.len() / 2;
        let per_byte = (head - size(&self.head[..half])).max(0.0) / half as f64;
        head + per_byte * (self.length - self.head.len()) as f64
    }
}

/// The strings of one column by operation and part.
#[derive(Debug)]
pub struct Probes {
    /// The column's own part first.
    pub parts: Vec<SpanPart>,
    pub numbers: HashMap<Vec<u8>, usize>,
    pub probes: HashMap<(u32, usize), Probe>,
}

impl Probes {
    pub fn new(part: SpanPart) -> Self {
        Self {
            parts: vec![part],
            numbers: HashMap::new(),
            probes: HashMap::new(),
        }
    }

    fn push(&mut self, operation: u32, bytes: &[u8]) {
        self.probes.entry((operation, 0)).or_default().push(bytes);
    }

    /// Adds one encoded `KeyValue` field. Beyond [`KEYS_MAX`] it counts for the column itself.
    fn push_attribute(&mut self, operation: u32, entry: model::proto::Entry<'_>, part: fn(Arc<[u8]>) -> SpanPart) {
        let pair = entry.bytes().and_then(model::otlp::read_key_value);
        let number = pair.map_or(0, |pair| match self.numbers.get(pair.key) {
            Some(number) => *number,
            None if self.numbers.len() >= KEYS_MAX => 0,
            None => {
                self.numbers.insert(pair.key.to_vec(), self.parts.len());
                self.parts.push(part(pair.key.into()));
                self.parts.len() - 1
            }
        });
        self.probes.entry((operation, number)).or_default().push(entry.raw);
    }

    /// Adds one value of the column, split into its attributes if it has some.
    pub fn push_value(&mut self, operation: u32, value: &[u8]) {
        match self.parts[0] {
            SpanPart::Field(Field::Overflow) => {
                entries(value).for_each(|entry| self.push_attribute(operation, entry, SpanPart::SpanAttribute));
            }
            SpanPart::Field(Field::Events) => {
                for entry in entries(value).flat_map(|event| entries(event.bytes().unwrap_or_default())) {
                    match entry.number {
                        EVENT_ATTRIBUTES => self.push_attribute(operation, entry, SpanPart::EventAttribute),
                        _ => self.push(operation, entry.raw),
                    }
                }
            }
            _ => self.push(operation, value),
        }
    }
}

/// The fields of a message, up to the first malformed one.
fn entries(message: &[u8]) -> impl Iterator<Item = model::proto::Entry<'_>> {
    let mut fields = Fields::new(message);
    std::iter::from_fn(move || fields.next_field().ok().flatten())
}

impl Ledger {
    fn charge(&mut self, operation: u32, part: &SpanPart, bytes: f64) {
        if bytes > 0.0 {
            let size = &mut self.sizes[operation as usize];
            size.bytes += bytes;
            let part = match size.service.as_deref() {
                Some(OTHER_SERVICES) => SpanPart::Field(Field::Extra),
                _ => part.clone(),
            };
            let key = (part, self.service_of[operation as usize]);
            *self.parts.entry(key).or_default() += bytes;
        }
    }

    /// Divides `bytes` evenly among `rows`, or among all rows if there are none.
    fn charge_evenly(&mut self, part: &SpanPart, rows: Option<&[u32]>, bytes: f64) {
        let mut counts: Vec<u64> = self.sizes.iter().map(|size| size.spans).collect();
        if let Some(rows) = rows.filter(|rows| !rows.is_empty()) {
            counts.fill(0);
            rows.iter()
                .for_each(|row| counts[self.of_row[*row as usize] as usize] += 1);
        }
        let each = bytes / counts.iter().sum::<u64>() as f64;
        for (operation, count) in (0..).zip(counts) {
            self.charge(operation, part, each * count as f64);
        }
    }

    /// Divides a column of `bytes`, of which `dictionary_bytes` are its dictionary page.
    fn charge_column(&mut self, part: SpanPart, column: &DecodedRows, bytes: f64, dictionary_bytes: f64) {
        let rows = column.rows.as_deref();
        let operation_at = |at: usize| self.of_row[rows.map_or(at, |rows| rows[at] as usize)];
        let mut probes = Probes::new(part);
        let mut text_bytes = 0.0;
        match &column.values {
            PlainValues::Text(text) => {
                for (at, value) in text.view().iter().enumerate() {
                    probes.push_value(operation_at(at), value);
                }
                text_bytes = bytes;
            }
            PlainValues::Ids {
                ids,
                dictionary: Dictionary::Text(text),
            } => {
                let mut is_used = vec![false; text.view().len()];
                for (at, id) in ids.iter().enumerate() {
                    if !std::mem::replace(&mut is_used[*id as usize], true) {
                        probes.push_value(operation_at(at), text.view().get(*id as usize));
                    }
                }
                text_bytes = dictionary_bytes;
            }
            _ => {}
        }
        self.charge_probes(&probes, rows, bytes, text_bytes);
    }

    /// Divides `text_bytes` by the probes, and the rest of `bytes` evenly among `rows`.
    fn charge_probes(&mut self, probes: &Probes, rows: Option<&[u32]>, bytes: f64, mut text_bytes: f64) {
        let weigh = |(key, probe): (&(u32, usize), &Probe)| (*key, probe.compressed(&mut self.compressor));
        let mut weights: Vec<_> = probes.probes.iter().map(weigh).collect();
        // Sums of floats depend on their order, and every node must give the same figures.
        weights.sort_unstable_by_key(|(key, _)| *key);
        let total: f64 = weights.iter().map(|(_, weight)| weight).sum();
        if total > 0.0 {
            let is_named = largest_parts(&weights, probes.parts.len());
            for ((operation, part), weight) in weights {
                let part = if is_named[part] { part } else { 0 };
                self.charge(operation, &probes.parts[part], text_bytes * weight / total);
            }
        } else {
            text_bytes = 0.0;
        }
        self.charge_evenly(&probes.parts[0], rows, bytes - text_bytes);
    }
}

/// For each of `count` parts: whether it is among the [`NAMED_KEYS_MAX`] with the most weight over all operations.
pub fn largest_parts(weights: &[((u32, usize), f64)], count: usize) -> Vec<bool> {
    let mut ranked = Vec::from_iter((0..count).map(|part| (0.0_f64, part)));
    weights.iter().for_each(|((_, part), weight)| ranked[*part].0 += weight);
    ranked.sort_by(|one, other| other.0.total_cmp(&one.0));
    let mut is_named = vec![false; count];
    ranked
        .iter()
        .take(NAMED_KEYS_MAX)
        .for_each(|(_, part)| is_named[*part] = true);
    is_named
}

/// Whether a fixed column's values differ in size or occur in few spans, so that it must be read to be divided.
fn is_uneven(field: Field) -> bool {
    use Field::{Events, Extra, Links, Name, Overflow, StatusMessage, TraceState};
    matches!(
        field,
        Name | TraceState | StatusMessage | Events | Links | Extra | Overflow
    )
}

impl RowGroup {
    /// The file columns that [`RowGroup::sizes`] needs.
    pub fn size_columns(index: &BlockIndex, hidden: &[TraceId]) -> Vec<usize> {
        let is_read = |column: &usize| {
            let field = Field::ALL.get(*column);
            field.is_none_or(|field| {
                is_uneven(*field) || *field == Field::Resource || *field == Field::TraceId && !hidden.is_empty()
            })
        };
        (0..index.schema().len()).filter(is_read).collect()
    }

    /// Divides the row group's bytes. The result has no text of the ascending `hidden` traces. Decodes one column at a
    /// time.
    pub fn sizes(&self, hidden: &[TraceId]) -> Result<RowGroupSizes> {
        let mut ledger = self.ledger(hidden)?;
        for column in 0..self.index.schema().len() {
            let located = self.index.chunk(self.group, column);
            let (_, meta) = located.ok_or_else(|| self.corrupt(column, 0, "page list"))?;
            let bytes = meta.len() as f64;
            let part = match Field::ALL.get(column) {
                // An empty column of a shared object may be named after another tenant's attribute.
                _ if meta.values() == 0 => {
                    ledger.charge_evenly(&SpanPart::Field(Field::Extra), None, bytes);
                    continue;
                }
                Some(field) if !is_uneven(*field) => {
                    ledger.charge_evenly(&SpanPart::Field(*field), None, bytes);
                    continue;
                }
                Some(field @ (Field::Overflow | Field::Events)) if self.is_streamed(*field) => {
                    let mut probes = Probes::new(SpanPart::Field(*field));
                    self.each_row(*field, &(0..to_u32(self.len())), |row, fields| {
                        probes.push_value(ledger.of_row[row as usize], fields);
                        Ok(())
                    })?;
                    ledger.charge_probes(&probes, None, bytes, bytes);
                    continue;
                }
                Some(field) => SpanPart::Field(*field),
                None => {
                    let attribute = &self.index.schema().attributes()[column - Field::ALL.len()].attribute;
                    SpanPart::SpanAttribute((*attribute.key).into())
                }
            };
            let dictionary_bytes = meta.dictionary.as_ref().map_or(0, |page| page.len());
            ledger.charge_column(part, &self.decode(column)?, bytes, dictionary_bytes.into());
        }
        let service = |operation: u32| ledger.sizes[operation as usize].service.clone();
        let parts = ledger.parts.iter();
        let mut parts: Vec<_> = parts
            .map(|((part, of), bytes)| (part.clone(), service(*of), *bytes))
            .collect();
        parts.sort_unstable_by(|one, other| (&one.0, &one.1).cmp(&(&other.0, &other.1)));
        Ok(RowGroupSizes {
            operations: ledger.sizes,
            parts,
        })
    }

    /// Groups the rows by service and span name.
    fn ledger(&self, hidden: &[TraceId]) -> Result<Ledger> {
        let all = 0..to_u32(self.len());
        let (name_of_row, names) = self.names(&all)?;
        let (names, resources) = (names.view(), self.index.owners().resources.view());
        let mut service_of_resource = vec![None; resources.len()];
        let mut keys = Vec::with_capacity(self.len());
        for (resource, name) in self.numbers32(Field::Resource, &all)?.into_iter().zip(name_of_row) {
            let known = service_of_resource.get_mut(resource as usize);
            let known = known.ok_or_else(|| self.corrupt_field(Field::Resource, "resource id"))?;
            let service = match *known {
                Some(service) => service,
                None => *known.insert(service_name(resources.get(resource as usize))?),
            };
            keys.push((service, Some(names.get(name as usize))));
        }
        if !hidden.is_empty() {
            let (trace_of_row, traces) = self.traces()?;
            for (key, trace) in keys.iter_mut().zip(trace_of_row) {
                if hidden.binary_search(&traces[trace as usize]).is_ok() {
                    *key = (Some(OTHER_SERVICES), None);
                }
            }
        }
        let mut counts: HashMap<_, u64> = HashMap::new();
        keys.iter().for_each(|key| *counts.entry(*key).or_default() += 1);
        let mut ranked: Vec<_> = counts.into_iter().collect();
        ranked.sort_unstable_by_key(|(key, spans)| (std::cmp::Reverse(*spans), *key));
        let (mut sizes, mut service_of) = (Vec::<OperationSize>::new(), Vec::new());
        let (mut numbers, mut listed, mut first_of_service) = (HashMap::new(), HashMap::new(), HashMap::new());
        for (rank, (key @ (service, name), spans)) in ranked.into_iter().enumerate() {
            let name = name.filter(|_| rank < NAMES_MAX);
            let is_listed = first_of_service.len() < NAMES_MAX || first_of_service.contains_key(&service);
            let service = if is_listed { service } else { Some(OTHER_SERVICES) };
            let number = *listed.entry((service, name)).or_insert_with(|| {
                let number = to_u32(sizes.len());
                service_of.push(*first_of_service.entry(service).or_insert(number));
                sizes.push(OperationSize {
                    service: service.map(Arc::from),
                    name: name.map(Arc::from),
                    spans: 0,
                    bytes: 0.0,
                });
                number
            });
            sizes[number as usize].spans += spans;
            numbers.insert(key, number);
        }
        Ok(Ledger {
            of_row: keys.iter().map(|key| numbers[key]).collect(),
            sizes,
            service_of,
            parts: HashMap::new(),
            compressor: zstd::bulk::Compressor::new(ZSTD_LEVEL).map_err(Error::from)?,
        })
    }
}
