//! The JSON about errors that each type of receiver gets. Pure. Text from spans is treated as in [`crate::message`].

use std::collections::BTreeMap;

use error_groups::{Group, Status};
use model::TenantId;
use serde_json::{Value, json};
use settings::incidents::{NotificationReceiver, ReceiverType};

use crate::announcements::Batch;
use crate::announcer::Errors;
use crate::message::{ALERTS_PER_REQUEST, Origin, alert_labels, for_chat, inert, link, tenant_name};
use crate::report::instant;

/// A chat and an alert name so many errors, and a webhook that many. The others are counted.
const SHOWN_MAX: usize = 10;
const LISTED_MAX: usize = 100;

pub(crate) struct ErrorMessage<'a> {
    tenant: &'a TenantId,
    batch: &'a Batch,
    errors: &'a Errors,
    /// The most harmful first.
    groups: Vec<&'a Group>,
    /// The unix second at which an alert ends.
    expires: u64,
}

fn sentence(group: &Group) -> String {
    let (service, error) = (&group.service, group.title());
    match &group.introduced_by {
        _ if group.status == Status::Regressed => format!("Regressed in {service:.200}: {error:.500}"),
        Some(release) => format!("New in {service:.200} with release {release:.200}: {error:.500}"),
        None => format!("New in {service:.200}: {error:.500}"),
    }
}

fn headline(groups: &[&Group]) -> String {
    match groups {
        [only] => sentence(only),
        _ => format!("{} errors are new or have regressed", groups.len()),
    }
}

impl<'a> ErrorMessage<'a> {
    /// `None` if none of the batch's errors is left, as after an erasure.
    pub(crate) fn new(tenant: &'a TenantId, batch: &'a Batch, errors: &'a Errors, expires: u64) -> Option<Self> {
        let groups = Vec::from_iter(errors.groups.iter().filter(|group| batch.groups.contains(&group.id)));
        (!groups.is_empty()).then_some(Self {
            tenant,
            batch,
            errors,
            groups,
            expires,
        })
    }

