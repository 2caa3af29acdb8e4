//! Property tests: random commands keep the catalog's invariants, and corrupt input never panics.

use super::*;

/// A command in a form that proptest can shrink.
#[derive(Debug, Clone)]
enum Step {
    Flush {
        shard: u32,
        from_watermark: bool,
        length: u64,
        tenants: Vec<u8>,
        age_hours: u64,
    },
    Merge {
        of: u8,
        first: usize,
        count: usize,
    },
    Delete {
        of: u8,
        first: usize,
    },
    Index {
        of: u8,
        old: usize,
        with_new: bool,
    },
    Forget {
        nth: usize,
        after_hours: u64,
    },
    Open {
        shard: u32,
        generation: u64,
    },
    Retire {
        shard: u32,
        behind: u64,
    },
    /// Announces the object of a later step, or an object that is never added.
    Announce {
        ahead: u64,
    },
    Withdraw {
        nth: usize,
    },
}

fn step() -> impl Strategy<Value = Step> {
    let tenants = proptest::collection::btree_set(0..3u8, 0..3).prop_map(|set| set.into_iter().collect::<Vec<_>>());
    prop_oneof![
        6 => (0..3u32, proptest::bool::weighted(0.8), 0..5u64, tenants, 0..14u64).prop_map(
            |(shard, from_watermark, length, tenants, age_hours)| Step::Flush {
                shard, from_watermark, length, tenants, age_hours
            }
        ),
        3 => (0..3u8, 0..4usize, 0..4usize).prop_map(|(of, first, count)| Step::Merge { of, first, count }),
        1 => (0..3u8, 0..4usize).prop_map(|(of, first)| Step::Delete { of, first }),
        2 => (0..3u8, 0..3usize, proptest::bool::weighted(0.8)).prop_map(
            |(of, old, with_new)| Step::Index { of, old, with_new }
        ),
        2 => (0..3usize, 0..3u64).prop_map(|(nth, after_hours)| Step::Forget { nth, after_hours }),
        2 => (0..3u64).prop_map(|ahead| Step::Announce { ahead }),
        1 => (0..3usize).prop_map(|nth| Step::Withdraw { nth }),
        1 => (0..3u32, 1..3u64).prop_map(|(shard, generation)| Step::Open { shard, generation }),
        1 => (0..3u32, 0..2u64).prop_map(|(shard, behind)| Step::Retire { shard, behind }),
    ]
}

/// The reference model: which entries were ever covered, and which spans each tenant has.
#[derive(Default)]
struct Model {
    now: u64,
    next: u64,
    covered: BTreeMap<GroupKey, BTreeSet<u64>>,
    retired: BTreeSet<GroupKey>,
}

impl Model {
    fn newest(&self, catalog: &Catalog, shard: u32) -> GroupKey {
        let open = catalog
            .view()
            .watermarks()
            .filter(|(key, _)| key.shard == ShardId(shard))
            .last();
        open.map_or(group(shard, 1), |(key, _)| key)
    }

