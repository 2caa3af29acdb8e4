//! The retry queue of one remote-write receiver.
//!
//! Owns [`Queue`], a state machine without I/O: requests come in by rounds, [`Queue::take`] hands out due requests, and
//! [`Queue::answered`] handles the response. Invariants:
//! - Requests of a stream are sent one after the other, in their order.
//! - The queue is bounded in bytes and in age. Samples are totals, so leaving some out costs resolution and no counts;
//!   first points are the last to go.
//! - A request that was refused for good is not sent again. Its members are sent in ever smaller groups until the
//!   refused one is isolated; that one is paused.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet, VecDeque};
use std::time::Duration;

use model::TenantId;
use span_metrics::Now;
use wire::remote_write::Version;

use super::answer::Answer;
use super::negotiated_version::NegotiatedVersion;
use super::rewrite;
use super::round::{CONNECTIONS, Member, Plan, StreamKey, WriteBatch};

/// Compressed requests that may wait for one receiver.
const BYTES_MAX: usize = 64 << 20;
/// Prometheus takes samples that are up to an hour older than its newest.
const AGE_MAX_MS: u64 = 55 * 60 * 1_000;
const SAMPLES_MAX: usize = 2_000;
const BACKOFF: (Duration, Duration) = (Duration::from_millis(30), Duration::from_secs(5));
/// How long nothing is sent to a receiver that refuses everything.
const PAUSE: Duration = Duration::from_secs(60);
/// How long a metric is left out that the receiver does not take.
const MEMBER_PAUSE: Duration = Duration::from_secs(3_600);
/// The number of groups into which the metrics of a refused request are split.
const PARTS: usize = 8;
/// Groups that are sent apart at once. A receiver that refuses everything would else be sent each metric alone.
const GROUPS_MAX: usize = 64;
/// A group that was unused for this long has no series any more.
const GROUP_AGE_MAX: Duration = Duration::from_secs(1_800);
/// A receiver that has not taken anything for this long is worth a notice.
const SILENCE: Duration = Duration::from_secs(60);

/// Totals since the queue was created.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub(super) struct Counted {
    /// Samples that the receiver took.
    pub(super) written: usize,
    /// Samples that it refused, or that there was no room for.
    pub(super) dropped: usize,
    /// Requests that the receiver accepted, and those that failed.
    pub(super) succeeded: usize,
    pub(super) failed: usize,
    /// When the receiver last took anything.
    pub(super) written_ms: Option<u64>,
}

#[derive(Debug)]
pub(super) struct Queue {
    streams: BTreeMap<StreamKey, Stream>,
    bytes: usize,
    bytes_max: usize,
    /// Counts requests, so that streams take turns.
    turn: u64,
    negotiated: NegotiatedVersion,
    samples_max: usize,
    /// No request before this time.
    paused_until: Duration,
    suspects: Suspects,
    problems: Problems,
    counted: Counted,
    /// When the receiver last took anything, by the tenant that a header names.
    written_ms: BTreeMap<Option<TenantId>, u64>,
}

#[derive(Debug, Default)]
struct Stream {
    waiting: VecDeque<WriteBatch>,
    under_way: Option<WriteBatch>,
    due: Duration,
    failures: u32,
    turn: u64,
}

/// Metrics that were in a request that was refused.
#[derive(Debug, Default)]
struct Suspects {
    groups: BTreeMap<u32, (Duration, Vec<Member>)>,
    next_group: u32,
    /// Members that are not sent, until when.
    paused: HashMap<Member, Duration>,
}

/// Problems to report until the receiver accepts a request again.
#[derive(Debug, Default)]
struct Problems {
    /// The receiver refuses everything.
    pause: Option<String>,
    /// Since when requests fail that may succeed later.
    failing: Option<(Duration, String)>,
    /// The receiver refuses single metrics.
    member: Option<String>,
}

impl Queue {
    pub(super) fn new(version: Version) -> Self {
        Self {
            streams: BTreeMap::new(),
            bytes: 0,
            bytes_max: BYTES_MAX,
            turn: 0,
            negotiated: NegotiatedVersion::new(version),
            samples_max: SAMPLES_MAX,
            paused_until: Duration::ZERO,
            suspects: Suspects::default(),
            problems: Problems::default(),
            counted: Counted::default(),
            written_ms: BTreeMap::new(),
        }
    }

    /// Resets the learned state after the receiver's settings have changed.
    pub(super) fn forget_receiver(&mut self, version: Version) {
        self.negotiated = NegotiatedVersion::new(version);
        self.samples_max = SAMPLES_MAX;
        self.paused_until = Duration::ZERO;
        self.suspects = Suspects::default();
        self.problems = Problems::default();
        for stream in self.streams.values_mut() {
            stream.due = Duration::ZERO;
        }
    }

    /// How the next round is to be made.
    pub(super) fn plan(&mut self, now: Now) -> Plan {
        Plan {
            version: self.negotiated.version,
            samples_max: self.samples_max,
            apart: self.suspects.apart(now.monotonic),
        }
    }