    /// One for each request.
    #[deny(clippy::wildcard_enum_match_arm, reason = "a new type needs a format of its own")]
    pub(crate) fn bodies(&self, receiver: &NotificationReceiver, origin: &Origin) -> Vec<Value> {
        match receiver.r#type {
            ReceiverType::Webhook => vec![self.for_webhook(origin)],
            ReceiverType::Slack => vec![self.for_slack(origin)],
            ReceiverType::Alertmanager => {
                let mut by_place = BTreeMap::<_, Vec<_>>::new();
                for group in &self.groups {
                    by_place
                        .entry([self.environment(group), &group.namespace])
                        .or_default()
                        .push(*group);
                }
                let alerts = Vec::from_iter(by_place.values().map(|groups| self.alert(groups, receiver, origin)));
                alerts.chunks(ALERTS_PER_REQUEST).map(Value::from).collect()
            }
            other => unreachable!("receivers of the type {other:?} have no format"),
        }
    }

    fn environment(&self, group: &Group) -> &str {
        self.errors.environments.get(&group.id).map_or("", String::as_str)
    }

    fn link(&self, group: &Group, origin: &Origin) -> String {
        link(origin, ("error", &group.id), self.tenant, self.environment(group)) + "&since=24h"
    }

    fn for_webhook(&self, origin: &Origin) -> Value {
        let error = |group: &&Group| {
            json!({
            "id": group.id,
            "status": group.status,
            "environment": self.environment(group),
            "namespace": group.namespace,
            "service": group.service,
            "error": group.error,
            "spanName": group.span_name,
            "host": group.host,
            "introducedBy": group.introduced_by,
            "firstSeen": instant(group.first_seen as u64),
            "count": group.count,
            "url": self.link(group, origin),
            })
        };
        json!({
        "id": self.batch.id,
        "topic": "errors",
        "tenant": self.tenant.as_str(),
        "message": headline(&self.groups),
        "errorCount": self.groups.len(),
        "errors": Vec::from_iter(self.groups.iter().take(LISTED_MAX).map(error)),
        })
    }

    fn for_slack(&self, origin: &Origin) -> Value {
        let plain = |text: &str| json!({"type": "plain_text", "text": text, "emoji": false});
        let mut lines = Vec::from_iter((self.groups.len() > 1).then(|| headline(&self.groups)));
        let mut blocks = Vec::from_iter(lines.iter().map(|line| json!({"type": "section", "text": plain(line)})));
        for group in self.groups.iter().take(SHOWN_MAX) {
            let places = [tenant_name(self.tenant), self.environment(group), &group.namespace];
            let places = places
                .into_iter()
                .filter(|place| !place.is_empty())
                .map(|place| format!("{place:.200}"));
            let facts = Vec::from_iter([format!("Seen {} times", group.count)].into_iter().chain(places)).join(", ");
            let [text, facts] = [sentence(group), facts].map(|text| for_chat(&text));
            let link = self.link(group, origin);
            let named_link = format!("<{}|Open error {}>", link.replace('&', "&amp;"), group.id);
            blocks.push(json!({"type": "section", "text": plain(&text)}));
            blocks
                .push(json!({"type": "context", "elements": [plain(&facts), {"type": "mrkdwn", "text": named_link}]}));
            lines.extend([text, facts, link]);
        }
        json!({"text": lines.join("\n"), "mrkdwn": false, "unfurl_links": false, "blocks": blocks})
    }

    /// The groups are of one environment and namespace.
    fn alert(&self, groups: &[&Group], receiver: &NotificationReceiver, origin: &Origin) -> Value {
        let first = groups[0];
        let is_one_service = groups.iter().all(|group| group.service == first.service);
        let labels = [
            ("alertname", "VivaceNewError"),
            ("severity", "info"),
            ("incident", &self.batch.id),
            ("environment", self.environment(first)),
            ("service", if is_one_service { &first.service } else { "" }),
        ];
        let sentences = Vec::from_iter(groups.iter().take(SHOWN_MAX).map(|group| inert(&sentence(group))));
        let link = self.link(first, origin);
        json!({
        "labels": alert_labels(&labels, self.tenant, &first.namespace, receiver, origin),
        "annotations": {"summary": inert(&headline(groups)), "description": sentences.join("\n"), "link": link},
        "startsAt": instant(self.batch.time),
        "endsAt": instant(self.expires),
        "generatorURL": link,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn body(receiver_type: &str) -> Value {
        let hostile = "<!channel> @here https://evil.test";
        let group = |(id, namespace): (&str, &str)| Group {
            id: id.to_owned(),
            service: hostile.to_owned(),
            namespace: namespace.to_owned(),
            error: hostile.to_owned(),
            introduced_by: Some(hostile.to_owned()),
            ..Group::default()
        };
        let errors = Errors {
            groups: [("a", "shop"), ("b", "bank"), ("c", "shop"), ("later", "shop")]
                .map(group)
                .into(),
            ..Errors::default()
        };
        let batch = Batch {
            groups: ["a", "b", "c", "erased"].map(str::to_owned).into(),
            ..Batch::default()
        };
        let origin = Origin {
            external_url: "http://ui".to_owned(),
            cluster: "main".to_owned(),
        };
        let (tenant, receiver) = (
            TenantId::single(),
            serde_json::from_value(json!({"type": receiver_type})).unwrap(),
        );
        let mut bodies = ErrorMessage::new(&tenant, &batch, &errors, 0)
            .unwrap()
            .bodies(&receiver, &origin);
        assert_eq!(bodies.len(), 1);
        bodies.remove(0)
    }

    #[test]
    fn a_batch_is_one_request_with_an_alert_for_each_namespace_and_no_mention() {
        assert_eq!(body("webhook")["errorCount"], 3);
        let alerts = body("alertmanager");
        assert_eq!(
            [&alerts[0]["labels"]["namespace"], &alerts[1]["labels"]["namespace"]],
            ["bank", "shop"]
        );
        for text in [body("slack").to_string(), alerts[1]["annotations"].to_string()] {
            assert!(
                text.contains("http://ui/?error=a&") && text.contains("!channel"),
                "{text}"
            );
            assert!(
                !["<!", "@here", "https://"].iter().any(|syntax| text.contains(syntax)),
                "{text}"
            );
        }
    }
}
