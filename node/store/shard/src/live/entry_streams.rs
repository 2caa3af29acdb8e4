//! The compressed streams in a shard's log ([`wire::frame::EntryStream`]): which entries need which earlier ones.
//!
//! Part of the shard's replicated state, yet in no snapshot: a snapshot is taken where no stream continues.
//!
//! Invariants:
//! - the log is never purged inside a stream, so every entry that it holds can be decompressed;
//! - a stream that blocks cover to its end cannot be continued, because its entries are about to be purged.

use std::collections::VecDeque;
use std::ops::RangeInclusive;

use model::LogIndex;
use wire::frame::{Entry, EntryBody, EntryReader};

#[derive(Debug, Default)]
pub(crate) struct EntryStreams {
    reader: EntryReader,
    /// The first entry of the current stream.
    first: LogIndex,
    /// The last entry with spans.
    last: LogIndex,
    /// The unflushed streams of more than one entry, oldest first.
    streams: VecDeque<RangeInclusive<LogIndex>>,
}

impl EntryStreams {
    /// Moves to entry `index`. Returns false if it continues a stream that has ended: it must not be stored.
    pub(crate) fn advance(&mut self, index: LogIndex, entry: &Entry) -> bool {
        if !self.reader.advance(entry) {
            return false;
        }
        if entry.continues_stream() {
            self.streams.pop_back_if(|stream| *stream.start() == self.first);
            self.streams.push_back(self.first..=index);
        } else {
            self.first = index;
        }
        self.last = index;
        true
    }

    /// Decompresses the entry that [`Self::advance`] has just accepted.
    pub(crate) fn open<'e>(&mut self, entry: &'e Entry) -> Result<EntryBody<'e>, wire::Error> {
        self.reader.open(entry)
    }

    /// The index above which the log must be read in order to decompress the entries above `after`.
    pub(crate) fn replay_start(&self, after: LogIndex) -> LogIndex {
        let unread = self.streams.partition_point(|stream| *stream.end() <= after);
        let start = self.streams.get(unread).map(|stream| LogIndex(stream.start().0 - 1));
        start.map_or(after, |start| start.min(after))
    }

    /// Notes that blocks cover the log up to `to`, and returns the index up to which it may be purged.
    pub(crate) fn flush(&mut self, to: LogIndex) -> LogIndex {
        self.streams.retain(|stream| *stream.end() > to);
        if self.last <= to {
            self.reader = EntryReader::default();
        }
        self.replay_start(to)
    }
}

#[cfg(test)]
mod tests {
    //! Tests streams through the shards that use them.

    use std::collections::BTreeSet;
    use std::sync::Arc;

    use bytes::Bytes;
    use catalog::GroupKey;
    use model::proto::write_bytes;
    use model::{Generation, ManualClock, ShardId, TenantId, TraceId};
    use proptest::prelude::*;
    use wire::frame::{BatchHash, EntryBuilder, EntryStream, SubBatch};
    use wire::ingest::{IngestLimits, scan};

    use super::*;
    use crate::live::command::ShardCommand;
    use crate::live::shard_state::{Shard, ShardOptions};

    fn shard(watermark: Option<u64>) -> Shard {
        let (shard, generation) = (ShardId(0), Generation(1));
        let options = ShardOptions {
            spool_dir: "/nowhere".into(),
            rules: counts::TenantRules::default(),
            live_bytes_max: usize::MAX,
            clock: Arc::new(ManualClock::at(1)),
            new_block_id: Arc::new(|| unreachable!("nothing is cut")),
            wait_for_disk: Arc::new(|| unreachable!("nothing is cut")),
        };
        match watermark {
            Some(watermark) => Shard::starting_after(GroupKey { shard, generation }, LogIndex(watermark), options),
            None => Shard::following(GroupKey { shard, generation }, options),
        }
    }

    fn trace(number: u64) -> TraceId {
        TraceId(u128::from(number).to_be_bytes())
    }

    /// One span of trace `number`.
    fn sub_batches(number: u64) -> Vec<SubBatch> {
        let mut body = Vec::new();
        write_bytes(&mut body, 1, &trace(number).0);
        write_bytes(&mut body, 2, &[1; 8]);
        // Span, ScopeSpans, ResourceSpans.
        for field in [2, 2, 1] {
            let inner = std::mem::take(&mut body);
            write_bytes(&mut body, field, &inner);
        }
        let scanned = scan(&body, &IngestLimits::default(), |_| ShardId(0)).unwrap();
        let routed = scanned.into_sub_batches(&TenantId::single(), BatchHash(number.into()));
        routed.into_iter().map(|routed| routed.sub_batch).collect()
    }

