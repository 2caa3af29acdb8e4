//! The queries of `keep` and `erase` that were written for another grouping of errors.
//!
//! `span:error` has other values than it had for their author, so they might delete what they were meant to spare. They delete nothing
//! until their text changes. A new cluster records that it has none, and the first leader of any other records those that it finds.

use std::collections::BTreeSet;

use consensus::ring::RingState;
use model::TenantId;
use query::TraceSelector;
use settings::LimitSettings;
use twox_hash::XxHash3_64;

use super::records::{FORMER_RULES, Record};

/// Queries are stored as hashes, because they may spell a secret.
fn hash(query: &str) -> u64 {
    XxHash3_64::oneshot(query.as_bytes())
}

fn reads_error_groups(query: &str) -> bool {
    TraceSelector::parse(query).is_ok_and(|selector| selector.reads_error_groups())
}

/// `None` until they are recorded.
fn recorded(state: &RingState) -> Option<BTreeSet<u64>> {
    match serde_json::from_slice(&state.tenants.get(&TenantId::new(FORMER_RULES).ok()?)?.settings) {
        Ok(Record::FormerRules(hashes)) => Some(hashes),
        _ => None,
    }
}

/// Whether the query must delete nothing.
pub(crate) fn is_paused(state: &RingState, query: &str) -> bool {
    recorded(state).map_or_else(|| reads_error_groups(query), |hashes| hashes.contains(&hash(query)))
}

/// Each query with the name of its setting.
fn queries(limits: &LimitSettings) -> impl Iterator<Item = (String, &String)> {
    let of_defaults = [
        ("keep", Some(&limits.defaults.keep)),
        ("erase", Some(&limits.defaults.erase)),
    ];
    let of_tenants = limits.tenants.iter().map(|(tenant, own)| {
        let lists = [("keep", own.keep.as_ref()), ("erase", own.erase.as_ref())];
        (format!("tenants.{tenant}"), lists)
    });
    of_tenants
        .chain([("defaults".to_owned(), of_defaults)])
        .flat_map(|(scope, lists)| {
            let named = lists.map(|(name, list)| (format!("limits.{scope}.{name}"), list.into_iter().flatten()));
            named.into_iter().flat_map(|(name, list)| {
                list.enumerate()
                    .map(move |(at, query)| (format!("{name}[{at}]"), query))
            })
        })
}

/// The record, if the ring lacks it.
pub(super) fn to_record(state: &RingState, limits: &LimitSettings) -> Option<Record> {
    let former = queries(limits).filter(|(_, query)| reads_error_groups(query));
    recorded(state)
        .is_none()
        .then(|| Record::FormerRules(former.map(|(_, query)| hash(query)).collect()))
}

pub(super) fn notice(state: &RingState, limits: &LimitSettings) -> Option<String> {
    let hashes = recorded(state)?;
    let mut paused = queries(limits).filter(|(_, query)| hashes.contains(&hash(query)));
    let (setting, _) = paused.next()?;
    let others = match paused.count() {
        0 => String::new(),
        others => format!(" The same holds for {others} more queries."),
    };
    Some(format!(
        "the deletions of {setting} are paused: it names span:error or span:errorOrigin, whose values have changed with this version.{others} \
         Check what it matches now, and write it anew: any change of its text resumes them"
    ))
}

#[cfg(test)]
mod tests {
    use consensus::ring::Body;

    use super::*;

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
        let (limits, mut state) = (settings::parse(&yaml).unwrap().limits, RingState::default());
        let paused = |state: &RingState| [former, rewritten, other].map(|query| is_paused(state, query));
        assert_eq!(paused(&state), [true, true, false]);

        let Body::PutTenant { tenant, settings } = to_record(&state, &limits).unwrap().put().unwrap() else {
            panic!("a record is a tenant of the ring");
        };
        let record = consensus::ring::TenantRecord { settings, version: 1 };
        std::sync::Arc::make_mut(&mut state.tenants).insert(tenant, record);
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
