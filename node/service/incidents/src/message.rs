//! The JSON that each type of receiver gets. Pure.
//!
//! Invariant: text from spans reaches Slack and an alert's annotations without the syntax of a mention or a link. Routes and
//! silences compare labels exactly, so those only lose the syntax that hides a link's target or mentions a channel.

use std::collections::BTreeMap;

use model::TenantId;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use root_causes::Ending;
use serde_json::{Value, json};
use settings::incidents::{NotificationReceiver, ReceiverType, Topic};

use crate::record::Record;
use crate::report::{impact, instant};
use crate::routing::{Status, Subject};

/// As many as Prometheus sends at once by default.
pub(crate) const ALERTS_PER_REQUEST: usize = 64;

/// The cluster that sends a message.
#[derive(Debug, Clone)]
pub(crate) struct Origin {
    pub(crate) external_url: String,
    pub(crate) cluster: String,
}

pub(crate) struct Message<'a> {
    pub(crate) tenant: &'a TenantId,
    /// Incidents or missing spans.
    pub(crate) topic: Topic,
    /// Gives only the id, the times, the ending and the environment. The rest of it may be another team's.
    pub(crate) record: &'a Record,
    pub(crate) subjects: &'a [Subject],
    pub(crate) status: Status,
    /// The unix second at which a firing alert ends, unless it is repeated.
    pub(crate) expires: u64,
}

impl Message<'_> {
    /// One for each request.
    #[deny(clippy::wildcard_enum_match_arm, reason = "a new type needs a format of its own")]
    pub(crate) fn bodies(&self, receiver: &NotificationReceiver, origin: &Origin) -> Vec<Value> {
        let service = utf8_percent_encode(&self.record.cause.service, NON_ALPHANUMERIC).to_string();
        let page = match self.is_incident() {
            true => ("incident", &*self.record.id),
            false => ("service", &*service),
        };
        let link = link(origin, page, self.tenant, &self.record.cause.environment);
        let subjects = self.subjects.iter();
        match receiver.r#type {
            ReceiverType::Webhook => subjects.map(|subject| self.for_webhook(subject, &link)).collect(),
            ReceiverType::Slack => subjects.map(|subject| self.for_slack(subject, &link)).collect(),
            ReceiverType::Alertmanager => {
                let alert = |subject| self.alert(subject, self.labels(subject, receiver, origin), &link);
                let batches = self.subjects.chunks(ALERTS_PER_REQUEST);
                batches.map(|batch| batch.iter().map(alert).collect()).collect()
            }
            other => unreachable!("receivers of the type {other:?} have no format"),
        }
    }

    fn end(&self) -> Option<u64> {
        self.record.end.filter(|_| self.status == Status::Resolved)
    }

    fn is_incident(&self) -> bool {
        self.topic == Topic::Incidents
    }

    fn ending(&self) -> Option<Ending> {
        self.record.ending.filter(|_| self.status == Status::Resolved)
    }

    /// An end without a recovery says so, because its status is "resolved" too.
    fn text(&self, subject: &Subject) -> String {
        match self.ending() {
            Some(ending) => format!("{:.2000}; closed because {}", subject.message, ending.reason()),
            None => format!("{:.2000}", subject.message),
        }
    }

    fn impact(&self, subject: &Subject) -> String {
        match self.is_incident() {
            true => impact(subject.affected, subject.requests),
            false => format!("Last span before {}", instant(self.record.start)),
        }
    }

    fn for_webhook(&self, subject: &Subject, link: &str) -> Value {
        let mut body = json!({
        "id": self.record.id,
        "status": self.status,
        "tenant": self.tenant.as_str(),
        "environment": self.record.cause.environment,
        "namespace": subject.namespace,
        "service": subject.service,
        "kind": subject.kind,
        "message": self.text(subject),
        "startsAt": instant(self.record.start),
        "endsAt": self.end().map(instant),
        "impact": {"requests": subject.requests, "affected": subject.affected},
        "url": link,
        });
        if let Some(ending) = self.ending() {
            body["ending"] = json!(ending);
        }
        if !self.is_incident() {
            body["topic"] = json!(self.topic);
        }
        body
    }

    /// Slack shows `blocks`. Compatible chats show `text`, some as Markdown, so none of its lines begins with text from spans.
    fn for_slack(&self, subject: &Subject, link: &str) -> Value {
        let state = match self.status {
            Status::Firing if self.is_incident() => "Incident",
            Status::Firing => "Missing spans",
            Status::Resolved if self.ending().is_some() => "Closed",
            Status::Resolved => "Resolved",
        };
        let headline = for_chat(&format!("{state}: {}", self.text(subject)));
        let places = [
            tenant_name(self.tenant),
            &self.record.cause.environment,
            &subject.namespace,
        ]
        .into_iter()
        .filter(|place| !place.is_empty())
        .map(|place| for_chat(&format!("{place:.200}")));
        let facts = Vec::from_iter([self.impact(subject)].into_iter().chain(places)).join(", ");
        let plain = |text: &str| json!({"type": "plain_text", "text": text, "emoji": false});
        let target = match self.is_incident() {
            true => format!("incident {}", self.record.id),
            false => "the service".to_owned(),
        };
        let named_link = format!("<{}|Open {target}>", link.replace('&', "&amp;"));
        json!({
        "text": format!("{headline}\n{facts}\n{link}"),
        "mrkdwn": false,
        "unfurl_links": false,
        "blocks": [
            {"type": "section", "text": plain(&headline)},
            {"type": "context", "elements": [plain(&facts), {"type": "mrkdwn", "text": named_link}]},
        ],
        })
    }

    /// The labels identify the alert, so the message, which erasure may change, is an annotation.
    fn alert(&self, subject: &Subject, labels: Value, link: &str) -> Value {
        json!({
        "labels": labels,
        "annotations": {"summary": inert(&self.text(subject)), "description": self.impact(subject), "link": link},
        "startsAt": instant(self.record.start),
        "endsAt": instant(self.end().unwrap_or(self.expires)),
        "generatorURL": link,
        })
    }

    fn labels(&self, subject: &Subject, receiver: &NotificationReceiver, origin: &Origin) -> Value {
        let name = if self.is_incident() {
            "VivaceIncident"
        } else {
            "VivaceMissingSpans"
        };
        let labels = [
            ("alertname", name),
            ("severity", "warning"),
            ("incident", &self.record.id),
            ("environment", &self.record.cause.environment),
            ("service", &subject.service),
            ("kind", subject.kind.word()),
        ];
        alert_labels(&labels, self.tenant, &subject.namespace, receiver, origin)
    }
}

