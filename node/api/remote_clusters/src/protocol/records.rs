//! A reply on the route between clusters: a protobuf message whose fields are small records, in a meaningful order.
//!
//! Decoded protobuf may take fifty times its bytes. So each record is decoded by itself, and the query is charged for it before
//! the next one. The last record is an [`End`], so a reply that is cut short is invalid.

use bytes::Bytes;
use incidents::{Listing, Record};
use model::proto::{Fields, write_bytes};
use prost::Message;
use query::field::{scope_from_word, scope_word};
use query::reason::Code;
use query::tags::{KINDS, TagValue};
use wire::tempopb::table::TRACE_V1;

use super::matches::{self, Match, Span, Spanset};
use super::question::{Question, Steps};
use super::{Flaw, metrics, require, tables};
use crate::Reply;
use backend::querier::{HeldMemory, ScanStats};

/// A record takes at most this many times its bytes while it is decoded.
const DECODED_FACTOR: usize = 64;
/// The same for JSON, in which three bytes can be a whole struct.
const DECODED_JSON_FACTOR: usize = 256;
/// The most memory that stays from a record, besides its texts: for the record itself, and for each member of its lists.
const RECORD_BYTES: usize = 160;
const MEMBER_BYTES: usize = 64;
const TEXTS_PER_RECORD: usize = 256;
const REASONS_MAX: usize = 64;
const REASON_CHARS_MAX: usize = 1_000;
/// The statistics of a reply are cut to these, so that their sums cannot overflow.
const BYTES_MAX: u64 = 1 << 56;
const JOBS_MAX: u32 = 1 << 24;

/// The field numbers of the reply.
#[derive(Debug, Clone, Copy)]
pub(super) enum Kind {
    End = 1,
    /// OTLP `TracesData`.
    Trace = 2,
    Match = 3,
    Spanset = 4,
    Span = 5,
    /// The intervals of the metrics that follow.
    Steps = 6,
    Pipeline = 7,
    Series = 8,
    Point = 9,
    ComparedAttribute = 10,
    ComparedValue = 11,
    Table = 12,
    /// Names of attributes, with their scope.
    Names = 13,
    /// Values of an attribute, with their type.
    Values = 14,
    /// The state of detection, in the JSON of `/api/incidents` without its records.
    Detection = 15,
    /// One record, in the JSON in which it is stored.
    Incident = 16,
}

impl Kind {
    const ALL: [Self; 16] = [
        Self::End,
        Self::Trace,
        Self::Match,
        Self::Spanset,
        Self::Span,
        Self::Steps,
        Self::Pipeline,
        Self::Series,
        Self::Point,
        Self::ComparedAttribute,
        Self::ComparedValue,
        Self::Table,
        Self::Names,
        Self::Values,
        Self::Detection,
        Self::Incident,
    ];
}

/// See [`Reply`] for the fields.
#[derive(Clone, PartialEq, prost::Message)]
struct End {
    /// 16 bytes.
    #[prost(bytes = "vec", tag = "1")]
    origin: Vec<u8>,
    #[prost(message, repeated, tag = "2")]
    reasons: Vec<Reason>,
    #[prost(bool, tag = "3")]
    is_truncated: bool,
    #[prost(bool, tag = "4")]
    is_picked: bool,
    #[prost(bool, tag = "5")]
    needs_whole_traces: bool,
    #[prost(fixed64, optional, tag = "6")]
    quick_scan_from: Option<u64>,
    #[prost(bool, tag = "7")]
    has_few_spans: bool,
    #[prost(uint64, tag = "8")]
    counts_complete_from_unix_nanos: u64,
    #[prost(uint64, tag = "9")]
    read_bytes: u64,
    #[prost(uint64, tag = "10")]
    read_spans: u64,
    #[prost(uint32, tag = "11")]
    blocks: u32,
    #[prost(uint32, tag = "12")]
    jobs: u32,
    #[prost(uint32, tag = "13")]
    jobs_done: u32,
}

