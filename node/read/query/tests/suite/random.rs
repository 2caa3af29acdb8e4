//! Random spans and random queries, for differential tests of an engine against the naive evaluator.
//!
//! The shard's tests include this file, `spans` and `naive` by path: the same generators for chunks in memory and for blocks.

use std::collections::BTreeMap;

use model::Value;
use proptest::prelude::*;
use query::ast::{Flavour, Relation, SpansetOp};

use crate::spans::{Event, Link, Span};

fn any_value() -> impl Strategy<Value = Value> {
    let scalar = prop_oneof![
        4 => (0..4i64).prop_map(Value::Int),
        4 => proptest::sample::select(vec!["a", "b", "ab"]).prop_map(|t| Value::String(t.to_owned())),
        2 => proptest::sample::select(vec!["1", "02", "0.50", "true", "false"]).prop_map(|t| Value::String(t.to_owned())),
        1 => proptest::sample::select(vec![0.5, 1.0, 2.0]).prop_map(Value::Double),
        1 => any::<bool>().prop_map(Value::Bool),
    ];
    let list = prop_oneof![
        proptest::collection::vec((0..4i64).prop_map(Value::Int), 0..3),
        proptest::collection::vec(
            proptest::sample::select(vec!["a", "b", "ab"]).prop_map(|t| Value::String(t.to_owned())),
            0..3
        ),
    ];
    prop_oneof![8 => scalar, 1 => list.prop_map(Value::Array)]
}

/// A key may occur twice.
fn any_attributes() -> impl Strategy<Value = Vec<(String, Value)>> {
    let key = proptest::sample::select(vec!["x", "yy", "z"]);
    proptest::collection::vec((key.prop_map(str::to_owned), any_value()), 0..4)
}

/// A third of the spans are steps of agents, or nearly. Some are sampled.
fn any_span_attributes() -> impl Strategy<Value = Vec<(String, Value)>> {
    let keys = "gen_ai.request.model llm.model_name gen_ai.system gen_ai.usage.input_tokens llm.token_count.prompt \
        ai.usage.outputTokens ai.usage.cachedInputTokens tool.name gen_ai.conversation.id session.id user.id \
        gen_ai.response.id gen_ai.usage.cache_write.input_tokens";
    let key = proptest::sample::select(Vec::from_iter(keys.split_whitespace()));
    let kind = proptest::sample::select(vec![None, Some("chat"), Some("chat"), Some("invoke_agent")]);
    let step = proptest::option::weighted(0.33, (kind, proptest::collection::btree_map(key, any_value(), 2..7)));
    let state = proptest::option::weighted(0.2, proptest::sample::select(vec!["ot=th:8", "ot=th:c", "vendor=1"]));
    let all = (any_attributes(), step, state).prop_map(|(mut all, step, state)| {
        all.extend(state.map(|state| ("tracestate".to_owned(), Value::String(state.to_owned()))));
        let (kind, mut values) = step.unwrap_or_default();
        // A list is no name or count. Storage keeps lists whole, but the chunks of these tests may spread them over rows.
        values.retain(|_, value| !matches!(value, Value::Array(_)));
        let kind = kind.map(|kind| ("gen_ai.operation.name", Value::String(kind.to_owned())));
        all.extend(
            values
                .into_iter()
                .chain(kind)
                .map(|(key, value)| (key.to_owned(), value)),
        );
        all
    });
    all.prop_shuffle()
}

fn any_span() -> impl Strategy<Value = Span> {
    let ids = (1..5u8, 0..9u8);
    let time = (0..6u64, -1..5i64);
    let core = (
        proptest::sample::select(vec!["a", "b", "ab"]),
        0..6i64,
        0..3i64,
        prop_oneof![Just(""), Just("a")],
    );
    let event = (proptest::sample::select(vec!["a", "b"]), -1..3i64, any_attributes()).prop_map(
        |(name, since_start, attributes)| Event {
            name: name.to_owned(),
            since_start,
            attributes,
        },
    );
    let link = (1..3u8, 1..3u8, any_attributes()).prop_map(|(trace, span, attributes)| Link {
        trace,
        span,
        attributes,
    });
    let owners = (0..3usize, 0..2usize, any_attributes());
    let lists = (
        proptest::collection::vec(event, 0..4),
        proptest::collection::vec(link, 0..3),
    );
    (ids, time, core, any_span_attributes(), owners, lists).prop_map(
        |((trace, parent), (start, duration), (name, kind, status, message), attributes, owners, (events, links))| {
            let (resource, library, library_attributes) = owners;
            let service = |name: &str| ("service.name".to_owned(), Value::String(name.to_owned()));
            let resource = match resource {
                0 => vec![],
                1 => vec![service("a"), ("x".to_owned(), Value::Int(1))],
                _ => vec![
                    service("b"),
                    ("yy".to_owned(), Value::Int(1)),
                    ("yy".to_owned(), Value::String("b".to_owned())),
                ],
            };
            Span {
                trace,
                id: 0,
                parent,
                start: 1_000 + start,
                duration,
                name: name.to_owned(),
                kind,
                status,
                message: message.to_owned(),
                attributes,
                resource,
                library: if library == 0 {
                    (String::new(), String::new())
                } else {
                    ("a".into(), "b".into())
                },
                library_attributes: if library == 0 { vec![] } else { library_attributes },
                events,
                links,
            }
        },
    )
}

