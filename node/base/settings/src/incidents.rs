//! Settings of incident detection, and the receivers of its notifications.
//!
//! **Always holds:** a tenant's choice only narrows a receiver's `tenants`, and has nothing but names.

use std::collections::BTreeMap;
use std::path::PathBuf;

use conventions::wildcard;

use crate::limits::check_tenant_id;
use crate::problem::Problems;
use crate::section::{named, section};
use crate::span_metrics::check_label;
use crate::span_metrics::remote_write::check_headers;

const RECEIVERS_MAX: usize = 100;
const LABELS_MAX: usize = 32;
const LABEL_VALUE_BYTES_MAX: usize = 2_048;
/// The labels that tell alerts apart.
const RESERVED_LABELS: [&str; 7] = [
    "alertname",
    "incident",
    "tenant",
    "environment",
    "service_namespace",
    "service",
    "kind",
];

section! {
    /// Incident detection and notifications.
    #[non_exhaustive]
    pub struct IncidentSettings {
        /// Whether the leader detects incidents on a timer. If not, only a scrape of `/metrics/changes` does.
        enabled: bool = true,
        /// The address of the web UI, for the links in notifications. Absent: `localhost`, with the port of `listen.http`.
        #[serde(skip_serializing_if = "Option::is_none")]
        external_url: Option<String> = None,
        /// Each receiver that matches an incident is notified when it opens and when it ends.
        receivers: Vec<NotificationReceiver> = Vec::new(),
        /// The tenants' choices among the receivers with `opt_in`, by tenant id. Reloaded while the node runs.
        #[serde(skip_serializing_if = "BTreeMap::is_empty")]
        tenants: BTreeMap<String, TenantIncidentSettings> = BTreeMap::new(),
    }
}

section! {
    /// One tenant's choice of receivers.
    #[non_exhaustive]
    pub struct TenantIncidentSettings {
        /// Names of receivers that have `opt_in`, and whose `tenants` allow this tenant.
        receivers: Vec<String> = Vec::new(),
    }
}

section! {
    /// A receiver of notifications.
    #[non_exhaustive]
    pub struct NotificationReceiver {
        /// Names the receiver in the status and the log. Required.
        name: String = String::new(),
        /// The format of its messages.
        r#type: ReceiverType = ReceiverType::Webhook,
        /// A file with its URL, which may have a user and a password. Required.
        url_file: PathBuf = PathBuf::new(),
        /// A file with a bearer token.
        #[serde(skip_serializing_if = "Option::is_none")]
        bearer_file: Option<PathBuf> = None,
        /// Further headers with their values, which `/status/config` shows.
        #[serde(skip_serializing_if = "BTreeMap::is_empty")]
        headers: BTreeMap<String, String> = BTreeMap::new(),
        /// Further headers with the files that hold their values.
        #[serde(skip_serializing_if = "BTreeMap::is_empty")]
        header_files: BTreeMap<String, PathBuf> = BTreeMap::new(),
        /// A PEM file with the CAs that are trusted. Absent: the system's CAs.
        #[serde(skip_serializing_if = "Option::is_none")]
        ca_file: Option<PathBuf> = None,
        /// A PEM file with a client certificate. Needs `key_file` too.
        #[serde(skip_serializing_if = "Option::is_none")]
        certificate_file: Option<PathBuf> = None,
        /// A PEM file with its key.
        #[serde(skip_serializing_if = "Option::is_none")]
        key_file: Option<PathBuf> = None,
        /// Further labels of Alertmanager's alerts. They may replace `severity`, `namespace` and `cluster_name`.
        #[serde(skip_serializing_if = "BTreeMap::is_empty")]
        labels: BTreeMap<String, String> = BTreeMap::new(),
        /// Subscribed topics: `incidents`; `errors` that are new, have regressed or came with a release; and `missing_spans`, for
        /// services that have stopped sending spans.
        topics: Vec<Topic> = vec![Topic::Incidents],
        /// Only incidents of these tenants. Empty: all tenants.
        tenants: Vec<String> = Vec::new(),
        /// Whether a tenant also has to choose this receiver, in `incidents.tenants`.
        #[serde(skip_serializing_if = "std::ops::Not::not")]
        opt_in: bool = false,
        /// Only incidents in these deployment environments; `*` stands for any text. Empty: in all.
        environments: Vec<String> = Vec::new(),
        /// Only incidents whose root cause or affected services are in these namespaces; `*` stands for any text. Empty: in any.
        namespaces: Vec<String> = Vec::new(),
        /// Only incidents that begin in these services or affect them; `*` stands for any text. Empty: any.
        #[serde(skip_serializing_if = "Vec::is_empty")]
        services: Vec<String> = Vec::new(),
    }
}

/// The format of a receiver's messages.
#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum ReceiverType {
    /// Vivace's own JSON.
    Webhook,
    /// An incoming webhook of Slack.
    Slack,
    /// Version 2 of Alertmanager's API.
    Alertmanager,
}

named!(ReceiverType {
    Webhook = "webhook",
    Slack = "slack",
    Alertmanager = "alertmanager",
});

/// A kind of notifications.
#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Topic {
    Incidents,
    Errors,
    MissingSpans,
}

named!(Topic {
    Incidents = "incidents",
    Errors = "errors",
    MissingSpans = "missing_spans",
});

impl NotificationReceiver {
    /// Whether `tenants` has this tenant, or is empty. `*` may be part of a tenant's id, so it is no wildcard here.
    pub fn allows_tenant(&self, tenant: &str) -> bool {
        self.tenants.is_empty() || self.tenants.iter().any(|allowed| allowed == tenant)
    }

