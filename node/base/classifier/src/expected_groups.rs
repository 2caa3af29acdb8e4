//! Applies the rules that name error groups. A span's group follows from the verdicts of its trace, so they come after all others.
//!
//! An id does not tell its version, so a rule applies to a group of that id in any version of the grouping.

use fingerprint::{ErrorGroup, ErrorTexts, GroupingVersion};
use hashbrown::HashMap;

use crate::Classifier;
use crate::origins::{Outcome, Reason, attribute_errors};
use crate::rule_table::{RuleSet, members};
use crate::span::Span;
use crate::span_texts::{SpanTexts, TextPass};
use crate::verdict::{Peer, Role, SpanClassification};

impl Classifier {
    /// Marks the spans of those groups as expected, and the spans that only pass their errors on.
    pub(crate) fn expect_groups<E>(
        &mut self,
        spans: &mut [Span],
        read: &mut impl FnMut(&mut Self, &mut [Span], &mut TextPass<'_>) -> Result<(), E>,
    ) -> Result<(), E> {
        let rules = self.rules.clone();
        let of_groups = rules.table().of_groups;
        if of_groups == 0 {
            return Ok(());
        }
        let by_service = self.rulings.by_service.clone();
        let rules_of = |span: &Span| by_service.get(span.service as usize).unwrap_or(&0) & of_groups;
        if !spans.iter().any(|span| rules_of(span) != 0 && span.may_fail(&rules)) {
            return Ok(());
        }
        let verdicts = self.classify(spans);
        let is_wanted = |at: &usize| rules_of(&spans[*at]) != 0 && verdicts[*at].may_tell_error();
        let wanted = Vec::from_iter((0..spans.len()).filter(is_wanted));
        let count = spans.len();
        let mut read = |text: &mut TextPass<'_>| read(self, spans, text);
        let texts = SpanTexts::read(ErrorTexts::sources(), count, wanted.iter().copied(), &mut read)?;
        let by_version = GroupingVersion::ALL
            .map(|version| self.expecting_rules(spans, &verdicts, &wanted, &texts, version, &rules_of));
        for (position, at) in wanted.into_iter().enumerate() {
            if let Some(rule) = by_version.iter().filter_map(|rules| rules[position]).min() {
                self.apply_failed(rule, &mut spans[at]);
            }
        }
        Ok(())
    }

    /// For each of the `wanted` spans: the rule that names its group in one version.
    fn expecting_rules(
        &self,
        spans: &[Span],
        verdicts: &[SpanClassification],
        wanted: &[usize],
        texts: &SpanTexts<7>,
        version: GroupingVersion,
        rules_of: &impl Fn(&Span) -> RuleSet,
    ) -> Vec<Option<usize>> {
        let mut errors = HashMap::new();
        let mut outcomes = Vec::from_iter(verdicts.iter().enumerate().map(|(at, verdict)| {
            let parent = spans[at].parent;
            let has_local_parent = (parent as usize) < at && spans[parent as usize].service == spans[at].service;
            Outcome {
                parent: has_local_parent.then_some(parent),
                has_local_parent,
                ..Outcome::of(verdict)
            }
        }));
        for &at in wanted {
            let describe = |texts: [&str; 7]| {
                let texts = ErrorTexts {
                    version,
                    ..ErrorTexts::new(texts)
                };
                (
                    fingerprint::shown(&texts.fingerprint()).into_owned(),
                    Reason::of(&texts),
                )
            };
            let error = errors
                .entry(texts.of(at))
                .or_insert_with_key(|numbers| texts.with(*numbers, describe));
            outcomes[at].reason = error.1;
        }
        let attributions = attribute_errors(&outcomes);
        // By the span that describes an error: the rule that expects it.
        let mut expected = HashMap::new();
        for &at in wanted.iter().filter(|at| verdicts[**at].failure.is_some()) {
            let described_by = attributions[at].described_by;
            let (error, reason) = &errors[&texts.of(described_by as usize)];
            let ids = self.group_ids(&spans[at], &verdicts[at], error, reason.is_some());
            let names_group = |rule: &usize| {
                let mut groups = self.rules.table().rules[*rule].conditions.groups.iter();
                groups.any(|group| u64::from_str_radix(group, 16).is_ok_and(|id| ids.contains(&id)))
            };
            expected.extend(
                members(rules_of(&spans[at]))
                    .find(names_group)
                    .map(|rule| (described_by, rule)),
            );
        }
        let rule_of = |at: &usize| expected.get(&attributions[*at].described_by).copied();
        wanted.iter().map(rule_of).collect()
    }

    /// The span's group for a reader who sees its callee, and for one who does not.
    fn group_ids(&self, span: &Span, verdict: &SpanClassification, error: &str, tells_reason: bool) -> [u64; 2] {
        let service = &self.services()[span.service as usize];
        let mut namespaces = service.iter().skip(1).take(2).flatten();
        let name = self.text(span.name.text);
        let pattern = conventions::name_pattern(name);
        let call = verdict.call.filter(|call| call.peer == Peer::Host);
        let host = call.map(|call| conventions::host_pattern(self.text(call.name)));
        let group = ErrorGroup {
            service: self.service_name(span.service),
            namespace: namespaces.find(|text| **text != 0).map_or("", |text| self.text(*text)),
            error,
            span_name: match verdict.role == Role::Request && tells_reason {
                true => "",
                false => pattern.as_deref().unwrap_or(name),
            },
            host: host.as_deref().unwrap_or_default(),
            is_other: false,
        };
        let is_answered = call.is_some_and(|call| call.other.is_some());
        let answered = ErrorGroup {
            host: if is_answered { "" } else { group.host },
            ..group
        };
        [answered.id(), group.id()]
    }
}