/// The reason why a reply is partial.
#[derive(Clone, PartialEq, prost::Message)]
struct Reason {
    /// A [`Code::word`]. An unknown one counts as a gap.
    #[prost(string, tag = "1")]
    code: String,
    #[prost(string, tag = "2")]
    text: String,
}

#[derive(Clone, PartialEq, prost::Message)]
struct Texts {
    /// A scope, or the type of values.
    #[prost(string, tag = "1")]
    class: String,
    #[prost(string, repeated, tag = "2")]
    texts: Vec<String>,
}

#[derive(Debug, Default)]
pub(super) struct Writer(Vec<u8>);

impl Writer {
    pub(super) fn bytes(&mut self, kind: Kind, bytes: &[u8]) {
        write_bytes(&mut self.0, kind as u32, bytes);
    }

    pub(super) fn message(&mut self, kind: Kind, message: &impl Message) {
        self.bytes(kind, &message.encode_to_vec());
    }

    fn texts(&mut self, kind: Kind, class: &str, texts: &[String]) {
        for texts in texts.chunks(TEXTS_PER_RECORD) {
            let record = Texts {
                class: class.to_owned(),
                texts: texts.to_vec(),
            };
            self.message(kind, &record);
        }
    }
}

pub fn encode_reply(mut reply: Reply) -> Vec<u8> {
    let mut out = Writer::default();
    if !reply.trace.is_empty() {
        out.bytes(Kind::Trace, &reply.trace);
    }
    reply.matches.iter().for_each(|found| matches::write(found, &mut out));
    if let Some(intervals) = reply.intervals {
        out.message(Kind::Steps, &Steps::from(intervals));
        metrics::write(reply.partial, &mut out);
    }
    tables::write(&reply.counts, &mut out);
    for (scope, names) in &reply.names {
        out.texts(Kind::Names, scope_word(*scope), names);
    }
    for values in reply.values.chunk_by(|one, next| one.kind == next.kind) {
        let texts = Vec::from_iter(values.iter().map(|value| value.text.clone()));
        out.texts(Kind::Values, values[0].kind, &texts);
    }
    let records = std::mem::take(&mut reply.incidents.incidents);
    if reply.incidents.detection.is_some() || reply.incidents.recorded_since.is_some() {
        out.bytes(
            Kind::Detection,
            serde_json::json!(reply.incidents).to_string().as_bytes(),
        );
    }
    for record in records {
        out.bytes(Kind::Incident, serde_json::json!(record).to_string().as_bytes());
    }
    let reasons = reply.stats.missing.iter().map(|reason| Reason {
        code: reason.code.word().to_owned(),
        text: reason.text.clone(),
    });
    let end = End {
        origin: reply.origin.to_be_bytes().to_vec(),
        reasons: reasons.collect(),
        is_truncated: reply.is_truncated,
        is_picked: reply.is_picked,
        needs_whole_traces: reply.needs_whole_traces,
        quick_scan_from: reply.quick_scan_from,
        has_few_spans: reply.has_few_spans,
        counts_complete_from_unix_nanos: reply.counts.complete_from_unix_nanos,
        read_bytes: reply.stats.bytes,
        read_spans: reply.stats.inspected.spans,
        blocks: reply.stats.blocks,
        jobs: reply.stats.jobs,
        jobs_done: reply.stats.jobs_done,
    };
    out.message(Kind::End, &end);
    out.0
}

/// Decodes the reply to `question`, and charges its memory to `held`.
pub(crate) fn decode_reply(body: &Bytes, question: &Question, held: HeldMemory) -> Result<Reply, Flaw> {
    let mut reader = Reader {
        reply: Reply {
            held,
            ..Reply::default()
        },
        question,
        metrics: metrics::Reader::default(),
        tables: tables::Reader::default(),
    };
    let mut records = Fields::new(body);
    while let Some(record) = records.next_field()? {
        reader.reply.held.budget().check()?;
        match Kind::ALL.into_iter().find(|kind| *kind as u32 == record.number) {
            Some(Kind::End) => return reader.finish(record.bytes()?),
            Some(Kind::Trace) => reader.add_trace(record.bytes()?)?,
            Some(kind) => reader.add(kind, record.bytes()?)?,
            None => {}
        }
    }
    Err(Flaw::Invalid("end"))
}

