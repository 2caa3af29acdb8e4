//! Makes groups of the series of a window.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::ops::Range;

use comparison::conditions::all_of;
use counts::{Details, Series, Service, SpanTally, Table};
use hashbrown::HashMap;
use model::weight::ONE;

use crate::name::Name;
use crate::status::Judgement;
use crate::text_filter::TextFilter;
use crate::{Endpoint, Example, Group, History, Listing, Selection, Status, StatusCounts, seconds};

/// The stable id of a group.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct GroupId(pub(crate) u64);

impl GroupId {
    /// `None` unless the text has 16 hexadecimal digits.
    pub fn parse(text: &str) -> Option<Self> {
        let is_valid = text.len() == 16 && text.bytes().all(|digit| digit.is_ascii_hexdigit());
        u64::from_str_radix(text, 16).ok().filter(|_| is_valid).map(Self)
    }
}

impl fmt::Display for GroupId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

/// The errors of a window by step.
pub struct Window<'a> {
    pub table: &'a Table,
    pub unix_nanos: Range<u64>,
    pub steps: usize,
    /// Whether the request asks about a service.
    pub has_service: &'a dyn Fn(&Service) -> bool,
    /// The TraceQL condition on a service's spans.
    pub service_condition: &'a dyn Fn(&Service) -> String,
}

impl fmt::Debug for Window<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Window").finish_non_exhaustive()
    }
}

/// How much of a group is written.
#[derive(Debug, Clone, Copy)]
struct Size {
    endpoints: usize,
    examples: usize,
    has_rule: bool,
}

impl Size {
    const IN_LIST: Self = Self {
        endpoints: 5,
        examples: 2,
        has_rule: false,
    };
    const ALONE: Self = Self {
        endpoints: 50,
        examples: 10,
        has_rule: true,
    };
}

/// A group before its answer is written.
struct Found<'a> {
    name: Name<'a>,
    series: Vec<Series<'a>>,
    total: SpanTally,
    /// The weight of the occurrences that have failed a request.
    failing: u64,
    judgement: Option<Judgement>,
    introduced_by: Option<String>,
}

impl<'a> Found<'a> {
    fn new(name: Name<'a>, series: Vec<Series<'a>>, window: &Window<'a>, history: &History<'a>) -> Self {
        let mut total = SpanTally::default();
        series.iter().for_each(|series| total.add(&series.total()));
        let fails = |one: &&Series<'_>| one.key.kind != 0 || one.key.subject.as_ref().is_some_and(|of| of.is_request);
        let introduced_by = history.introduced_by(&name, &series);
        Self {
            judgement: history.judge(&name, &total, window.unix_nanos.clone(), introduced_by.is_some()),
            introduced_by,
            failing: series
                .iter()
                .filter(fails)
                .map(|one| one.total().weight)
                .fold(0, u64::saturating_add),
            name,
            series,
            total,
        }
    }

    /// The position in a list.
    fn rank(&self) -> (Reverse<(u64, u64)>, &Name<'a>) {
        (Reverse((self.failing, self.total.weight)), &self.name)
    }

    fn status(&self) -> Status {
        self.judgement.map_or(Status::Unknown, |judgement| judgement.status)
    }

    fn matches(&self, filter: &TextFilter, history: &History<'a>) -> bool {
        let mut all = self.total.details.as_deref().cloned().unwrap_or_default();
        history.details(&self.name).iter().for_each(|day| all.add(day));
        let subjects = self.series.iter().filter_map(|series| series.key.subject.as_ref());
        let endpoints = subjects.map(|subject| &*subject.operation);
        let first_release = all.seen.as_ref().map(|seen| &*seen.first_release);
        filter.matches(&self.name, endpoints.chain(first_release))
    }
}

/// The groups that have one of the wanted statuses and match `text`, `limit` at most.
pub fn list<'a>(
    window: &Window<'a>,
    history: &History<'a>,
    selection: &Selection,
    statuses: &[Status],
    text: Option<&str>,
    limit: usize,
) -> Listing {
    let mut by_name = HashMap::<_, Vec<_>>::with_capacity(window.table.keys().len());
    for series in window.series(selection) {
        by_name.entry(Name::of(series.key)).or_default().push(series);
    }
    let groups = by_name.into_iter();
    let mut groups =
        Vec::from_iter(groups.filter_map(|(name, series)| Some(Found::new(name?, series, window, history))));
    groups.retain(|group| group.total.spans > 0);
    if let Some(filter) = text.map(TextFilter::new) {
        groups.retain(|group| group.matches(&filter, history));
    }
    let count = |status| groups.iter().filter(|group| group.status() == status).count();
    let status_counts = StatusCounts {
        new: count(Status::New),
        regressed: count(Status::Regressed),
        ongoing: count(Status::Ongoing),
        unknown: count(Status::Unknown),
    };
    groups.retain(|group| statuses.contains(&group.status()));
    let mut first = Vec::from_iter(&groups);
    if first.len() > limit {
        first.select_nth_unstable_by_key(limit, |group| group.rank());
        first.truncate(limit);
    }
    first.sort_unstable_by_key(|group| group.rank());
    let written = |group| written(group, window, history, selection, Size::IN_LIST);
    Listing {
        group_count: groups.len(),
        status_counts,
        groups: first.into_iter().map(written).collect(),
    }
}

