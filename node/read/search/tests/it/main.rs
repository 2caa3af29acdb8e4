//! Integration tests that drive shards as a node does: entries are applied in order, blocks are cut at any point and
//! uploaded to an object store, and queries run at every stage.

#![expect(clippy::unwrap_used, reason = "a test panics on any error")]

// Inside its own tests the crate has its package name; everywhere else it is `search`.
extern crate vivace_search as search;

mod against_naive;
mod block_aggregates;
mod bulk_lookups;
mod charges;
mod clustered;
mod cold_search;
mod corpus;
mod counted;
mod counting;
mod cross_tenant;
mod cut_anywhere;
mod estimates;
mod faults;
mod fixture;
mod frozen;
mod full_store;
mod generations;
mod golden_blocks;
mod joins;
mod late_spans;
mod leadership;
mod live_scans;
mod local_files;
mod long_rankings;
mod long_searches;
mod long_traces;
mod model_usage;
mod module_graph;
#[path = "../../../query/tests/suite/naive.rs"]
mod naive;
mod owners;
mod parents;
mod parts_and_links;
mod queries;
#[path = "../../../query/tests/suite/random.rs"]
mod random;
mod remote_scans;
#[path = "../../../../testing/fuzz/replay.rs"]
mod replay;
mod request_counts;
mod round_trips;
mod scanners;
#[path = "../../../query/tests/suite/series.rs"]
mod series;
mod settled;
mod shared_ids;
#[path = "../../../query/tests/suite/spans.rs"]
mod spans;
mod stages;
mod stand_ins;
#[path = "../../../../store/shard/src/fixture/mod.rs"]
#[allow(dead_code, reason = "the tests of `shard` use the rest")]
mod store_fixture;
mod summaries;
mod summaries_of_pieces;
mod threads;
mod trace_indexes;
mod unit;
mod verdicts;
mod views;
mod width;
mod word_indexes;
mod zero_ids;

// `store_fixture` belongs to `shard`, and imports these modules through `crate::`.
use shard::{Error, Result, cataloging, compaction, deletion, flush, housekeeping, indexes, live, read, store};