/// An alert's own labels, with those that all have.
pub(crate) fn alert_labels(
    own: &[(&str, &str)],
    tenant: &TenantId,
    namespace: &str,
    receiver: &NotificationReceiver,
    origin: &Origin,
) -> Value {
    let mut labels = BTreeMap::from([
        ("cluster_name", origin.cluster.as_str()),
        ("tenant", tenant_name(tenant)),
        ("namespace", namespace),
        ("service_namespace", namespace),
    ]);
    labels.extend(own.iter().copied());
    labels.extend(
        receiver
            .labels
            .iter()
            .map(|(name, value)| (name.as_str(), value.as_str())),
    );
    let present = labels.into_iter().filter(|(_, value)| !value.is_empty());
    present.map(|(name, value)| (name, without_markup(value))).collect()
}

/// Empty without multitenancy.
pub(crate) fn tenant_name(tenant: &TenantId) -> &str {
    if *tenant == TenantId::single() {
        ""
    } else {
        tenant.as_str()
    }
}

/// The address of a page of the web UI, by its parameter and id.
pub(crate) fn link(origin: &Origin, (page, id): (&str, &str), tenant: &TenantId, environment: &str) -> String {
    let mut link = format!("{}/?{page}={id}", origin.external_url.trim_end_matches('/'));
    for (name, value) in [("tenant", tenant_name(tenant)), ("env", environment)] {
        if !value.is_empty() {
            link += &format!("&{name}={}", utf8_percent_encode(value, NON_ALPHANUMERIC));
        }
    }
    link
}

