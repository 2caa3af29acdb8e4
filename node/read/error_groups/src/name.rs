//! The labels that tell groups apart, and the TraceQL for their spans.

use comparison::conditions::{any_of, equals, name_is};
use counts::Key;
use fingerprint::ErrorGroup;
use query::regex_literal;
use query::value::Static;

use crate::GroupId;

/// Matches the `span:peer` of a host that has no name.
const ADDRESS: &str = r"[0-9.]*(:[0-9]+)?|\[.*|.*:.*:.*";

/// An [`ErrorGroup`]. A group adds up environments.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Name<'a> {
    pub(crate) service: &'a str,
    pub(crate) namespace: &'a str,
    pub(crate) error: &'a str,
    pub(crate) span_name: &'a str,
    pub(crate) host: String,
    pub(crate) is_other: bool,
}

impl<'a> Name<'a> {
    /// `None` for a key that counts no error.
    pub(crate) fn of(key: &'a Key) -> Option<Self> {
        let subject = key.subject.as_ref()?;
        let is_other = subject.is_unlisted;
        Some(Self {
            service: key.service.name(),
            namespace: key.service.namespace(),
            error: if is_other { conventions::OTHER } else { &subject.text },
            span_name: &subject.span_name,
            host: if is_other { String::new() } else { key.host() },
            is_other,
        })
    }

    pub(crate) fn id(&self) -> GroupId {
        let group = ErrorGroup {
            service: self.service,
            namespace: self.namespace,
            error: self.error,
            span_name: self.span_name,
            host: &self.host,
            is_other: self.is_other,
        };
        GroupId(group.id())
    }

    /// The error and the span name, which the groups of a service's hosts share.
    pub(crate) fn without_host(&self) -> (&'a str, &'a str) {
        (self.error, self.span_name)
    }

    /// The conditions on its spans, besides that on their service. `has_hosts`: its error also has groups with a host.
    pub(crate) fn conditions(&self, has_hosts: bool) -> [Option<String>; 4] {
        let failed = Some("span:failed = true".to_owned());
        if self.is_other {
            return [failed, None, None, None];
        }
        let error = match self.error {
            "" => "span:error = nil".to_owned(),
            text => equals("span:error", text),
        };
        let name = (!self.span_name.is_empty()).then(|| name_is(self.span_name));
        let peer_matches = |pattern: &str| format!("span:peer =~ {}", Static::str(pattern));
        let host = match self.host.as_str() {
            "" => has_hosts.then(|| any_of([r#"!(span:peerType = "host")"#.to_owned(), peer_matches(ADDRESS)])),
            host => {
                let host = Vec::from_iter(host.split('*').map(regex_literal)).join("[0-9][^.]*");
                Some(format!(
                    r#"span:peerType = "host" && {}"#,
                    peer_matches(&format!("{host}(:[0-9]+)?"))
                ))
            }
        };
        [failed, name, Some(error), host]
    }

    /// An entry of `classification.rules` that marks the group as expected, for settings and resources alike.
    pub(crate) fn rule(&self) -> Option<String> {
        // Any other name would need the escapes of YAML. The id alone is exact too.
        let is_plain = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '.' | ':' | '/' | ' ');
        let service = match !self.service.is_empty() && self.service.chars().all(is_plain) {
            true => format!("service: ['{}'], ", self.service),
            false => String::new(),
        };
        let id = self.id();
        (!self.is_other).then(|| {
            format!("- name: expected-{id}\n  match: {{{service}group: ['{id}']}}\n  set: {{failed: false}}\n")
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_id_never_changes() {
        let name = Name {
            service: "payment",
            namespace: "shop",
            error: "HTTP 402",
            span_name: "POST /v2/charges",
            host: String::new(),
            is_other: false,
        };
        assert_eq!(name.id().to_string(), "bbcf1ed3e98ba28f");
        assert_eq!(GroupId::parse(&name.id().to_string()), Some(name.id()));
        assert_eq!(GroupId::parse("+123456789abcdef"), None);
    }
}
