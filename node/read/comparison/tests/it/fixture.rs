//! Tables of generated or written spans, and scans over them.

use std::collections::BTreeMap;
use std::sync::Arc;

use comparison::answer::Answer;
use comparison::differences::Thresholds;
use comparison::pods::{Inventory, Pod};
use comparison::scan::{Collector, Sample, Scan};
use comparison::store::Store;
use counts::definitions::{ENVIRONMENT, NAMESPACE};
use counts::{Breakdown, Key, Service, SpanTally};
use futures::FutureExt as _;
use model::proto::{write_bytes, write_fixed64, write_varint_field};
use model::weight::{ONE, of_trace_state};
use model::{Scope, SpanTable};
use query::budget::{Budget, Limits};
use query::metrics::{MetricsPartial, MetricsPlan, metrics_chunk};
use query::source::{Chunk, ColumnRef, TimeRange};
use query::trace_reader::TraceReader;
use query::value::Static;
use query::{SearchPlan, SearchRequest};
use rollouts::plan::{Plans, Selector};
use root_causes::{Changes, Question, REQUESTS_MAX, Watch};
use search::chunk::TableChunk;
use traffic::template::Batch;

pub(crate) const SECOND: u64 = 1_000_000_000;
pub(crate) const NOW: u64 = 1_800_000_000 * SECOND;

pub(crate) fn table(batches: impl IntoIterator<Item = Batch>) -> SpanTable {
    let mut table = SpanTable::new();
    for batch in batches {
        let resource = table.intern_resource(Some(&batch.resource), b"");
        for span in &batch.spans {
            table.append(resource, 0, span).unwrap();
        }
    }
    table
}

pub(crate) fn add_spans(table: &mut SpanTable, library: &str, batches: impl IntoIterator<Item = Batch>) {
    let mut scope = Vec::new();
    write_bytes(&mut scope, 1, library.as_bytes());
    let scope = table.intern_scope(Some(&scope), b"");
    for batch in batches {
        let resource = table.intern_resource(Some(&batch.resource), b"");
        for span in &batch.spans {
            table.append(resource, scope, span).unwrap();
        }
    }
}

pub(crate) fn collect<'a>(scan: &Scan, tables: impl IntoIterator<Item = &'a SpanTable>, requests_max: usize) -> Sample {
    let (collector, budget) = (Collector::new(requests_max), Budget::new(Limits::default()));
    for table in tables {
        collector
            .add_chunk(scan, &TableChunk::new(table), &|_| false, &budget)
            .unwrap();
    }
    collector.finish()
}

/// Tables as the chunks of a store.
pub(crate) struct Tables<'a> {
    pub(crate) tables: &'a [&'a SpanTable],
    /// Whether samples say that they have skipped chunks, so that requests are taken from counts.
    pub(crate) is_large: bool,
}

