//! Tests the breaker through an outage and recovery, with a manual clock.

use futures::FutureExt;
use model::ManualClock;

use super::*;

/// A reader with a scripted answer that counts its reads.
#[derive(Debug)]
struct Scripted {
    answer: Mutex<Answer>,
    reads: AtomicU64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Answer {
    Bytes,
    Silence,
    NotFound,
    Never,
}

impl RangeReader for Scripted {
    fn read<'a>(&'a self, object: &'a Arc<str>, _: &'a [Range<u64>]) -> BoxFuture<'a, Result<Vec<Bytes>, Error>> {
        let error = |source| Error::Store {
            object: Arc::clone(object),
            start: 0,
            end: 1,
            source: Arc::new(source),
        };
        Box::pin(async move {
            self.reads.fetch_add(1, Ordering::Relaxed);
            let answer = *self.answer.lock();
            match answer {
                Answer::Bytes => Ok(vec![Bytes::from_static(b"x")]),
                Answer::Silence => Err(error(object_store::Error::Generic {
                    store: "test",
                    source: "connection refused".into(),
                })),
                Answer::NotFound => Err(error(object_store::Error::NotFound {
                    path: "x".to_owned(),
                    source: "gone".into(),
                })),
                Answer::Never => std::future::pending().await,
            }
        })
    }
}

struct Bench {
    inner: Arc<Scripted>,
    clock: Arc<ManualClock>,
    reader: WatchedReader,
}

impl Bench {
    fn new() -> Self {
        let inner = Arc::new(Scripted {
            answer: Mutex::new(Answer::Bytes),
            reads: AtomicU64::new(0),
        });
        let clock = Arc::new(ManualClock::at(0));
        let reader = WatchedReader::new(Arc::clone(&inner) as _, Arc::clone(&clock) as _);
        Self { inner, clock, reader }
    }

    /// Reads once under this answer; says how it ended and whether the store was asked.
    fn read(&self, answer: Answer) -> (Result<(), Kind>, bool) {
        *self.inner.answer.lock() = answer;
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

const SILENCE: Result<(), Kind> = Err(Kind::Unavailable);

#[test]
fn unanswered_reads_open_the_breaker_until_a_probe_succeeds() {
    let bench = Bench::new();
    for _ in 1..FAILURES_MAX {
        assert_eq!(bench.read(Answer::Silence), (SILENCE, true));
    }
    // Any answer resets the count of failures.
    assert_eq!(bench.read(Answer::NotFound), (Err(Kind::Missing), true));
    for _ in 0..FAILURES_MAX {
        assert!(!bench.reader.is_away());
        assert_eq!(bench.read(Answer::Silence), (SILENCE, true));
    }
    assert!(bench.reader.is_away());
    // Each failed probe doubles the backoff, up to a bound.
    let mut backoff = BACKOFF_MIN;
    for _ in 0..6 {
        assert_eq!(bench.read(Answer::Bytes), (SILENCE, false));
        bench.clock.advance(backoff - Duration::from_nanos(1));
        assert_eq!(bench.read(Answer::Bytes), (SILENCE, false));
        bench.clock.advance(Duration::from_nanos(1));
        assert_eq!(bench.read(Answer::Silence), (SILENCE, true));
        backoff = (backoff * 2).min(BACKOFF_MAX);
    }
    assert_eq!(bench.reader.refused(), 12);
    bench.clock.advance(BACKOFF_MAX);
    assert_eq!(bench.read(Answer::Bytes), (Ok(()), true));
    assert_eq!(bench.read(Answer::Bytes), (Ok(()), true));
    // Reads refused by the breaker do not count as requests.
    assert_eq!(bench.reader.ranges(), bench.inner.reads.load(Ordering::Relaxed));
    assert_eq!(bench.reader.bytes(), 2);
    assert!(!bench.reader.is_away());
}

/// A bench whose breaker is open and due for a probe.
fn away() -> Bench {
    let bench = Bench::new();
    for _ in 0..FAILURES_MAX {
        assert_eq!(bench.read(Answer::Silence), (SILENCE, true));
    }
    bench.clock.advance(BACKOFF_MIN);
    bench
}

#[test]
fn reads_beyond_the_probes_fail_at_once() {
    let bench = away();
    *bench.inner.answer.lock() = Answer::Never;
    let (object, range): (Arc<str>, _) = ("object".into(), [0..1, 1..2]);
    let mut probes: Vec<_> = (0..PROBES_MAX).map(|_| bench.reader.read(&object, &range)).collect();
    for trial in &mut probes {
        assert!(trial.now_or_never().is_none());
    }
    assert_eq!(bench.read(Answer::Bytes), (SILENCE, false));
    // One probe was dropped, so the next read becomes a probe.
    probes.pop();
    assert_eq!(bench.read(Answer::Bytes), (Ok(()), true));
}

#[test]
fn two_concurrent_reads_can_probe_a_recovered_store() {
    let bench = away();
    *bench.inner.answer.lock() = Answer::Bytes;
    let (object, range): (Arc<str>, _) = ("object".into(), [0..1, 1..2]);
    let both = futures::future::try_join(bench.reader.read(&object, &range), bench.reader.read(&object, &range));
    assert!(both.now_or_never().unwrap().is_ok());
    assert!(!bench.reader.is_away());
}

#[test]
fn concurrent_probes_double_the_backoff_once() {
    let bench = away();
    *bench.inner.answer.lock() = Answer::Silence;
    let (object, range): (Arc<str>, _) = ("object".into(), [0..1, 1..2]);
    let both = futures::future::join(bench.reader.read(&object, &range), bench.reader.read(&object, &range));
    let (a, b) = both.now_or_never().unwrap();
    assert!(a.is_err() && b.is_err());
    bench.clock.advance(BACKOFF_MIN * 2);
    assert_eq!(bench.read(Answer::Bytes), (Ok(()), true));
}

#[test]
fn rereads_and_damage_are_counted() {
    let bench = Bench::new();
    let (object, range): (Arc<str>, _) = ("object".into(), [0..1, 1..2]);
    bench
        .reader
        .read_again(&object, &range)
        .now_or_never()
        .unwrap()
        .unwrap();
    bench.reader.damaged(&Error::Corrupt {
        object,
        offset: 1,
        what: "page",
    });
    assert_eq!((bench.reader.rereads(), bench.reader.damaged_count()), (1, 1));
}

#[test]
fn a_failed_read_that_began_before_a_success_is_ignored() {
    let bench = Bench::new();
    let silence = || {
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
    let reader = &bench.reader;
    for (is_answered, is_away) in [(true, false), (false, true)] {
        let turns: Vec<Permit<'_>> = (0..FAILURES_MAX).map(|_| reader.enter().unwrap()).collect();
        if is_answered {
            reader.answered();
        }
        turns.into_iter().for_each(|permit| reader.leave(permit, &silence()));
        assert_eq!(reader.is_away(), is_away);
    }
}
