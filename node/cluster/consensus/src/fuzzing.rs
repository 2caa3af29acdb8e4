//! Fuzz targets: one per reader of stored or received bytes, for the fuzzer (`fuzz/`) and for the test that replays its
//! corpus.
//!
//! Each takes any bytes, must not panic, and checks a property of the decoded value. Checksums are recomputed, since
//! they would reject nearly every mutation.

use bytes::Bytes;
use model::{Generation, LogIndex, ShardId};

use crate::codec::wire::{
    Request, decode_append_response, decode_snapshot_response, decode_transfer_response, decode_vote_response,
};
use crate::codec::{
    crc32c, decode_entry, decode_log_id, decode_snapshot, decode_vote, encode_entry, encode_log_id, encode_snapshot,
    encode_vote,
};
use crate::network::PeerMessage;
use crate::payload::{AppliedPosition, GroupId, Payload};
use crate::ring::{RingCommand, RingMachine, RingState};
use crate::state_machine::Machine;

/// A decoded ring command must round-trip, and be applied or refused.
pub fn ring_command(bytes: &[u8]) {
    let Ok(command) = RingCommand::decode(bytes) else {
        return;
    };
    let encoded = command.encode();
    assert_eq!(
        RingCommand::decode(&encoded).expect("encoded bytes decode").encode(),
        encoded
    );
    let (mut machine, _view) = RingMachine::new();
    let at = AppliedPosition {
        index: LogIndex(1),
        term: 1,
        is_own: false,
    };
    let applied = machine.apply(at, Payload::new(encoded));
    assert!(applied.is_ok(), "a decodable command must not stop the group");
    ring_state(&machine.snapshot().state);
}

/// A decoded ring state must round-trip.
pub fn ring_state(bytes: &[u8]) {
    let Ok(state) = RingState::decode(bytes) else { return };
    let encoded = state.encode();
    assert_eq!(
        RingState::decode(&encoded).expect("encoded bytes decode").encode(),
        encoded
    );
}

/// Decoded WAL records (entry, vote, log id) must round-trip.
pub fn log_entry(bytes: &[u8]) {
    let bytes = Bytes::copy_from_slice(bytes);
    if let Ok(entry) = decode_entry(LogIndex(7), 3, &bytes) {
        let encoded = encode_entry(&entry);
        assert_eq!(
            encode_entry(&decode_entry(LogIndex(7), 3, &encoded).expect("encoded bytes decode")),
            encoded
        );
    }
    if let Ok(vote) = decode_vote(&bytes) {
        assert_eq!(decode_vote(&encode_vote(&vote)), Ok(vote));
    }
    if let Ok(log_id) = decode_log_id(&bytes) {
        assert_eq!(decode_log_id(&encode_log_id(&log_id)), Ok(log_id));
    }
}

/// A decoded snapshot must round-trip. `bytes` is a snapshot file without its checksum.
pub fn snapshot(bytes: &[u8]) {
    let bytes = Bytes::from([bytes, &crc32c(bytes).to_le_bytes()].concat());
    for group in [GroupId::Ring, GroupId::Shard(ShardId(1), Generation(2))] {
        if let Ok((meta, state)) = decode_snapshot(group, &bytes) {
            let encoded = encode_snapshot(group, &meta, &state);
            assert_eq!(decode_snapshot(group, &encoded), Ok((meta, state)));
        }
    }
}

/// Decodes a peer message, `[length of the head][head][part]`, as a request and as each kind of response.
pub fn peer_message(bytes: &[u8]) {
    let Some((length, rest)) = bytes.split_first() else {
        return;
    };
    let (head, part) = rest.split_at(usize::from(*length).min(rest.len()));
    let message = PeerMessage {
        head: Bytes::copy_from_slice(head),
        parts: vec![Bytes::copy_from_slice(part)],
    };
    if let Ok(request) = Request::decode(&message) {
        let encoded = request.encode();
        assert!(Request::decode(&encoded).is_ok(), "encoded bytes decode");
    }
    let _ = decode_vote_response(&message);
    let _ = decode_append_response(&message);
    let _ = decode_snapshot_response(&message);
    let _ = decode_transfer_response(&message);
}

#[cfg(test)]
mod tests;