impl Store for Tables<'_> {
    type Error = query::Error;

    fn step(&self, _: TimeRange, _: u64) -> usize {
        1 + usize::from(self.is_large)
    }

    async fn sample_from(&self, level: u32, scans: &[Scan]) -> query::Result<Sample> {
        let collector = Collector::at_level(REQUESTS_MAX, level);
        let budget = Budget::new(Limits::default());
        for (scan, table) in scans
            .iter()
            .flat_map(|scan| self.tables.iter().map(move |table| (scan, table)))
        {
            let chunk = TableChunk::new(table);
            if chunk.time_range().overlaps(&scan.window) {
                collector.add_chunk(scan, &chunk, &|_| false, &budget)?;
            }
        }
        let mut sample = collector.finish();
        if self.is_large {
            sample.mark_skipped_chunks();
        }
        Ok(sample)
    }

    async fn collect(&self, plan: Arc<MetricsPlan>) -> query::Result<MetricsPartial> {
        let (mut all, budget) = (MetricsPartial::new(&plan), Budget::new(Limits::default()));
        for chunk in self.tables.iter().map(|table| TableChunk::new(table)) {
            if chunk.time_range().overlaps(&plan.intervals().window()) {
                all.merge(metrics_chunk(&plan, &chunk, None, &budget)?.partial, usize::MAX);
            }
        }
        Ok(all)
    }

    /// A call goes to the host in `server.address`, and is answered by the service in `callee`.
    async fn counts_among(&self, filter: Option<Arc<SearchPlan>>, plan: counts::Plan) -> query::Result<counts::Table> {
        let (mut cells, budget, window) = (Vec::new(), Budget::new(Limits::default()), plan.unix_nanos());
        for chunk in self.tables.iter().map(|table| TableChunk::new(table)) {
            if chunk.time_range().end_unix_nanos < *window.start()
                || *window.end() < chunk.time_range().start_unix_nanos
            {
                continue;
            }
            let reader = TraceReader::new(&chunk, &budget);
            let numbers = [ColumnRef::Start, ColumnRef::Duration, ColumnRef::Kind];
            let [starts, nanos, kinds] = numbers.map(|column| reader.numbers(&column).unwrap());
            let classified = reader.classify(&Vec::from_iter(0..chunk.trace_count()? as u32))?;
            let role = match plan.breakdowns[0] {
                Breakdown::Calls => counts::Role::Call,
                _ => counts::Role::Request,
            };
            let matches = filter.as_ref().map(|filter| reader.matches(filter)).transpose()?;
            let is_counted = |row: &u32| {
                classified.verdict(*row).role == role && matches.as_ref().is_none_or(|rows| rows[*row as usize])
            };
            let rows = Vec::from_iter(
                (0..starts.len() as u32)
                    .filter(|row| window.contains(&starts[*row as usize]))
                    .filter(is_counted),
            );
            let resource = [ENVIRONMENT[0], NAMESPACE[0], "service.name", "service.version"]
                .map(|key| ColumnRef::Attribute(Scope::Resource, key.into()));
            let span = [
                ColumnRef::TraceState,
                ColumnRef::Attribute(Scope::Span, "server.address".into()),
                ColumnRef::Attribute(Scope::Resource, "k8s.pod.name".into()),
                ColumnRef::Attribute(Scope::Span, "callee".into()),
            ];
            let groups = reader.group(&[&resource[..], &[ColumnRef::Name], &span].concat(), &rows)?;
            let described = Vec::from_iter(groups.values.iter().map(|values| {
                let text = |at: usize| {
                    if matches!(values[at], Static::Nil) {
                        String::new()
                    } else {
                        values[at].display()
                    }
                };
                let mut key = Key {
                    service: Service::new(&text(0), &text(1), &text(2)),
                    ..Key::default()
                };
                match plan.breakdowns[0] {
                    Breakdown::Pods => (key.name, key.detail) = (text(7).into(), text(3).into()),
                    Breakdown::Calls => (key.peer, key.name) = (counts::Peer::Host, text(6).into()),
                    _ => key.name = text(4).into(),
                }
                key.other = (!text(8).is_empty()).then(|| Service::new(&text(0), &text(1), &text(8)));
                (key, of_trace_state(text(5).as_bytes()).unwrap_or(ONE))
            }));
            let mut sums: BTreeMap<_, SpanTally> = BTreeMap::new();
            for row in rows.into_iter().map(|row| row as usize) {
                let group = groups.of_row[row] as usize;
                let (_, weight) = described[group];
                let tally = SpanTally::of(
                    nanos[row] as i64,
                    classified.verdict(row as u32).has_own_failure(),
                    weight,
                );
                sums.entry((group, kinds[row] as u8, plan.step_at(starts[row]).unwrap()))
                    .or_default()
                    .add(&tally);
            }
            cells.extend(sums.into_iter().map(|((group, kind, step), tally)| {
                (
                    Key {
                        kind,
                        ..described[group].0.clone()
                    },
                    step,
                    tally,
                )
            }));
        }
        cells.retain(|(key, ..)| plan.service.as_ref().is_none_or(|name| name == key.service.name()));
        let mut counts = counts::Counts::default();
        counts[plan.breakdowns[0]] = cells.into_iter().collect();
        counts.fold_names();
        Ok(std::mem::take(&mut counts[plan.breakdowns[0]]))
    }

    fn chunk_of(spans: &SpanTable) -> impl Chunk {
        TableChunk::new(spans)
    }

    async fn compute<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> query::Result<T> {
        Ok(work())
    }
}

