//! The consistency checker: a ledger of write requests and their acknowledgements, against which reads are verified.
//!
//! Each request is recorded before it is sent ([`Ledger::send`]) and settled when its outcome is known. A reader takes
//! a [`Floor`] before it starts. Spans acknowledged by then must be in its result exactly once and unaltered. Spans
//! with an unknown outcome may be absent, but must stay once they have been read.
//!
//! The ledger holds ranges of sequence numbers, not spans: content comes from [`Workload`].
//!
//! The tests below feed the checker bad histories, to show that it detects each violation.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::fmt;
use std::io::Write as _;
use std::path::Path;
use std::sync::{Mutex, MutexGuard};

use serde::Serialize;

use crate::spans::{Comparison, FullSpan, SpanKey, Workload};

/// How many examples of each violation [`LedgerViolations`] prints.
const EXAMPLES: usize = 5;

/// The outcome of a write request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Outcome {
    /// Acknowledged in full.
    Ok,
    /// Permanently refused: none of its spans may ever appear.
    FailDefinite,
    /// No response, or an inconclusive one: each span may appear once or not at all.
    Unknown,
}

/// A handle to a request that was sent and is not settled yet.
#[derive(Debug)]
#[must_use = "an entry that is never settled counts as unknown"]
pub struct SentRequest(usize);

/// A logical timestamp: the number of requests settled so far.
#[derive(Debug, Clone, Copy)]
pub struct Floor(u64);

/// The result of one read, to be verified.
#[derive(Debug)]
pub struct ReadResult<'a> {
    /// Taken before the read began.
    pub floor: Floor,
    /// The tenant that was queried.
    pub tenant: &'a str,
    /// The traces that were requested; `None` means all.
    pub traces: Option<HashSet<[u8; 16]>>,
    /// The spans that the query returned.
    pub spans: Vec<FullSpan>,
}

/// The ledger of one test run.
#[derive(Debug)]
pub struct Ledger {
    workload: Workload,
    tenants: BTreeMap<u16, String>,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    requests: Vec<Request>,
    settled: u64,
    /// Unacknowledged spans that a read has returned. Later reads must return them too.
    observed_in_doubt: HashSet<SpanKey>,
    log: Option<std::fs::File>,
}

#[derive(Debug, Serialize)]
struct Request {
    client: u16,
    first: u64,
    count: u64,
    outcome: Outcome,
    /// The position in the order of settlement; `None` while unsettled.
    settled_at: Option<u64>,
}

/// The violations found, if any.
#[derive(Debug, Default, Clone, PartialEq, Eq)]
pub struct LedgerViolations {
    /// The number of acknowledged spans that the read had to return.
    pub required: usize,
    /// The number of spans returned.
    pub found: usize,
    /// Missing although acknowledged or previously read.
    pub lost: Vec<SpanKey>,
    /// Returned more than once.
    pub doubled: Vec<SpanKey>,
    /// Returned with different content, and the first part that differs.
    pub altered: Vec<(SpanKey, &'static str)>,
    /// Found although never sent, or found in the wrong trace.
    pub never_sent: Vec<SpanKey>,
    /// Returned although permanently refused.
    pub refused: Vec<SpanKey>,
    /// Returned to a tenant that does not own them.
    pub leaked: Vec<SpanKey>,
}

impl Ledger {
    /// A ledger in which each client writes for one tenant.
    pub fn new(workload: Workload, tenants: impl IntoIterator<Item = (u16, String)>) -> Self {
        Self {
            workload,
            tenants: tenants.into_iter().collect(),
            state: Mutex::default(),
        }
    }

    /// Also writes every settled entry to a file, one JSON object per line.
    pub fn logging_to(self, path: &Path) -> std::io::Result<Self> {
        self.state().log = Some(std::fs::File::create(path)?);
        Ok(self)
    }

    /// The generator of this ledger's spans.
    pub fn workload(&self) -> Workload {
        self.workload
    }

    /// Records a request that is about to be sent. Recording the same spans again means a retry.
    pub fn send(&self, client: u16, first: u64, count: u64) -> SentRequest {
        let mut state = self.state();
        state.requests.push(Request {
            client,
            first,
            count,
            outcome: Outcome::Unknown,
            settled_at: None,
        });
        SentRequest(state.requests.len() - 1)
    }

