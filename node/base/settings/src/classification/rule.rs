//! A rule that corrects the role, failure, operation or peer of the spans that it matches.

use std::collections::BTreeMap;

use conventions::{RULE_CONDITIONS_MAX, RULES_MAX};
use schemars::JsonSchema;
use serde::{Deserialize, Deserializer, Serialize};

use crate::problem::Problems;

const PATTERNS_MAX: usize = 16;
/// The classifier takes a longer text for an empty one.
const TEXT_BYTES_MAX: usize = 256;

/// One rule of classification.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct Rule {
    /// The name by which a span's details and a dry run show the rule.
    pub name: String,
    /// The spans to which it applies.
    #[serde(rename = "match")]
    pub conditions: Conditions,
    /// The verdicts that they get.
    #[serde(rename = "set")]
    pub effects: Effects,
}

/// A span must meet each condition that is given.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct Conditions {
    /// The `service.name`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub service: Option<Patterns>,
    /// The name of the instrumentation scope.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub scope: Option<Patterns>,
    /// The span's name.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub name: Option<Patterns>,
    /// The span's kind.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub kind: Option<Kind>,
    /// By key: the value of a span attribute.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub attributes: BTreeMap<String, Patterns>,
    /// The name of an event.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub event: Option<Patterns>,
    /// The type or a message of an error or exception.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<Patterns>,
    /// The id of an error group, as `vivace errors` lists it. Goes only with `service` and `failed: false`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub group: Option<Patterns>,
}

/// A verdict that is not given stays as it is.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct Effects {
    /// The span's role.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub role: Option<Role>,
    /// Whether it has failed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub failed: Option<bool>,
    /// The name under which its request is counted.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub operation: Option<String>,
    /// The span attribute that has this name.
    #[serde(alias = "operationAttribute", skip_serializing_if = "Option::is_none")]
    pub operation_attribute: Option<String>,
    /// The name of a call's host, database or queue.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub peer: Option<String>,
    /// The span attribute that has this name.
    #[serde(alias = "peerAttribute", skip_serializing_if = "Option::is_none")]
    pub peer_attribute: Option<String>,
    /// The type of a call's peer.
    #[serde(alias = "peerType", skip_serializing_if = "Option::is_none")]
    pub peer_type: Option<PeerType>,
}

/// A span's kind. One without a kind is internal.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Kind {
    Internal = 1,
    Server,
    Client,
    Producer,
    Consumer,
}

/// A span's role.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Role {
    Request,
    Call,
    HealthCheck,
    Detail,
    /// A call only if it fails outside of another.
    Connection,
    /// A request only with a sign of a message.
    Poll,
}

/// The type of a call's peer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum PeerType {
    Host,
    Database,
    Queue,
}

/// Texts in which `*` stands for any text, and of which one must match. A single one needs no list, and a number no quotes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Patterns(pub Vec<String>);

impl<'de> Deserialize<'de> for Patterns {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        #[derive(Deserialize)]
        #[serde(untagged)]
        enum Scalar {
            Flag(bool),
            Number(i64),
            Text(String),
        }

        #[derive(Deserialize)]
        #[serde(
            untagged,
            expecting = "a text, a whole number, a boolean or a list of them is expected"
        )]
        enum Written {
            One(Scalar),
            List(Vec<Scalar>),
        }

        let list = match Written::deserialize(deserializer)? {
            Written::One(only) => vec![only],
            Written::List(list) => list,
        };
        Ok(Self(Vec::from_iter(list.into_iter().map(|scalar| match scalar {
            Scalar::Flag(flag) => flag.to_string(),
            Scalar::Number(number) => number.to_string(),
            Scalar::Text(text) => text,
        }))))
    }
}

fn fits(text: &str) -> bool {
    (1..=TEXT_BYTES_MAX).contains(&text.len())
}

