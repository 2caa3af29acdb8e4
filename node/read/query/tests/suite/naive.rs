//! The reference evaluator for differential tests: walks the AST over owned spans, one trace at a time, with no columns
//! and no plan.

#[path = "naive_elements.rs"]
mod elements;
#[path = "naive_links.rs"]
mod links;
#[path = "naive_llm.rs"]
mod llm;
#[path = "naive_mentioned.rs"]
mod mentioned;
#[path = "naive_values.rs"]
mod values;

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

use model::Value;
use query::SearchRequest;
use query::answer::{Root, ServiceStats, SpanMatch, SpansetMatch, TraceMatch};
use query::ast::{ArithOp, Body, Expr, Flavour, Pipeline, Query, Relation, ScalarExpr, SpansetExpr, SpansetOp, Stage};
use query::field::{Field, Intrinsic, Name, PRECEDENCE};
use query::value::{CompareOp, SpanKind, Static, Status};

use self::mentioned::mentioned;
use self::values::{arith, compare_with_text, fold, regex_lite};
pub(crate) use self::values::{grouped, list, plain, spelled};
use crate::spans::{Span, span_id, trace_id};

const SERVER: i64 = 2;
const CLIENT: i64 = 3;
const PRODUCER: i64 = 4;
const CONSUMER: i64 = 5;

/// Index of each span's parent; `spans` are one trace, by start and id.
pub(crate) fn parents(spans: &[Span]) -> Vec<Option<usize>> {
    let find = |id: u8, kind: i64| spans.iter().position(|other| other.id == id && other.kind == kind);
    let mut parents: Vec<Option<usize>> = spans
        .iter()
        .enumerate()
        .map(|(at, span)| {
            if span.kind == SERVER
                && let Some(client) = find(span.id, CLIENT)
            {
                return Some(client);
            }
            if span.parent == 0 {
                return None;
            }
            // In these tests, at most one server span shares the id of a client span.
            let called = find(span.parent, CLIENT).and(find(span.parent, SERVER));
            match called {
                Some(_) if span.kind == CLIENT && span.id == span.parent => None,
                Some(server) => Some(server),
                None => spans
                    .iter()
                    .position(|other| other.id == span.parent)
                    .filter(|found| *found != at),
            }
        })
        .collect();
    // A cycle is cut at its earliest span: the first one that is its own ancestor.
    for at in 0..spans.len() {
        let mut up = parents[at];
        for _ in 0..spans.len() {
            up = up.filter(|up| *up != at).map_or(up, |up| parents[up]);
        }
        if up == Some(at) {
            parents[at] = None;
        }
    }
    parents
}