impl Tables<'_> {
    pub(crate) fn changes(&self, question: &Question) -> Changes {
        let answer = question
            .answer(self, &Thresholds::default(), &Watch::default())
            .now_or_never();
        answer.unwrap().unwrap()
    }
}

/// A store whose samples lack traces that its counts have.
pub(crate) struct Unsampled<'a> {
    pub(crate) counts: Tables<'a>,
    pub(crate) traces: Tables<'a>,
}

impl Store for Unsampled<'_> {
    type Error = query::Error;

    fn step(&self, window: TimeRange, spans: u64) -> usize {
        self.traces.step(window, spans)
    }

    async fn sample_from(&self, level: u32, scans: &[Scan]) -> query::Result<Sample> {
        self.traces.sample_from(level, scans).await
    }

    async fn collect(&self, plan: Arc<MetricsPlan>) -> query::Result<MetricsPartial> {
        self.traces.collect(plan).await
    }

    async fn counts_among(&self, filter: Option<Arc<SearchPlan>>, plan: counts::Plan) -> query::Result<counts::Table> {
        self.counts.counts_among(filter, plan).await
    }

    fn chunk_of(spans: &SpanTable) -> impl Chunk {
        TableChunk::new(spans)
    }

    async fn compute<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> query::Result<T> {
        Ok(work())
    }
}

/// The plans for the newest pods of `shop`, this many seconds after [`NOW`].
pub(crate) fn rollout_plans(
    tables: &[&SpanTable],
    now: u64,
    change: impl FnOnce(&mut rollouts::plan::Question),
) -> Plans {
    let now_unix_nanos = NOW + now * SECOND;
    let mut question = rollouts::plan::Question {
        service: Some("shop".to_owned()),
        namespace: None,
        environment: None,
        old: Selector::Default,
        new: Selector::Default,
        window: comparison::between(NOW, now_unix_nanos),
        ago: None,
        only_running: false,
        now_unix_nanos,
    };
    change(&mut question);
    let mut inventory = Inventory::default();
    for table in tables {
        let (chunk, budget) = (TableChunk::new(table), Budget::new(Limits::default()));
        inventory.add_chunk(&chunk, question.window, None, &budget).unwrap();
    }
    question.plan(&inventory)
}

pub(crate) fn verdict(store: &Tables<'_>, now: u64, change: impl FnOnce(&mut rollouts::plan::Question)) -> Answer {
    let plans = rollout_plans(store.tables, now, change);
    let answer = plans.answer(store, &Thresholds::default(), REQUESTS_MAX).now_or_never();
    answer.unwrap().unwrap()
}

pub(crate) fn changes(question: &Question, table: &SpanTable) -> Changes {
    let (tables, is_large) = (&[table], false);
    Tables { tables, is_large }.changes(question)
}

/// The question about a window; without `start` the onset is searched. Times are seconds after [`NOW`].
pub(crate) fn question(start: Option<u64>, end: u64) -> Question {
    Question {
        search: None,
        start_unix_nanos: start.map(|start| NOW + start * SECOND),
        end_unix_nanos: NOW + end * SECOND,
        ago: None,
        // All spans of the window have arrived.
        now_unix_nanos: u64::MAX,
    }
}

/// One trace in each of these seconds after [`NOW`].
pub(crate) fn each_second(seconds: std::ops::Range<u64>, lines: impl Fn(u64) -> String) -> SpanTable {
    table(seconds.flat_map(|at| Vec::from_iter(trace_at(u128::from(at) + 1, at, &lines(at)))))
}

pub(crate) fn search(text: &str) -> Arc<SearchPlan> {
    let request = SearchRequest {
        window: TimeRange::ALWAYS,
        limit: 1,
        spans_per_spanset: 0,
        after: None,
    };
    Arc::new(SearchPlan::new(&query::parse(text).unwrap(), request).unwrap())
}

