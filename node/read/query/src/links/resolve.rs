//! Follows the links of a query: chooses the scans, and joins their results.
//!
//! Links are stored with the linking span, so that side is scanned first, and the linked spans are found by their ids: near
//! the window through the blocks' filters, and further away through the trace-id indexes. If the linking side has too many
//! links and the linked side few spans, only the links to those spans are collected.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use model::TraceId;
use model::times::JOINED_WITHIN_NANOS;

use super::collect::{CollectedLinks, Collection, Entry};
use super::{Links, SpanRef, SpanSet, is_wait};
use crate::ast::{
    ArithOp, Body, Expr, FirstStage, Function, LinkDirection, LogicOp, MetricsExpr, Pipeline, Query, SpansetExpr,
    SpansetOp, Stage,
};
use crate::error::Error;
use crate::metrics::{Intervals, MetricsPartial, MetricsPlan, MetricsRequest};
use crate::predicate::{Predicate, expr_fields, only_trace};
use crate::source::TimeRange;

/// Linking spans are searched this far beyond the window.
pub const DISTANCE_NANOS: u64 = JOINED_WITHIN_NANOS;

/// The bounds of one link operator, and of `link:wait`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Bounds {
    pub links_max: usize,
    /// Traces that are looked up by id, because their spans are not within [`DISTANCE_NANOS`] of the window.
    pub lookups_max: usize,
}

impl Default for Bounds {
    fn default() -> Self {
        Self {
            links_max: 100_000,
            lookups_max: 1_000,
        }
    }
}

/// The result of [`resolve`].
#[derive(Clone, Debug, Default)]
pub struct ResolvedLinks {
    pub links: Links,
    /// For a search: the traces outside the window to which a link leads from inside, ascending. They have to be looked up.
    pub outside: Vec<TraceId>,
    /// The bounds that were met, for the answer.
    pub notes: Vec<String>,
}

/// One end of a followed link: the start of the linking span, or the end of the linked span.
type End = (SpanRef, u64);

/// A linked span that was found.
struct Target {
    /// 0 if it has none.
    end_unix_nanos: u64,
    is_selected: bool,
}

struct Resolver<F> {
    prices: Vec<crate::ast::Hint>,
    scan: F,
    bounds: Bounds,
    near: TimeRange,
    is_sample: bool,
    resolved: ResolvedLinks,
}

/// Follows the links that `query` needs over `window`. `scan` runs a plan on the spans of one tenant.
///
/// Errors: those of `scan`.
pub async fn resolve<E, F, S>(query: &Query, window: TimeRange, bounds: Bounds, scan: F) -> Result<ResolvedLinks, E>
where
    E: From<Error>,
    F: FnMut(Arc<MetricsPlan>) -> S,
    S: Future<Output = Result<MetricsPartial, E>>,
{
    let is_metrics = matches!(query.body, Body::Metrics(_));
    let near = TimeRange {
        start_unix_nanos: window.start_unix_nanos.saturating_sub(DISTANCE_NANOS),
        end_unix_nanos: window.end_unix_nanos.saturating_add(DISTANCE_NANOS),
    };
    let measures_only_linking = is_metrics && query.pipelines().into_iter().all(returns_linking_spans);
    let linking = if measures_only_linking { window } else { near };
    let mut resolver = Resolver {
        prices: query.price_hints(),
        scan,
        bounds,
        near,
        is_sample: is_metrics,
        resolved: ResolvedLinks::default(),
    };
    if query.fields().iter().any(is_wait) {
        resolver.waits(&waiting_spans(query), linking).await?;
    }
    let mut outside = BTreeSet::new();
    for expr in query.spansets() {
        let SpansetExpr::Op {
            op: SpansetOp::Link(direction, is_union),
            lhs,
            rhs,
        } = expr
        else {
            continue;
        };
        let is_to = *direction == LinkDirection::To;
        let (sources, targets) = if is_to { (lhs, rhs) } else { (rhs, lhs) };
        let pairs = resolver.pairs(sources, targets, linking, is_to).await?.into_iter();
        let pairs =
            Vec::from_iter(pairs.map(|(source, target)| if is_to { (source, target) } else { (target, source) }));
        let is_inside = |(_, time): &End| (window.start_unix_nanos..=window.end_unix_nanos).contains(time);
        let is_reached = |end: &End| is_inside(end) || outside.contains(&end.0.0);
        let leaving = pairs
            .iter()
            .filter(|(left, right)| !is_metrics && is_reached(left) && !is_inside(right));
        let leaving = Vec::from_iter(leaving.map(|(_, ((trace, _), _))| *trace));
        outside.extend(leaving);
        let returned = pairs
            .iter()
            .flat_map(|(left, right)| [Some(right.0), is_union.then_some(left.0)])
            .flatten();
        let returned = Arc::new(returned.collect());
        resolver.resolved.links.returned.insert(expr.to_string(), returned);
    }
    if outside.len() > bounds.lookups_max {
        let (found, limit) = (outside.len(), bounds.lookups_max);
        let note = format!(
            "links lead to {found} traces outside the range, and only {limit} were looked up: extend the range"
        );
        resolver.resolved.notes.push(note);
    }
    resolver.resolved.outside = outside.into_iter().take(bounds.lookups_max).collect();
    Ok(resolver.resolved)
}