struct Reader<'q> {
    reply: Reply,
    question: &'q Question,
    metrics: metrics::Reader,
    tables: tables::Reader,
}

impl Reader<'_> {
    fn add_trace(&mut self, trace: &[u8]) -> Result<(), Flaw> {
        let Question::Trace(asked) = self.question else {
            return Err(Flaw::Invalid("trace"));
        };
        self.reply.held.grow(trace.len())?;
        let _decoded = self.reply.held.reserve(TRACE_V1.decoded_bytes(trace))?;
        let decoded = wire::tempopb::Trace::decode(trace)?;
        let scopes = decoded.resource_spans.iter().flat_map(|resource| &resource.scope_spans);
        let mut spans = scopes.flat_map(|scope| &scope.spans);
        require(
            spans.all(|span| span.trace_id == asked.id && span.span_id.len() == 8),
            "span",
        )?;
        self.reply.trace = Bytes::copy_from_slice(trace);
        Ok(())
    }

    fn add(&mut self, kind: Kind, record: &[u8]) -> Result<(), Flaw> {
        let is_json = matches!(kind, Kind::Detection | Kind::Incident);
        let factor = if is_json { DECODED_JSON_FACTOR } else { DECODED_FACTOR };
        let _decoding = self.reply.held.reserve(factor * record.len())?;
        let reply = &mut self.reply;
        let mut kept_bytes = None;
        match (self.question, kind) {
            (Question::Search(_), Kind::Match) => Match::decode(record)?.add_to(&mut reply.matches)?,
            (Question::Search(_), Kind::Spanset) => Spanset::decode(record)?.add_to(&mut reply.matches)?,
            (Question::Search(_), Kind::Span) => Span::decode(record)?.add_to(&mut reply.matches)?,
            (Question::Metrics(_), Kind::Steps) if self.metrics.intervals.is_none() => {
                self.metrics.intervals = Some(Steps::decode(record)?.intervals().ok_or(Flaw::Invalid("steps"))?);
            }
            (Question::Metrics(_), Kind::Pipeline) => self.metrics.add_pipeline(Message::decode(record)?)?,
            (Question::Metrics(_), Kind::Series) => self.metrics.add_series(Message::decode(record)?)?,
            (Question::Metrics(_), Kind::Point) => {
                self.metrics.add_point(Message::decode(record)?)?;
                // Two bytes of a sketch become sixteen. Most points have only a count, and there may be millions.
                kept_bytes = Some(MEMBER_BYTES + 8 * record.len());
            }
            (Question::Metrics(_), Kind::ComparedAttribute) => self.metrics.add_attribute(Message::decode(record)?)?,
            (Question::Metrics(_), Kind::ComparedValue) => self.metrics.add_value(Message::decode(record)?)?,
            (Question::Counts(asked), Kind::Table) => {
                let plan = asked.plan().ok_or(Flaw::Invalid("table"))?;
                kept_bytes = Some(RECORD_BYTES + self.tables.add(record, &plan)?);
            }
            (Question::TagNames(_), Kind::Names) => {
                let names = Texts::decode(record)?;
                let scope = scope_from_word(&names.class).ok_or(Flaw::Invalid("scope"))?;
                reply.names.push((scope, names.texts));
            }
            (Question::TagValues(_), Kind::Values) => {
                let values = Texts::decode(record)?;
                let kind = KINDS.into_iter().find(|kind| *kind == values.class);
                let kind = kind.ok_or(Flaw::Invalid("type"))?;
                reply
                    .values
                    .extend(values.texts.into_iter().map(|text| TagValue { kind, text }));
            }
            (Question::Incidents(_), Kind::Detection) => {
                let listing: Listing = serde_json::from_slice(record).map_err(|_| Flaw::Invalid("detection"))?;
                reply.incidents.recorded_since = listing.recorded_since;
                reply.incidents.detection = listing.detection;
                kept_bytes = Some(4 * record.len());
            }
            (Question::Incidents(_), Kind::Incident) => {
                let incident = read_incident(record).ok_or(Flaw::Invalid("incident"))?;
                // Printing fills in the fields that the record has left out, so it follows the memory.
                kept_bytes = Some(4 * serde_json::json!(incident).to_string().len());
                reply.incidents.incidents.push(incident);
            }
            _ => return Err(Flaw::Invalid("kind of record")),
        }
        let kept_bytes =
            kept_bytes.unwrap_or_else(|| RECORD_BYTES + record.len() + MEMBER_BYTES * members_of(record, 3));
        Ok(reply.held.grow(kept_bytes)?)
    }

    fn finish(self, record: &[u8]) -> Result<Reply, Flaw> {
        let _decoding = self.reply.held.reserve(DECODED_FACTOR * record.len())?;
        let end = End::decode(record)?;
        let mut reasons = Vec::from_iter(end.reasons.into_iter().map(|reason| {
            let code = Code::ALL.into_iter().find(|code| code.word() == reason.code);
            let text = String::from_iter(reason.text.chars().take(REASON_CHARS_MAX));
            code.unwrap_or(Code::Unavailable).because(text)
        }));
        // Gaps sort first, so the cut keeps them.
        reasons.sort_by_key(|reason| reason.code);
        reasons.truncate(REASONS_MAX);
        let mut stats = ScanStats {
            bytes: end.read_bytes.min(BYTES_MAX),
            blocks: end.blocks.min(JOBS_MAX),
            jobs: end.jobs.min(JOBS_MAX),
            jobs_done: end.jobs_done.min(JOBS_MAX),
            missing: reasons,
            ..ScanStats::default()
        };
        stats.inspected.spans = end.read_spans.min(BYTES_MAX);
        let origin = end.origin.try_into().map_err(|_| Flaw::Invalid("origin"))?;
        Ok(Reply {
            origin: u128::from_be_bytes(origin),
            stats,
            is_truncated: end.is_truncated,
            is_picked: end.is_picked,
            needs_whole_traces: end.needs_whole_traces,
            intervals: self.metrics.intervals,
            partial: self.metrics.finish(),
            counts: counts::Counts {
                tables: self.tables.finish(),
                complete_from_unix_nanos: end.counts_complete_from_unix_nanos,
                ..counts::Counts::default()
            },
            quick_scan_from: end.quick_scan_from,
            has_few_spans: end.has_few_spans,
            ..self.reply
        })
    }
}

