//! Differential test of views: a query through a view returns what the naive evaluator finds in the spans that the view shows.

use std::sync::Arc;

use model::Value;
use proptest::prelude::*;
use query::view::View;

use crate::against_naive::{Case, any_case, check_stored, ingest, run_cases};
use crate::spans::Span;

/// A grant's filter, the services that it selects (none is ""), and its hidden keys.
type Grant = (&'static str, &'static [&'static str], &'static [&'static str]);

const GRANTS: [Grant; 5] = [
    (r#"{ resource.service.name = "a" }"#, &["a"], &[]),
    (r#"{ resource.x = 1 || resource.yy = "b" }"#, &["a", "b"], &["x"]),
    (r#"{ resource.yy = "b" }"#, &["b"], &["yy", "z"]),
    ("{ resource.x = nil }", &["", "b"], &[]),
    ("{ }", &["", "a", "b"], &["x", "yy", "z"]),
];

fn shown(span: &Span, grants: &[Grant]) -> Option<Span> {
    let service = match span.resource.first() {
        Some((_, Value::String(service))) => service.as_str(),
        _ => "",
    };
    let selecting = Vec::from_iter(grants.iter().filter(|(_, services, _)| services.contains(&service)));
    let mut span = span.clone();
    let nested = span.events.iter_mut().map(|event| &mut event.attributes);
    let nested = nested.chain(span.links.iter_mut().map(|link| &mut link.attributes));
    for attributes in nested.chain([&mut span.attributes, &mut span.resource, &mut span.library_attributes]) {
        attributes.retain(|(key, _)| selecting.iter().any(|(.., hidden)| !hidden.contains(&key.as_str())));
    }
    (!selecting.is_empty()).then_some(span)
}

/// Leaves out cycles and shared ids. A block resolves both among all spans of a trace, and a view does not resolve them again.
fn with_plain_trees(mut case: Case) -> Case {
    let mut ids = [0; 256];
    for span in &mut case.spans {
        ids[usize::from(span.trace)] += 1;
        span.id = ids[usize::from(span.trace)];
        span.parent %= span.id;
    }
    case
}

#[test]
fn queries_through_a_view_match_the_naive_evaluator_on_the_shown_spans() {
    let views = proptest::collection::vec(proptest::sample::subsequence(GRANTS.to_vec(), 1..3), 2);
    run_cases((any_case().prop_map(with_plain_trees), views), async |(case, views)| {
        let mut fixture = ingest(&case).await;
        // Each reader finds the caches as the one before has left them.
        check_stored(&fixture, &case).await?;
        for grants in &views {
            let written = |(spans, _, hidden): &Grant| {
                (
                    (*spans).to_owned(),
                    hidden.iter().map(|key| (*key).to_owned()).collect(),
                )
            };
            fixture.view = Some(Arc::new(View::new(grants.iter().map(written).collect()).unwrap()));
            let spans = case.spans.iter().filter_map(|span| shown(span, grants)).collect();
            check_stored(&fixture, &Case { spans, ..case.clone() }).await?;
        }
        fixture.view = None;
        check_stored(&fixture, &case).await
    });
}