/// One trace with its tree.
#[derive(Clone)]
pub(crate) struct Trace {
    /// Sorted by start and id.
    pub(crate) spans: Vec<Span>,
    parents: Vec<Option<usize>>,
    left: Vec<i64>,
    right: Vec<i64>,
    /// For each span.
    pub(crate) is_running: Vec<bool>,
    /// The spans of all traces.
    store: Rc<[Span]>,
    asked: RefCell<elements::Asked>,
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Set {
    pub(crate) spans: Vec<usize>,
    pub(crate) attributes: Vec<(String, Static)>,
}

/// Values of a field: all of them, and whether they stem from events or links.
type Values = (Vec<Static>, bool);

pub(crate) fn traces(spans: &[Span]) -> Vec<Trace> {
    let store: Rc<[Span]> = spans.into();
    let mut by_id: BTreeMap<u8, Vec<Span>> = BTreeMap::new();
    spans
        .iter()
        .for_each(|span| by_id.entry(span.trace).or_default().push(span.clone()));
    by_id
        .into_values()
        .map(|mut spans| {
            spans.sort_by_key(|span| (span.start, span.id));
            let parents = parents(&spans);
            let n = spans.len();
            let mut trace = Trace {
                is_running: spans.iter().map(Span::is_running).collect(),
                store: Rc::clone(&store),
                asked: RefCell::default(),
                spans,
                parents,
                left: vec![0; n],
                right: vec![0; n],
            };
            let mut count = 0;
            for top in 0..n {
                if trace.parents[top].is_none() {
                    trace.number(top, &mut count);
                }
            }
            trace
        })
        .collect()
}

/// The result of a search, newest first.
pub(crate) fn search(query: &Query, request: &SearchRequest, spans: &[Span]) -> Vec<TraceMatch> {
    search_at(0, query, request, spans)
}

/// [`search`] with running spans that have lasted until `now`.
pub(crate) fn search_at(now: u64, query: &Query, request: &SearchRequest, spans: &[Span]) -> Vec<TraceMatch> {
    let Body::Search(pipeline) = &query.body else {
        panic!("not a search: {query}")
    };
    let window = request.window;
    let mut found: Vec<TraceMatch> = traces(spans)
        .into_iter()
        .filter(|trace| {
            trace
                .spans
                .iter()
                .any(|s| s.start <= window.end_unix_nanos && s.end() >= window.start_unix_nanos)
        })
        .filter_map(|mut trace| {
            let running = trace.spans.iter_mut().filter(|span| span.is_running());
            running.for_each(|span| span.duration += now as i64);
            let sets = trace.run(pipeline);
            (!sets.is_empty()).then(|| trace.answer(query, request, sets))
        })
        .collect();
    found.sort_by_key(TraceMatch::place);
    found.retain(|found| request.after.is_none_or(|after| found.place() > after));
    found.truncate(request.limit);
    found
}

impl Trace {
    fn number(&mut self, at: usize, count: &mut i64) {
        *count += 1;
        self.left[at] = *count;
        for child in 0..self.spans.len() {
            if self.parents[child] == Some(at) {
                self.number(child, count);
            }
        }
        *count += 1;
        self.right[at] = *count;
    }

    pub(crate) fn run(&self, pipeline: &Pipeline) -> Vec<Set> {
        self.ask(pipeline);
        self.stages(
            pipeline,
            Set {
                spans: (0..self.spans.len()).collect(),
                attributes: Vec::new(),
            },
        )
    }

    fn stages(&self, pipeline: &Pipeline, input: Set) -> Vec<Set> {
        let mut sets = vec![input];
        for stage in &pipeline.stages {
            sets = match stage {
                Stage::Spanset(expr) => sets.iter().flat_map(|set| self.spanset(expr, set)).collect(),
                Stage::Select(_) => sets,
                Stage::Coalesce => coalesce(sets).into_iter().collect(),
                Stage::By(expr) => sets
                    .into_iter()
                    .flat_map(|set| {
                        let mut groups: Vec<(Static, Set)> = Vec::new();
                        for at in &set.spans {
                            let value = list(self.operand(expr, *at));
                            let key = grouped(&value);
                            match groups.iter_mut().find(|(known, _)| known.total_order(&key).is_eq()) {
                                Some((_, group)) => {
                                    group.spans.push(*at);
                                    let (_, shown) = group.attributes.last_mut().unwrap();
                                    *shown = std::cmp::min_by(shown.clone(), value, Static::total_order);
                                }
                                None => {
                                    let mut attributes = set.attributes.clone();
                                    attributes.push((format!("by({expr})"), value));
                                    groups.push((
                                        key,
                                        Set {
                                            spans: vec![*at],
                                            attributes,
                                        },
                                    ));
                                }
                            }
                        }
                        groups.sort_by(|(a, _), (b, _)| a.total_order(b));
                        groups.into_iter().map(|(_, set)| set)
                    })
                    .collect(),
                Stage::Scalar(filter) => sets
                    .into_iter()
                    .filter_map(|set| {
                        let mut labels = Vec::new();
                        let mut inner = None;
                        let lhs = self.scalar(&filter.lhs, &set, &mut labels, &mut inner);
                        let rhs = self.scalar(&filter.rhs, &set, &mut labels, &mut inner);
                        let holds = lhs.order(&rhs).is_some_and(|o| filter.op.accepts(o));
                        let mut spans: Vec<usize> = inner.unwrap_or(set.spans);
                        spans.sort();
                        spans.dedup();
                        (holds && !spans.is_empty()).then(|| Set {
                            spans,
                            attributes: merge_attributes(set.attributes, labels),
                        })
                    })
                    .collect(),
            };
        }
        sets
    }

