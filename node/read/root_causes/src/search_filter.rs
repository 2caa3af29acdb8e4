//! Decides which services and anomalies the search of a question concerns.

use comparison::store::Store;
use counts::Service;
use query::SearchPlan;
use query::budget::Budget;
use query::trace_reader::TraceReader;

use crate::anomaly::{Anomaly, Harm};
use crate::history::History;

/// Errors and latency may have their cause in any service, but a drop in traffic concerns only its own.
pub(crate) fn may_concern<S: Store>(search: Option<&SearchPlan>, anomaly: &Anomaly, history: &History) -> bool {
    let Some(search) = search.filter(|_| anomaly.harm == Harm::Absence) else {
        return true;
    };
    history
        .services
        .iter()
        .any(|service| service.name() == anomaly.scope.service && matches::<S>(search, service))
}

/// Whether a search on the attributes of services selects this one.
pub(crate) fn matches<S: Store>(search: &SearchPlan, service: &Service) -> bool {
    service.as_span().is_ok_and(|span| {
        let chunk = S::chunk_of(&span);
        let budget = Budget::default();
        TraceReader::new(&chunk, &budget)
            .matches(search)
            .is_ok_and(|rows| rows == [true])
    })
}
