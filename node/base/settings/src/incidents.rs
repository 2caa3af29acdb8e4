//! Settings of incident detection, and the receivers of its notifications.

use std::path::PathBuf;

use crate::problem::Problems;
use crate::section::{named, section};

const RECEIVERS_MAX: usize = 100;

section! {
    /// Incident detection and notifications.
    #[non_exhaustive]
    pub struct IncidentSettings {
        /// Whether the leader detects incidents on a timer. If not, only a scrape of `/metrics/changes` does.
        enabled: bool = true,
        /// The address of the web UI, for the links in notifications. Absent: `localhost`, with the port of `listen.http`.
        #[serde(skip_serializing_if = "Option::is_none")]
        external_url: Option<String> = None,
        /// Each receiver that matches an incident is told when it opens and when it ends.
        receivers: Vec<NotificationReceiver> = Vec::new(),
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
        /// A PEM file with the CAs that are trusted. Absent: those of the system.
        #[serde(skip_serializing_if = "Option::is_none")]
        ca_file: Option<PathBuf> = None,
        /// Only incidents of these tenants. Empty: of all.
        tenants: Vec<String> = Vec::new(),
        /// Only incidents in these deployment environments. Empty: in all.
        environments: Vec<String> = Vec::new(),
        /// Only incidents whose root cause is in one of these namespaces. Empty: in any.
        namespaces: Vec<String> = Vec::new(),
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

impl NotificationReceiver {
    /// Whether it is told of an incident in this place.
    pub fn matches(&self, tenant: &str, environment: &str, namespace: &str) -> bool {
        let allows = |wanted: &[String], value: &str| wanted.is_empty() || wanted.iter().any(|one| one == value);
        allows(&self.tenants, tenant) && allows(&self.environments, environment) && allows(&self.namespaces, namespace)
    }
}

impl IncidentSettings {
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
                problems.required("name", &receiver.name);
                problems.required("url_file", &receiver.url_file);
                if receiver.url_file.to_string_lossy().contains("://") {
                    problems.add("url_file", "must be the path of a file: write the URL into that file");
                }
                if self.receivers[..at].iter().any(|earlier| earlier.name == receiver.name) {
                    problems.add("name", "is that of an earlier receiver");
                }
            });
        }
    }
}