    fn spanset(&self, expr: &SpansetExpr, input: &Set) -> Vec<Set> {
        let keep = |spans: Vec<usize>, attributes: Vec<(String, Static)>| {
            if spans.is_empty() {
                vec![]
            } else {
                vec![Set { spans, attributes }]
            }
        };
        match expr {
            SpansetExpr::Filter(filter) => {
                let kept = input
                    .spans
                    .iter()
                    .copied()
                    .filter(|at| filter.as_ref().is_none_or(|expr| self.is_true(expr, *at)));
                keep(kept.collect(), input.attributes.clone())
            }
            SpansetExpr::Pipeline(pipeline) => self.stages(pipeline, input.clone()),
            SpansetExpr::Op { op, lhs, rhs } => {
                let sides = (&**lhs, &**rhs);
                let (lhs, rhs) = (coalesce(self.spanset(lhs, input)), coalesce(self.spanset(rhs, input)));
                match op {
                    SpansetOp::Link(to, both) => {
                        keep(self.linked((*to, *both), sides, input), input.attributes.clone())
                    }
                    SpansetOp::And if lhs.is_none() || rhs.is_none() => vec![],
                    SpansetOp::And | SpansetOp::Or => {
                        coalesce(lhs.into_iter().chain(rhs).collect()).into_iter().collect()
                    }
                    SpansetOp::Structural(relation, flavour) => {
                        let empty = Set {
                            spans: vec![],
                            attributes: vec![],
                        };
                        let (lhs, rhs) = (lhs.unwrap_or(empty.clone()), rhs.unwrap_or(empty));
                        if *flavour != Flavour::Negated && (lhs.spans.is_empty() || rhs.spans.is_empty()) {
                            return vec![];
                        }
                        let is_related = |r: &usize| lhs.spans.iter().any(|l| self.related(*relation, *l, *r));
                        let mut spans: Vec<usize> = match flavour {
                            Flavour::Negated => rhs.spans.iter().copied().filter(|r| !is_related(r)).collect(),
                            _ => rhs.spans.iter().copied().filter(|r| is_related(r)).collect(),
                        };
                        if *flavour == Flavour::Union {
                            let back = |l: &usize| rhs.spans.iter().any(|r| self.related(*relation, *l, *r));
                            spans.extend(lhs.spans.iter().copied().filter(|l| back(l)));
                        }
                        spans.sort();
                        spans.dedup();
                        keep(spans, merge_attributes(lhs.attributes, rhs.attributes))
                    }
                }
            }
        }
    }

    /// Whether `l <relation> r` holds.
    fn related(&self, relation: Relation, l: usize, r: usize) -> bool {
        let above = |up: usize, down: usize| {
            let mut at = self.parents[down];
            while let Some(p) = at {
                if p == up {
                    return true;
                }
                at = self.parents[p];
            }
            false
        };
        let root = |at: usize| self.spans[at].parent == 0 && self.parents[at].is_none();
        match relation {
            Relation::Child => self.parents[r] == Some(l),
            Relation::Parent => self.parents[l] == Some(r),
            Relation::Descendant => above(l, r),
            Relation::Ancestor => above(r, l),
            Relation::Sibling => {
                let same = self.parents[l] == self.parents[r];
                l != r && same && (self.parents[l].is_some() || (root(l) && root(r)))
            }
        }
    }