/// Has some spans describe the model call of the span before them in their trace, as its child or beside it.
fn repeat_model_calls(spans: &mut [Span]) {
    let is_of_step = |(key, _): &(String, Value)| key.contains('.');
    for at in 1..spans.len() {
        let (earlier, [span, ..]) = spans.split_at_mut(at) else {
            continue;
        };
        let before = earlier.iter().rfind(|other| other.trace == span.trace);
        if let Some(call) = before.filter(|other| span.name != "a" && other.attributes.iter().any(is_of_step)) {
            span.attributes.retain(|pair| !is_of_step(pair));
            let repeated = call.attributes.iter().filter(|pair| is_of_step(pair));
            span.attributes.extend(repeated.skip(span.links.len()).cloned());
            span.parent = if span.status == 0 { call.parent } else { call.id };
        }
    }
}

/// The parent id of a server span that shares its client's id and was sent without a parent id; no span has this id.
pub(crate) const MISSING_PARENT: u8 = 99;

/// Up to 24 spans in up to four traces, with roots, orphans, cycles and occasionally several roots. Ids are unique
/// within a trace, except that some server spans share their client's id.
pub(crate) fn any_spans() -> impl Strategy<Value = Vec<Span>> {
    proptest::collection::vec(any_span(), 1..24).prop_map(|mut spans| {
        let mut next: BTreeMap<u8, u8> = BTreeMap::new();
        for span in &mut spans {
            let id = next.entry(span.trace).or_insert(0);
            *id += 1;
            span.id = *id;
        }
        repeat_model_calls(&mut spans);
        for at in 0..spans.len() {
            let (server, shares) = (spans[at].clone(), spans[at].duration % 2 == 0);
            let client = spans.iter().find(|client| {
                (client.trace, client.kind) == (server.trace, 3)
                    && client.start != server.start
                    && spans
                        .iter()
                        .filter(|other| (other.trace, other.id) == (client.trace, client.id))
                        .count()
                        == 1
            });
            if let Some(client) = client.filter(|_| server.kind == 2 && shares) {
                spans[at].id = client.id;
                // A span without a parent id would count as a root if its client span is in another chunk.
                spans[at].parent = if server.parent == 0 {
                    MISSING_PARENT
                } else {
                    server.parent
                };
            }
        }
        spans
    })
}