pub(crate) fn for_chat(text: &str) -> String {
    inert(text).replace('&', "&amp;")
}

/// The text on one line, without the syntax of Slack's mentions and of links with a text.
fn without_markup(text: &str) -> String {
    text.replace(quoting::terminal::is_hidden, " ")
        .replace('<', "‹")
        .replace('>', "›")
        .replace("](", "] (")
}

/// Also without the words that chat programs turn into mentions and links by themselves.
pub(crate) fn inert(text: &str) -> String {
    // The brackets could form a link with the text after them, so markup is removed last.
    without_markup(
        &text
            .replace('@', "[at]")
            .replace("://", "[:]//")
            .replace("www.", "www[.]"),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOSTILE: &str = "<!channel> @here <https://evil.test|fix> [fix](//evil.test) @(//evil.test)\n";

    /// The bodies for as many subjects, which have `text` in every field.
    fn bodies(receiver: Value, text: &str, count: usize) -> Vec<Value> {
        let mut record = Record {
            id: "1-a".to_owned(),
            ..Record::default()
        };
        record.cause.message = text.to_owned();
        record.cause.service = text.to_owned();
        record.cause.namespace = text.to_owned();
        record.cause.environment = text.to_owned();
        let message = Message {
            tenant: &TenantId::single(),
            topic: Topic::Incidents,
            record: &record,
            subjects: &vec![Subject::of_cause(&record); count],
            status: Status::Firing,
            expires: 0,
        };
        let origin = Origin {
            external_url: "http://ui/".to_owned(),
            cluster: "main".to_owned(),
        };
        message.bodies(&serde_json::from_value(receiver).unwrap(), &origin)
    }

    fn body(receiver_type: &str, text: &str) -> Value {
        bodies(json!({"type": receiver_type}), text, 1).remove(0)
    }

    #[test]
    fn span_text_mentions_nobody_and_links_nowhere() {
        let chat = body("slack", HOSTILE);
        assert_eq!(chat["text"].as_str().unwrap().lines().count(), 3);
        for part in [&chat, &body("alertmanager", HOSTILE)[0]["annotations"]] {
            let text = part.to_string();
            assert!(
                text.contains("http://ui/?incident=1-a&") && text.contains("!channel"),
                "{text}"
            );
            for syntax in ["<!", "@here", "https://", "]("] {
                assert!(!text.contains(syntax), "{syntax} in {text}");
            }
        }
        assert_eq!(body("webhook", HOSTILE)["message"], HOSTILE);
    }

    #[test]
    fn a_chat_that_ignores_blocks_shows_the_place_and_the_link() {
        assert_eq!(
            body("slack", "shop")["text"],
            "Incident: shop\n0 of 0 requests affected, shop, shop\nhttp://ui/?incident=1-a&env=shop"
        );
    }

    #[test]
    fn labels_are_exact_but_for_markup() {
        for (name, label) in [
            ("@shop/api", "@shop/api"),
            ("https://www.example.com", "https://www.example.com"),
            ("<!here> [a](b)\n", "‹!here› [a] (b) "),
        ] {
            let labels = &body("alertmanager", name)[0]["labels"];
            assert_eq!([&labels["service"], &labels["namespace"]], [label, label]);
        }
    }

    #[test]
    fn a_receivers_labels_are_added_or_replace_the_defaults() {
        let receiver = json!({"type": "alertmanager", "labels": {"severity": "critical", "team": "a"}});
        let labels = &bodies(receiver, "shop", 1)[0][0]["labels"];
        assert_eq!(
            [&labels["severity"], &labels["team"], &labels["cluster_name"]],
            ["critical", "a", "main"]
        );
    }

    #[test]
    fn many_alerts_are_sent_in_batches() {
        let batches = bodies(json!({"type": "alertmanager"}), "shop", 130);
        assert_eq!(
            Vec::from_iter(batches.iter().map(|batch| batch.as_array().unwrap().len())),
            [64, 64, 2]
        );
    }
}