    fn scalar(
        &self,
        scalar: &ScalarExpr,
        set: &Set,
        labels: &mut Vec<(String, Static)>,
        inner: &mut Option<Vec<usize>>,
    ) -> Static {
        match scalar {
            ScalarExpr::Static(value) => value.clone(),
            ScalarExpr::Arith { op, lhs, rhs } => {
                let lhs = self.scalar(lhs, set, labels, inner);
                let rhs = self.scalar(rhs, set, labels, inner);
                arith(*op, &lhs, &rhs)
            }
            ScalarExpr::Pipeline(pipeline, value) => {
                let input = Set {
                    spans: set.spans.clone(),
                    attributes: vec![],
                };
                let found = coalesce(self.stages(pipeline, input)).unwrap_or(Set {
                    spans: vec![],
                    attributes: vec![],
                });
                inner.get_or_insert_default().extend(&found.spans);
                let value = self.scalar(value, &found, &mut vec![], inner);
                if value != Static::Nil {
                    labels.push((scalar.to_string(), value.clone()));
                }
                value
            }
            ScalarExpr::Aggregate(aggregate, expr) => {
                let value = match expr {
                    None => Static::Int(set.spans.len() as i64),
                    Some(expr) => {
                        let values = set.spans.iter().flat_map(|at| self.operand(expr, *at));
                        fold(
                            *aggregate,
                            values.map(|v| spelled(&v)).filter(|v| v.as_f64().is_some()).collect(),
                        )
                    }
                };
                if value != Static::Nil {
                    labels.push((scalar.to_string(), value.clone()));
                }
                value
            }
        }
    }

    pub(crate) fn is_true(&self, expr: &Expr, at: usize) -> bool {
        self.value(expr, at).0.iter().any(|v| spelled(v) == Static::Bool(true))
    }

    /// The size of the smallest operand of `&&` and `||` that holds the span.
    fn operand_size(&self, expr: &SpansetExpr, at: usize) -> usize {
        if let SpansetExpr::Op {
            op: SpansetOp::And | SpansetOp::Or,
            lhs,
            rhs,
        } = expr
        {
            return self.operand_size(lhs, at).min(self.operand_size(rhs, at));
        }
        let (spans, attributes) = ((0..self.spans.len()).collect(), Vec::new());
        let set = coalesce(self.spanset(expr, &Set { spans, attributes }));
        set.filter(|set| set.spans.contains(&at))
            .map_or(usize::MAX, |set| set.spans.len())
    }