    /// Records the outcome of a request.
    pub fn settle(&self, sent: SentRequest, outcome: Outcome) {
        let mut state = self.state();
        let now = state.settled;
        state.settled += 1;
        let Some(request) = state.requests.get_mut(sent.0) else {
            return;
        };
        request.outcome = outcome;
        request.settled_at = Some(now);
        let line = serde_json::to_string(request).unwrap_or_default();
        if let Some(log) = &mut state.log {
            // The log only helps to debug a failed run; the verdict does not depend on it.
            let _ = writeln!(log, "{line}");
        }
    }

    /// Marks the requests settled so far.
    pub fn floor(&self) -> Floor {
        Floor(self.state().settled)
    }

    /// Spans in acknowledged requests, retries counted once.
    pub fn acknowledged(&self) -> usize {
        self.count(Expectation::Required)
    }

    /// The number of spans that were neither acknowledged nor refused, and so may be stored.
    pub fn in_doubt(&self) -> usize {
        self.count(Expectation::Possible)
    }

    fn count(&self, wanted: Expectation) -> usize {
        let expectations = self.expectations(self.floor());
        expectations
            .values()
            .filter(|expectation| **expectation == wanted)
            .count()
    }

    /// Every trace that any request of this tenant's clients touched, in a stable order.
    pub fn traces_of(&self, tenant: &str) -> Vec<[u8; 16]> {
        let mut ids = self.newest_traces_of(tenant, usize::MAX);
        ids.sort_unstable();
        ids.dedup();
        ids
    }

    /// The traces of the tenant's newest `requests`. Their spans are still live, or are just becoming a block.
    pub fn newest_traces_of(&self, tenant: &str, requests: usize) -> Vec<[u8; 16]> {
        let state = self.state();
        let is_own = |request: &&Request| self.tenants.get(&request.client).is_some_and(|own| own == tenant);
        let newest = state.requests.iter().rev().filter(is_own).take(requests);
        let traces = newest.flat_map(|r| self.workload.trace_ids(r.client, r.first, r.count));
        traces.collect()
    }

    /// Verifies the result of one read.
    pub fn verify(&self, reading: &ReadResult<'_>) -> LedgerViolations {
        let is_requested = |key: SpanKey| {
            self.tenants
                .get(&key.client)
                .is_some_and(|tenant| tenant == reading.tenant)
                && reading
                    .traces
                    .as_ref()
                    .is_none_or(|traces| traces.contains(&self.workload.trace_id(key)))
        };
        let expectations = self.expectations(reading.floor);
        let sent_by_now = self.expectations(Floor(u64::MAX));
        let mut times: HashMap<SpanKey, usize> = HashMap::new();
        let mut verdict = LedgerViolations {
            found: reading.spans.len(),
            ..LedgerViolations::default()
        };

        for full in &reading.spans {
            let (key, altered) = match self.workload.compare(full) {
                Comparison::Same(key) => (key, None),
                Comparison::Altered(key, part) => (key, Some(part)),
            };
            let seen = times.entry(key).or_default();
            *seen += 1;
            match sent_by_now.get(&key) {
                None => verdict.never_sent.push(key),
                Some(Expectation::Forbidden) => verdict.refused.push(key),
                Some(_) if self.tenants.get(&key.client).is_none_or(|t| t != reading.tenant) => {
                    verdict.leaked.push(key);
                }
                // A valid span, but of a trace that was not requested.
                Some(_) if !is_requested(key) => verdict.never_sent.push(key),
                Some(_) if *seen == 2 => verdict.doubled.push(key),
                Some(_) => {}
            }
            if let Some(part) = altered
                && sent_by_now.contains_key(&key)
            {
                verdict.altered.push((key, part));
            }
        }

        let mut state = self.state();
        for (key, expectation) in &expectations {
            if *expectation != Expectation::Required || !is_requested(*key) {
                continue;
            }
            verdict.required += 1;
            if !times.contains_key(key) {
                verdict.lost.push(*key);
            }
        }
        let vanished = state
            .observed_in_doubt
            .iter()
            .filter(|key| is_requested(**key) && !times.contains_key(key))
            .copied()
            .collect::<Vec<_>>();
        verdict.lost.extend(vanished);
        let in_doubt = times
            .keys()
            .filter(|key| sent_by_now.get(key) == Some(&Expectation::Possible))
            .copied();
        state.observed_in_doubt.extend(in_doubt);
        verdict.lost.sort_unstable();
        verdict.lost.dedup();
        verdict
    }

