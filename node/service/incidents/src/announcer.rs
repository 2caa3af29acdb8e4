//! Looks for a tenant's errors that are worth a message, and keeps its [`Announcements`], in memory and in the bucket.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use counts::Table;
use error_groups::{Group, History, Selection, Status, Window};
use settings::incidents::{NotificationReceiver, Topic};

use crate::announcements::{Announcements, Findings, RECENT, beginning};
use crate::monitor::{Host, Monitor};
use crate::schedule::{Tenant, WATCHED_FOR};

/// The result of [`Host::errors`].
#[derive(Debug, Default)]
pub struct ErrorTables {
    /// The errors of `unix_nanos`.
    pub window: Table,
    pub unix_nanos: Range<u64>,
    /// The answer to [`History::plan`].
    pub history: Table,
    pub complete_from_unix_nanos: u64,
    /// The id of the rules of classification.
    pub rules: u64,
    /// The unix second up to which an import has added history.
    pub backlog_until: u64,
}

/// The errors that a receiver may be told of, as of the last run.
#[derive(Debug, Clone, Default)]
pub(crate) struct Errors {
    pub(crate) groups: Vec<Group>,
    /// By the id of a group: its environment, if it has only one.
    pub(crate) environments: BTreeMap<String, String>,
}

impl ErrorTables {
    /// The history is that of the receiver's environments, so an error that staging has had is still new in production.
    fn errors_for(&self, receiver: &NotificationReceiver) -> Errors {
        let is_own = |key: &counts::Key| {
            let service = &key.service;
            receiver.matches_service(service.environment(), service.namespace(), service.name())
        };
        let [table, history] =
            [&self.window, &self.history].map(|table| table.regroup(|key| is_own(key).then(|| key.clone())));
        let window = Window {
            table: &table,
            unix_nanos: self.unix_nanos.clone(),
            steps: 0,
            has_service: &|_| true,
            service_condition: &|_| String::new(),
        };
        let history = History::new(&history, Some(self.complete_from_unix_nanos));
        let mut groups = error_groups::list(
            &window,
            &history,
            &Selection::OriginInTrace,
            &Status::ALL,
            None,
            usize::MAX,
        )
        .groups;
        groups.retain(|group| beginning(group).is_some());
        Errors {
            environments: error_groups::sole_environments(&table),
            groups,
        }
    }
}

impl Monitor {
    /// Runs after detection, so that it knows the incidents of the same errors.
    #[boxed::future]
    pub(crate) async fn announce_errors(&self, host: &dyn Host, tenant: &Tenant) -> anyhow::Result<()> {
        let settings = host.settings();
        let receivers = Vec::from_iter(settings.receivers_for(tenant.id.as_str(), Topic::Errors).cloned());
        if receivers.is_empty() {
            return self
                .change_announcements(host, tenant, |all| *all = Announcements::default())
                .await;
        }
        let now = self.now();
        let tables = host.errors(&tenant.id, now.saturating_sub(RECENT)).await?;
        let (rules, backlog_until) = (tables.rules, tables.backlog_until);
        let judging = move || Vec::from_iter(receivers.into_iter().map(|one| (tables.errors_for(&one), one)));
        let found = process::blocking::call(judging).await;
        let findings = Vec::from_iter(found.iter().map(|(errors, receiver)| Findings {
            receiver: &receiver.name,
            // Only a tenant's choice changes without a restart.
            subscribed: if receiver.opt_in { now } else { self.started },
            groups: &errors.groups,
        }));
        let by_receiver = found
            .iter()
            .map(|(errors, one)| (one.name.clone(), Arc::new(errors.clone())));
        *tenant.errors.lock() = by_receiver.collect();
        let record = |all: &mut Announcements| all.record(&findings, rules, backlog_until, &tenant.journal(), now);
        self.change_announcements(host, tenant, record).await?;
        if tenant.announcements.lock().await.is_busy() {
            tenant.schedule.lock().watched_until = self.clock.monotonic() + WATCHED_FOR;
        }
        Ok(())
    }

    /// Forgets a tenant that has neither stored spans nor traffic.
    pub(crate) async fn expire_announcements(&self, host: &dyn Host, tenant: &Tenant) -> anyhow::Result<()> {
        let is_watched = self.clock.monotonic() < tenant.schedule.lock().watched_until;
        if is_watched || tenant.announcements.lock().await.is_empty() || host.policy(&tenant.id).has_blocks {
            return Ok(());
        }
        self.change_announcements(host, tenant, |all| *all = Announcements::default())
            .await
    }

    pub(crate) async fn change_announcements(
        &self,
        host: &dyn Host,
        tenant: &Tenant,
        change: impl FnOnce(&mut Announcements),
    ) -> anyhow::Result<()> {
        let mut stored = tenant.announcements.lock().await;
        let mut changed = stored.clone();
        change(&mut changed);
        if changed != *stored {
            anyhow::ensure!(host.leading_term() == Some(tenant.term), "the leader has changed");
            self.files.save_announcements(&tenant.id, &changed).await?;
            *stored = changed;
        }
        Ok(())
    }
}