    /// Takes the requests of a round.
    pub(super) fn push(&mut self, round: Vec<WriteBatch>, now: Now) {
        for batch in round {
            self.bytes += batch.bytes();
            let stream = self.streams.entry(batch.stream.clone()).or_default();
            stream.waiting.push_back(batch);
        }
        self.remove(|batch| !batch.is_first && batch.at_ms + AGE_MAX_MS < now.unix_ms);
        while self.bytes > self.bytes_max && self.thin() {}
        // Tenants come and go.
        self.streams
            .retain(|_, stream| stream.under_way.is_some() || !stream.waiting.is_empty() || stream.due > now.monotonic);
    }

    /// Makes room: every second of the older rounds goes. Returns whether anything did.
    fn thin(&mut self) -> bool {
        let times = |is_first: bool| -> BTreeSet<u64> {
            let waiting = self.streams.values().flat_map(|stream| &stream.waiting);
            let of_kind = waiting.filter(|batch| batch.is_first == is_first);
            of_kind.map(|batch| batch.at_ms).collect()
        };
        let (first, samples) = (times(true), times(false));
        // The newest round stays, however large it is: without it nothing would ever be sent.
        let older = (samples.len().saturating_sub(1)).div_ceil(2);
        let (is_first, gone): (bool, BTreeSet<u64>) = match older {
            0 => (true, first.into_iter().rev().skip(1).last().into_iter().collect()),
            _ => (false, samples.into_iter().take(older).step_by(2).collect()),
        };
        self.remove(|batch| batch.is_first == is_first && gone.contains(&batch.at_ms));
        !gone.is_empty()
    }

    fn remove(&mut self, is_gone: impl Fn(&WriteBatch) -> bool) {
        for stream in self.streams.values_mut() {
            stream.waiting.retain(|batch| {
                let is_gone = is_gone(batch);
                if is_gone {
                    self.bytes -= batch.bytes();
                    self.counted.dropped += batch.samples;
                }
                !is_gone
            });
        }
    }

    /// Requeues the requests that were in flight when their sender stopped.
    pub(super) fn resume(&mut self) {
        for stream in self.streams.values_mut() {
            if let Some(batch) = stream.under_way.take() {
                stream.waiting.push_front(batch);
            }
        }
    }

    /// The next request that is due. [`Queue::answered`] must be called with its outcome.
    pub(super) fn take(&mut self, now: Now) -> Option<WriteBatch> {
        let under_way = self.streams.values().filter(|stream| stream.under_way.is_some());
        if now.monotonic < self.paused_until || under_way.count() >= usize::from(CONNECTIONS) {
            return None;
        }
        let due = self
            .streams
            .values_mut()
            .filter(|stream| stream.under_way.is_none() && stream.due <= now.monotonic && !stream.waiting.is_empty());
        let stream = due.min_by_key(|stream| stream.turn)?;
        let mut batch = stream.waiting.pop_front()?;
        let before = batch.bytes();
        if self.negotiated.version == Version::V1 {
            batch = rewrite::to_v1(batch);
        }
        if batch.is_first && batch.at_ms + AGE_MAX_MS < now.unix_ms {
            // The samples that came next are gone; it is still true just before those that are left.
            let next = stream.waiting.iter().find(|next| !next.is_first);
            let at_ms = next.map_or(now.unix_ms, |next| next.at_ms).saturating_sub(1);
            batch = rewrite::redated(batch, at_ms);
        }
        self.bytes = self.bytes + batch.bytes() - before;
        self.turn += 1;
        stream.turn = self.turn;
        stream.under_way = Some(batch.clone());
        Some(batch)
    }

    /// Records the outcome of this stream's in-flight request.
    pub(super) fn answered(&mut self, key: &StreamKey, answer: Answer, now: Now) {
        let Some(stream) = self.streams.get_mut(key) else {
            return;
        };
        let Some(batch) = stream.under_way.take() else { return };
        self.bytes -= batch.bytes();
        let mut again = Vec::new();
        match answer {
            Answer::Written => self.counted.succeeded += 1,
            _ => self.counted.failed += 1,
        }
        let answer = self.negotiated.learn(answer, &batch);
        match answer {
            Answer::Written => {
                stream.failures = 0;
                self.counted.written_ms = Some(now.unix_ms);
                self.written_ms.insert(key.tenant.clone(), now.unix_ms);
                self.counted.written += batch.samples;
                self.suspects.clear(batch.group);
                (self.problems.pause, self.problems.failing) = (None, None);
                if self.suspects.paused.is_empty() {
                    self.problems.member = None;
                }
            }
            Answer::Again { after, why } => {
                stream.due = now.monotonic + after.unwrap_or_else(|| backoff(stream.failures));
                stream.failures += 1;
                let since = self.problems.failing.take().map_or(now.monotonic, |(since, _)| since);
                self.problems.failing = Some((since, why));
                again.push(batch);
            }
            Answer::Pause(why) => {
                self.paused_until = now.monotonic + PAUSE;
                self.problems.pause = Some(why);
                again.push(batch);
            }
            Answer::OtherVersion => {
                self.negotiated = NegotiatedVersion::new(Version::V1);
                again.push(rewrite::to_v1(batch));
            }
            Answer::TooLarge => {
                self.samples_max = self.samples_max.min(batch.samples / 2).max(1);
                match rewrite::halves(&batch) {
                    Some(halves) => again.extend(halves),
                    None => self.counted.dropped += batch.samples,
                }
            }
            Answer::RefusedOrOtherVersion(_) => again.push(WriteBatch {
                tries_v1: true,
                ..rewrite::to_v1(batch)
            }),
            Answer::Refused(why) => {
                self.counted.dropped += batch.samples;
                // First points are refused where the receiver has newer samples, and then they are not needed.
                if !batch.is_first && self.suspects.add(&batch, now.monotonic) {
                    let name = rewrite::name(&batch);
                    tracing::warn!(name, %why, "remote write: a metric is refused, and is left out for an hour");
                    self.problems.member = Some(format!("{name} is left out for an hour: {why}"));
                }
            }
            Answer::Dropped(why) => {
                self.counted.dropped += batch.samples;
                tracing::warn!(%why, samples = batch.samples, "remote write: samples are refused");
            }
        }
        for batch in again.into_iter().rev() {
            self.bytes += batch.bytes();
            stream.waiting.push_front(batch);
        }
    }

