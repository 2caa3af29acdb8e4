//! Tests of `block::long_traces`.

use block::long_traces::{LongTrace, LongTraceList};
use block::trace_index::open_directory;
use model::BlockId;
use model::TenantId;
use model::TimeCoverage;
use model::TraceId;
use proptest::prelude::*;

proptest! {
    #[test]
    fn a_list_round_trips_and_ends_like_an_empty_index(
        (unread, traces) in any::<(Vec<u128>, Vec<([u8; 16], u64, [(u64, u64); 2])>)>(),
    ) {
        let trace = |(id, found_unix_nanos, times)| LongTrace {
            id: TraceId(id),
            found_unix_nanos,
            times: TimeCoverage::from_iter(times),
        };
        let list = LongTraceList {
            unread: unread.into_iter().map(BlockId).collect(),
            traces: traces.into_iter().map(trace).collect(),
        };
        let (file, length) = list.encode(&TenantId::single()).unwrap();
        let (own, ending) = file.split_at(length as usize);
        prop_assert_eq!(LongTraceList::decode(&own[..own.len() - 4]), Some((TenantId::single(), list)));
        prop_assert!(open_directory(&"list".into(), length, ending).unwrap().1.is_empty());
    }
}
