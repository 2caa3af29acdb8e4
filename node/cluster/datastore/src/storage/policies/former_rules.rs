//! The queries of `keep` and `erase` that were written for another grouping of errors.
//!
//! `span:error` has other values than it had for their author, so they might delete what they were meant to spare. They delete nothing
//! until their text changes. A new cluster records that it has none.
//!
//! Invariant: the record names one version of the grouping. A node of any other version pauses every query that depends on the groups,
//! and as the leader it replaces the record with those that it finds. Release 0.6 does the same, because it cannot read a record with a
//! version. So a rollback, and each further upgrade, pauses the queries again.

use std::collections::BTreeSet;

use consensus::ring::RingState;
use error_groups::GroupingVersion;
use model::TenantId;
use query::TraceSelector;
use serde::{Deserialize, Serialize};
use settings::LimitSettings;
use settings::classification::Classification;
use twox_hash::XxHash3_64;

use super::records::{FORMER_RULES, Record};

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct FormerRules {
    /// The [`GroupingVersion`] for which all other queries were written.
    grouping: u64,
    /// Queries are stored as hashes, because they may spell a secret.
    hashes: BTreeSet<u64>,
}

impl FormerRules {
    pub(super) fn of<'q>(queries: impl IntoIterator<Item = &'q str>) -> Self {
        Self {
            grouping: GroupingVersion::NEWEST as u64,
            hashes: queries.into_iter().map(hash).collect(),
        }
    }
}

fn hash(query: &str) -> u64 {
    XxHash3_64::oneshot(query.as_bytes())
}

/// `None` until they are recorded for this version.
fn recorded(state: &RingState) -> Option<BTreeSet<u64>> {
    match serde_json::from_slice(&state.tenants.get(&TenantId::new(FORMER_RULES).ok()?)?.settings) {
        Ok(Record::FormerRules(former)) if former.grouping == GroupingVersion::NEWEST as u64 => Some(former.hashes),
        _ => None,
    }
}

/// Whether the query must delete nothing.
pub(crate) fn is_paused(state: &RingState, limits: &LimitSettings, query: &str) -> bool {
    match recorded(state) {
        Some(hashes) => hashes.contains(&hash(query)),
        // A job's query need not be in this node's limits.
        None => {
            TraceSelector::parse(query).is_ok_and(|selector| selector.reads_error_groups())
                || queries(limits).any(|own| own.text == query && own.depends_on_groups())
        }
    }
}

/// A query of `keep` or `erase`.
struct Query<'a> {
    setting: String,
    text: &'a str,
    /// Whether it erases by a classification that marks error groups as expected. `keep` also keeps the matches by the built-in
    /// classification, which names no group.
    erases_by_expected_groups: bool,
}

impl Query<'_> {
    fn depends_on_groups(&self) -> bool {
        TraceSelector::parse(self.text).is_ok_and(|selector| {
            selector.reads_error_groups() || (self.erases_by_expected_groups && selector.reads_classification())
        })
    }
}

fn names_groups(classification: &Classification) -> bool {
    classification.rules.iter().any(|rule| rule.conditions.group.is_some())
}

fn queries(limits: &LimitSettings) -> impl Iterator<Item = Query<'_>> {
    let has_groups = |tenant: &String| names_groups(limits.classification(tenant));
    let of_tenants = limits.tenants.iter().map(move |(tenant, own)| {
        let lists = [own.keep.as_ref(), own.erase.as_ref()];
        (format!("tenants.{tenant}"), lists, has_groups(tenant))
    });
    // Tenants inherit the defaults' `erase`, and apply it with their own classification.
    let any_has_groups = names_groups(&limits.defaults.classification) || limits.tenants.keys().any(has_groups);
    let lists = [Some(&limits.defaults.keep), Some(&limits.defaults.erase)];
    let scopes = of_tenants.chain([("defaults".to_owned(), lists, any_has_groups)]);
    let lists = scopes.flat_map(|(scope, [keep, erase], has_groups)| {
        [
            (format!("limits.{scope}.keep"), keep, false),
            (format!("limits.{scope}.erase"), erase, has_groups),
        ]
    });
    lists.flat_map(|(name, list, erases_by_expected_groups)| {
        list.into_iter().flatten().enumerate().map(move |(at, text)| Query {
            setting: format!("{name}[{at}]"),
            text,
            erases_by_expected_groups,
        })
    })
}