/// The end of each of `spans` that starts in `window` and has finished. `scan` is as for [`resolve`].
///
/// Errors: those of `scan`.
pub async fn ends_of<E, F, S>(spans: Vec<SpanRef>, window: TimeRange, scan: F) -> Result<BTreeMap<SpanRef, u64>, E>
where
    E: From<Error>,
    F: FnMut(Arc<MetricsPlan>) -> S,
    S: Future<Output = Result<MetricsPartial, E>>,
{
    let mut resolver = Resolver {
        prices: Vec::new(),
        scan,
        bounds: Bounds::default(),
        near: window,
        is_sample: true,
        resolved: ResolvedLinks::default(),
    };
    let collection = Collection {
        among: Some(Arc::new(spans.into_iter().collect())),
        ..Collection::default()
    };
    let found = resolver
        .collect(&[&SpansetExpr::Filter(None)], window, collection)
        .await?;
    let finished = found
        .into_iter()
        .flat_map(CollectedLinks::into_entries)
        .filter(|entry| entry.unix_nanos > 0);
    Ok(finished.map(|entry| (entry.span, entry.unix_nanos)).collect())
}

/// Whether a pipeline is one filter, or `<<-` between two. The links of other spans than those it returns do not matter then.
fn returns_linking_spans(pipeline: &Pipeline) -> bool {
    use SpansetExpr::{Filter, Op};
    match pipeline.stages.as_slice() {
        [Stage::Spanset(Filter(_))] => true,
        [Stage::Spanset(Op { op, lhs, rhs })] => {
            *op == SpansetOp::Link(LinkDirection::From, false)
                && matches!((&**lhs, &**rhs), (Filter(linked), Filter(_)) if !linked.as_ref().is_some_and(reads_wait))
        }
        _ => false,
    }
}

/// The trace to which a filter is restricted by its id.
fn one_trace(side: &SpansetExpr) -> Option<TraceId> {
    let SpansetExpr::Filter(filter) = side else { return None };
    only_trace(&Predicate::compile(filter.as_ref()).ok()?)
}

fn reads_wait(expr: &Expr) -> bool {
    let mut fields = crate::field::FieldSet::new();
    expr_fields(expr, &mut fields);
    fields.iter().any(is_wait)
}

fn joined(op: LogicOp, mut operands: Vec<Expr>) -> Option<Expr> {
    // Appending to a first operand with the same operator keeps the invariants of `ast`.
    let rest = operands.split_off(operands.len().min(1));
    Some(match operands.pop()? {
        only if rest.is_empty() => only,
        Expr::Logic(same, inner) if same == op => Expr::Logic(op, inner.into_iter().chain(rest).collect()),
        first => Expr::Logic(op, std::iter::once(first).chain(rest).collect()),
    })
}

