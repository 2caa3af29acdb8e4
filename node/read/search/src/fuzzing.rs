//! Fuzz targets: one per reader of stored bytes, for the fuzzer (`fuzz/`) and for the test that replays its corpus.
//!
//! Each takes any bytes, must not panic, and checks a property of the decoded value.

use std::sync::Arc;

use bytes::Bytes;
use catalog::{Catalog, Command, GroupKey, RingTime};
use comparison::pods::Inventory;
use comparison::scan::{Collector, Sample};
use model::{BlockId, Generation, LogIndex, ManualClock, ShardId};
use query::budget::Budget;
use query::codec::{Codec, WithComparisons, decode, encode};
use query::tags::{TagNames, TagValues};
use shard::cataloging::catalog_checkpoint::Root;
use shard::jobs::{LeaseRequest, LeaseResponse};
use shard::live::command::ShardCommand;
use shard::live::shard_state::{Shard, ShardOptions};

use crate::corrections::Corrections;
use crate::distributed::live_scan::LiveScanResponse;
use crate::distributed::remote_scan::RemoteScanResponse;
use crate::distributed::scan_request::ScanRequest;
use crate::distributed::scanner_messages::{ScannerRequest, Welcome};
use crate::queries::export;
use crate::queries::export::file::SpanFile;
use crate::queries::select::Selection;
use crate::trace::WholeTrace;

const GROUP: GroupKey = GroupKey {
    shard: ShardId(0),
    generation: Generation(1),
};
const NOW: RingTime = RingTime {
    unix_nanos: 1_700_000_000_000_000_000,
    is_trusted: true,
};

/// A decoded catalog must round-trip.
pub fn catalog(bytes: &[u8]) {
    let Ok(catalog) = Catalog::decode(bytes) else { return };
    let again = catalog.encode();
    assert_eq!(
        Catalog::decode(&again).expect("re-encoded bytes are valid").encode(),
        again
    );
    for (tenant, blocks) in catalog.view().tenants() {
        for record in blocks.iter() {
            assert!(record.tenant == *tenant && catalog.view().object(record.object).is_some());
        }
    }
}

/// A decoded catalog command must round-trip, and be applied or refused.
pub fn catalog_command(bytes: &[u8]) {
    let Ok(command) = Command::decode(bytes) else { return };
    assert_eq!(Command::decode(&command.encode()).as_ref(), Ok(&command));
    let mut state = Catalog::new();
    state.open_group(GROUP);
    let before = state.encode();
    match state.apply(command, NOW) {
        Ok(_) => catalog(&state.encode()),
        Err(_) => assert_eq!(state.encode(), before, "a refusal changes nothing"),
    }
}

/// A decoded catalog root (the bytes after the checksum) must round-trip.
pub fn catalog_root(bytes: &[u8]) {
    let Ok(root) = Root::decode_plain(bytes) else { return };
    assert_eq!(Root::decode(&root.encode()).as_ref(), Ok(&root));
}

/// Decoded messages about the lease of a job must round-trip.
pub fn job_lease(bytes: &[u8]) {
    if let Ok(request) = LeaseRequest::decode(bytes) {
        let again = request.encode();
        assert_eq!(LeaseRequest::decode(&again).map(|request| request.encode()), Ok(again));
    }
    if let Ok(response) = LeaseResponse::decode(bytes) {
        assert_eq!(LeaseResponse::decode(&response.encode()), Ok(response));
    }
}

/// A decoded value must round-trip.
fn partial_result<T: Codec>(bytes: &[u8]) -> Option<T> {
    let again = encode(&decode::<T>(bytes).ok()?);
    let value = decode::<T>(&again).expect("re-encoded bytes are valid");
    assert_eq!(encode(&value), again);
    Some(value)
}

/// Decoded messages of live scans must round-trip.
pub fn live_scan(bytes: &[u8]) {
    partial_result::<ScanRequest>(bytes.get(1..).unwrap_or_default());
    if let Some(LiveScanResponse::Scanned(result)) = partial_result(bytes) {
        any_result(&result.found);
        partial_result::<Corrections<counts::Counts>>(&result.corrections);
        partial_result::<Corrections<query::metrics::MetricsPartial>>(&result.corrections);
    }
}

/// A result must round-trip as each of its types.
fn any_result(found: &Bytes) {
    partial_result::<Vec<query::answer::TraceMatch>>(found);
    partial_result::<WithComparisons>(found);
    partial_result::<TagNames>(found);
    partial_result::<TagValues>(found);
    partial_result::<Selection>(found);
    partial_result::<Inventory>(found);
    if let Some(sample) = partial_result::<Sample>(found) {
        _ = Collector::new(1).merge(&sample, &Budget::default());
    }
    _ = WholeTrace::default().add_encoded(found);
}

/// Decoded remote scan requests and responses must round-trip.
pub fn remote_scan(bytes: &[u8]) {
    partial_result::<ScanRequest>(bytes.get(1..).unwrap_or_default());
    partial_result(bytes).inspect(|response: &RemoteScanResponse| any_result(&response.found));
}

/// Decoded messages between a node and a scanner must round-trip, and so must the scan and the catalog in a request. The row groups
/// of an export are appended to its file, or refused.
pub fn scanner_message(bytes: &[u8]) {
    partial_result::<Welcome>(bytes);
    if let Some(ScannerRequest::Scan(scan)) = partial_result(bytes) {
        catalog(&scan.blocks);
        if let Ok(request) = ScanRequest::decode(&scan.scan) {
            ScanRequest::decode(&request.encode()).expect("re-encoded bytes are valid");
        }
    }
    let Some(response) = partial_result::<RemoteScanResponse>(bytes) else {
        return;
    };
    any_result(&response.found);
    if let Ok(part) = decode::<export::Part>(&response.found) {
        let mut file = SpanFile::new().expect("the schema is valid");
        if part.groups.into_iter().all(|group| file.append(group).is_ok()) {
            _ = file.finish();
        }
    }
}

/// A decoded log entry must round-trip, and the head must hold the spans that it reports as applied.
pub fn shard_command(bytes: &[u8]) {
    let bytes = Bytes::copy_from_slice(bytes);
    let Ok(command) = ShardCommand::decode(&bytes) else {
        return;
    };
    assert_eq!(command.encode(), bytes);
    let shard = shard();
    if let Ok(applied) = shard.apply(LogIndex(1), &bytes, None) {
        assert_eq!(shard.head().spans(), applied.spans as usize);
    }
}

/// A shard snapshot that installs must install again after it was re-encoded.
pub fn shard_snapshot(bytes: &[u8]) {
    let shard = shard();
    if shard.install(LogIndex(9), Bytes::copy_from_slice(bytes)).is_ok() {
        let (at, again) = shard.snapshot();
        assert_eq!(at, shard.flushed());
        shard.install(LogIndex(9), again).expect("re-encoded bytes are valid");
    }
}

fn shard() -> Shard {
    let options = ShardOptions {
        spool_dir: "/nowhere".into(),
        rules: counts::TenantRules::default(),
        live_bytes_max: usize::MAX,
        clock: Arc::new(ManualClock::at(NOW.unix_nanos)),
        new_block_id: Arc::new(|| BlockId::from_parts(0, 1)),
        wait_for_disk: Arc::new(|| {}),
    };
    Shard::starting_after(GROUP, LogIndex(0), options)
}
