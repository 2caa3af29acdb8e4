//! Presents the traces of a chunk to the [`Classifier`], for counts, comparisons and TraceQL's intrinsics.

use std::sync::Arc;

use classifier::{
    Attribute, Call, Classifier, Conditions, Effects, Extent, NO_PARENT, Overrides, Peer, PeerType, Rule, RuleRole,
    RuleText, Rules, Source, Span, SpanClassification, peer_label,
};
use counts::definitions::SERVICE_KEYS;
use model::{Scope, ValueRef};

use crate::error::Result;
use crate::rowset::RowSet;
use crate::source::{Chunk, ColumnRef, ExpectedReads};
use crate::trace_reader::{NONE, TraceReader};
use crate::value::Static;
use crate::{impl_codec, impl_enum_codec};

/// The working memory for each row of a chunk.
pub(crate) const ROW_BYTES: usize = 288;
/// The same for a row whose trace is not classified.
const SKIPPED_ROW_BYTES: usize = 48;

/// The verdicts on some traces of a chunk.
#[derive(Debug)]
pub struct ClassifiedTraces {
    pub(crate) classifier: Classifier,
    verdicts: Vec<SpanClassification>,
    /// By row: an index into `verdicts`, or [`NONE`].
    positions: Vec<u32>,
    /// By index into `verdicts`.
    rows: Vec<u32>,
}

impl Default for ClassifiedTraces {
    fn default() -> Self {
        Self {
            classifier: Classifier::new(Arc::default()),
            verdicts: Vec::new(),
            positions: Vec::new(),
            rows: Vec::new(),
        }
    }
}

impl ClassifiedTraces {
    /// The default for a row of another trace.
    #[inline]
    pub fn verdict(&self, row: u32) -> SpanClassification {
        let verdict = self
            .positions
            .get(row as usize)
            .and_then(|position| self.verdicts.get(*position as usize));
        verdict.copied().unwrap_or_default()
    }

    /// The service, host, database or queue that the row calls; empty if it names none.
    pub fn peer(&self, row: u32) -> String {
        match self.verdict(row).call.filter(|call| call.peer != Peer::Consumed) {
            Some(Call {
                other: Some(service), ..
            }) => self.classifier.service_name(service).to_owned(),
            Some(call) if call.peer != Peer::Unnamed => peer_label(
                call.peer,
                self.classifier.text(call.name),
                self.classifier.text(call.detail),
            ),
            _ => String::new(),
        }
    }

    /// The name under which the row's request is counted.
    pub fn operation(&self, row: u32) -> &str {
        self.classifier.text(self.verdict(row).operation.text)
    }

    /// The row of [`SpanClassification::outer_layer`].
    pub fn outer_layer(&self, row: u32) -> Option<u32> {
        Some(self.rows[self.verdict(row).outer_layer? as usize])
    }

    /// The row of [`SpanClassification::statement_at`].
    pub fn statement_row(&self, row: u32) -> Option<u32> {
        Some(self.rows[self.verdict(row).statement_at? as usize])
    }

    /// The classifier whose numbers the verdicts have.
    pub fn classifier(&self) -> &Classifier {
        &self.classifier
    }
}

/// The classifier's input.
pub(crate) struct ClassifierInput {
    pub(crate) spans: Vec<Span>,
    /// By row: an index into `spans`, or [`NONE`].
    pub(crate) positions: Vec<u32>,
}

pub(crate) fn column_of(attribute: &Attribute<'_>) -> ColumnRef {
    match attribute.source {
        Source::Span(key) => ColumnRef::Attribute(Scope::Span, key.into()),
        Source::Event(key) => ColumnRef::Attribute(Scope::Event, key.into()),
        Source::StatusMessage => ColumnRef::StatusMessage,
        Source::EventName => ColumnRef::EventName,
        Source::EventTime => ColumnRef::EventTimeSinceStart,
    }
}

/// Each absent key would cost a pass over the attributes that have no column.
pub(crate) fn possible_attributes<'r>(
    chunk: &dyn Chunk,
    rules: &'r Rules,
    extent: Extent,
) -> Result<Vec<Attribute<'r>>> {
    let present = chunk.possible_attribute_keys(Scope::Span)?;
    let mut attributes = Attribute::all(rules, extent);
    attributes.retain(|attribute| match attribute.source {
        Source::Span(wanted) => present.binary_search_by(|key| (**key).cmp(wanted)).is_ok(),
        _ => true,
    });
    Ok(attributes)
}

