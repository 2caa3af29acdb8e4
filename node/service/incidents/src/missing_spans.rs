//! The notifications of services that have stopped sending spans. Pure.
//!
//! Each is an [`Entry`], so it is routed, delivered and resolved like an incident. Its only text from spans is the service's name.

use comparison::answer::Kind;
use comparison::findings::number;
use model::TenantId;
use root_causes::{Cause, Ending, Harm, SilentService, Watch};
use settings::incidents::NotificationReceiver;

use crate::journal::Journal;
use crate::record::{Record, State};
use crate::routing::Entry;

fn record_of(tenant: &TenantId, silent: &SilentService) -> Record {
    let mut cause = Cause::default();
    cause.environment.clone_from(&silent.environment);
    cause.namespace.clone_from(&silent.namespace);
    cause.service.clone_from(&silent.service);
    (cause.kind, cause.since) = (Kind::Calls, silent.since);
    cause.message = format!("{:.200} has stopped sending spans", silent.service);
    cause.message += &match silent.is_called {
        true => ", although other services still call it".to_owned(),
        false => format!("; it had {} requests a second", number(silent.rate)),
    };
    cause.title.clone_from(&cause.message);
    Record {
        // An incident about the same silence may have the same onset.
        id: format!("{}-spans", Record::id_of(tenant, &cause)),
        start: silent.since,
        cause,
        ..Record::default()
    }
}

impl Journal {
    /// Takes the result of a run, while the journal still has the former watch.
    pub(crate) fn record_missing_spans(&mut self, tenant: &TenantId, watch: &Watch, now: u64) {
        let mut present = Vec::from_iter(watch.silent_services().map(|silent| record_of(tenant, silent)));
        let removed = self.watch.silent_services().filter(|silent| silent.is_outdated(now));
        let removed = Vec::from_iter(removed.map(|silent| record_of(tenant, silent).id));
        for Entry { record, .. } in self.missing_spans.iter_mut().filter(|entry| entry.record.end.is_none()) {
            if present.extract_if(.., |one| one.id == record.id).count() == 0 {
                record.ending = removed.contains(&record.id).then_some(Ending::NewBaseline);
                record.impact.until = now;
                record.enter(State::Resolved, now);
            }
        }
        for mut record in present {
            record.enter(State::Open, now);
            let mut entry = Entry::default();
            entry.record = record;
            self.missing_spans.push(entry);
        }
    }

    /// A receiver that is told of an incident about the same missing requests gets no second message.
    pub(crate) fn route_missing_spans(&mut self, receivers: &[&NotificationReceiver], now: u64) {
        for entry in &mut self.missing_spans {
            let silent = &entry.record.cause;
            let drops = self.entries.iter().filter(|Entry { record, .. }| {
                record.end.is_none()
                    && record.impact.harm == Harm::Absence
                    && record.cause.environment == silent.environment
                    && record.concerns(&silent.service, Some(&silent.namespace))
            });
            let is_told = |name: &str| drops.clone().any(|incident| incident.is_addressed_to(name));
            let mut own = receivers.to_vec();
            own.retain(|receiver| entry.is_addressed_to(&receiver.name) || !is_told(&receiver.name));
            entry.route(&own, now);
        }
    }
}
