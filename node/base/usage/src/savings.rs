//! The saving from dropping a span name or an attribute, and the rule that drops it.

use quoting::config::literal;
use serde::{Deserialize, Serialize};

use crate::{OTHERS, Share, TenantUsage};

/// The name of the service of spans that have none.
pub const NO_SERVICE: &str = "(no service)";
/// The longest key of a rule of redaction.
const KEY_BYTES_MAX: usize = 1_024;
/// In a rule of redaction, this stands for many keys.
const LLM_MESSAGES: &str = "llm:messages";

/// The figures assume that new spans resemble the stored ones.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Saving {
    /// Its part of the tenant's growth.
    pub bytes_per_day: u64,
    /// Its part of the size at which the tenant levels off.
    pub plateau_bytes: u64,
    pub kind: RuleKind,
    /// YAML.
    pub rule: String,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum RuleKind {
    /// A filter processor of the OpenTelemetry Collector.
    #[default]
    CollectorFilter,
    /// An entry of `redact`, in the node's settings or in a resource.
    Redact,
}

impl TenantUsage {
    /// Adds the savings to the breakdown.
    pub fn add_savings(&mut self) {
        let Some(breakdown) = &mut self.breakdown else {
            return;
        };
        let totals = &self.totals;
        let add = |share: &mut Share, kind: RuleKind, rule: Option<String>| {
            let part = |of: u64| (of as f64 * share.bytes as f64 / totals.stored_bytes.max(1) as f64) as u64;
            share.saving = rule.map(|rule| Saving {
                bytes_per_day: part(totals.growth_bytes_per_day),
                plateau_bytes: part(totals.plateau_bytes),
                kind,
                rule,
            });
        };
        for share in &mut breakdown.span_names {
            let rule = collector_filter(share);
            add(share, RuleKind::CollectorFilter, rule);
        }
        for share in &mut breakdown.attributes {
            let rule = redact_rule(&share.name);
            add(share, RuleKind::Redact, rule);
        }
    }
}

fn collector_filter(share: &Share) -> Option<String> {
    let service = match share.service.as_deref().filter(|_| share.name != OTHERS)? {
        NO_SERVICE => "nil".to_owned(),
        name => literal(name),
    };
    Some(format!(
        "processors:\n  filter/noisy:\n    error_mode: ignore\n    trace_conditions:\n      \
         - 'resource.attributes[\"service.name\"] == {service} and span.name == {}'\n",
        literal(&share.name)
    ))
}

/// `None` for a part of a span that is no attribute, and for a key that a rule would take for a pattern.
fn redact_rule(name: &str) -> Option<String> {
    let key = name.strip_prefix("span.").or_else(|| name.strip_prefix("event."))?;
    let is_pattern = key.contains('*') || key.eq_ignore_ascii_case(LLM_MESSAGES);
    let is_valid = (1..=KEY_BYTES_MAX).contains(&key.len());
    (is_valid && !is_pattern).then(|| format!("- {{attribute: {}, with: drop}}\n", literal(key)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Breakdown, Totals};

    #[test]
    fn quotes_variables_and_control_characters_are_escaped() {
        let rule = redact_rule("span.é \"a\\' ${b}\n\u{1f600}").unwrap();
        assert!(
            rule.contains(r#" "é \"a\\\u0027 \u0024{b}\u000a\U0001f600","#),
            "{rule}"
        );
    }

    #[test]
    fn only_rows_that_one_rule_drops_have_a_saving() {
        let share = |name: &str, service: Option<&str>| Share {
            name: name.to_owned(),
            service: service.map(str::to_owned),
            bytes: 25,
            ..Share::default()
        };
        let attributes = [
            "span.db.statement",
            "(span ids)",
            "span.a*",
            "event.llm:messages",
            "span.",
        ];
        let mut usage = TenantUsage {
            totals: Totals {
                stored_bytes: 100,
                growth_bytes_per_day: 40,
                plateau_bytes: 400,
                ..Totals::default()
            },
            breakdown: Some(Breakdown {
                span_names: vec![share("ping", Some("web")), share(OTHERS, None)],
                attributes: attributes.map(|name| share(name, None)).into(),
                ..Breakdown::default()
            }),
            ..TenantUsage::default()
        };
        usage.add_savings();
        let Breakdown {
            span_names, attributes, ..
        } = usage.breakdown.unwrap();
        let savings = Vec::from_iter(
            span_names
                .into_iter()
                .chain(attributes)
                .filter_map(|share| share.saving),
        );
        let [filter, redact] = &savings[..] else {
            panic!("{savings:?}");
        };
        assert_eq!((filter.bytes_per_day, filter.plateau_bytes), (10, 100));
        assert!(
            filter.rule.ends_with("== \"web\" and span.name == \"ping\"'\n"),
            "{}",
            filter.rule
        );
        assert_eq!(redact.rule, "- {attribute: \"db.statement\", with: drop}\n");
    }
}
