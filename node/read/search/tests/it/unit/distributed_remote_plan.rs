//! Tests of `vivace_search::distributed::remote_plan`.

use model::TraceId;
use vivace_search::distributed::remote_plan::{HiddenTraceList, LISTED_HIDDEN_MAX};

#[test]
fn many_hidden_traces_are_named_by_their_rules() {
    let traces = Vec::from_iter((0..=LISTED_HIDDEN_MAX as u128).map(|id| TraceId(id.to_be_bytes())));
    let (rules, is_last) = (["{ }".to_owned()], |trace: &TraceId| Some(trace) == traces.last());
    let listed = HiddenTraceList::Listed(traces[LISTED_HIDDEN_MAX..].to_vec());
    assert_eq!(HiddenTraceList::of(&traces[1..], &rules, is_last), listed);
    assert_eq!(
        HiddenTraceList::of(&traces, &rules, is_last),
        HiddenTraceList::FoundBy(rules.to_vec())
    );
}
