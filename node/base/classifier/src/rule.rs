//! The form of a rule. Tenants write rules, and `libraries` has the built-in ones.

use std::collections::BTreeMap;

use model::proto::{write_sized, write_varint};

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Rule {
    pub name: String,
    pub conditions: Conditions,
    pub effects: Effects,
}

/// A span matches if it meets every list that is not empty. In the patterns, `*` stands for any text.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Conditions {
    pub services: Vec<String>,
    pub scopes: Vec<String>,
    pub names: Vec<String>,
    /// OTLP's `SpanKind`s. A span without a kind is internal.
    pub kinds: Vec<u8>,
    /// By key: patterns for the value of a span attribute.
    pub attributes: BTreeMap<String, Vec<String>>,
    /// Patterns for the name of an event.
    pub events: Vec<String>,
    /// Patterns for the type or a message of the span's error.
    pub errors: Vec<String>,
    /// The ids of error groups. Such a rule has no further condition but `services`, and only marks errors as expected.
    pub groups: Vec<String>,
}

/// For each field, the first matching rule that sets it decides.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Effects {
    pub role: Option<RuleRole>,
    pub failed: Option<bool>,
    pub operation: Option<RuleText>,
    pub peer: Option<RuleText>,
    pub peer_type: Option<PeerType>,
    /// The library leaves the status `OK` if a handler throws, and records that exception twice. Only built-in rules set this.
    pub records_escape_twice: bool,
}

/// The first four are final. The others tell the general rules what the span does; tenants have the first two of those.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RuleRole {
    Request,
    Call,
    HealthCheck,
    Detail,
    /// Prepares or finishes a call, and is one only if it fails outside of any.
    Connection,
    /// Waits for messages, and is a request only with a sign of one.
    Poll,
    /// Processes a message, whatever its attributes say.
    Process,
    /// An internal span that is no job, even as a root.
    Step,
    /// A [`RuleRole::Connection`] that has the statement of the next executions.
    Preparation,
    Execution,
    /// A [`RuleRole::Detail`] whose failure is that of the call around it or beside it.
    Socket,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RuleText {
    Fixed(String),
    /// The value of this span attribute. A span without it keeps its own text.
    Attribute(String),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PeerType {
    Host,
    Database,
    Queue,
}

/// The order within a list changes no verdict.
pub(crate) fn write_list(out: &mut Vec<u8>, list: &[String]) {
    let mut sorted = Vec::from_iter(list);
    sorted.sort_unstable();
    write_varint(out, list.len() as u64);
    sorted.iter().for_each(|text| write_sized(out, text.as_bytes()));
}

impl Rule {
    /// Appends all that can change a verdict, for the hash of the rules. So a new name does not outdate stored counts.
    pub(crate) fn write(&self, out: &mut Vec<u8>) {
        let Conditions {
            services,
            scopes,
            names,
            kinds,
            attributes,
            events,
            errors,
            groups,
        } = &self.conditions;
        for list in [services, scopes, names, events, errors] {
            write_list(out, list);
        }
        // Rules without groups keep the hash that stored counts have.
        if !groups.is_empty() {
            write_list(out, groups);
        }
        write_sized(out, kinds);
        write_varint(out, attributes.len() as u64);
        for (key, patterns) in attributes {
            write_sized(out, key.as_bytes());
            write_list(out, patterns);
        }
        let Effects {
            role,
            failed,
            operation,
            peer,
            peer_type,
            records_escape_twice,
        } = &self.effects;
        let choices = [
            role.map(|role| role as u8),
            failed.map(u8::from),
            peer_type.map(|peer| peer as u8),
        ];
        out.extend(choices.map(|choice| choice.unwrap_or(u8::MAX)));
        out.push(u8::from(*records_escape_twice));
        for text in [operation, peer] {
            let (tag, text) = match text {
                None => (0, ""),
                Some(RuleText::Fixed(text)) => (1, text.as_str()),
                Some(RuleText::Attribute(key)) => (2, key.as_str()),
            };
            out.push(tag);
            write_sized(out, text.as_bytes());
        }
    }
}