    /// After how long a request will be due; `None`: none waits.
    pub(super) fn due_in(&self, now: Now) -> Option<Duration> {
        let waiting = self.streams.values().filter(|stream| !stream.waiting.is_empty());
        let due = waiting.map(|stream| stream.due.max(self.paused_until)).min()?;
        Some(due.saturating_sub(now.monotonic))
    }

    /// Age of the oldest samples that are not written yet.
    pub(super) fn lag(&self, now: Now) -> Duration {
        let all = self.streams.values();
        let batches = all.flat_map(|stream| stream.under_way.iter().chain(&stream.waiting));
        let oldest = batches.map(|batch| batch.at_ms).min().unwrap_or(now.unix_ms);
        Duration::from_millis(now.unix_ms.saturating_sub(oldest))
    }

    pub(super) fn counted(&self) -> Counted {
        self.counted
    }

    /// When the receiver last took anything of a tenant; where no header names it, of all together.
    pub(super) fn written_ms(&self, tenant: &TenantId) -> Option<u64> {
        let of = |named: Option<TenantId>| self.written_ms.get(&named).copied();
        of(Some(tenant.clone())).max(of(None))
    }

    /// The current problem, as a notice for operators.
    pub(super) fn notice(&self, now: Now) -> Option<String> {
        let Problems { pause, failing, member } = &self.problems;
        if let Some(why) = pause {
            return Some(format!("the receiver refuses everything; retrying every minute: {why}"));
        }
        let failing = failing.as_ref();
        if let Some((_, why)) = failing.filter(|(since, _)| *since + SILENCE <= now.monotonic) {
            return Some(format!("samples wait to be sent again: {why}"));
        }
        member.clone()
    }
}

impl Suspects {
    /// Members that are not sent with the others.
    fn apart(&mut self, now: Duration) -> HashMap<Member, Option<u32>> {
        self.paused.retain(|_, until| *until > now);
        self.groups.retain(|_, (since, _)| *since + GROUP_AGE_MAX > now);
        let groups = self.groups.iter();
        let grouped = groups.flat_map(|(group, (_, members))| members.iter().map(|member| (*member, Some(*group))));
        grouped
            .chain(self.paused.keys().map(|member| (*member, None)))
            .collect()
    }

    /// Dissolves the group of a request that was accepted.
    fn clear(&mut self, group: Option<u32>) {
        if let Some(group) = group {
            self.groups.remove(&group);
        }
    }

    /// A request was refused: its members are sent in smaller groups. Returns whether it was a single one, which is paused.
    fn add(&mut self, batch: &WriteBatch, now: Duration) -> bool {
        let own = batch.group.and_then(|group| self.groups.remove(&group));
        let members = match own {
            Some((_, members)) => members,
            None => {
                let known: HashSet<Member> = self
                    .groups
                    .values()
                    .flat_map(|(_, members)| members.iter().copied())
                    .collect();
                let members = batch.members.iter().copied().collect::<BTreeSet<_>>().into_iter();
                let is_new = |member: &Member| !known.contains(member) && !self.paused.contains_key(member);
                members.filter(is_new).collect()
            }
        };
        if let [alone] = members.as_slice() {
            self.paused.insert(*alone, now + MEMBER_PAUSE);
            return true;
        }
        if !members.is_empty() && self.groups.len() + PARTS <= GROUPS_MAX {
            for part in members.chunks(members.len().div_ceil(PARTS)) {
                self.next_group = self.next_group.wrapping_add(1);
                self.groups.insert(self.next_group, (now, part.to_vec()));
            }
        }
        false
    }
}

/// Doubles from 30 ms to 5 s; up to a quarter less, so that nodes do not return together.
fn backoff(failures: u32) -> Duration {
    let (first, longest) = BACKOFF;
    let full = first.saturating_mul(1 << failures.min(8)).min(longest);
    full.mul_f64(rand::random_range(0.75..=1.0))
}

#[cfg(test)]
mod tests;