/// The number of nested messages and texts in a record, down to this depth. A text may pass for a message, which only raises it.
fn members_of(message: &[u8], depth: u32) -> usize {
    let mut fields = Fields::new(message);
    let mut count = 0;
    while let Ok(Some(field)) = fields.next_field() {
        if let Ok(member) = field.bytes() {
            count += 1 + depth.checked_sub(1).map_or(0, |depth| members_of(member, depth));
        }
    }
    count
}

/// `None` unless reports can be made from the record: they print its id as it is, and calculate with its numbers.
fn read_incident(json: &[u8]) -> Option<Record> {
    const NUMBER_MAX: u64 = 1 << 56;
    const CHART_STEP_SECONDS_MAX: u64 = 24 * 3_600;
    let record: Record = serde_json::from_slice(json).ok()?;
    let is_plain = record
        .id
        .bytes()
        .all(|byte| byte.is_ascii_alphanumeric() || byte == b'-');
    let spans = record.examples.iter().flat_map(|example| &example.spans);
    let mut numbers = spans.flat_map(|span| [span.offset_micros, span.duration_micros]);
    let is_bounded = record.chart.start <= NUMBER_MAX && record.chart.step <= CHART_STEP_SECONDS_MAX;
    let is_valid = is_plain && is_bounded && numbers.all(|number| number <= NUMBER_MAX);
    is_valid.then_some(record)
}
