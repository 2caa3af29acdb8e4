//! The waiting times of messages: from a producer's end to the start of a consumer that links to it.
//!
//! A link may point to any trace, so all shards of a node share one tenant's producers. A producer that another node
//! counts is not found; shards are chosen by a hash, so the waits that are found are a uniform sample. When there are
//! too many producers, they are also sampled by a hash: evicting the oldest would hide the long waits of a backlog.

use std::sync::Arc;
use std::time::Duration;

use hashbrown::HashMap;
use model::{SpanId, TraceId};

use crate::endpoints::EdgeEndpoint;
use crate::label_sets::Now;
use crate::memory::{Memory, Reservation};

/// The maximum number of producers, and of messages whose producer has not arrived.
const ENTRIES_MAX: usize = 100_000;
/// A producer is kept for this long after it arrived.
const PRODUCER_AGE_MAX: Duration = Duration::from_secs(3600);

/// A hash of a producer's trace id and span id.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) struct ProducerKey(u64);

impl ProducerKey {
    pub(crate) fn new(trace: TraceId, span: SpanId) -> Self {
        const ODD: u64 = 0x9e37_79b9_7f4a_7c15;
        let trace = trace.to_u128();
        let words = [(trace >> 64) as u64, trace as u64, u64::from_be_bytes(span.0), 0];
        let mix = |hash: u64, word: u64| (hash ^ word).wrapping_mul(ODD).rotate_left(29);
        Self(words.into_iter().fold(0, mix))
    }

    /// Whether the key is among the one in 2^`halvings` that are sampled.
    fn is_sampled(self, halvings: u32) -> bool {
        self.0.trailing_zeros() >= halvings
    }
}

/// One link of a consumer.
#[derive(Debug)]
pub(crate) struct Message {
    pub(crate) producer: ProducerKey,
    pub(crate) consumer: Arc<EdgeEndpoint>,
    pub(crate) trace: TraceId,
    pub(crate) start_unix_nanos: u64,
    /// The consumer's sampling weight.
    pub(crate) parts: u64,
    pub(crate) arrived: Duration,
}

#[derive(Debug)]
struct Producer {
    end_unix_nanos: u64,
    arrived_seconds: u64,
}

#[derive(Debug)]
pub(crate) struct QueueWaits {
    producers: HashMap<ProducerKey, Producer>,
    /// How often the sample of producers was halved.
    halvings: u32,
    /// Messages that arrived before their producers.
    early: Vec<Message>,
    memory: Reservation,
}

impl QueueWaits {
    pub(crate) fn new(memory: &Arc<Memory>) -> Self {
        Self {
            producers: HashMap::new(),
            halvings: 0,
            early: Vec::new(),
            memory: memory.force_reserve(0),
        }
    }

    pub(crate) fn add_producer(&mut self, key: ProducerKey, end_unix_nanos: u64, arrived: Duration) {
        if !key.is_sampled(self.halvings) {
            return;
        }
        let producer = Producer {
            end_unix_nanos,
            arrived_seconds: arrived.as_secs(),
        };
        self.producers.insert(key, producer);
        if self.producers.len() > ENTRIES_MAX {
            self.halve();
        }
    }

    fn halve(&mut self) {
        self.halvings = (self.halvings + 1).min(u64::BITS);
        self.producers.retain(|key, _| key.is_sampled(self.halvings));
    }

    /// The message with its wait in nanoseconds, if its producer is known. Otherwise [`Self::settle`] tries again.
    pub(crate) fn add_message(&mut self, message: Message) -> Option<(Message, u64)> {
        if let Some(nanos) = self.wait_of(&message) {
            return Some((message, nanos));
        }
        if message.producer.is_sampled(self.halvings) && self.early.len() < ENTRIES_MAX {
            self.early.push(message);
        }
        None
    }

    /// 0 for a consumer that started before its producer ended.
    fn wait_of(&self, message: &Message) -> Option<u64> {
        let producer = self.producers.get(&message.producer)?;
        Some(message.start_unix_nanos.saturating_sub(producer.end_unix_nanos))
    }

    /// Returns the messages whose producers have arrived since, and drops those that arrived over `wait` ago.
    pub(crate) fn settle(&mut self, now: Duration, wait: Duration) -> Vec<(Message, u64)> {
        let mut found = Vec::new();
        for message in std::mem::take(&mut self.early) {
            match self.wait_of(&message) {
                Some(nanos) => found.push((message, nanos)),
                None if now.saturating_sub(message.arrived) <= wait => self.early.push(message),
                None => {}
            }
        }
        found
    }

    /// Forgets old producers, adapts the sample to their number and to the memory budget, and charges that budget.
    pub(crate) fn expire(&mut self, now: Now) {
        let oldest = now.monotonic.saturating_sub(PRODUCER_AGE_MAX).as_secs();
        self.producers.retain(|_, producer| producer.arrived_seconds >= oldest);
        if !self.memory.fits() {
            self.halve();
        } else if self.producers.len() < ENTRIES_MAX / 4 {
            self.halvings = self.halvings.saturating_sub(1);
        }
        self.producers.shrink_to(self.producers.len() * 2);
        let bytes = self.producers.allocation_size() + self.early.capacity() * size_of::<Message>();
        self.memory.resize(bytes);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_million_producers_are_sampled_evenly_over_time() {
        let mut waits = QueueWaits::new(&Memory::new(usize::MAX));
        for number in 0..1_000_000_u64 {
            let key = ProducerKey::new(TraceId([1; 16]), SpanId(number.to_be_bytes()));
            waits.add_producer(key, number, Duration::ZERO);
            assert!(waits.producers.len() <= ENTRIES_MAX);
        }
        let older = waits.producers.values().filter(|one| one.end_unix_nanos < 500_000);
        let (older, all) = (older.count(), waits.producers.len());
        assert!(
            all > ENTRIES_MAX / 3 && older.abs_diff(all / 2) < all / 20,
            "{older} of {all}"
        );
        waits.expire(Now {
            unix_ms: 0,
            monotonic: 2 * PRODUCER_AGE_MAX,
        });
        assert_eq!(waits.producers.allocation_size(), 0);
    }
}