pub(super) fn check(rules: &[Rule], problems: &mut Problems) {
    const FIELD: &str = "classification.rules";
    if rules.len() > RULES_MAX {
        return problems.add(FIELD, format!("has more than {RULES_MAX} entries"));
    }
    let conditions = rules.iter().map(|rule| &rule.conditions);
    let on_values = conditions.map(|of| of.attributes.len() + of.event.iter().len() + of.error.iter().len());
    if on_values.sum::<usize>() > RULE_CONDITIONS_MAX {
        let message = format!("has more than {RULE_CONDITIONS_MAX} conditions on attributes, events and errors");
        return problems.add(FIELD, message);
    }
    for (at, rule) in rules.iter().enumerate() {
        let mut add = |field: &str, message: &str| problems.add(&format!("{FIELD}[{at}].{field}"), message);
        if !fits(&rule.name) {
            add("name", &format!("must be 1 to {TEXT_BYTES_MAX} bytes"));
        } else if rules[..at].iter().any(|earlier| earlier.name == rule.name) {
            add("name", "is the name of an earlier rule");
        }
        rule.conditions.check(&mut add);
        rule.effects.check(&mut add);
        rule.check_groups(&mut add);
    }
}

impl Rule {
    /// A span's group follows from its other verdicts, so such a rule cannot change those.
    fn check_groups(&self, add: &mut impl FnMut(&str, &str)) {
        let Some(Patterns(ids)) = &self.conditions.group else {
            return;
        };
        let is_id = |id: &String| id.len() == 16 && id.bytes().all(|digit| digit.is_ascii_hexdigit());
        let conditions = Conditions {
            service: self.conditions.service.clone(),
            group: self.conditions.group.clone(),
            ..Conditions::default()
        };
        let effects = Effects {
            failed: Some(false),
            ..Effects::default()
        };
        if !ids.iter().all(is_id) {
            add("match.group", "must be ids of 16 hexadecimal digits, in quotes");
        } else if self.conditions != conditions || self.effects != effects {
            add("match.group", "goes only with service, and with set: {failed: false}");
        }
    }
}

impl Conditions {
    fn check(&self, add: &mut impl FnMut(&str, &str)) {
        if *self == Self::default() {
            add(
                "match",
                "needs a condition: service, scope, name, kind, attributes, event, error or group",
            );
        }
        let named = [
            ("service", &self.service),
            ("scope", &self.scope),
            ("name", &self.name),
            ("event", &self.event),
            ("error", &self.error),
            ("group", &self.group),
        ];
        let named = named
            .into_iter()
            .filter_map(|(field, patterns)| Some((field.to_owned(), patterns.as_ref()?)));
        let attributes = self
            .attributes
            .iter()
            .map(|(key, patterns)| (format!("attributes.{key}"), patterns));
        for (field, Patterns(list)) in named.chain(attributes) {
            if !(1..=PATTERNS_MAX).contains(&list.len()) || !list.iter().all(|pattern| fits(pattern)) {
                let message = format!("must have 1 to {PATTERNS_MAX} patterns of 1 to {TEXT_BYTES_MAX} bytes");
                add(&format!("match.{field}"), &message);
            }
        }
        if !self.attributes.keys().all(|key| fits(key)) {
            add(
                "match.attributes",
                &format!("a key must be 1 to {TEXT_BYTES_MAX} bytes"),
            );
        }
    }
}

impl Effects {
    fn check(&self, add: &mut impl FnMut(&str, &str)) {
        if *self == Self::default() {
            add("set", "needs a role, failed, an operation, a peer or its type");
        }
        for (field, fixed, attribute) in [
            ("set.operation", &self.operation, &self.operation_attribute),
            ("set.peer", &self.peer, &self.peer_attribute),
        ] {
            if fixed.is_some() && attribute.is_some() {
                add(field, "excludes the attribute for it: give one of the two");
            }
            if !fixed.iter().chain(attribute).all(|text| fits(text)) {
                add(
                    field,
                    &format!("the name or its attribute must be 1 to {TEXT_BYTES_MAX} bytes"),
                );
            }
        }
    }
}