/// One group, which need not occur in the window. It is counted by the first of `selections` that finds it there.
pub fn find<'a>(window: &Window<'a>, history: &History<'a>, selections: &[Selection], id: GroupId) -> Option<Group> {
    let mut names = window.table.keys().iter().filter_map(Name::of);
    let name = history.name_of(id).or_else(|| names.find(|name| name.id() == id))?;
    let series_of = |selection| {
        Vec::from_iter(
            window
                .series(selection)
                .filter(|one| Name::of(one.key).as_ref() == Some(&name)),
        )
    };
    let found = selections.iter().find(|selection| !series_of(selection).is_empty());
    let selection = found.or(selections.last())?;
    let group = Found::new(name.clone(), series_of(selection), window, history);
    Some(written(&group, window, history, selection, Size::ALONE))
}

/// By id: the environment of each group that has only one.
pub fn sole_environments(table: &Table) -> BTreeMap<String, String> {
    let mut all = BTreeMap::<_, BTreeSet<_>>::new();
    for (name, key) in table.keys().iter().filter_map(|key| Some((Name::of(key)?, key))) {
        all.entry(name).or_default().insert(key.service.environment());
    }
    let sole = all.into_iter().filter(|(_, environments)| environments.len() == 1);
    sole.map(|(name, only)| (name.id().to_string(), only.into_iter().collect()))
        .collect()
}

impl<'a> Window<'a> {
    fn series(&self, selection: &Selection) -> impl Iterator<Item = Series<'a>> {
        let is_chosen = |series: &Series<'_>| selection.has(series.key) && (self.has_service)(&series.key.service);
        self.table.series().filter(is_chosen)
    }
}

fn number(weight: u64) -> f64 {
    (weight as f64 / ONE as f64 * 100.0).round() / 100.0
}

fn written<'a>(
    found: &Found<'a>,
    window: &Window<'a>,
    history: &History<'a>,
    selection: &Selection,
    size: Size,
) -> Group {
    let name = &found.name;
    let mut by_step = vec![0_u64; window.steps];
    let mut by_operation = BTreeMap::<&str, u64>::new();
    let mut of_steps = Vec::new();
    for series in &found.series {
        let operation = series.key.subject.as_ref().map_or("", |subject| &subject.operation);
        for (step, tally) in series.points() {
            for sum in by_step
                .get_mut(step as usize)
                .into_iter()
                .chain([by_operation.entry(operation).or_default()])
            {
                *sum = sum.saturating_add(tally.weight);
            }
            of_steps.extend(tally.details.map(|details| *details));
        }
    }
    let of_days = history.details(name);
    let mut all = Details::default();
    of_steps.iter().chain(&of_days).for_each(|details| all.add(details));
    let mut endpoints = Vec::from_iter(by_operation);
    endpoints.sort_by_key(|(_, weight)| Reverse(*weight));
    let endpoint = |(operation, weight): (&str, u64)| Endpoint {
        operation: operation.to_owned(),
        count: number(weight),
    };
    let service = (window.service_condition)(&Service::new("", name.namespace, name.service));
    let is_request = |series: &Series<'_>| series.key.subject.as_ref().is_some_and(|subject| subject.is_request);
    let is_of_requests = name.span_name.is_empty() && !found.series.is_empty() && found.series.iter().all(is_request);
    let role = is_of_requests && !matches!(selection, Selection::Operation(_));
    let role = role.then(|| r#"span:role = "request""#.to_owned());
    let conditions = [Some(service), role]
        .into_iter()
        .chain(name.conditions(history.has_hosts(name)));
    let seen = all.seen.as_ref();
    Group {
        id: name.id().to_string(),
        service: name.service.to_owned(),
        namespace: name.namespace.to_owned(),
        error: name.error.to_owned(),
        is_other: name.is_other,
        span_name: name.span_name.to_owned(),
        host: name.host.clone(),
        count: number(found.total.weight),
        failed_requests: number(found.failing),
        spans: found.total.spans,
        counts: by_step.into_iter().map(number).collect(),
        status: found.status(),
        first_seen: seen.map_or(0.0, |seen| seconds(seen.first_unix_nanos)),
        last_seen: seen.map_or(0.0, |seen| seconds(seen.last_unix_nanos)),
        history_start: found
            .judgement
            .and_then(|judgement| judgement.history_start)
            .map(seconds),
        introduced_by: found.introduced_by.clone(),
        first_release: seen.map(|seen| seen.first_release.to_string()).unwrap_or_default(),
        regressed_at: found
            .judgement
            .and_then(|judgement| judgement.regressed_at)
            .map(seconds),
        endpoints: endpoints.into_iter().take(size.endpoints).map(endpoint).collect(),
        examples: examples(if of_steps.is_empty() { &of_days } else { &of_steps }, size.examples),
        filter: all_of(conditions.chain([selection.condition()])),
        exception: None,
        rule: name.rule().filter(|_| size.has_rule),
    }
}

/// The newest examples, each of another trace.
fn examples(cells: &[Details], count_max: usize) -> Vec<Example> {
    let all = BTreeSet::from_iter(cells.iter().flat_map(|cell| [cell.earliest, cell.latest]).flatten());
    let mut traces = BTreeSet::new();
    let example = |span: counts::Example| Example {
        trace_id: span.trace.to_string(),
        span_id: span.span.to_string(),
        start: seconds(span.start_unix_nanos),
    };
    let distinct = all.into_iter().rev().filter(|span| traces.insert(span.trace));
    distinct.take(count_max).map(example).collect()
}