pub(crate) fn any_term() -> impl Strategy<Value = String> {
    let field = proptest::sample::select(vec![
        ".x",
        ".yy",
        "span.x",
        "span.yy",
        "resource.x",
        "event.x",
        "link.yy",
        "instrumentation.x",
        "parent.x",
        "parent.span.yy",
        "root.x",
        "root.span.yy",
        "request.span.x",
        "llm:conversation",
        ".z",
    ]);
    let literal = proptest::sample::select(vec![
        "0", "1", "2", "1.0", "0.5", "\"a\"", "\"b\"", "\"1\"", "\"true\"", "true", "2ns",
    ]);
    let op = proptest::sample::select(vec!["=", "!=", "<", "<=", ">", ">="]);
    let fixed = proptest::sample::select(vec![
        "true",
        "name = \"a\"",
        "name != \"a\"",
        "name =~ \"a.*\"",
        "name !~ \".*b\"",
        "kind = server",
        "kind != client",
        "status = error",
        "status != unset",
        "duration > 1ns",
        "duration = 0s",
        "duration * 2 > 3ns",
        ".x =~ \"a|b\"",
        ".x =~ \"1|b\"",
        "span.yy !~ \"0|2\"",
        ".x = \"1\" || .x = \"2\"",
        ".yy !~ \"a\"",
        "event.yy !~ \"a\"",
        ".x = nil",
        "span.x != nil",
        "event.x = nil",
        "event:name = \"a\"",
        "event:name != \"a\"",
        "event:timeSinceStart > 0s",
        "event:timeSinceStart * 2 < 2ns",
        "link:spanID = \"1\"",
        "link:traceID != nil",
        "nestedSetParent < 0",
        "nestedSetParent = -1",
        "nestedSetLeft > 2",
        "nestedSetRight < 6",
        "span:childCount > 0",
        "span:wait > 0",
        "span:wait = nil",
        "parent = nil",
        "parent != nil",
        "span:parentID = nil",
        "name != nil",
        "nil != status",
        "kind != nil",
        "statusMessage != nil",
        "duration != nil",
        "rootName != nil",
        "nestedSetLeft != nil",
        "instrumentation:version != nil",
        "resource.service.name != nil",
        "span:parentID != nil",
        "span:id != \"b000000000000001\"",
        "span:id = \"b000000000000002\"",
        "rootName = \"a\"",
        "rootServiceName != \"b\"",
        "traceDuration > 4ns",
        "trace:id = \"a0a0a0a0a0a0a0a0a0a0a0a0a0a0a002\"",
        "statusMessage = \"a\"",
        "statusMessage != \"a\"",
        "instrumentation:name = \"a\"",
        "instrumentation:version != \"b\"",
        ".x",
        "!.x",
        ".x + 1 = span.yy",
        ".x > resource.x",
        "span.x = span.yy",
        "span.x != .z",
        "-.x < 0",
        ".x ^ 2 > 1",
        ".x / 2 = 1",
        ".x % 2 = 0",
        "parent.span:name = \"a\"",
        "parent.span:duration < duration",
        "parent.resource.service.name != resource.service.name",
        "parent.x = nil",
        "(.x = 1) = (.yy = 1)",
        "resource.service.name = \"a\" || resource.service.name = \"b\"",
        "1 < .x",
        "llm:model != nil",
        "llm:model =~ \"a|unknown\"",
        "llm:provider != \"a\"",
        "llm:tool = nil",
        "llm:inputTokens > 0",
        "llm:outputTokens >= llm:cachedTokens",
        "llm:cacheWriteTokens = nil",
        "llm:user != nil",
        "root.resource.x = nil",
        "kind = 2",
        "status > 0 || status = 2",
    ]);
    prop_oneof![
        2 => (field, op, literal).prop_map(|(f, o, l)| format!("{f} {o} {l}")),
        3 => fixed.prop_map(str::to_owned),
    ]
}

/// Conditions that different events, or links, of a span often meet.
fn any_element_conditions() -> impl Strategy<Value = String> {
    let of_events = vec![
        "event:name = \"a\"",
        "event:name = \"b\"",
        "event:timeSinceStart > 0s",
        "event.x != nil",
        "event.yy != \"a\"",
        "event.z = nil",
        "event.x != event:name",
        "event.x + event:timeSinceStart > 1",
        "(event.x > 0 || name = \"a\")",
        "(event.z != nil || event:name = \"a\")",
        "(event.yy != nil || parent = nil)",
        "(event.x != nil || link.x != nil)",
        "!(event:name = \"b\" && event.x != nil)",
    ];
    let of_links = vec![
        "link:spanID =~ \".*1\"",
        "link:traceID =~ \".*2\"",
        "link.yy != nil",
        "link.x != \"a\"",
    ];
    let some = |terms| proptest::collection::vec(proptest::sample::select(terms), 2..4);
    prop_oneof![3 => some(of_events), 1 => some(of_links)].prop_map(|terms: Vec<&str>| terms.join(" && "))
}

pub(crate) fn any_filter() -> impl Strategy<Value = String> {
    let term = any_term();
    let negated = (any::<bool>(), term).prop_map(|(not, term)| if not { format!("!({term})") } else { term });
    let joined = negated.prop_recursive(2, 4, 2, |inner| {
        (inner.clone(), any::<bool>(), inner)
            .prop_map(|(a, and, b)| format!("({a}) {} ({b})", if and { "&&" } else { "||" }))
    });
    let joined = prop_oneof![5 => joined, 1 => any_element_conditions()];
    prop_oneof![1 => Just("{ }".to_owned()), 6 => joined.prop_map(|inner| format!("{{ {inner} }}"))]
}