    fn command(&mut self, catalog: &Catalog, step: &Step) -> Option<Command> {
        self.next += 1;
        let n = self.next;
        Some(match step {
            Step::Flush {
                shard,
                from_watermark,
                length,
                tenants,
                age_hours,
            } => {
                let key = self.newest(catalog, *shard);
                let watermark = catalog.view().watermark(key).map_or(0, |w| w.0);
                let from = if *from_watermark {
                    watermark
                } else {
                    watermark.saturating_sub(1)
                };
                let id = object_named(n, self.now.saturating_sub(age_hours * HOUR_NANOS));
                let records: Vec<_> = tenants
                    .iter()
                    .map(|of| block(n * 100 + u64::from(*of), *of, id))
                    .collect();
                let object = (!records.is_empty()).then(|| object(id));
                let (from, to) = (LogIndex(from), LogIndex(from + length));
                Command::AddBlock {
                    group: key,
                    from,
                    to,
                    object,
                    records,
                }
            }
            Step::Merge { of, first, count } => {
                let existing = catalog.view().blocks_of(&tenant(*of)).skip(*first).take(*count);
                let old: Vec<_> = existing.map(|block| block.id).collect();
                let id = object_named(n, self.now);
                Command::Replace {
                    old,
                    objects: vec![object(id)],
                    records: vec![block(n * 100, *of, id)],
                }
            }
            Step::Delete { of, first } => {
                let ids = catalog
                    .view()
                    .blocks_of(&tenant(*of))
                    .skip(*first)
                    .map(|block| block.id)
                    .collect();
                Command::Delete {
                    ids,
                    reason: DeleteReason::Retention,
                }
            }
            Step::Index { of, old, with_new } => {
                let existing = catalog.view().trace_indexes_of(&tenant(*of)).take(*old);
                Command::PutTraceIndex {
                    tenant: tenant(*of),
                    old: existing.map(|index| index.object.id).collect(),
                    new: with_new.then(|| IndexRecord {
                        hashes: n.is_multiple_of(2).then_some((n, u64::MAX - n)),
                        ..trace_index(n, *of, self.now)
                    }),
                }
            }
            Step::Forget { nth: 0, after_hours: 0 } => Command::ForgetObjects {
                objects: catalog.view().pending().map(|pending| pending.object.id).collect(),
            },
            Step::Forget { nth, after_hours } => {
                self.now += after_hours * HOUR_NANOS;
                Command::ForgetObject {
                    object: catalog.view().pending().nth(*nth)?.object.id,
                }
            }
            Step::Announce { ahead } => Command::Announce {
                object: object_named(n + ahead, self.now),
            },
            Step::Withdraw { nth } => Command::Withdraw {
                objects: catalog.view().announced().skip(*nth).collect(),
            },
            Step::Open { .. } | Step::Retire { .. } => return None,
        })
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(256))]

    #[test]
    fn random_commands_keep_the_invariants(steps in proptest::collection::vec(step(), 1..60)) {
        let mut catalog = Catalog::new();
        let mut replica = Catalog::new();
        let mut model = Model { now: START_NANOS, ..Model::default() };
        for shard in 0..3 {
            for member in [&mut catalog, &mut replica] {
                member.open_group(group(shard, 1));
            }
        }
        for step in steps {
            let before = catalog.clone();
            let view = catalog.view().clone();
            match &step {
                Step::Open { shard, generation } => {
                    let key = group(*shard, *generation);
                    if !model.retired.contains(&key) {
                        assert_eq!(catalog.open_group(key), replica.open_group(key));
                    }
                }
                Step::Retire { shard, behind } => {
                    let key = model.newest(&catalog, *shard);
                    let last = LogIndex(view.watermark(key).unwrap_or_default().0 + behind);
                    let retired = catalog.retire_group(key, last);
                    assert_eq!(retired, replica.retire_group(key, last));
                    if retired.is_ok() {
                        assert_eq!(*behind, 0);
                        model.retired.insert(key);
                    }
                }
                _ => {
                    let Some(command) = model.command(&catalog, &step) else { continue };
                    let decoded = Command::decode(&command.encode()).unwrap();
                    assert_eq!(decoded, command);
                    let result = catalog.apply(command.clone(), at(model.now));
                    // The replica is serialised at every step: serialise then apply must equal apply then serialise.
                    replica = Catalog::decode(&replica.encode()).unwrap();
                    assert_eq!(replica.apply(decoded, at(model.now)), result);
                    if let Ok(change) = result {
                        if let Command::AddBlock { group, from, to, .. } = &command {
                            assert_eq!(Some(*from), view.watermark(*group));
                            assert_eq!(Some(*to), catalog.view().watermark(*group));
                            let covered = model.covered.entry(*group).or_default();
                            for index in from.0 + 1..=to.0 {
                                assert!(covered.insert(index), "entry {index} of {group} is covered twice");
                            }
                            assert_eq!(covered.len() as u64, to.0, "an entry of {group} was skipped");
                        }
                        assert_eq!(
                            catalog.view().block_count(),
                            view.block_count() + change.added - change.removed
                        );
                    }
                }
            }
            if catalog == before {
                assert_eq!(catalog.view().revision(), view.revision());
            } else {
                assert_eq!(catalog.view().revision(), view.revision() + 1, "one change, one revision");
            }
            assert_eq!(catalog.encode(), replica.encode(), "members are byte for byte equal");
            check_invariants(catalog.view());
        }
    }

    #[test]
    fn decoding_arbitrary_bytes_never_panics(bytes in proptest::collection::vec(any::<u8>(), 0..300)) {
        let _ = Command::decode(&bytes);
        let _ = Catalog::decode(&bytes);
        let mut versioned = vec![1];
        versioned.extend(bytes);
        let _ = Command::decode(&versioned);
        let _ = Catalog::decode(&versioned);
    }

    #[test]
    fn corrupt_commands_never_panic(at_byte in 0..400usize, flip in 1..=255u8) {
        let mut bytes = flush(group(0, 1), 0, 10, 1, &[1, 2]).encode();
        let position = at_byte % bytes.len();
        bytes[position] ^= flip;
        if let Ok(command) = Command::decode(&bytes) {
            let _ = open_catalog().apply(command, at(START_NANOS));
        }
    }
}