    pub fn matches_environment(&self, environment: &str) -> bool {
        allows(&self.environments, environment)
    }

    /// Whether its lists `environments`, `namespaces` and `services` all match one service.
    pub fn matches_service(&self, environment: &str, namespace: &str, service: &str) -> bool {
        self.matches_environment(environment) && allows(&self.namespaces, namespace) && allows(&self.services, service)
    }

    fn check(&self, problems: &mut Problems) {
        problems.required("name", &self.name);
        problems.required("url_file", &self.url_file);
        if self.url_file.to_string_lossy().contains("://") {
            problems.add("url_file", "must be the path of a file: put the URL into that file");
        }
        if self.topics.is_empty() {
            problems.add(
                "topics",
                "must name at least one of incidents, errors and missing_spans",
            );
        }
        check_headers(&self.headers, &self.header_files, problems);
        let mut header_names = self.headers.keys().chain(self.header_files.keys());
        if self.bearer_file.is_some() && header_names.any(|name| name.eq_ignore_ascii_case("authorization")) {
            problems.add("", "a bearer token and the header Authorization exclude each other");
        }
        if self.certificate_file.is_some() != self.key_file.is_some() {
            problems.add("", "certificate_file and key_file go together: name both or neither");
        }
        problems.names_at_most("labels", self.labels.len(), LABELS_MAX, "labels");
        for (name, value) in &self.labels {
            let field = format!("labels.{name}");
            check_label(problems, &field, name);
            if RESERVED_LABELS.contains(&name.as_str()) {
                problems.add(
                    &field,
                    "identifies the alert, and cannot be replaced: choose another name",
                );
            }
            if value.len() > LABEL_VALUE_BYTES_MAX {
                problems.add(&field, format!("must have at most {LABEL_VALUE_BYTES_MAX} bytes"));
            }
        }
    }
}

/// An empty list allows any name.
fn allows(patterns: &[String], name: &str) -> bool {
    patterns.is_empty()
        || patterns
            .iter()
            .any(|pattern| wildcard::matches(pattern, name.as_bytes()))
}

impl IncidentSettings {
    /// The receivers that have subscribed to a topic of this tenant.
    pub fn receivers_for(&self, tenant: &str, topic: Topic) -> impl Iterator<Item = &NotificationReceiver> {
        self.receivers_of(tenant).filter(move |one| one.topics.contains(&topic))
    }

    /// The receivers that may be told of this tenant.
    pub fn receivers_of(&self, tenant: &str) -> impl Iterator<Item = &NotificationReceiver> {
        let chosen = self.tenants.get(tenant).map_or(&[][..], |own| &own.receivers);
        let allowed = self.receivers.iter().filter(move |one| one.allows_tenant(tenant));
        allowed.filter(|one| !one.opt_in || chosen.contains(&one.name))
    }

    pub(crate) fn is_default(&self) -> bool {
        *self == Self::default()
    }

    pub(crate) fn check(&self, problems: &mut Problems) {
        let is_address = |url: &String| {
            (url.starts_with("https://") || url.starts_with("http://")) && !url.contains([' ', '?', '#', '|', '>'])
        };
        if !self.external_url.iter().all(is_address) {
            problems.add(
                "external_url",
                "must be the address of the web UI, such as https://traces.example.com",
            );
        }
        problems.names_at_most("receivers", self.receivers.len(), RECEIVERS_MAX, "receivers");
        for (at, receiver) in self.receivers.iter().enumerate() {
            problems.at(format!("incidents.receivers[{at}]"), |problems| {
                receiver.check(problems);
                if self.receivers[..at].iter().any(|earlier| earlier.name == receiver.name) {
                    problems.add("name", "is already used by an earlier receiver");
                }
            });
        }
        for tenant in self.tenants.keys() {
            problems.at(format!("incidents.tenants.{tenant}"), |problems| {
                check_tenant_id(problems, tenant)
            });
        }
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_tenant_gets_only_the_optional_receivers_that_it_may_choose_and_has_chosen() {
        let yaml = "incidents:
          receivers:
            - {name: all, url_file: a}
            - {name: open, url_file: a, opt_in: true}
            - {name: of-shop, url_file: a, opt_in: true, tenants: [shop]}
          tenants: {shop: {receivers: [of-shop]}, bank: {receivers: [open, of-shop, absent]}}";
        let settings = crate::parse(yaml).unwrap().incidents;
        let names = |tenant| Vec::from_iter(settings.receivers_of(tenant).map(|one| one.name.clone()));
        assert_eq!(names("shop"), ["all", "of-shop"]);
        assert_eq!(names("bank"), ["all", "open"]);
        assert_eq!(names("other"), ["all"]);
    }

    #[test]
    fn unusable_labels_headers_and_certificates_are_refused() {
        for (fields, field) in [
            ("labels: {service: a}", ".labels.service"),
            ("labels: {a-b: c}", ".labels.a-b"),
            ("headers: {Content-Type: a}", ".headers.Content-Type"),
            ("bearer_file: a, header_files: {authorization: b}", ""),
            ("certificate_file: a", ""),
            ("topics: []", ".topics"),
        ] {
            let yaml = format!("incidents: {{receivers: [{{name: a, url_file: a, {fields}}}]}}");
            let error = crate::parse(&yaml).unwrap_err();
            assert_eq!(error.problems()[0].field, format!("incidents.receivers[0]{field}"));
        }
    }
}
