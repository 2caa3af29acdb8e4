//! Codec tests: encoded values round-trip, arbitrary input never panics, and one golden value per type is unchanged.

use std::collections::BTreeSet;

use bytes::Bytes;
use model::{Generation, LogIndex, ShardId};
use openraft::raft::{
    AppendEntriesRequest, AppendError, SnapshotResponse, TransferLeaderError, TransferLeaderRequest, VoteRequest,
    VoteResponse,
};
use openraft::{EntryPayload, Vote as RaftVote};
use proptest::prelude::*;

use super::wire::*;
use super::*;

fn log_id() -> impl Strategy<Value = LogId> {
    (any::<u64>(), any::<u64>(), 0..u64::MAX - 1)
        .prop_map(|(term, node_id, index)| LogId::new(LeaderId { term, node_id }, index))
}

fn vote() -> impl Strategy<Value = Vote> {
    (any::<u64>(), any::<u64>(), any::<bool>()).prop_map(|(term, node_id, committed)| RaftVote {
        leader_id: LeaderId { term, node_id },
        committed,
    })
}

fn membership() -> impl Strategy<Value = Membership> {
    let nodes = || proptest::collection::btree_set(any::<u64>(), 1..5);
    (proptest::collection::vec(nodes(), 0..3), nodes()).prop_map(|(configs, learners)| {
        let voters = configs.iter().flatten().copied();
        let nodes: BTreeSet<u64> = voters.chain(learners).collect();
        Membership::new(configs, nodes).unwrap()
    })
}

fn payload() -> impl Strategy<Value = EntryPayload<Payload, Membership>> {
    let data = || proptest::collection::vec(any::<u8>(), 0..200);
    prop_oneof![
        Just(EntryPayload::Blank),
        data().prop_map(|data| EntryPayload::Normal(Payload::new(data))),
        data().prop_map(|data| EntryPayload::Normal(Payload::control(data))),
        membership().prop_map(EntryPayload::Membership),
    ]
}

fn entry() -> impl Strategy<Value = Entry> {
    (log_id(), payload()).prop_map(|(log_id, payload)| Entry::new(log_id, payload))
}

/// `Entry` has no `PartialEq`, so entries are compared by log id, kind and encoded data.
fn entries_equal(a: &Entry, b: &Entry) -> bool {
    a.log_id == b.log_id && entry_parts(a) == entry_parts(b)
}

