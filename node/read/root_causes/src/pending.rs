//! Pending changes: anomalies that are significant, and too young to open an incident.
//!
//! No traces are read for them. Callers show errors and latency too, often more clearly, so the counts of calls tell whom to name.

use std::collections::BTreeMap;

use counts::{Breakdown, Key, Peer, Plan, Table};

use crate::anomaly::{Anomaly, Harm};
use crate::answer::Cause;
use crate::constants::TOGETHER;
use crate::history::{History, MinuteTotals, Scope, plan};
use comparison::store::Store;

/// Calls pass harm on if they have this part of it. Without an anomaly of their callee, they also have to be that many times worse.
const PASSED_ON: f64 = 0.5;
const WORSE: f64 = 1.5;

/// One change for the anomalies of an environment that began together.
pub(crate) async fn pending_changes<S: Store>(store: &S, history: &History, mut anomalies: Vec<Anomaly>) -> Vec<Cause> {
    let calls = match anomalies.iter().any(may_be_passed_on) {
        true => read_calls(store, history).await.unwrap_or_default(),
        false => Table::default(),
    };
    // Requests also stay away because of other harm, so absences come last.
    anomalies.sort_by_key(|one| (one.harm == Harm::Absence, std::cmp::Reverse(one.evidence.to_bits())));
    let mut changes = Vec::new();
    while let Some(lead) = anomalies.first().cloned() {
        let is_along = |one: &mut Anomaly| {
            one.scope.environment == lead.scope.environment && one.since.abs_diff(lead.since) <= TOGETHER
        };
        let group = Vec::from_iter(anomalies.extract_if(.., is_along));
        let mut change = named_after_origin(&origin_path(history, &calls, &group), &group);
        change.anomalies = group;
        // The shares of so young an anomaly include the healthy part of its first minute.
        change.message.clone_from(&change.summary);
        if lead.is_total_silence(history) {
            change.mark_as_silence();
        }
        changes.push(change);
    }
    changes
}

fn may_be_passed_on(anomaly: &Anomaly) -> bool {
    matches!(anomaly.harm, Harm::Failure | Harm::Slowness)
}

/// The edges of the service graph, by the minutes of `history`.
pub(crate) async fn read_calls<S: Store>(store: &S, history: &History) -> Result<Table, S::Error> {
    let of_calls = Plan {
        breakdowns: vec![Breakdown::Calls],
        ..plan(history.start / 60, 1, history.minutes())
    };
    let calls = store.counts(of_calls).await?;
    store.compute(move || calls.edges()).await
}

/// The most certain anomaly of a service that has the harm of the group's first.
fn anomaly_of<'a>(group: &'a [Anomaly], service: &Scope) -> Option<&'a Anomaly> {
    let is_own = |one: &&Anomaly| one.harm == group[0].harm && one.scope.whole_service() == *service;
    group.iter().find(is_own)
}

/// The services from that of the group's first anomaly to the last service or peer whose calls pass its harm on. All but that one
/// have an anomaly, so a view that is told of the peer has called it.
fn origin_path(history: &History, calls: &Table, group: &[Anomaly]) -> Vec<Scope> {
    let lead = &group[0];
    let limit = lead.limit.map(|_| 0.0);
    // The failures or milliseconds since the onset, and those that the baseline predicts.
    let burden = |line: &[MinuteTotals]| {
        let of = |cell: &MinuteTotals| limit.map_or(cell.requests * cell.share(), |_| cell.total_hit_millis());
        let [start, end, onset] = [lead.baseline.start, lead.baseline.end, lead.since].map(|at| history.minute_of(at));
        let (before, after) = (
            MinuteTotals::sum(&line[start.min(end)..end]),
            MinuteTotals::sum(&line[onset..]),
        );
        [of(&after), of(&before) / before.requests.max(1.0) * after.requests]
    };
    let mut path = vec![lead.scope.whole_service()];
    let Some(line) = lead.line_at(history, limit).filter(|_| may_be_passed_on(lead)) else {
        return path;
    };
    let [own, usual] = burden(&line);
    let added_min = PASSED_ON * (own - usual);
    while anomaly_of(group, &path[path.len() - 1]).is_some() {
        let lines = lines_by_callee(history, calls, &path[path.len() - 1], limit);
        let passing = lines.into_iter().filter_map(|(callee, line)| {
            let [now, usual] = burden(&line);
            let is_worse = now > WORSE * usual || anomaly_of(group, &callee).is_some();
            (added_min > 0.0 && now - usual >= added_min && is_worse && !path.contains(&callee))
                .then_some((callee, now - usual))
        });
        match passing.max_by(|a, b| a.1.total_cmp(&b.1)) {
            Some((callee, _)) => path.push(callee),
            None => break,
        }
    }
    path
}

/// A peer that sends no spans has the namespace of its caller.
fn lines_by_callee(
    history: &History,
    calls: &Table,
    caller: &Scope,
    limit: Option<f64>,
) -> BTreeMap<Scope, Vec<MinuteTotals>> {
    let is_own = |key: &Key| key.peer != Peer::Consumed && Scope::of(key).whole_service() == *caller;
    let mut lines = BTreeMap::new();
    for series in calls.series_where(is_own) {
        let (namespace, name) = match &series.key.other {
            Some(callee) => (callee.namespace(), callee.name()),
            None => (&*caller.namespace, &*series.key.name),
        };
        let callee = Scope {
            namespace: namespace.to_owned(),
            service: name.to_owned(),
            ..caller.clone()
        };
        let line = lines
            .entry(callee)
            .or_insert_with(|| vec![MinuteTotals::default(); history.minutes()]);
        series
            .points()
            .for_each(|(at, tally)| line[at as usize].add(&MinuteTotals::of(&tally, limit)));
    }
    lines.retain(|callee, _| !callee.service.is_empty());
    lines
}

/// The symptom of the last service of the path, or else that of the calls to it.
fn named_after_origin(path: &[Scope], group: &[Anomaly]) -> Cause {
    let origin = &path[path.len() - 1];
    let own = anomaly_of(group, origin);
    let mut change = own.unwrap_or(&group[0]).symptom();
    if let (None, [.., caller, _]) = (own, path) {
        let (caller, callee) = (&caller.service, &origin.service);
        let (adjective, verb) = match group[0].harm {
            Harm::Failure => ("Failed", "fail"),
            _ => ("Slow", "are slow"),
        };
        change.title = format!("{adjective} calls to {callee}");
        change.summary = format!("calls from {caller} to {callee} {verb}");
        change.witnesses = [caller.clone()].into();
    }
    Cause {
        service: origin.service.clone(),
        environment: origin.environment.clone(),
        namespace: origin.namespace.clone(),
        path: path.iter().map(|one| one.service.clone()).collect(),
        ..change
    }
}