    /// Evaluates an expression for a span.
    pub(crate) fn value(&self, expr: &Expr, at: usize) -> Values {
        let truth = |value: bool| (vec![Static::Bool(value)], false);
        if let Some(holds) = self.in_one_element(expr, at) {
            return truth(holds);
        }
        match expr {
            Expr::Static(Static::Nil) => (vec![], false),
            Expr::Static(value) => (vec![value.clone()], false),
            Expr::Field(field) => self.field(field, at),
            Expr::Not(inner) => {
                let (values, each) = self.value(inner, at);
                let negated = values.iter().filter_map(|v| match spelled(v) {
                    Static::Bool(v) => Some(Static::Bool(!v)),
                    _ => None,
                });
                (negated.collect(), each)
            }
            Expr::Neg(inner) => {
                let (values, each) = self.value(inner, at);
                let zero = |v: &Static| match &spelled(v) {
                    Static::Float(v) => Static::Float(-v),
                    Static::Duration(_) => arith(ArithOp::Sub, &Static::Duration(0), v),
                    v => arith(ArithOp::Sub, &Static::Int(0), v),
                };
                (values.iter().map(zero).collect(), each)
            }
            // `&&` has been decided above.
            Expr::Logic(_, operands) => truth(operands.iter().any(|o| self.is_true(o, at))),
            Expr::Compare { op, lhs, rhs } => {
                if let Expr::Field(Field {
                    name: Name::Any(scope), ..
                }) = &**lhs
                {
                    return truth(self.holds_for_any(*scope, *op, rhs, at));
                }
                let nil = |side: &Expr| *side == Expr::Static(Static::Nil);
                let (left, right) = (self.value(lhs, at), self.value(rhs, at));
                if nil(lhs) || nil(rhs) {
                    let missing = if nil(rhs) {
                        left.0.is_empty()
                    } else {
                        right.0.is_empty()
                    };
                    let has_operand = !(nil(lhs) && nil(rhs));
                    return truth(has_operand && missing == (*op == CompareOp::Eq));
                }
                let literal = |side: &Expr| matches!(side, Expr::Static(Static::Str(_)));
                let holds = |(a, b): (&Static, &Static)| match (op, a, b) {
                    (CompareOp::Match | CompareOp::NotMatch, a, Static::Str(b)) => {
                        let full = regex_lite(b);
                        full.is_match(&a.display()) == (*op == CompareOp::Match)
                    }
                    (CompareOp::Match | CompareOp::NotMatch, ..) => false,
                    (_, Static::Str(_), Static::Str(_)) => a.order(b).is_some_and(|o| op.accepts(o)),
                    (_, value, Static::Str(text)) if literal(rhs) => compare_with_text(*op, value, text),
                    (_, Static::Str(text), value) if literal(lhs) => {
                        op.flipped().is_some_and(|op| compare_with_text(op, value, text))
                    }
                    _ => spelled(a).order(&spelled(b)).is_some_and(|o| op.accepts(o)),
                };
                let mut pairs = left.0.iter().flat_map(|a| right.0.iter().map(move |b| (a, b)));
                let all = op.wants_all() && !left.1 && !right.1;
                let any_pair = !left.0.is_empty() && !right.0.is_empty();
                truth(any_pair && if all { pairs.all(holds) } else { pairs.any(holds) })
            }
            Expr::Arith { op, lhs, rhs } => {
                let (left, right) = (self.value(lhs, at), self.value(rhs, at));
                if left.0.len() > 1 && right.0.len() > 1 {
                    return (vec![], false);
                }
                let pairs = left.0.iter().flat_map(|a| right.0.iter().map(move |b| (a, b)));
                let values = pairs.map(|(a, b)| arith(*op, a, b)).filter(|v| *v != Static::Nil);
                (values.collect(), left.1 || right.1)
            }
        }
    }

    pub(crate) fn field(&self, field: &Field, at: usize) -> Values {
        if field.of_parent {
            let own = Field {
                of_parent: false,
                name: field.name.clone(),
            };
            return self.parents[at].map_or((vec![], false), |p| self.field(&own, p));
        }
        let span = &self.spans[at];
        match &field.name {
            Name::Attribute(scope, key) => {
                let scopes = scope.map_or(PRECEDENCE.to_vec(), |scope| vec![scope]);
                for scope in scopes {
                    let stored = span.in_scope(scope, key);
                    let form = |v: &&Value| std::mem::discriminant(*v);
                    let mut values: Vec<Static> = stored.iter().flat_map(|v| plain(v)).collect();
                    let forms = stored.iter().filter(|v| !plain(v).is_empty()).map(form);
                    if forms.collect::<std::collections::HashSet<_>>().len() > 1 {
                        values.sort_by(Static::total_order);
                    }
                    if !values.is_empty() {
                        let each = matches!(scope, model::Scope::Event | model::Scope::Link);
                        return (values, each);
                    }
                }
                (vec![], false)
            }
            Name::Any(_) => (vec![], false),
            Name::Root(scope, key) => self
                .root()
                .map_or((vec![], false), |root| self.field(&Field::attribute(*scope, key), root)),
            Name::Request(key) => {
                let own = |at| self.field(&Field::attribute(Some(model::Scope::Span), key), at);
                let top = |at| self.path_in_request(at)[0];
                let mut others = Vec::from_iter((0..self.spans.len()).filter(|other| top(*other) == top(at)));
                others.retain(|other| !self.is_call(*other));
                others.sort_by_key(|other| self.path_in_request(*other));
                let mut values = std::iter::once(at).chain(others).map(own);
                values.find(|(values, _)| !values.is_empty()).unwrap_or_default()
            }
            Name::Intrinsic(which, _) => self.intrinsic(*which, at),
        }
    }

    fn is_call(&self, at: usize) -> bool {
        matches!(self.spans[at].kind, CLIENT | PRODUCER)
    }