/// A filter for all spans whose waits the query may read: any of its filters, without the conditions on waits.
fn waiting_spans(query: &Query) -> SpansetExpr {
    let relaxed = |filter: &Option<Expr>| {
        let conditions = match filter.clone()? {
            Expr::Logic(LogicOp::And, conditions) => conditions,
            condition => vec![condition],
        };
        joined(
            LogicOp::And,
            conditions.into_iter().filter(|one| !reads_wait(one)).collect(),
        )
    };
    let filters = query.spansets().into_iter().filter_map(|expr| match expr {
        SpansetExpr::Filter(filter) => Some(relaxed(filter)),
        _ => None,
    });
    let starts_with_filter = |pipeline: &Pipeline| matches!(pipeline.stages.first(), Some(Stage::Spanset(_)));
    let reads_parents = query.fields().iter().any(|field| is_wait(field) && field.of_parent);
    let is_narrow = !reads_parents && query.pipelines().into_iter().all(starts_with_filter);
    let filters: Option<Vec<Expr>> = filters.collect();
    SpansetExpr::Filter(filters.filter(|_| is_narrow).and_then(|all| joined(LogicOp::Or, all)))
}

impl<E, F, S> Resolver<F>
where
    E: From<Error>,
    F: FnMut(Arc<MetricsPlan>) -> S,
    S: Future<Output = Result<MetricsPartial, E>>,
{
    /// Runs one scan with a pipeline for each of `sides`, of which there are one or two.
    async fn collect(
        &mut self,
        sides: &[&SpansetExpr],
        window: TimeRange,
        collection: Collection,
    ) -> Result<Vec<CollectedLinks>, E> {
        let counted = sides.iter().map(|side| MetricsExpr::Pipeline {
            spans: Pipeline {
                stages: vec![Stage::Spanset((*side).clone())],
            },
            first: FirstStage {
                function: Function::CountOverTime,
                by: Vec::new(),
            },
            second: Vec::new(),
        });
        let expr = counted.reduce(|lhs, rhs| MetricsExpr::Math {
            op: ArithOp::Add,
            lhs: lhs.into(),
            rhs: rhs.into(),
        });
        let query = Query {
            body: Body::Metrics(expr.unwrap_or(MetricsExpr::Scalar(0.0))),
            hints: self.prices.clone(),
        };
        let named = sides.first().and_then(|side| one_trace(side)).map(|trace| vec![trace]);
        let looked_up = collection.looked_up.or(named);
        let window = looked_up.as_ref().map_or(window, |_| TimeRange::ALWAYS);
        let end = window.end_unix_nanos.max(window.start_unix_nanos.saturating_add(1));
        let request = MetricsRequest {
            intervals: Intervals::instant(window.start_unix_nanos, end)?,
            exemplars: 0,
        };
        let mut plan = MetricsPlan::new(&query, request)?.with_links(self.resolved.links.clone());
        plan.collection = Some(Collection {
            is_sample: self.is_sample,
            limit: self.bounds.links_max,
            looked_up,
            ..collection
        });
        let legs = (self.scan)(Arc::new(plan)).await?.legs;
        Ok(legs.into_iter().map(|leg| leg.collected).collect())
    }

    async fn links(&mut self, of: &SpansetExpr, window: TimeRange, to: Option<SpanSet>) -> Result<CollectedLinks, E> {
        let collection = Collection {
            lists_links: true,
            among: to.map(Arc::new),
            ..Collection::default()
        };
        Ok(self.collect(&[of], window, collection).await?.pop().unwrap_or_default())
    }

    /// The entries, with a note if some were dropped.
    fn kept(&mut self, links: CollectedLinks) -> Vec<Entry> {
        if links.is_truncated() {
            let which = if self.is_sample {
                "an even sample of"
            } else {
                "the newest"
            };
            let (limit, found) = (self.bounds.links_max, links.found);
            let note = format!("only {which} {limit} of {found} links were followed: narrow the filters or the range");
            self.resolved.notes.push(note);
        }
        links.into_entries()
    }

    /// Finds the spans that `links` point to, and which of them `side` selects. Unless they `may_be_far`, the window selects
    /// them, and those far from it are looked up only if they are few.
    async fn targets(
        &mut self,
        links: &[Entry],
        side: &SpansetExpr,
        may_be_far: bool,
    ) -> Result<BTreeMap<SpanRef, Target>, E> {
        let (all, mut found) = (SpansetExpr::Filter(None), BTreeMap::new());
        let sides = if *side == all { &[side][..] } else { &[&all, side] };
        let mut wanted: SpanSet = links.iter().filter_map(|link| link.target).collect();
        for (window, is_lookup) in [(self.near, false), (TimeRange::ALWAYS, true)] {
            if let Some(first_left_out) = wanted.traces.get(self.bounds.lookups_max).filter(|_| is_lookup) {
                if !may_be_far {
                    break;
                }
                self.resolved.notes.push(format!(
                    "{} linked traces are not within an hour of the range, and only {} were looked up beyond it",
                    wanted.traces.len(),
                    self.bounds.lookups_max
                ));
                let is_looked_up = |(trace, _): &SpanRef| trace < first_left_out;
                wanted = wanted.spans.iter().copied().filter(is_looked_up).collect();
            }
            if wanted.spans.is_empty() {
                break;
            }
            let collection = Collection {
                among: Some(Arc::new(wanted.clone())),
                looked_up: is_lookup.then(|| wanted.traces.clone()),
                ..Collection::default()
            };
            for (leg, spans) in self.collect(sides, window, collection).await?.into_iter().enumerate() {
                found.extend(spans.into_entries().into_iter().map(|entry| {
                    let target = Target {
                        end_unix_nanos: entry.unix_nanos,
                        is_selected: leg + 1 == sides.len(),
                    };
                    (entry.span, target)
                }));
            }
            wanted = wanted
                .spans
                .into_iter()
                .filter(|span| !found.contains_key(span))
                .collect();
        }
        Ok(found)
    }

    async fn waits(&mut self, of: &SpansetExpr, window: TimeRange) -> Result<(), E> {
        let links = self.links(of, window, None).await?;
        let links = self.kept(links);
        let targets = self.targets(&links, &SpansetExpr::Filter(None), true).await?;
        let waits = Arc::make_mut(&mut self.resolved.links.waits);
        for link in links {
            let end = link.target.and_then(|target| targets.get(&target));
            if let Some(end) = end.map(|target| target.end_unix_nanos).filter(|end| *end > 0) {
                let wait = i64::try_from(link.unix_nanos.saturating_sub(end)).unwrap_or(i64::MAX);
                waits.entry(link.span).or_default().push(wait);
            }
        }
        waits.values_mut().for_each(|waits| waits.sort_unstable());
        Ok(())
    }

    /// The links from a span of `sources` in `window` to a span of `targets`; see [`Resolver::targets`] for `may_be_far`.
    async fn pairs(
        &mut self,
        sources: &SpansetExpr,
        targets: &SpansetExpr,
        window: TimeRange,
        may_be_far: bool,
    ) -> Result<Vec<(End, End)>, E> {
        let pairs = |links: &[Entry], ends: BTreeMap<SpanRef, u64>| {
            let pair = |link: &Entry| Some(((link.span, link.unix_nanos), (link.target?, *ends.get(&link.target?)?)));
            links.iter().filter_map(pair).collect()
        };
        let mut links = None;
        if one_trace(targets).is_none() {
            links = Some(self.links(sources, window, None).await?);
        }
        if links.as_ref().is_none_or(CollectedLinks::is_truncated) {
            let spans = self.collect(&[targets], self.near, Collection::default()).await?.pop();
            if let Some(spans) = spans.filter(|spans| !spans.is_truncated()) {
                let ends = spans.into_entries().into_iter();
                let ends = BTreeMap::from_iter(ends.map(|entry| (entry.span, entry.unix_nanos)));
                if ends.is_empty() {
                    return Ok(Vec::new());
                }
                let links = self
                    .links(sources, window, Some(ends.keys().copied().collect()))
                    .await?;
                return Ok(pairs(&self.kept(links), ends));
            }
        }
        let links = match links {
            Some(links) => links,
            None => self.links(sources, window, None).await?,
        };
        let links = self.kept(links);
        let found = self.targets(&links, targets, may_be_far).await?.into_iter();
        let selected = found.filter_map(|(span, target)| target.is_selected.then_some((span, target.end_unix_nanos)));
        Ok(pairs(&links, selected.collect()))
    }
}
