//! The JSON that each type of receiver gets. Pure.
//!
//! Invariant: text from spans reaches Slack, and Alertmanager's templates, without the syntax of a mention or a link.

use model::TenantId;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::{Value, json};
use settings::incidents::ReceiverType;

use crate::journal::Status;
use crate::record::Record;
use crate::report::{impact, instant};

/// Alertmanager resolves an alert that is not repeated for this many seconds.
const ALERT_LIFETIME: u64 = 15 * 60;

pub(crate) struct Message<'a> {
    pub(crate) tenant: &'a TenantId,
    pub(crate) record: &'a Record,
    pub(crate) status: Status,
    /// Unix seconds.
    pub(crate) now: u64,
}

impl Message<'_> {
    pub(crate) fn body(&self, receiver: ReceiverType, external_url: &str) -> Value {
        let link = self.link(external_url);
        match receiver {
            ReceiverType::Slack => self.for_slack(&link),
            ReceiverType::Alertmanager => self.for_alertmanager(&link),
            _ => self.for_webhook(&link),
        }
    }

    /// Empty without multitenancy.
    fn tenant_name(&self) -> &str {
        if *self.tenant == TenantId::single() {
            ""
        } else {
            self.tenant.as_str()
        }
    }

    fn link(&self, external_url: &str) -> String {
        let mut link = format!("{}/?incident={}", external_url.trim_end_matches('/'), self.record.id);
        for (name, value) in [("tenant", self.tenant_name()), ("env", &self.record.cause.environment)] {
            if !value.is_empty() {
                link += &format!("&{name}={}", utf8_percent_encode(value, NON_ALPHANUMERIC));
            }
        }
        link
    }

    fn end(&self) -> Option<u64> {
        self.record.end.filter(|_| self.status == Status::Resolved)
    }

    fn for_webhook(&self, link: &str) -> Value {
        let Record {
            id,
            start,
            cause,
            impact,
            ..
        } = self.record;
        json!({
        "id": id,
        "status": self.status,
        "tenant": self.tenant.as_str(),
        "environment": cause.environment,
        "namespace": cause.namespace,
        "service": cause.service,
        "kind": cause.kind,
        "message": cause.message,
        "startsAt": instant(*start),
        "endsAt": self.end().map(instant),
        "impact": {"requests": impact.requests, "affected": impact.affected},
        "url": link,
        })
    }

    fn for_slack(&self, link: &str) -> Value {
        let cause = &self.record.cause;
        let state = if self.status == Status::Firing {
            "Incident"
        } else {
            "Resolved"
        };
        let headline = inert(&format!("{state}: {}", cause.message)).replace('&', "&amp;");
        let places = [self.tenant_name(), &cause.environment, &cause.namespace]
            .into_iter()
            .filter(|place| !place.is_empty());
        let facts = Vec::from_iter(
            places
                .map(|place| inert(&format!("{place:.200}")).replace('&', "&amp;"))
                .chain([impact(self.record)]),
        );
        let plain = |text: &str| json!({"type": "plain_text", "text": text, "emoji": false});
        let link = json!({"type": "mrkdwn", "text": format!("<{}|Open incident {}>", link.replace('&', "&amp;"), self.record.id)});
        json!({
        "text": headline,
        "mrkdwn": false,
        "unfurl_links": false,
        "blocks": [
            {"type": "section", "text": plain(&headline)},
            {"type": "context", "elements": [plain(&facts.join(", ")), link]},
        ],
        })
    }

    /// The labels identify the alert, so the message, which erasure may change, is an annotation.
    fn for_alertmanager(&self, link: &str) -> Value {
        let cause = &self.record.cause;
        let labels = [
            ("alertname", "VivaceIncident"),
            ("severity", "warning"),
            ("incident", &self.record.id),
            ("tenant", self.tenant_name()),
            ("environment", &cause.environment),
            ("service_namespace", &cause.namespace),
            ("service", &cause.service),
            ("kind", cause.kind.word()),
        ];
        let labels = labels
            .into_iter()
            .filter(|(_, value)| !value.is_empty())
            .map(|(name, value)| (name, inert(value)));
        json!([{
        "labels": Value::from_iter(labels),
        "annotations": {"summary": inert(&cause.message), "description": impact(self.record), "link": link},
        "startsAt": instant(self.record.start),
        "endsAt": instant(self.end().unwrap_or(self.now + ALERT_LIFETIME)),
        "generatorURL": link,
        }])
    }
}

/// The text on one line, without the syntax by which chat programs make mentions and links.
fn inert(text: &str) -> String {
    const REPLACED: [(&str, &str); 6] = [
        ("<", "‹"),
        (">", "›"),
        ("@", "[at]"),
        ("://", "[:]//"),
        ("www.", "www[.]"),
        ("](", "] ("),
    ];
    REPLACED
        .iter()
        .fold(text.replace(quoting::terminal::is_hidden, " "), |text, (from, to)| {
            text.replace(from, to)
        })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn span_text_mentions_nobody_and_links_nowhere() {
        let hostile = "<!channel> @here <https://evil.test|fix> [fix](//evil.test)\n";
        let mut record = Record {
            id: "1-a".to_owned(),
            ..Record::default()
        };
        record.cause.message = hostile.to_owned();
        record.cause.service = hostile.to_owned();
        record.cause.environment = hostile.to_owned();
        let message = Message {
            tenant: &TenantId::single(),
            record: &record,
            status: Status::Firing,
            now: 0,
        };
        for receiver in [ReceiverType::Slack, ReceiverType::Alertmanager] {
            let body = message.body(receiver, "http://ui/").to_string();
            assert!(
                body.contains("http://ui/?incident=1-a&") && body.contains("!channel"),
                "{body}"
            );
            for syntax in ["<!", "@here", "https://", "](", "\\n"] {
                assert!(!body.contains(syntax), "{syntax} in {body}");
            }
        }
        assert_eq!(message.body(ReceiverType::Webhook, "")["message"], hostile);
    }
}
