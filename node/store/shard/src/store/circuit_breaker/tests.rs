//! Tests the breaker through an outage and recovery, with a manual clock.

use futures::FutureExt;
use model::ManualClock;

use super::*;

/// A reader with a scripted response that counts its reads.
#[derive(Debug)]
struct ScriptedReader {
    response: Mutex<Response>,
    reads: AtomicU64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Response {
    Bytes,
    Unreachable,
    NotFound,
    Never,
}

impl RangeReader for ScriptedReader {
    fn read<'a>(&'a self, object: &'a Arc<str>, _: &'a [Range<u64>]) -> BoxFuture<'a, Result<Vec<Bytes>, Error>> {
        let error = |source| Error::Store {
            object: Arc::clone(object),
            start: 0,
            end: 1,
            source: Arc::new(source),
        };
        Box::pin(async move {
            self.reads.fetch_add(1, Ordering::Relaxed);
            let response = *self.response.lock();
            match response {
                Response::Bytes => Ok(vec![Bytes::from_static(b"x")]),
                Response::Unreachable => Err(error(object_store::Error::Generic {
                    store: "test",
                    source: "connection refused".into(),
                })),
                Response::NotFound => Err(error(object_store::Error::NotFound {
                    path: "x".to_owned(),
                    source: "gone".into(),
                })),
                Response::Never => std::future::pending().await,
            }
        })
    }
}

struct Fixture {
    inner: Arc<ScriptedReader>,
    clock: Arc<ManualClock>,
    reader: CircuitBreakerReader,
}

impl Fixture {
    fn new() -> Self {
        let inner = Arc::new(ScriptedReader {
            response: Mutex::new(Response::Bytes),
            reads: AtomicU64::new(0),
        });
        let clock = Arc::new(ManualClock::at(0));
        let reader = CircuitBreakerReader::new(Arc::clone(&inner) as _, Arc::clone(&clock) as _);
        Self { inner, clock, reader }
    }

    /// Reads once with this scripted response; returns the outcome and whether the read reached the store.
    fn read(&self, response: Response) -> (Result<(), Kind>, bool) {
        *self.inner.response.lock() = response;
        let before = self.inner.reads.load(Ordering::Relaxed);
        let first = 0..1;
        let outcome = self
            .reader
            .read(&"object".into(), std::slice::from_ref(&first))
            .now_or_never();
        let outcome = outcome.map_or(Err(Kind::Internal), |read| read.map(drop).map_err(|error| error.kind()));
        (outcome, self.inner.reads.load(Ordering::Relaxed) > before)
    }
}

const UNAVAILABLE: Result<(), Kind> = Err(Kind::Unavailable);

#[test]
fn failed_reads_open_the_breaker_until_a_probe_succeeds() {
    let fixture = Fixture::new();
    for _ in 1..FAILURES_MAX {
        assert_eq!(fixture.read(Response::Unreachable), (UNAVAILABLE, true));
    }
    // Any response resets the count of failures.
    assert_eq!(fixture.read(Response::NotFound), (Err(Kind::Missing), true));
    for _ in 0..FAILURES_MAX {
        assert!(!fixture.reader.is_open());
        assert_eq!(fixture.read(Response::Unreachable), (UNAVAILABLE, true));
    }
    assert!(fixture.reader.is_open());
    // Each failed probe doubles the backoff, up to a bound.
    let mut backoff = BACKOFF_MIN;
    for _ in 0..6 {
        assert_eq!(fixture.read(Response::Bytes), (UNAVAILABLE, false));
        fixture.clock.advance(backoff - Duration::from_nanos(1));
        assert_eq!(fixture.read(Response::Bytes), (UNAVAILABLE, false));
        fixture.clock.advance(Duration::from_nanos(1));
        assert_eq!(fixture.read(Response::Unreachable), (UNAVAILABLE, true));
        backoff = (backoff * 2).min(BACKOFF_MAX);
    }
    assert_eq!(fixture.reader.refused(), 12);
    fixture.clock.advance(BACKOFF_MAX);
    assert_eq!(fixture.read(Response::Bytes), (Ok(()), true));
    assert_eq!(fixture.read(Response::Bytes), (Ok(()), true));
    // Reads refused by the breaker do not count as requests.
    assert_eq!(fixture.reader.ranges(), fixture.inner.reads.load(Ordering::Relaxed));
    assert_eq!(fixture.reader.bytes(), 2);
    assert!(!fixture.reader.is_open());
}