proptest! {
    #[test]
    fn entries_round_trip(entry in entry()) {
        let bytes = encode_entry(&entry);
        let decoded = decode_entry(index_of(Some(&entry.log_id)), entry.log_id.leader_id.term, &bytes).unwrap();
        prop_assert!(entries_equal(&entry, &decoded));
    }

    #[test]
    fn votes_and_log_ids_round_trip(vote in vote(), log_id in log_id()) {
        prop_assert_eq!(decode_vote(&encode_vote(&vote)), Ok(vote));
        prop_assert_eq!(decode_log_id(&encode_log_id(&log_id)), Ok(log_id));
    }

    #[test]
    fn snapshots_round_trip_and_damaged_ones_are_refused(
        last_log_id in proptest::option::of(log_id()),
        membership_log_id in proptest::option::of(log_id()),
        membership in membership(),
        state in proptest::collection::vec(any::<u8>(), 0..300),
        shard in any::<u32>(),
        at_byte in any::<prop::sample::Index>(),
        flip in 1..=255u8,
    ) {
        let group = GroupId::Shard(ShardId(shard), Generation(3));
        let last_membership = StoredMembership::new(membership_log_id, membership);
        let meta = SnapshotMeta { last_log_id, last_membership };
        let bytes = encode_snapshot(group, &meta, &state);
        prop_assert_eq!(decode_snapshot(group, &bytes), Ok((meta, Bytes::from(state))));
        prop_assert_eq!(decode_snapshot(GroupId::Ring, &bytes), Err(CodecError::OtherGroup));
        let mut damaged = bytes.to_vec();
        let position = at_byte.index(damaged.len());
        damaged[position] ^= flip;
        prop_assert_eq!(decode_snapshot(group, &damaged.into()), Err(CodecError::Checksum));
        prop_assert!(decode_snapshot(group, &bytes.slice(..position)).is_err());
    }

    #[test]
    fn requests_round_trip(
        vote in vote(),
        previous in proptest::option::of(log_id()),
        committed in proptest::option::of(log_id()),
        entries in proptest::collection::vec(entry(), 0..5),
        leadership_transfer in any::<bool>(),
        target in any::<u64>(),
        snapshot in proptest::collection::vec(any::<u8>(), 0..50),
    ) {
        let mut request = VoteRequest::new(vote, previous);
        let from = Vote::new_committed(vote.leader_id.term.saturating_sub(1), 0);
        request.leadership_transfer_from = leadership_transfer.then_some(from);
        match Request::decode(&Request::Vote(request.clone()).encode()).unwrap() {
            Request::Vote(decoded) => prop_assert_eq!(&decoded, &request),
            other => prop_assert!(false, "{other:?}"),
        }
        match Request::decode(&Request::PreVote(request.clone()).encode()).unwrap() {
            Request::PreVote(decoded) => prop_assert_eq!(decoded, request),
            other => prop_assert!(false, "{other:?}"),
        }
        let append = AppendEntriesRequest { vote, prev_log_id: previous, entries, leader_commit: committed };
        match Request::decode(&Request::Append(append.clone()).encode()).unwrap() {
            Request::Append(decoded) => {
                prop_assert_eq!((decoded.vote, decoded.prev_log_id, decoded.leader_commit), (vote, previous, committed));
                prop_assert_eq!(decoded.entries.len(), append.entries.len());
                prop_assert!(decoded.entries.iter().zip(&append.entries).all(|(a, b)| entries_equal(a, b)));
            }
            other => prop_assert!(false, "{other:?}"),
        }
        let snapshot = Bytes::from(snapshot);
        match Request::decode(&Request::Snapshot { vote, snapshot: snapshot.clone() }.encode()).unwrap() {
            Request::Snapshot { vote: decoded, snapshot: bytes } => prop_assert_eq!((decoded, bytes), (vote, snapshot)),
            other => prop_assert!(false, "{other:?}"),
        }
        let transfer = TransferLeaderRequest::new(vote, target, committed);
        match Request::decode(&Request::TransferLeader(transfer.clone()).encode()).unwrap() {
            Request::TransferLeader(decoded) => prop_assert_eq!(decoded, transfer),
            other => prop_assert!(false, "{other:?}"),
        }
    }

    #[test]
    fn responses_round_trip(
        vote in vote(),
        other in vote(),
        last_log_id in proptest::option::of(log_id()),
        conflict in log_id(),
        granted in any::<bool>(),
    ) {
        let response = VoteResponse::new(vote, last_log_id, granted);
        prop_assert_eq!(decode_vote_response(&encode_vote_response(&response)), Ok(response));
        for response in [
            Ok(last_log_id),
            Err(AppendError::Conflict { log_id: conflict, hint: None }),
            Err(AppendError::HigherVote(vote)),
        ] {
            prop_assert_eq!(decode_append_response(&encode_append_response(&response)), Ok(response));
        }
        let response = SnapshotResponse::new(vote);
        prop_assert_eq!(decode_snapshot_response(&encode_snapshot_response(&response)), Ok(response));
        for response in [
            Ok(()),
            Err(TransferLeaderError::VoteChanged { expected: vote, actual: other }),
            Err(TransferLeaderError::LogNotFlushed { expected: last_log_id, actual: Some(conflict) }),
        ] {
            prop_assert_eq!(decode_transfer_response(&encode_transfer_response(&response)), Ok(response));
        }
    }

    #[test]
    fn decoding_arbitrary_bytes_never_panics(
        head in proptest::collection::vec(any::<u8>(), 0..200),
        kind in 0..8u8,
        parts in proptest::collection::vec(proptest::collection::vec(any::<u8>(), 0..40), 0..4),
    ) {
        let bytes = Bytes::from(head.clone());
        let _ = decode_entry(LogIndex(1), 1, &bytes);
        let _ = decode_vote(&bytes);
        let _ = decode_log_id(&bytes);
        let _ = decode_snapshot(GroupId::Ring, &bytes);
        let parts: Vec<Bytes> = parts.into_iter().map(Bytes::from).collect();
        // A valid prefix lets the input reach the rest of each decoder.
        for start in [vec![], vec![FORMAT], vec![FORMAT, kind]] {
            let head = Bytes::from([start, head.clone()].concat());
            let _ = decode_entry(LogIndex(1), 1, &head);
            let message = PeerMessage { head, parts: parts.clone() };
            let _ = Request::decode(&message);
            let _ = decode_vote_response(&message);
            let _ = decode_append_response(&message);
            let _ = decode_snapshot_response(&message);
            let _ = decode_transfer_response(&message);
        }
    }
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

/// Version 1 wrote these bytes to disk, so their encoding must never change.
#[test]
fn the_encoding_of_version_1_is_unchanged() {
    let leader = LeaderId {
        term: 3,
        node_id: 0x0102,
    };
    let log_id = LogId::new(leader, 6);
    let normal = Entry::new(log_id, EntryPayload::Normal(Payload::new("data")));
    assert_eq!(hex(&encode_entry(&normal)), "0101020100000000000064617461");
    let control = Entry::new(log_id, EntryPayload::Normal(Payload::control("seal")));
    assert_eq!(hex(&encode_entry(&control)), "010302010000000000007365616c");
    let blank = Entry::new(log_id, EntryPayload::Blank);
    assert_eq!(hex(&encode_entry(&blank)), "01000201000000000000");
    let members = Membership::new(vec![BTreeSet::from([1, 2])], BTreeSet::from([1, 2, 3])).unwrap();
    let membership = Entry::new(log_id, EntryPayload::Membership(members));
    let expected = "010202010000000000000100020001000000000000000200000000000000\
                    0300010000000000000002000000000000000300000000000000";
    assert_eq!(hex(&encode_entry(&membership)), expected);
    let vote = RaftVote {
        leader_id: leader,
        committed: true,
    };
    assert_eq!(hex(&encode_vote(&vote)), "010300000000000000020100000000000001");
    assert_eq!(
        hex(&encode_log_id(&log_id)),
        "01070000000000000003000000000000000201000000000000"
    );
    let meta = SnapshotMeta {
        last_log_id: Some(log_id),
        last_membership: StoredMembership::default(),
    };
    let expected = "564956534e415001010200000005000000000000000700000000000000030000000000000002010000000000000000000000\
                    000000000000000000000000000000000000000000000002000000000000006879ee52fe44";
    let group = GroupId::Shard(ShardId(2), Generation(5));
    assert_eq!(hex(&encode_snapshot(group, &meta, b"hy")), expected);
}

#[test]
fn a_newer_format_is_a_format_error() {
    let bytes = Bytes::from_static(&[9; 40]);
    assert_eq!(
        decode_entry(LogIndex(1), 1, &bytes).unwrap_err(),
        CodecError::Format { found: 9 }
    );
    assert_eq!(decode_vote(&bytes), Err(CodecError::Format { found: 9 }));
    assert_eq!(decode_log_id(&bytes), Err(CodecError::Format { found: 9 }));
}

/// Nodes of every release exchange these bytes, whatever fields openraft's own types have.
#[test]
fn the_encoding_of_vote_messages_is_unchanged() {
    let (vote, last) = (
        RaftVote::new(3, 0x0102),
        LogId::new(LeaderId { term: 2, node_id: 9 }, 6),
    );
    let (vote_hex, last_hex) = (
        "0300000000000000020100000000000000",
        "070000000000000002000000000000000900000000000000",
    );
    for (leadership_transfer, flag) in [(false, "00"), (true, "01")] {
        let mut request = VoteRequest::new(vote, Some(last));
        request.leadership_transfer_from = leadership_transfer.then_some(vote);
        for (request, kind) in [
            (Request::Vote(request.clone()), "01"),
            (Request::PreVote(request), "02"),
        ] {
            let message = request.encode();
            assert_eq!(hex(&message.head), format!("01{kind}{vote_hex}{last_hex}{flag}"));
            assert_eq!(Request::decode(&message).unwrap().encode(), message);
        }
    }
    for (granted, flag) in [(false, "00"), (true, "01")] {
        let message = encode_vote_response(&VoteResponse::new(vote, Some(last), granted));
        assert_eq!(hex(&message.head), format!("0101{vote_hex}{flag}{last_hex}"));
    }
}