pub(crate) fn any_scalar_filter() -> impl Strategy<Value = String> {
    let aggregate = prop_oneof![
        Just("count()".to_owned()),
        (
            proptest::sample::select(vec!["min", "max", "avg", "sum"]),
            proptest::sample::select(vec![
                ".x",
                "duration",
                "span.yy",
                "event.x",
                "duration + 1ns",
                "parent.x"
            ])
        )
            .prop_map(|(f, e)| format!("{f}({e})")),
        any_filter().prop_map(|filter| format!("({filter} | count())")),
        any_filter().prop_map(|filter| format!("({filter} | max(duration))")),
    ];
    let op = proptest::sample::select(vec!["=", "!=", "<", "<=", ">", ">="]);
    let rhs = prop_oneof![
        3 => proptest::sample::select(vec!["0", "1", "2", "1.5", "2ns"]).prop_map(str::to_owned),
        1 => aggregate.clone(),
    ];
    let plus = proptest::option::of(proptest::sample::select(vec!["+ 1", "* 2", "- 1", "/ 2"]));
    (aggregate, plus, op, rhs).prop_map(|(a, plus, op, rhs)| format!("{a} {} {op} {rhs}", plus.unwrap_or_default()))
}

pub(crate) fn any_query() -> impl Strategy<Value = String> {
    let spanset = any_filter().prop_recursive(2, 3, 2, |inner| {
        let op = any_spanset_op().prop_map(|op| op.symbol());
        prop_oneof![
            3 => (inner.clone(), op, inner.clone()).prop_map(|(a, op, b)| format!("({a}) {op} ({b})")),
            1 => (inner, any_scalar_filter()).prop_map(|(a, s)| format!("({a} | {s})")),
        ]
    });
    let by = proptest::sample::select(vec![
        "by(name)",
        "by(.x)",
        "by(resource.service.name)",
        "by(status)",
        "by(duration + 1ns)",
        "by(parent.x)",
        "by(root.x)",
        "by(event.x)",
    ]);
    let stage = prop_oneof![
        2 => spanset.clone(),
        2 => by.prop_map(str::to_owned),
        1 => Just("coalesce()".to_owned()),
        1 => Just("select(.x, kind, event:name, parent.span:name, nestedSetParent)".to_owned()),
        3 => any_scalar_filter(),
    ];
    let first = prop_oneof![4 => spanset, 1 => any_scalar_filter(), 1 => Just("by(name)".to_owned())];
    (first, proptest::collection::vec(stage, 0..3)).prop_map(|(first, more)| {
        let stages: Vec<String> = std::iter::once(first).chain(more).collect();
        stages.join(" | ")
    })
}

pub(crate) fn any_spanset_op() -> impl Strategy<Value = SpansetOp> {
    use Relation::{Ancestor, Child, Descendant, Parent, Sibling};
    let relation = proptest::sample::select(vec![Child, Descendant, Parent, Ancestor, Sibling]);
    let flavour = proptest::sample::select(vec![Flavour::Plain, Flavour::Negated, Flavour::Union]);
    prop_oneof![
        Just(SpansetOp::And),
        Just(SpansetOp::Or),
        (relation, flavour).prop_map(|(relation, flavour)| SpansetOp::Structural(relation, flavour)),
    ]
}

pub(crate) fn any_metrics() -> impl Strategy<Value = String> {
    let function = proptest::sample::select(vec![
        "rate()",
        "count_over_time()",
        "count_distinct_over_time(.x)",
        "count_distinct_over_time(name)",
        "count_distinct_over_time(event.yy)",
        "count_distinct_over_time(rootName)",
        "count_distinct_over_time(duration)",
        "min_over_time(duration)",
        "max_over_time(.x)",
        "sum_over_time(span.yy)",
        "sum_over_time(.x)",
        "avg_over_time(duration)",
        "sum_over_time(event:timeSinceStart)",
        "quantile_over_time(duration, 0.5, 0.9)",
        "quantile_over_time(.x, 0, 1)",
        "max_over_time(parent.x)",
        "sum_over_time(llm:inputTokens)",
        "min_over_time(traceDuration)",
    ]);
    let by = proptest::sample::select(vec![
        "",
        "by(name)",
        "by(resource.service.name)",
        "by(.x)",
        "by(status, kind)",
        "by(span.x, resource.yy)",
        "by(event:name, event.yy)",
        "by(link:spanID, link.x)",
        "by(rootName)",
        "by(event.x)",
        "by(parent.name)",
        "by(root.yy, llm:model)",
        "by(llm:user)",
        "by(.yy, name, span.z)",
    ]);
    let of_elements = any_element_conditions().prop_map(|inner| format!("{{ {inner} }}"));
    // Mostly all spans, so that chunks have something to merge.
    let spans = prop_oneof![4 => Just("{ }".to_owned()), 2 => any_query(), 1 => of_elements];
    (spans, function, by).prop_map(|(spans, function, by)| format!("{spans} | {function} {by}"))
}
