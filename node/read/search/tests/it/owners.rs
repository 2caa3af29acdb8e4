//! Rows of two teams under one span id, in any order and with flushes anywhere: each team finds its own and nothing else.

use std::sync::Arc;

use model::proto::write_bytes;
use opentelemetry_proto::tonic::trace::v1::span::Event;
use opentelemetry_proto::tonic::trace::v1::{ScopeSpans, Span};
use proptest::prelude::*;
use prost::Message as _;
use query::metrics::Intervals;
use query::view::View;

use crate::against_naive::run_cases;
use crate::fixture::{Fixture, NOW, span, text};

/// A row's team, and whether it is an addition. The grant of `shop` fixes its team. The last row is a log record of `pay`.
const ROWS: [(&str, bool); 6] = [
    ("pay", false),
    ("pay", false),
    ("pay", true),
    ("shop", false),
    ("shop", true),
    ("", true),
];

/// A request with one of [`ROWS`], whose event is named by its number.
fn request(number: usize) -> Vec<u8> {
    let (team, is_addition) = ROWS[number];
    let event = Event {
        name: number.to_string(),
        time_unix_nano: NOW,
        ..Event::default()
    };
    let mut span = Span {
        events: vec![event],
        ..span(0, 0, 0, 0, 1)
    };
    if is_addition {
        (span.name, span.end_time_unix_nano) = (String::new(), 0);
    }
    let [mut resource, mut group, mut request] = [const { Vec::new() }; 3];
    for (key, value) in [("service.name", "pay"), ("team", team)] {
        if !value.is_empty() {
            write_bytes(&mut resource, 1, &text(key, value.to_owned()).encode_to_vec());
        }
    }
    let keys = ["team".to_owned()];
    model::ownership::list_keys(&mut resource, keys.iter().filter(|_| team == "shop"), &keys);
    write_bytes(&mut group, 1, &resource);
    write_bytes(
        &mut group,
        2,
        &ScopeSpans {
            spans: vec![span],
            ..ScopeSpans::default()
        }
        .encode_to_vec(),
    );
    write_bytes(&mut request, 1, &group);
    request
}

async fn check(fixture: &mut Fixture) -> Result<(), TestCaseError> {
    let mut events = Vec::from_iter(fixture.trace(0).await.iter().map(|span| span.events.len()));
    events.sort_unstable();
    prop_assert_eq!(events, [2, 4]);
    for reader in ["pay", "shop"] {
        let grant = (format!("{{ resource.team = {reader:?} }}"), Vec::new());
        fixture.view = Some(Arc::new(View::new(vec![grant]).unwrap()));
        for (number, (team, _)) in ROWS.into_iter().enumerate() {
            let is_own = (team == "shop") == (reader == "shop");
            let filter = format!("{{ event:name = \"{number}\" }}");
            prop_assert_eq!(
                fixture.find(&filter).await.len(),
                usize::from(is_own),
                "{} {}",
                reader,
                filter
            );
            // The second answer may come from cached aggregates.
            for _ in 0..2 {
                let around = Intervals::instant(NOW - 60_000_000_000, NOW + 60_000_000_000).unwrap();
                let (counted, _) = fixture.measure(&format!("{filter} | count_over_time()"), around).await;
                let count: f64 = counted
                    .series
                    .iter()
                    .flat_map(|series| &series.samples)
                    .map(|(_, count)| count)
                    .sum();
                prop_assert_eq!(count, f64::from(is_own), "{} {}", reader, filter);
            }
        }
    }
    Ok(())
}

#[test]
fn parts_and_copies_join_only_the_span_of_their_owner() {
    let orders = Just(Vec::from_iter(0..ROWS.len())).prop_shuffle();
    run_cases((orders, any::<[bool; 6]>()), async |(order, flushes)| {
        let mut fixture = Fixture::new();
        for (number, is_flushed) in order.into_iter().zip(flushes) {
            fixture.send_body(&request(number));
            if is_flushed {
                fixture.flush().await;
            }
        }
        check(&mut fixture).await?;
        while fixture.merge().await {}
        check(&mut fixture).await
    });
}