    /// The outcome of each span: acknowledged takes precedence over unknown, and unknown over refused.
    fn expectations(&self, floor: Floor) -> HashMap<SpanKey, Expectation> {
        let mut expectations = HashMap::new();
        for request in &self.state().requests {
            let known = request.settled_at.is_some_and(|at| at < floor.0);
            let expectation = match request.outcome {
                Outcome::Ok if known => Expectation::Required,
                Outcome::FailDefinite if known => Expectation::Forbidden,
                Outcome::Ok | Outcome::FailDefinite | Outcome::Unknown => Expectation::Possible,
            };
            for seq in request.first..request.first + request.count {
                let entry = expectations
                    .entry(SpanKey {
                        client: request.client,
                        seq,
                    })
                    .or_insert(expectation);
                *entry = (*entry).max(expectation);
            }
        }
        expectations
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(|poisoned| poisoned.into_inner())
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Expectation {
    Forbidden,
    Possible,
    Required,
}

impl LedgerViolations {
    /// Whether no violation was found.
    pub fn is_clean(&self) -> bool {
        self.lost.is_empty()
            && self.doubled.is_empty()
            && self.altered.is_empty()
            && self.never_sent.is_empty()
            && self.refused.is_empty()
            && self.leaked.is_empty()
    }

    /// Adds the findings of another verdict.
    pub fn absorb(&mut self, other: Self) {
        self.required += other.required;
        self.found += other.found;
        self.lost.extend(other.lost);
        self.doubled.extend(other.doubled);
        self.altered.extend(other.altered);
        self.never_sent.extend(other.never_sent);
        self.refused.extend(other.refused);
        self.leaked.extend(other.leaked);
    }
}

impl fmt::Display for LedgerViolations {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} acknowledged spans looked for, {} found",
            self.required, self.found
        )?;
        let keys = [
            ("lost", &self.lost),
            ("doubled", &self.doubled),
            ("never sent", &self.never_sent),
            ("refused yet stored", &self.refused),
            ("leaked to another tenant", &self.leaked),
        ];
        for (what, keys) in keys {
            write!(f, ", {} {what}", keys.len())?;
            for key in keys.iter().take(EXAMPLES) {
                write!(f, " {}-{}", key.client, key.seq)?;
            }
        }
        write!(f, ", {} altered", self.altered.len())?;
        for (key, part) in self.altered.iter().take(EXAMPLES) {
            write!(f, " {}-{} ({part})", key.client, key.seq)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::spans::flatten;

    const TENANT: &str = "a";

    /// Client 1 writes for `a`, client 2 for `b`. Client 1 has 0..20 acknowledged, 20..30 unknown, 30..40 refused.
    fn ledger() -> Ledger {
        let ledger = Ledger::new(
            Workload::new(5, 1_000_000_000),
            [(1, TENANT.to_owned()), (2, "b".to_owned())],
        );
        for (first, count, outcome) in [
            (0, 20, Outcome::Ok),
            (20, 10, Outcome::Unknown),
            (30, 10, Outcome::FailDefinite),
        ] {
            let sent = ledger.send(1, first, count);
            ledger.settle(sent, outcome);
        }
        let sent = ledger.send(2, 0, 20);
        ledger.settle(sent, Outcome::Ok);
        ledger
    }

    fn stored(ledger: &Ledger, count: u64) -> Vec<FullSpan> {
        flatten(ledger.workload().request(1, 0, count).resource_spans)
    }

    fn verdict(ledger: &Ledger, spans: Vec<FullSpan>) -> LedgerViolations {
        ledger.verify(&ReadResult {
            floor: ledger.floor(),
            tenant: TENANT,
            traces: None,
            spans,
        })
    }

    fn one(seq: u64) -> Vec<SpanKey> {
        vec![SpanKey { client: 1, seq }]
    }

    #[test]
    fn a_correct_history_is_clean() {
        let ledger = ledger();
        let found = verdict(&ledger, stored(&ledger, 20));
        assert!(found.is_clean(), "{found}");
        assert_eq!((found.required, found.found), (20, 20));
        // Spans of requests with an unknown outcome may be present.
        assert_eq!(ledger.in_doubt(), 10);
        assert!(verdict(&ledger, stored(&ledger, 30)).is_clean());
    }

    #[test]
    fn a_lost_span_fails() {
        let ledger = ledger();
        let mut spans = stored(&ledger, 20);
        spans.retain(|full| ledger.workload().compare(full) != Comparison::Same(SpanKey { client: 1, seq: 7 }));
        assert_eq!(verdict(&ledger, spans).lost, one(7));
    }

    #[test]
    fn a_doubled_span_fails() {
        let ledger = ledger();
        let mut spans = stored(&ledger, 20);
        spans.push(ledger.workload().span(SpanKey { client: 1, seq: 3 }));
        assert_eq!(verdict(&ledger, spans).doubled, one(3));
    }

    #[test]
    fn an_altered_span_fails() {
        let ledger = ledger();
        let mut spans = stored(&ledger, 20);
        let key = SpanKey { client: 1, seq: 4 };
        for full in &mut spans {
            if ledger.workload().compare(full) == Comparison::Same(key) {
                full.span.name.push('!');
            }
        }
        assert_eq!(verdict(&ledger, spans).altered, [(key, "name")]);
    }

    #[test]
    fn a_span_that_was_never_sent_fails() {
        let ledger = ledger();
        let mut spans = stored(&ledger, 20);
        spans.push(ledger.workload().span(SpanKey { client: 1, seq: 999 }));
        assert_eq!(verdict(&ledger, spans).never_sent, one(999));
    }

    #[test]
    fn a_refused_span_fails() {
        let ledger = ledger();
        let mut spans = stored(&ledger, 20);
        spans.push(ledger.workload().span(SpanKey { client: 1, seq: 30 }));
        assert_eq!(verdict(&ledger, spans).refused, one(30));
    }

    #[test]
    fn a_leaked_span_fails() {
        let ledger = ledger();
        let mut spans = stored(&ledger, 20);
        let key = SpanKey { client: 2, seq: 0 };
        spans.push(ledger.workload().span(key));
        assert_eq!(verdict(&ledger, spans).leaked, [key]);
    }

    #[test]
    fn an_unacknowledged_span_that_vanishes_fails() {
        let ledger = ledger();
        assert!(verdict(&ledger, stored(&ledger, 21)).is_clean());
        assert_eq!(verdict(&ledger, stored(&ledger, 20)).lost, one(20));
    }

    #[test]
    fn spans_acknowledged_after_a_read_began_are_not_required() {
        let ledger = ledger();
        let floor = ledger.floor();
        let sent = ledger.send(1, 40, 5);
        ledger.settle(sent, Outcome::Ok);
        let reading = |spans| ReadResult {
            floor,
            tenant: TENANT,
            traces: None,
            spans,
        };
        assert!(
            ledger.verify(&reading(stored(&ledger, 20))).is_clean(),
            "acknowledged after the read began"
        );
        assert_eq!(verdict(&ledger, stored(&ledger, 20)).lost.len(), 5);
    }

    #[test]
    fn a_read_of_one_trace_must_return_exactly_its_spans() {
        let ledger = ledger();
        let workload = ledger.workload();
        let traces = Some(HashSet::from([workload.trace_id(SpanKey { client: 1, seq: 0 })]));
        let reading = |spans| ReadResult {
            floor: ledger.floor(),
            tenant: TENANT,
            traces: traces.clone(),
            spans,
        };
        assert!(ledger.verify(&reading(stored(&ledger, 8))).is_clean());
        assert_eq!(
            ledger.verify(&reading(stored(&ledger, 9))).never_sent,
            one(8),
            "another trace's span"
        );
        assert_eq!(ledger.verify(&reading(Vec::new())).lost.len(), 8);
    }

    #[test]
    fn a_retry_that_is_acknowledged_counts_as_acknowledged() {
        let ledger = ledger();
        let sent = ledger.send(1, 20, 10);
        ledger.settle(sent, Outcome::Ok);
        assert_eq!(verdict(&ledger, stored(&ledger, 20)).lost.len(), 10);
        assert!(verdict(&ledger, stored(&ledger, 30)).is_clean());
    }
}
