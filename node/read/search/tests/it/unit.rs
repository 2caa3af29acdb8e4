//! Tests of single modules. Among the sources they would compile the crate a second time.

mod caches_names;
mod caches_shared_traces;
mod chunk;
mod chunk_owner_values;
mod chunk_viewed_selection;
mod distributed_remote_plan;
mod error;
mod execute_executor_remote;
mod execute_executor_thread_limit;
mod execute_exemplars;
mod fair_scheduler;
mod queries_export_file;
mod queries_search_deferred;
mod queries_summary_edges;
mod trace;