/// A fixture whose breaker is open and due for a probe.
fn with_open_breaker() -> Fixture {
    let fixture = Fixture::new();
    for _ in 0..FAILURES_MAX {
        assert_eq!(fixture.read(Response::Unreachable), (UNAVAILABLE, true));
    }
    fixture.clock.advance(BACKOFF_MIN);
    fixture
}

#[test]
fn reads_beyond_the_probes_fail_at_once() {
    let fixture = with_open_breaker();
    *fixture.inner.response.lock() = Response::Never;
    let (object, range): (Arc<str>, _) = ("object".into(), [0..1, 1..2]);
    let mut probes: Vec<_> = (0..PROBES_MAX).map(|_| fixture.reader.read(&object, &range)).collect();
    for probe in &mut probes {
        assert!(probe.now_or_never().is_none());
    }
    assert_eq!(fixture.read(Response::Bytes), (UNAVAILABLE, false));
    // One probe was dropped, so the next read becomes a probe.
    probes.pop();
    assert_eq!(fixture.read(Response::Bytes), (Ok(()), true));
}

#[test]
fn two_concurrent_reads_can_probe_a_recovered_store() {
    let fixture = with_open_breaker();
    *fixture.inner.response.lock() = Response::Bytes;
    let (object, range): (Arc<str>, _) = ("object".into(), [0..1, 1..2]);
    let both = futures::future::try_join(
        fixture.reader.read(&object, &range),
        fixture.reader.read(&object, &range),
    );
    assert!(both.now_or_never().unwrap().is_ok());
    assert!(!fixture.reader.is_open());
}

#[test]
fn concurrent_probes_double_the_backoff_once() {
    let fixture = with_open_breaker();
    *fixture.inner.response.lock() = Response::Unreachable;
    let (object, range): (Arc<str>, _) = ("object".into(), [0..1, 1..2]);
    let both = futures::future::join(
        fixture.reader.read(&object, &range),
        fixture.reader.read(&object, &range),
    );
    let (a, b) = both.now_or_never().unwrap();
    assert!(a.is_err() && b.is_err());
    fixture.clock.advance(BACKOFF_MIN * 2);
    assert_eq!(fixture.read(Response::Bytes), (Ok(()), true));
}

#[test]
fn rereads_and_damage_are_counted() {
    let fixture = Fixture::new();
    let (object, range): (Arc<str>, _) = ("object".into(), [0..1, 1..2]);
    fixture
        .reader
        .read_again(&object, &range)
        .now_or_never()
        .unwrap()
        .unwrap();
    fixture.reader.damaged(&Error::Corrupt {
        object,
        offset: 1,
        what: "page",
    });
    assert_eq!((fixture.reader.rereads(), fixture.reader.damaged_count()), (1, 1));
}

#[test]
fn a_failed_read_that_began_before_a_success_is_ignored() {
    let fixture = Fixture::new();
    let unreachable_error = || {
        let source = object_store::Error::Generic {
            store: "test",
            source: "connection refused".into(),
        };
        Err::<(), _>(Error::Store {
            object: "object".into(),
            start: 0,
            end: 1,
            source: Arc::new(source),
        })
    };
    let reader = &fixture.reader;
    for (has_responded, is_open) in [(true, false), (false, true)] {
        let permits: Vec<Permit<'_>> = (0..FAILURES_MAX).map(|_| reader.admit().unwrap()).collect();
        if has_responded {
            reader.record_response();
        }
        permits
            .into_iter()
            .for_each(|permit| reader.record_outcome(permit, &unreachable_error()));
        assert_eq!(reader.is_open(), is_open);
    }
}
