//! Finds the receivers that can get no message, before an incident shows it.
//!
//! Some mistakes show in the settings or their files. A wrong filter shows only against the services that send spans, which the
//! leader reads for as long as a receiver has matched none.
//!
//! Invariant: a warning quotes only the settings, and no name from spans.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use model::TenantId;
use settings::incidents::{IncidentSettings, NotificationReceiver, ReceiverType};
use settings::listen::{SINGLE_TENANT, TenancySettings};

use crate::monitor::{Host, Monitor};
use crate::schedule::Tenant;
use crate::sender::Endpoint;

/// Filters are compared with the services of this time.
const RECENT: Duration = Duration::from_secs(3_600);
/// The seconds between two reads of one tenant's services.
const READ_INTERVAL: u64 = 120;
/// The tenants that one call of [`FilterCheck::warnings`] reads, and the time for each.
const READS_MAX: usize = 5;
const READ_TIMEOUT: Duration = Duration::from_secs(10);

/// The mistakes that the settings alone show.
pub fn of_settings(settings: &IncidentSettings, tenancy: &TenancySettings) -> Vec<String> {
    let mut warnings = Vec::new();
    for receiver in &settings.receivers {
        let mut warn = |text: &str| warnings.push(format!("receiver {}: {text}", receiver.name));
        if !tenancy.multitenancy_enabled && !receiver.allows_tenant(SINGLE_TENANT) {
            warn("tenants matches nothing without multitenancy: remove that list");
        } else if receiver.tenants.iter().any(|tenant| tenant.contains('*')) {
            warn("* is no wildcard in tenants: name each tenant, or remove that list for all");
        }
        if !receiver.labels.is_empty() && receiver.r#type != ReceiverType::Alertmanager {
            warn("labels have no effect, because its type is not alertmanager");
        }
    }
    for (tenant, choice) in &settings.tenants {
        let is_unusable = |name: &&String| settings.receivers_of(tenant).all(|receiver| receiver.name != **name);
        warnings.extend(choice.receivers.iter().filter(is_unusable).map(|name| {
            format!("incidents.tenants.{tenant}: there is no receiver {name}, or its tenants do not allow this one")
        }));
    }
    warnings
}

/// The receivers whose URL, credentials or certificates cannot be read. Blocks.
pub fn of_files(settings: &IncidentSettings) -> Vec<String> {
    let warning = |receiver: &NotificationReceiver| {
        let failure = Endpoint::read(receiver).err()?;
        Some(format!("receiver {}: {failure}", receiver.name))
    };
    settings.receivers.iter().filter_map(warning).collect()
}

/// A service, or a peer with the environment and the namespace of its caller.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct KnownService {
    pub environment: String,
    pub namespace: String,
    pub service: String,
}

/// Compares the receivers' filters with the tenants' services.
#[derive(Debug, Default)]
pub struct FilterCheck {
    /// The receivers that have matched a service since this node started. A service that pauses causes no warning.
    matched: BTreeSet<String>,
    /// The receivers that have a warning. It stays while the services of a new tenant are unread.
    warned: BTreeSet<String>,
    reads: BTreeMap<TenantId, Read>,
}

/// The last attempt to read a tenant's services.
#[derive(Debug)]
struct Read {
    /// Unix seconds.
    time: u64,
    is_success: bool,
}

impl FilterCheck {
    /// Reads the services of some tenants. There are no warnings unless this node leads, and detection has run.
    #[boxed::future]
    pub async fn warnings(&mut self, monitor: &Monitor, host: &dyn Host) -> Vec<String> {
        let settings = host.settings();
        // The monitor reports its own errors.
        let mut tenants = monitor.tenants(host).await.unwrap_or_default();
        tenants.retain(|tenant| tenant.has_run() || tenant.is_new());
        let present = BTreeSet::from_iter(tenants.iter().map(|tenant| &tenant.id));
        self.reads.retain(|id, _| present.contains(id));
        if !tenants.iter().any(|tenant| tenant.has_run()) {
            return Vec::new();
        }
        self.read_services(&settings, &tenants, host, monitor.now()).await;

        let mut with_tenant = BTreeSet::new();
        let mut with_unread_tenant = BTreeSet::new();
        for tenant in &tenants {
            let is_read = self.reads.get(&tenant.id).is_some_and(|read| read.is_success);
            for receiver in settings.receivers_of(tenant.id.as_str()) {
                with_tenant.insert(&receiver.name);
                with_unread_tenant.extend((!is_read).then_some(&receiver.name));
            }
        }
        let mut warnings = Vec::new();
        for receiver in settings
            .receivers
            .iter()
            .filter(|one| !self.matched.contains(&one.name))
        {
            let name = &receiver.name;
            if !with_tenant.contains(name) {
                // A receiver that waits to be chosen is no mistake.
                if !receiver.opt_in {
                    warnings.push(format!("receiver {name}: none of its tenants has sent spans"));
                }
            } else if has_filter(receiver) && (!with_unread_tenant.contains(name) || self.warned.contains(name)) {
                self.warned.insert(name.clone());
                warnings.push(mismatch(receiver));
            }
        }
        warnings
    }