    fn append(number: u64, stream: Option<&mut EntryStream>) -> Bytes {
        let mut builder = EntryBuilder::default();
        for sub_batch in sub_batches(number) {
            builder.push(sub_batch).unwrap();
        }
        let command = ShardCommand::Append {
            stamped_unix_nanos: 1,
            entry: stream.map_or_else(|| builder.finish(), |stream| stream.push(&builder).unwrap()),
        };
        command.encode()
    }

    fn live(shard: &Shard, entries: u64) -> BTreeSet<u64> {
        let traces: Vec<TraceId> = (1..=entries).map(trace).collect();
        let sizes = (1..).zip(shard.head().live_sizes(&TenantId::single(), &traces, u64::MAX));
        let live: BTreeSet<u64> = sizes.filter(|(_, size)| size.spans > 0).map(|(at, _)| at).collect();
        assert_eq!(shard.head().spans(), live.len());
        live
    }

    #[test]
    fn entries_are_applied_during_a_scan_and_the_next_query_or_cut_has_them() {
        let (shard, tenant) = (shard(Some(0)), TenantId::single());
        let apply = |number| {
            let (entry, hint) = (append(number, None), sub_batches(number));
            shard.apply_own(LogIndex(number), &entry, Some(&hint)).unwrap();
        };
        let table = || shard.tail_above(&tenant, LogIndex(0)).unwrap().chunks.remove(0);
        apply(1);
        table().read(|_| {
            [2, 3].into_iter().for_each(apply);
            assert_eq!(shard.head().live_traces(&tenant).largest.spans, 3);
        });
        assert_eq!(table().read(|table| table.traces().to_vec()), [1, 2, 3].map(trace));
        table().read(|_| apply(4));
        apply(5);
        table().read(|_| apply(6));
        let chunk = shard.head().cut(LogIndex(6)).tenants.remove(0).1.remove(0);
        assert_eq!(chunk.table().traces(), [1, 2, 3, 4, 5, 6].map(trace));
        assert_eq!((chunk.to(), shard.head().spans()), (LogIndex(6), 6));
    }

    proptest! {
        /// Two leaders' streams are interleaved with each other, with lone entries, and with flushes at any index.
        #[test]
        fn the_purged_log_yields_exactly_the_stored_spans(steps in prop::collection::vec((0..10_u8, 0..4_u64), 1..40)) {
            let leader = shard(Some(0));
            let mut streams = [EntryStream::new(1), EntryStream::new(2)];
            let (mut log, mut stored, mut covered) = (Vec::new(), BTreeSet::new(), 0);
            for (index, (step, argument)) in (1_u64..).zip(steps) {
                let stream = &mut streams[usize::from(argument == 0)];
                log.push(match step {
                    0 | 1 => {
                        covered = (index - 1).saturating_sub(argument).max(covered);
                        ShardCommand::Flushed { to: LogIndex(covered) }.encode()
                    }
                    2 => append(index, None),
                    3 | 4 => {
                        stream.restart(index + 2);
                        append(index, Some(stream))
                    }
                    _ => append(index, Some(stream)),
                });
                let appended = leader.apply(LogIndex(index), &log[log.len() - 1], None).unwrap();
                stored.extend((appended.stored > 0).then_some(index));
            }
            let end = log.len() as u64;
            prop_assert_eq!(&live(&leader, end), &stored);
            let unflushed = stored.split_off(&(covered + 1));
            let (purged, snapshot) = leader.snapshot();
            prop_assert!(purged.0 == covered || !unflushed.is_empty(), "a flushed log is purged whole");
            let above = |after: LogIndex| {
                assert!(after >= purged);
                (after.0 + 1..=end).map(|index| (LogIndex(index), log[index as usize - 1].clone()))
            };

            let restarted = shard(None);
            restarted.install(purged, snapshot).unwrap();
            for (index, command) in above(purged) {
                restarted.apply(index, &command, None).unwrap();
            }
            prop_assert_eq!(restarted.snapshot(), leader.snapshot());
            let read = |after, _| Ok::<_, crate::Error>((above(after).take(1).collect(), LogIndex(after.0 + 1)));
            prop_assert!(restarted.fill(LogIndex(covered), read, || true).unwrap());
            prop_assert_eq!(&live(&restarted, end), &unflushed);

            let mirror = shard(Some(covered));
            for after in covered..end {
                let page = above(leader.replay_start(LogIndex(after))).take_while(|(index, _)| index.0 <= after + 1);
                for (index, command) in page {
                    mirror.append_mirrored(index, &command, &leader.duplicate_positions(index)).unwrap();
                }
            }
            prop_assert_eq!(&live(&mirror, end), &unflushed);
        }
    }
}