/// The record, if the ring lacks it.
pub(super) fn to_record(state: &RingState, limits: &LimitSettings) -> Option<Record> {
    recorded(state).is_none().then(|| {
        let former = queries(limits).filter(Query::depends_on_groups);
        Record::FormerRules(FormerRules::of(former.map(|query| query.text)))
    })
}

pub(super) fn notice(state: &RingState, limits: &LimitSettings) -> Option<String> {
    let hashes = recorded(state).filter(|hashes| !hashes.is_empty())?;
    let mut paused = queries(limits).filter(|query| hashes.contains(&hash(query.text)));
    let setting = paused.next()?.setting;
    let others = match paused.count() {
        0 => String::new(),
        others => format!(" The same holds for {others} more queries."),
    };
    Some(format!(
        "the deletions of {setting} are paused, because this version groups errors differently. The query uses span:error, \
         span:errorOrigin, or a classification that names an error group.{others} Check what it matches now. Then change its text to \
         resume the deletions. Adding a space is enough"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn store(state: &mut RingState, record: &[u8]) {
        let settings = record.to_vec().into();
        let record = consensus::ring::TenantRecord { settings, version: 1 };
        std::sync::Arc::make_mut(&mut state.tenants).insert(TenantId::new(FORMER_RULES).unwrap(), record);
    }

    fn lead(state: &mut RingState, limits: &LimitSettings) {
        store(state, &serde_json::to_vec(&to_record(state, limits).unwrap()).unwrap());
    }

    #[test]
    fn only_the_queries_that_an_upgrade_finds_are_paused_and_only_if_they_read_errors() {
        let [former, rewritten, other] = [
            "{ span:error = nil }",
            "{ span:error = nil  }",
            "{ name = \"span:error\" }",
        ];
        let yaml = format!(
            "limits: {{defaults: {{erase: ['{other}']}}, tenants: {{shop: {{erase: ['{other}', '{former}']}}}}}}"
        );
        let limits = settings::parse(&yaml).unwrap().limits;
        let paused = |state: &RingState| [former, rewritten, other].map(|query| is_paused(state, &limits, query));
        // The records of 0.5, of a cluster that 0.6 has created or upgraded, and of a later version before a rollback.
        for record in [
            "",
            r#"{"former_rules":[]}"#,
            r#"{"former_rules":[2,7]}"#,
            r#"{"former_rules":{"grouping":99,"hashes":[]}}"#,
        ] {
            let mut state = RingState::default();
            if !record.is_empty() {
                store(&mut state, record.as_bytes());
            }
            assert_eq!(paused(&state), [true, true, false], "{record}");
            lead(&mut state, &limits);
            assert_eq!(
                (paused(&state), to_record(&state, &limits)),
                ([true, false, false], None)
            );
            assert!(
                notice(&state, &limits)
                    .unwrap()
                    .contains("limits.tenants.shop.erase[1]")
            );
        }
    }

    #[test]
    fn an_erasure_by_failures_is_paused_only_if_its_tenant_expects_a_group() {
        let expecting =
            "classification: {rules: [{name: a, match: {group: ['bbcf1ed3e98ba28f']}, set: {failed: false}}]}";
        let query = "{ span:failed = false }";
        let [keep, erase] = ["keep", "erase"].map(|list| format!("{list}: ['{query}']"));
        for (defaults, shop, other, expected) in [
            ("", &*format!("{erase}, {expecting}"), "", true),
            (expecting, &erase, "", true),
            (&erase, expecting, "", true),
            ("", &erase, expecting, false),
            (expecting, &keep, "", false),
        ] {
            let yaml =
                format!("limits: {{defaults: {{{defaults}}}, tenants: {{shop: {{{shop}}}, other: {{{other}}}}}}}");
            let (limits, mut state) = (settings::parse(&yaml).unwrap().limits, RingState::default());
            assert_eq!(is_paused(&state, &limits, query), expected, "{yaml}");
            lead(&mut state, &limits);
            assert_eq!(is_paused(&state, &limits, query), expected, "{yaml}");
        }
    }

    #[test]
    fn release_0_6_cannot_read_the_record() {
        let record = serde_json::json!(Record::FormerRules(FormerRules::of([])));
        assert!(
            BTreeSet::<u64>::deserialize(&record["former_rules"]).is_err(),
            "{record}"
        );
    }
}
