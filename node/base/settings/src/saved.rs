//! The queries that the settings declare, and the bounds of what readers save and archive.

use std::collections::BTreeSet;
use std::fmt::Display;

use crate::limits::{LimitSettings, Limits};
use crate::problem::{Problem, Problems};
use crate::quantity::Period;
use crate::section::section;

/// The maximum age of a trace that is archived while `archive_age_max` is absent.
pub const ARCHIVE_AGE_DEFAULT: Period = Period::days(365);
/// The largest `archive_traces_max`. The ring has four bytes of each trace's id, in a record of limited size.
pub const ARCHIVE_TRACES_MOST: u32 = 2_000;
/// The most queries in one list of `saved_queries`.
pub const DECLARED_MAX: usize = 100;
pub const NAME_CHARS_MAX: usize = 200;
pub const QUERY_BYTES_MAX: usize = 8_192;
/// In [`DeclaredQuery::views`], stands for every view.
pub const ANY_VIEW: &str = "*";
const SINCE_MAX: Period = Period::days(3_650);

section! {
    /// A saved query that the settings declare. Readers can run it, but cannot change it.
    pub struct DeclaredQuery {
        /// The name under which it is listed.
        name: String = String::new(),
        /// The end of its address, `/?saved=ID`. Absent: the name, so that a new name changes the address.
        #[serde(skip_serializing_if = "Option::is_none")]
        id: Option<String> = None,
        /// A TraceQL search or metrics query.
        query: String = String::new(),
        /// Its time range, which ends now.
        since: Period = Period::hours(1),
        /// The restricted views whose readers also see it, each as the `spans` filter of its grant, or `*` for all. Readers
        /// without a view always see it.
        #[serde(skip_serializing_if = "Vec::is_empty")]
        views: Vec<String> = Vec::new(),
    }
}

impl DeclaredQuery {
    pub fn id(&self) -> &str {
        self.id.as_deref().unwrap_or(&self.name)
    }
}

/// The first field of a saved query that is out of bounds, and its problem. This crate does not know TraceQL.
pub fn bounds_problem(name: &str, query: &str, since: Period) -> Option<(&'static str, String)> {
    if !is_name(name) {
        return Some(("name", format!("must have 1 to {NAME_CHARS_MAX} characters")));
    }
    if query.trim().is_empty() || query.len() > QUERY_BYTES_MAX {
        return Some(("query", format!("must have 1 to {QUERY_BYTES_MAX} bytes")));
    }
    let is_range = (Period::secs(1)..=SINCE_MAX).contains(&since) && since.duration().subsec_nanos() == 0;
    (!is_range).then(|| ("since", format!("must be whole seconds, from 1s to {SINCE_MAX}")))
}

fn is_name(text: &str) -> bool {
    !text.trim().is_empty() && text.chars().count() <= NAME_CHARS_MAX
}

pub(crate) fn check(limits: &Limits, problems: &mut Problems) {
    if let Some(age) = limits.archive_age_max {
        problems.between("archive_age_max", age, Period::secs(1), crate::policy::FOREVER);
    }
    problems.between("archive_traces_max", limits.archive_traces_max, 1, ARCHIVE_TRACES_MOST);
    problems.not_zero("archive_bytes_max", limits.archive_bytes_max.0);
    problems.names_at_most("saved_queries", limits.saved_queries.len(), DECLARED_MAX, "queries");
    let mut ids = BTreeSet::new();
    for (at, declared) in limits.saved_queries.iter().enumerate() {
        let place = |field: &str| format!("saved_queries[{at}].{field}");
        if let Some((field, problem)) = bounds_problem(&declared.name, &declared.query, declared.since) {
            problems.add(&place(field), problem);
        } else if !is_name(declared.id()) {
            problems.add(&place("id"), format!("must have 1 to {NAME_CHARS_MAX} characters"));
        } else if !ids.insert(declared.id()) {
            problems.add(&place("id"), "an earlier query has the same id, or this id as its name");
        }
    }
}

impl LimitSettings {
    /// The tenant's own `saved_queries`, and then the default ones with other ids.
    pub fn declared_queries(&self, tenant: &str) -> Vec<&DeclaredQuery> {
        let own = self.tenants.get(tenant).and_then(|patch| patch.saved_queries.as_ref());
        let mut ids = BTreeSet::new();
        let all = own.into_iter().flatten().chain(&self.defaults.saved_queries);
        all.filter(|declared| ids.insert(declared.id())).collect()
    }

    /// The queries and views in `saved_queries` that `parse` refuses.
    pub fn saved_query_problems<T, E: Display>(&self, parse: impl Fn(&str) -> Result<T, E>) -> Vec<Problem> {
        let own = self.tenants.iter();
        let own = own.filter_map(|(tenant, patch)| Some((format!("tenants.{tenant}"), patch.saved_queries.as_ref()?)));
        let mut problems = Vec::new();
        for (section, list) in std::iter::once(("defaults".to_owned(), &self.defaults.saved_queries)).chain(own) {
            for (at, declared) in list.iter().enumerate() {
                let views = declared.views.iter().filter(|view| *view != ANY_VIEW);
                let texts = std::iter::once(("query", &declared.query)).chain(views.map(|view| ("views", view)));
                problems.extend(texts.filter_map(|(field, text)| {
                    Some(Problem {
                        message: parse(text).err()?.to_string(),
                        field: format!("limits.{section}.saved_queries[{at}].{field}"),
                    })
                }));
            }
        }
        problems
    }
}

#[cfg(test)]
mod tests {
    use crate::parse;

    #[test]
    fn a_tenant_has_its_own_queries_and_the_default_ones_with_other_ids() {
        let text = "limits: {defaults: {saved_queries: [{name: a, query: x}, {name: b, query: x}]},
            tenants: {shop: {saved_queries: [{name: mine, id: b, query: x}]}}}";
        let limits = parse(text).unwrap().limits;
        let names = |tenant| Vec::from_iter(limits.declared_queries(tenant).iter().map(|one| one.name.as_str()));
        assert_eq!(names("shop"), ["mine", "a"]);
        assert_eq!(names("other"), ["a", "b"]);
    }

    #[test]
    fn each_mistake_names_its_field() {
        for (fields, expected) in [
            ("saved_queries: [{query: x}]", "saved_queries[0].name"),
            ("saved_queries: [{name: a}]", "saved_queries[0].query"),
            (
                "saved_queries: [{name: a, query: x, since: 1500ms}]",
                "saved_queries[0].since",
            ),
            (
                "saved_queries: [{name: a, query: x}, {name: a, query: z}]",
                "saved_queries[1].id",
            ),
            ("archive_traces_max: 2001", "archive_traces_max"),
            ("archive_age_max: 0s", "archive_age_max"),
        ] {
            let error = parse(&format!("limits: {{defaults: {{{fields}}}}}")).unwrap_err();
            assert_eq!(error.problems()[0].field, format!("limits.defaults.{expected}"));
        }
    }
}