/// The window from `from` to `to` seconds before [`NOW`].
pub(crate) fn window(from: u64, to: u64) -> TimeRange {
    TimeRange {
        start_unix_nanos: NOW - from * SECOND,
        end_unix_nanos: NOW - to * SECOND,
    }
}

pub(crate) fn pod(service: &str) -> Pod {
    Pod {
        service: service.to_owned(),
        ..Pod::default()
    }
}

pub(crate) fn trace(id: u128, lines: &str) -> impl Iterator<Item = Batch> {
    trace_at(id, 0, lines)
}

fn write_attribute(out: &mut Vec<u8>, field: u32, key: &str, value: &str) {
    let (mut pair, mut any) = (Vec::new(), Vec::new());
    write_bytes(&mut any, 1, value.as_bytes());
    write_bytes(&mut pair, 1, key.as_bytes());
    write_bytes(&mut pair, 2, &any);
    write_bytes(out, field, &pair);
}

/// Parses one span per line: id, parent, `service/version/pod/node/environment`, kind, name, start and end in milliseconds after `second`,
/// attributes as `key=value`, and an optional error message, or `!` for an error without one. `·` is a space in a value, and
/// `link=ID` links to span 1 of that trace. `flag:KEY=VARIANT` is the event of a feature flag, and `weight=N` a sampling weight.
pub(crate) fn trace_at(id: u128, second: u64, lines: &str) -> impl Iterator<Item = Batch> {
    lines.trim().lines().map(move |line| {
        let (attributes, words): (Vec<&str>, Vec<&str>) = line.split_whitespace().partition(|word| word.contains('='));
        let number = |at: usize| words[at].parse::<u64>().unwrap();
        let (mut resource, mut span) = (Vec::new(), Vec::new());
        for (key, value) in [
            "service.name",
            "service.version",
            "k8s.pod.name",
            "k8s.node.name",
            ENVIRONMENT[0],
        ]
        .into_iter()
        .zip(words[2].split('/'))
        {
            write_attribute(&mut resource, 1, key, value);
        }
        for (key, value) in attributes.iter().filter_map(|pair| pair.split_once('=')) {
            if key == "link" {
                let mut link = Vec::new();
                write_bytes(&mut link, 1, &value.parse::<u128>().unwrap().to_be_bytes());
                write_bytes(&mut link, 2, &1_u64.to_be_bytes());
                write_bytes(&mut span, 13, &link);
            } else if key == "weight" {
                let rejected = (1 << 56) - (1 << 56) / value.parse::<u64>().unwrap();
                write_bytes(&mut span, 3, format!("ot=th:{rejected:014x}").as_bytes());
            } else if let Some(flag) = key.strip_prefix("flag:") {
                let mut event = Vec::new();
                write_attribute(&mut event, 3, "feature_flag.key", flag);
                write_attribute(&mut event, 3, "feature_flag.result.variant", value);
                write_bytes(&mut span, 11, &event);
            } else {
                write_attribute(&mut span, 9, key, &value.replace('·', " "));
            }
        }
        write_bytes(&mut span, 1, &id.to_be_bytes());
        write_bytes(&mut span, 2, &number(0).to_be_bytes());
        if number(1) > 0 {
            write_bytes(&mut span, 4, &number(1).to_be_bytes());
        }
        write_bytes(&mut span, 5, words[4].as_bytes());
        let kind = ["internal", "server", "client", "producer", "consumer"]
            .iter()
            .position(|kind| *kind == words[3]);
        write_varint_field(&mut span, 6, kind.unwrap() as u64 + 1);
        write_fixed64(&mut span, 7, NOW + second * SECOND + number(5) * 1_000_000);
        write_fixed64(&mut span, 8, NOW + second * SECOND + number(6) * 1_000_000);
        if words.len() > 7 {
            let mut status = Vec::new();
            write_bytes(&mut status, 2, words[7..].join(" ").trim_start_matches('!').as_bytes());
            write_varint_field(&mut status, 3, 2);
            write_bytes(&mut span, 15, &status);
        }
        Batch {
            resource,
            spans: vec![span],
        }
    })
}