    async fn read_services(&mut self, settings: &IncidentSettings, tenants: &[Arc<Tenant>], host: &dyn Host, now: u64) {
        let last_read = |id: &TenantId| self.reads.get(id).map(|read| read.time);
        let mut due = Vec::from_iter(
            tenants
                .iter()
                .filter(|tenant| tenant.has_run())
                .map(|tenant| &tenant.id),
        );
        due.retain(|id| last_read(id).is_none_or(|time| time.abs_diff(now) >= READ_INTERVAL));
        due.sort_by_key(|id| last_read(id));
        let mut reads_left = READS_MAX;
        for id in due {
            let receivers = settings.receivers_of(id.as_str());
            let unmatched =
                Vec::from_iter(receivers.filter(|one| has_filter(one) && !self.matched.contains(&one.name)));
            if unmatched.is_empty() {
                continue;
            }
            let answer = tokio::time::timeout(READ_TIMEOUT, host.services(id, RECENT)).await;
            let services = answer.ok().and_then(Result::ok);
            let read = Read {
                time: now,
                is_success: services.is_some(),
            };
            self.reads.insert(id.clone(), read);
            for receiver in unmatched {
                let is_match =
                    |one: &KnownService| receiver.matches_service(&one.environment, &one.namespace, &one.service);
                if services.iter().flatten().any(is_match) {
                    self.matched.insert(receiver.name.clone());
                }
            }
            reads_left -= 1;
            if reads_left == 0 {
                break;
            }
        }
    }
}

fn has_filter(receiver: &NotificationReceiver) -> bool {
    !(receiver.environments.is_empty() && receiver.namespaces.is_empty() && receiver.services.is_empty())
}

fn mismatch(receiver: &NotificationReceiver) -> String {
    let lists = [
        ("environments", &receiver.environments),
        ("namespaces", &receiver.namespaces),
        ("services", &receiver.services),
    ];
    let written = lists.iter().filter(|(_, patterns)| !patterns.is_empty());
    let fields = Vec::from_iter(written.map(|(field, _)| *field)).join(" and ");
    let hint = match receiver.namespaces.is_empty() {
        true => "",
        false => " (a service's namespace is its k8s.namespace.name, or else its service.namespace)",
    };
    format!(
        "receiver {}: no service of the last hour matches its {fields}{hint}",
        receiver.name
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn settings_that_can_have_no_effect_get_a_warning() {
        let multitenancy = "tenancy: {multitenancy_enabled: true}";
        let choice = "tenants: {shop: {receivers: [a]}}";
        for (other, fields, incidents, expected) in [
            ("", "tenants: [shop]", "", Some("without multitenancy")),
            ("", "tenants: [single-tenant]", "", None),
            (multitenancy, "tenants: ['team-*']", "", Some("no wildcard")),
            ("", "labels: {team: a}", "", Some("labels have no effect")),
            (
                multitenancy,
                "opt_in: true, tenants: [bank]",
                choice,
                Some("incidents.tenants.shop"),
            ),
            (multitenancy, "opt_in: true, tenants: [shop]", choice, None),
        ] {
            let yaml = format!("{other}\nincidents: {{receivers: [{{name: a, url_file: a, {fields}}}], {incidents}}}");
            let settings = settings::parse(&yaml).unwrap();
            let warnings = of_settings(&settings.incidents, &settings.tenancy);
            assert_eq!(warnings.len(), usize::from(expected.is_some()), "{yaml}");
            assert!(warnings.concat().contains(expected.unwrap_or_default()), "{warnings:?}");
        }
    }

    #[test]
    fn a_missing_file_is_named_by_its_setting_and_not_by_its_path() {
        let settings = settings::parse("incidents: {receivers: [{name: a, url_file: chat.test/secret}]}").unwrap();
        assert_eq!(
            of_files(&settings.incidents),
            ["receiver a: url_file names no existing file (unusable_file)"]
        );
    }
}