    /// From the topmost span of the request down to this one.
    fn path_in_request(&self, at: usize) -> Vec<usize> {
        let answers = |parent| self.is_call(parent) && matches!(self.spans[at].kind, SERVER | CONSUMER);
        let parent = self.parents[at].filter(|parent| !answers(*parent) && self.service(*parent) == self.service(at));
        let above = parent.map_or(Vec::new(), |parent| self.path_in_request(parent));
        [above, vec![at]].concat()
    }

    fn intrinsic(&self, which: Intrinsic, at: usize) -> Values {
        let span = &self.spans[at];
        let text = |text: &str| vec![Static::str(text)];
        let id = |n: u8| if n == 0 { vec![] } else { text(&span_id(n).to_string()) };
        let root = self.root();
        let values = match which {
            Intrinsic::Duration => vec![Static::Duration(span.duration.max(0))],
            Intrinsic::Name => text(&span.name),
            Intrinsic::Status => vec![Static::Status(Status::from_code(span.status))],
            Intrinsic::StatusMessage => text(&span.message),
            Intrinsic::Kind => vec![Static::Kind(SpanKind::from_code(span.kind))],
            Intrinsic::ChildCount => {
                vec![Static::Int(
                    self.parents.iter().filter(|p| **p == Some(at)).count() as i64
                )]
            }
            Intrinsic::SpanId => id(span.id),
            Intrinsic::ParentId => id(span.parent),
            Intrinsic::Parent => self.parents[at].map_or(vec![], |p| id(self.spans[p].id)),
            Intrinsic::Wait => Vec::from_iter(self.parents[at].map(|p| {
                let parent_end = self.spans[p].start + self.spans[p].duration.max(0) as u64;
                Static::Duration(span.start.saturating_sub(parent_end) as i64)
            })),
            Intrinsic::NestedSetLeft => vec![Static::Int(self.left[at])],
            Intrinsic::NestedSetRight => vec![Static::Int(self.right[at])],
            Intrinsic::NestedSetParent => vec![Static::Int(match self.parents[at] {
                Some(p) => self.left[p],
                None if span.parent == 0 => -1,
                None => 0,
            })],
            Intrinsic::RootName => text(root.map_or("", |r| &self.spans[r].name)),
            Intrinsic::RootService => text(&root.map_or(String::new(), |r| self.service(r))),
            Intrinsic::TraceDuration => vec![Static::Duration((self.end() - self.start()) as i64)],
            Intrinsic::TraceId => text(&trace_id(span.trace).to_string()),
            Intrinsic::EventName => span.events.iter().map(|e| Static::str(&e.name)).collect(),
            Intrinsic::EventTimeSinceStart => span.events.iter().map(|e| Static::Duration(e.since_start)).collect(),
            Intrinsic::LinkTraceId => span
                .links
                .iter()
                .map(|l| Static::str(&trace_id(l.trace).to_string()))
                .collect(),
            Intrinsic::LinkSpanId => span
                .links
                .iter()
                .map(|l| Static::str(&span_id(l.span).to_string()))
                .collect(),
            Intrinsic::Running => vec![Static::Bool(self.is_running[at])],
            Intrinsic::LinkWait => return (self.waits(span), true),
            Intrinsic::InstrumentationName => text(&span.library.0),
            Intrinsic::InstrumentationVersion => text(&span.library.1),
            Intrinsic::LlmConversation | Intrinsic::LlmUser => {
                let line = std::iter::successors(Some(at), |at| self.parents[*at]);
                let mut values = line.map(|at| llm::own(which, &self.spans[at]));
                values.find(|values| !values.is_empty()).unwrap_or_default()
            }
            _ if llm::duplicates(&self.spans, &self.is_running).contains(&at) => vec![],
            _ => Vec::from_iter(llm::of_step(which, span)),
        };
        let each = matches!(
            which,
            Intrinsic::EventName | Intrinsic::EventTimeSinceStart | Intrinsic::LinkTraceId | Intrinsic::LinkSpanId
        );
        (values, each)
    }