/// The reads that [`TraceReader::present`] makes for most traces.
pub(crate) fn expected_for(attributes: &[Attribute<'_>]) -> ExpectedReads {
    use ColumnRef::{Duration, InstrumentationName, Kind, Name, Start, Status};
    let mut columns = vec![Start, Duration, Kind, Status, Name, InstrumentationName];
    columns.extend(SERVICE_KEYS.map(|key| ColumnRef::Attribute(Scope::Resource, key.into())));
    let usual = attributes.iter().filter(|attribute| !attribute.is_rarely_needed());
    columns.extend(usual.map(column_of));
    ExpectedReads {
        columns,
        traces: true,
        structure: true,
        ..ExpectedReads::default()
    }
}

impl TraceReader<'_> {
    /// Classifies these traces by the budget's rules. Each is taken to be whole.
    pub fn classify(&self, ordinals: &[u32]) -> Result<ClassifiedTraces> {
        self.classify_by(self.ctx.budget.rules(), ordinals)
    }

    /// [`TraceReader::classify`] by other rules.
    pub fn classify_by(&self, rules: Arc<Rules>, ordinals: &[u32]) -> Result<ClassifiedTraces> {
        let mut classifier = Classifier::new(Arc::clone(&rules));
        if ordinals.is_empty() {
            return Ok(ClassifiedTraces {
                classifier,
                ..ClassifiedTraces::default()
            });
        }
        let attributes = self.expect_attributes(&rules, Extent::All, Vec::new())?;
        let rows = self.rows_of(ordinals)?;
        let _held = self
            .ctx
            .budget
            .reserve(rows.len() * ROW_BYTES + (self.ctx.rows - rows.len()) * SKIPPED_ROW_BYTES)?;
        let resources = self.resources_at(&SERVICE_KEYS.map(Arc::from), &rows)?;
        let services = Vec::from_iter(
            resources
                .values
                .iter()
                .map(|values| classifier.service(&values_of(values))),
        );
        let mut service_of_row = resources.of_row;
        for row in &rows {
            let entry = &mut service_of_row[*row as usize];
            *entry = services[*entry as usize];
        }
        let ClassifierInput { spans, positions } =
            self.present(&mut classifier, ordinals, &service_of_row, Extent::All, &attributes)?;
        let mut rows_by_position = vec![NONE; spans.len()];
        for row in rows {
            rows_by_position[positions[row as usize] as usize] = row;
        }
        Ok(ClassifiedTraces {
            verdicts: classifier.classify(&spans),
            classifier,
            positions,
            rows: rows_by_position,
        })
    }

    /// Fetches the columns that [`TraceReader::classify`] needs for most traces.
    pub fn expect_classification(&self) -> Result<()> {
        self.expect_attributes(&self.ctx.budget.rules(), Extent::All, Vec::new())
            .map(drop)
    }

    /// The rows of these traces, ascending.
    pub fn rows_of(&self, ordinals: &[u32]) -> Result<Vec<u32>> {
        let mut traces = RowSet::empty(self.traces()?.ids.len());
        ordinals.iter().for_each(|ordinal| traces.insert(*ordinal));
        Ok(self.ctx.rows_of_traces(&traces)?.iter().collect())
    }

    /// The attributes that the chunk may have. Announces the reads of [`TraceReader::present`], together with `columns`.
    pub(crate) fn expect_attributes<'r>(
        &self,
        rules: &'r Rules,
        extent: Extent,
        columns: Vec<ColumnRef>,
    ) -> Result<Vec<Attribute<'r>>> {
        let attributes = possible_attributes(self.ctx.chunk, rules, extent)?;
        let mut expected = expected_for(&attributes);
        expected.columns.extend(columns);
        self.ctx.chunk.expect(&expected)?;
        Ok(attributes)
    }

    pub(crate) fn present(
        &self,
        classifier: &mut Classifier,
        ordinals: &[u32],
        service_of_row: &[u32],
        extent: Extent,
        possible: &[Attribute<'_>],
    ) -> Result<ClassifierInput> {
        let mut rows = self.rows_of(ordinals)?;
        let ClassifierInput { mut spans, positions } = self.trees(ordinals, &rows, service_of_row)?;
        let position = |row: u32| positions[row as usize] as usize;
        let mut codes = vec![NONE; spans.len()];
        let names = self.values(&ColumnRef::Name, &rows, &mut |row, code| codes[position(row)] = code)?;
        let names = Vec::from_iter(names.iter().map(|name| classifier.name(text_of(name))));
        for (span, code) in spans.iter_mut().zip(&mut codes) {
            span.name = names
                .get(std::mem::replace(code, NONE) as usize)
                .copied()
                .unwrap_or_else(|| classifier.name(b""));
        }
        let scopes = self.values(&ColumnRef::InstrumentationName, &rows, &mut |row, code| {
            codes[position(row)] = code
        })?;
        let libraries = Vec::from_iter(scopes.iter().map(|scope| classifier.library(text_of(scope))));
        for (span, code) in spans.iter_mut().zip(codes) {
            span.library = libraries.get(code as usize).copied().unwrap_or_default();
        }
        classifier.read(&mut spans, extent, |pass| -> Result<()> {
            for attribute in pass.attributes() {
                if possible.iter().any(|one| one.source == attribute.source) && pass.needs(*attribute) {
                    for column in self.read_at(&column_of(attribute), &rows)?.iter() {
                        pass.column(&positions, *attribute, column.view());
                    }
                }
            }
            Ok(())
        })?;
        rows.retain(|row| spans[position(*row)].is_messaging());
        if !rows.is_empty() {
            self.values(&ColumnRef::LinkSpanId, &rows, &mut |row, _| {
                spans[position(row)].has_links = true
            })?;
        }
        Ok(ClassifierInput { spans, positions })
    }

    /// The spans without their texts and attributes.
    fn trees(&self, ordinals: &[u32], rows: &[u32], service_of_row: &[u32]) -> Result<ClassifierInput> {
        let starts = self.numbers_at(&ColumnRef::Start, rows)?;
        let durations = self.numbers_at(&ColumnRef::Duration, rows)?;
        let kinds = self.numbers_at(&ColumnRef::Kind, rows)?;
        let statuses = self.numbers_at(&ColumnRef::Status, rows)?;
        let unfinished = self.ctx.unfinished_rows()?;
        let mut spans = Vec::with_capacity(rows.len());
        let mut index_of_row = vec![0_u32; self.ctx.rows];
        let mut positions = vec![NONE; self.ctx.rows];
        rows.iter()
            .zip(0..)
            .for_each(|(row, index)| index_of_row[*row as usize] = index);
        let mut nodes = Vec::new();
        for ordinal in ordinals {
            self.tree(*ordinal, &mut nodes)?;
            let first = spans.len() as u32;
            for node in &nodes {
                let row = node.row as usize;
                let index = index_of_row[row] as usize;
                positions[row] = spans.len() as u32;
                spans.push(Span {
                    parent: if node.parent == NONE {
                        NO_PARENT
                    } else {
                        first + node.parent
                    },
                    trace: *ordinal,
                    service: service_of_row[row],
                    start_unix_nanos: starts[index],
                    duration_nanos: if unfinished.contains(node.row) {
                        u64::MAX
                    } else {
                        durations[index]
                    },
                    kind: kinds[index] as u8,
                    status: statuses[index] as u8,
                    is_root: node.parent == NONE && self.is_root(node.row)?,
                    ..Span::default()
                });
            }
        }
        Ok(ClassifierInput { spans, positions })
    }
}

pub(crate) fn values_of(values: &[Static]) -> Vec<Option<ValueRef<'_>>> {
    Vec::from_iter(values.iter().map(|value| match value {
        Static::Nil => None,
        Static::Str(text) => Some(ValueRef::String(text.as_bytes())),
        Static::Int(number) => Some(ValueRef::Int(*number)),
        _ => Some(ValueRef::Raw(&[])),
    }))
}

pub(crate) fn text_of(value: &Static) -> &[u8] {
    match value {
        Static::Str(text) => text.as_bytes(),
        _ => &[],
    }
}

impl_codec! {
    Overrides { rules, health_checks, not_health_checks, failure_codes, success_codes }
    Rule { name, conditions, effects }
    Conditions { services, scopes, names, kinds, attributes, events, errors, groups }
    Effects { role, failed, operation, peer, peer_type, records_escape_twice }
}

impl_enum_codec! {
    RuleRole {
        0: Request, 1: Call, 2: HealthCheck, 3: Detail, 4: Connection, 5: Poll, 6: Process, 7: Step, 8: Preparation, 9: Execution,
        10: Socket,
    }
    RuleText { 0: Fixed(text), 1: Attribute(key) }
    PeerType { 0: Host, 1: Database, 2: Queue }
}
