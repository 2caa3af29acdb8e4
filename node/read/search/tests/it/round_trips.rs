//! Counts the round trips to the store that a cold query waits for, one after the other.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use block::{RangeReader, StoreReader};
use bytes::Bytes;
use futures::future::BoxFuture;
use model::ManualClock;
use opentelemetry_proto::tonic::trace::v1::Span;
use opentelemetry_proto::tonic::trace::v1::span::Event;
use query::budget::Budget;
use query::metrics::{Intervals, MetricsPlan, MetricsRequest};
use query::source::{ColumnRead, ColumnRef, TimeRange};
use search::context::QueryContext;
use search::execute::whole_traces::{self, Visitor};
use search::queries::metrics_query::measure;
use shard::store::circuit_breaker::CircuitBreakerReader;

use crate::fixture::{Fixture, NOW, SECOND, span};

const TRACES_PER_BLOCK: u8 = 4;

/// A read lies one round trip deeper than the deepest that had ended when it began.
#[derive(Debug)]
struct RoundTrips {
    inner: StoreReader,
    /// Lets the reads of concurrent threads overlap. With one thread, the count does not depend on it.
    latency: Duration,
    depth: AtomicU32,
}

impl RangeReader for RoundTrips {
    fn read<'a>(&'a self, object: &'a Arc<str>, ranges: &'a [Range<u64>]) -> BoxFuture<'a, block::Result<Vec<Bytes>>> {
        Box::pin(async move {
            let depth = self.depth() + 1;
            tokio::task::yield_now().await;
            tokio::time::sleep(self.latency).await;
            self.depth.fetch_max(depth, Ordering::Relaxed);
            self.inner.read(object, ranges).await
        })
    }
}

impl RoundTrips {
    /// Empties the caches, and counts from now on.
    fn of(fixture: &mut Fixture, latency: Duration) -> Arc<Self> {
        let reader = Arc::new(Self {
            inner: StoreReader::new(Arc::clone(fixture.flusher.store.inner())),
            latency,
            depth: AtomicU32::new(0),
        });
        let clock = Arc::new(ManualClock::at(NOW));
        fixture.read_through(Arc::new(CircuitBreakerReader::new(Arc::clone(&reader) as _, clock)));
        reader
    }

    fn depth(&self) -> u32 {
        self.depth.load(Ordering::Relaxed)
    }
}

/// Each block has server spans with an event, and a copy of one span of the block before.
async fn with_resent_spans(blocks: u8) -> Fixture {
    let server = 2;
    let with_event = |trace| Span {
        events: vec![Event {
            name: "retry".to_owned(),
            ..Event::default()
        }],
        ..span(trace, 0, 0, 1, server)
    };
    let mut fixture = Fixture::new();
    for block in 0..blocks {
        let traces = (block * TRACES_PER_BLOCK).saturating_sub(1)..(block + 1) * TRACES_PER_BLOCK;
        fixture.send(&Vec::from_iter(traces.map(with_event)));
        fixture.flush().await;
    }
    fixture
}

/// The round trips after the scan of the last row group, for a query that reads the events and resources of whole traces.
async fn round_trips_of_joins(blocks: u8) -> u32 {
    let mut fixture = with_resent_spans(blocks).await;
    let round_trips = RoundTrips::of(&mut fixture, Duration::ZERO);
    let before_joins = Arc::new(AtomicU32::new(0));
    let reader = Arc::clone(&round_trips);
    let scanned = Arc::clone(&before_joins);
    let visitor: Visitor = Box::new(move |chunk, is_split, _| {
        let split = Vec::from_iter(chunk.traces()?.ids.iter().copied().filter(is_split));
        if split.is_empty() {
            assert!(!chunk.read_column(ColumnRead::all(&ColumnRef::EventName))?.is_empty());
            chunk.resources(&["service.name".into()])?.unwrap();
        } else {
            scanned.store(reader.depth(), Ordering::Relaxed);
        }
        Ok(split)
    });
    let context = QueryContext {
        threads: 1,
        ..fixture.context(Budget::default())
    };
    let stats = whole_traces::scan(&fixture.snapshot().await, TimeRange::ALWAYS, &context, visitor).await;
    assert_eq!(stats.unwrap().joined, u64::from(blocks) - 1);
    round_trips.depth() - before_joins.load(Ordering::Relaxed)
}

#[tokio::test(flavor = "multi_thread")]
async fn the_round_trips_of_a_join_do_not_grow_with_its_traces() {
    assert_eq!(round_trips_of_joins(50).await, round_trips_of_joins(5).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_question_about_one_service_takes_ten_round_trips_at_most() {
    let own = r#"resource.service.name = "service-0""#;
    let mut fixture = with_resent_spans(8).await;
    for query in [
        format!("{{ {own} && kind = server }} | quantile_over_time(duration, 0.99) by (span.flavour)"),
        format!("{{ {own} }} | count_over_time() by (resource.service.name)"),
        format!("{{ {own} && span.flavour != nil }} | sum_over_time(duration) by (span.flavour)"),
        format!("{{ {own} }} !>> {{ {own} }} | count_over_time() by (resource.service.name)"),
    ] {
        let round_trips = RoundTrips::of(&mut fixture, Duration::from_millis(300));
        fixture.cache_columns();
        let request = MetricsRequest {
            intervals: Intervals::range(NOW, NOW + 60 * SECOND, 10 * SECOND).unwrap(),
            exemplars: 100,
        };
        let plan = Arc::new(MetricsPlan::new(&query::parse(&query).unwrap(), request).unwrap());
        let context = QueryContext {
            threads: 32,
            ..fixture.context(Budget::default())
        };
        let answer = measure(&fixture.snapshot().await, &plan, &context, None).await.unwrap();
        assert_eq!(answer.stats.joined, 7, "{query}");
        assert!(round_trips.depth() <= 10, "{query}: {}", round_trips.depth());
    }
}
