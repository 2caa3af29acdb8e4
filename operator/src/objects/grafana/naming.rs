//! The names of data sources. Pure.
//!
//! Grafana's provisioning and grafana-operator identify a data source by its name, and tenants choose theirs.
//!
//! **Always holds:** a cluster's names differ, also for a database that ignores case; a tenant's name begins with that of
//! the cluster's data source, so no tenant can take the name of a data source that is not this cluster's.

use std::collections::BTreeMap;

use super::Datasource;

/// Longest name of a data source in Grafana.
const NAME_MAX: usize = 190;

/// `cluster` is the name of the cluster's data source.
pub(super) fn of_tenant(cluster: &str, chosen: Option<&str>, display_name: &str) -> String {
    let prefix = format!("{cluster}: ");
    match chosen {
        Some(name) if name.starts_with(&prefix) => name.to_owned(),
        _ => prefix + chosen.unwrap_or(display_name),
    }
}

/// Appends the tenant id to colliding names, and then the uid to those that still collide.
pub(super) fn make_distinct(sources: &mut [Datasource]) {
    for source in &mut *sources {
        source.name = cut(&source.name, NAME_MAX);
    }
    suffix_collisions(sources, |source| source.tenant.clone());
    // A suffix may give a name that a further tenant has chosen. Each name gets its uid once, so this ends.
    while suffix_collisions(sources, |source| {
        let has_uid = source.name.ends_with(&format!(" ({})", source.uid));
        (!source.is_the_clusters() && !has_uid).then(|| source.uid.clone())
    }) {}
}

/// Returns whether a name has changed.
fn suffix_collisions(sources: &mut [Datasource], suffix: fn(&Datasource) -> Option<String>) -> bool {
    let key = |source: &Datasource| source.name.trim().to_lowercase();
    let mut uses: BTreeMap<String, usize> = BTreeMap::new();
    for source in &*sources {
        *uses.entry(key(source)).or_default() += 1;
    }
    let mut has_changed = false;
    for source in sources {
        if let Some(suffix) = suffix(source).filter(|_| uses[&key(source)] > 1) {
            source.name = with_suffix(&source.name, &suffix);
            has_changed = true;
        }
    }
    has_changed
}

pub(super) fn with_suffix(name: &str, suffix: &str) -> String {
    let suffix = format!(" ({suffix})");
    cut(name, NAME_MAX.saturating_sub(suffix.len())) + &suffix
}

/// Whether a name derives from `owner`, the cluster's namespace and name, so that nobody else has reason to use it.
pub(super) fn is_reserved(owner: &str, name: &str) -> bool {
    let rest = name.strip_prefix(owner);
    rest.is_some_and(|rest| rest.is_empty() || rest.starts_with(": ") || rest.starts_with(" ("))
}

fn cut(name: &str, chars_max: usize) -> String {
    name.chars().take(chars_max).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The first name is the cluster's, and the others are those of the tenants t1, t2, … with the uids u1, u2, ….
    fn distinct(names: &[&str]) -> Vec<String> {
        let source = |(at, name): (usize, &&str)| Datasource {
            tenant: (at > 0).then(|| format!("t{at}")),
            grant: None,
            covers_all_clusters: false,
            uid: format!("u{at}"),
            name: (*name).to_owned(),
            url: String::new(),
            is_default: false,
            editable: false,
            json_data: serde_json::Map::new(),
            token: None,
            ca: None,
        };
        let mut sources: Vec<_> = names.iter().enumerate().map(source).collect();
        make_distinct(&mut sources);
        sources.into_iter().map(|source| source.name).collect()
    }

    #[test]
    fn a_tenant_cannot_take_the_name_of_a_foreign_data_source() {
        for (chosen, expected) in [
            ("Ops/other ", "ops/main: Ops/other "),
            ("ops/other: Bank", "ops/main: ops/other: Bank"),
            ("ops/other (team)", "ops/main: ops/other (team)"),
            ("ops/main: Shop", "ops/main: Shop"),
            ("Prometheus", "ops/main: Prometheus"),
        ] {
            assert_eq!(of_tenant("ops/main", Some(chosen), "shop"), expected);
        }
    }

    #[test]
    fn the_cluster_keeps_its_name_in_any_letter_case() {
        assert_eq!(distinct(&["Tempo", "Tempo"]), ["Tempo", "Tempo (t1)"]);
        assert_eq!(distinct(&["Tempo", "TEMPO "]), ["Tempo", "TEMPO  (t1)"]);
    }

    #[test]
    fn names_that_anticipate_each_suffix_stay_distinct() {
        assert_eq!(
            distinct(&["c", "A", "A", "A (t1)", "A (t1) (u1)"]),
            ["c", "A (t1) (u1)", "A (t2)", "A (t1) (u3)", "A (t1) (u1) (u4)"]
        );
    }
}