    pub(crate) fn start(&self) -> u64 {
        self.spans.iter().map(|s| s.start).min().unwrap_or(0)
    }

    fn end(&self) -> u64 {
        self.spans.iter().map(Span::end).max().unwrap_or(0)
    }

    fn root(&self) -> Option<usize> {
        let mut all = self.spans.iter().zip(&self.parents);
        all.position(|(span, parent)| span.parent == 0 && parent.is_none())
    }

    fn service(&self, at: usize) -> String {
        let values = self.spans[at].in_scope(model::Scope::Resource, "service.name");
        values
            .into_iter()
            .flat_map(plain)
            .next()
            .map_or(String::new(), |v| v.display())
    }

    fn answer(&self, query: &Query, request: &SearchRequest, mut sets: Vec<Set>) -> TraceMatch {
        let mut shown = Vec::new();
        if let Body::Search(pipeline) = &query.body {
            mentioned(pipeline, &mut shown);
            if let Some(Stage::Spanset(first @ SpansetExpr::Op { .. })) = pipeline.stages.first() {
                for set in &mut sets {
                    set.spans.sort_by_key(|at| self.operand_size(first, *at));
                }
            }
        }
        let span = |at: usize| {
            let mut attributes: Vec<(String, Static)> = Vec::new();
            for field in &shown {
                let value = list(self.chosen(field, at).0);
                let key = if field.is_of_other_span() {
                    field.to_string()
                } else {
                    field.key().to_owned()
                };
                if value != Static::Nil && !attributes.contains(&(key.clone(), value.clone())) {
                    attributes.push((key, value));
                }
            }
            let span = &self.spans[at];
            SpanMatch {
                span_id: span_id(span.id),
                name: span.name.clone(),
                start_unix_nanos: span.start,
                duration_nanos: span.duration_nanos(),
                attributes,
            }
        };
        let cut = if request.spans_per_spanset == 0 {
            usize::MAX
        } else {
            request.spans_per_spanset
        };
        let mut services: BTreeMap<String, ServiceStats> = BTreeMap::new();
        for (at, span) in self.spans.iter().enumerate() {
            let stats = services.entry(self.service(at)).or_default();
            stats.span_count += 1;
            stats.error_count += u32::from(span.status == 2);
        }
        TraceMatch {
            trace_id: trace_id(self.spans[0].trace),
            start_unix_nanos: self.start(),
            duration_nanos: self.end() - self.start(),
            root: self.root().map(|r| Root {
                service: self.service(r),
                name: self.spans[r].name.clone(),
            }),
            spansets: sets
                .into_iter()
                .map(|set| SpansetMatch {
                    matched: set.spans.len() as u32,
                    spans: set.spans.iter().take(cut).map(|at| span(*at)).collect(),
                    attributes: set.attributes,
                })
                .collect(),
            services,
        }
    }
}

fn coalesce(sets: Vec<Set>) -> Option<Set> {
    if sets.len() < 2 {
        return sets.into_iter().next();
    }
    let mut spans: Vec<usize> = sets.iter().flat_map(|s| s.spans.clone()).collect();
    spans.sort();
    spans.dedup();
    let mut attributes: Vec<(String, Static)> = Vec::new();
    for (label, value) in sets.iter().flat_map(|s| s.attributes.clone()) {
        let agrees = sets
            .iter()
            .flat_map(|s| &s.attributes)
            .all(|(l, v)| *l != label || *v == value);
        if agrees && !attributes.iter().any(|(l, _)| *l == label) {
            attributes.push((label, value));
        }
    }
    Some(Set { spans, attributes })
}

fn merge_attributes(mut mine: Vec<(String, Static)>, more: Vec<(String, Static)>) -> Vec<(String, Static)> {
    for (label, value) in more {
        match mine.iter().position(|(l, _)| *l == label) {
            Some(at) => mine[at].1 = value,
            None => mine.push((label, value)),
        }
    }
    mine
}
