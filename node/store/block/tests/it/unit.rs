//! Tests of single modules. Among the sources they would compile the crate a second time.

mod bloom;
mod clustered;
mod filter;
mod format_duration;
mod format_second;
mod locator;
mod long_traces;
mod merge_partitions;
mod order;
mod range;
mod reader_sizes;
mod rle;
mod split;
mod summary;
mod summary_model_usage;
mod summary_rollup;
mod word_index_collect;
mod word_index_page;
