//! The rows of services, operations and pods, and the curves of all requests and of those from outside. Each has the filter that
//! finds its spans.

use std::collections::BTreeSet;

use comparison::conditions::{all_of, any_of, equals, first_is, first_meets, operation_is};
use comparison::pods::split_pod_name;
use counts::definitions::{POD, RELEASE};
use counts::{Breakdown, Key, Table};
use serde_json::{Value, json};

use super::rows::Writer;
use super::services::{Chosen, Namespaces, in_any_environment, name_is};

/// Keeps the filters of `roots` and `all` short enough for a URL.
const EDGE_SERVICES_MAX: usize = 50;
const REQUEST: &str = r#"span:role = "request""#;
/// A view may hide the parents that make spans requests.
const PRESUMED_REQUEST: &str = r#"span:entry = "orphan""#;

/// An internal span whose parent a view does not show. The parent may be another team's, or may not have ended yet.
fn is_presumed(key: &Key) -> bool {
    key.is_orphan && !key.is_incoming()
}

/// The requests of a table. Presumed ones count only for a service that has no others.
pub(crate) fn requests_among(table: &Table, is_chosen: impl Fn(&Key) -> bool) -> Table {
    let certain = BTreeSet::from_iter(
        table
            .keys()
            .iter()
            .filter(|key| !is_presumed(key))
            .map(|key| key.service.name()),
    );
    table.regroup(|key| {
        let is_step = is_presumed(key) && certain.contains(key.service.name());
        (is_chosen(key) && !is_step).then(|| key.clone())
    })
}

/// The condition on the requests of all these rows, without that on their services.
fn role_of_all(rows: &Table) -> String {
    let presumed = rows.keys().iter().filter(|key| key.is_orphan);
    let presumed = BTreeSet::from_iter(presumed.map(|key| key.service.name()));
    if presumed.is_empty() {
        return REQUEST.to_owned();
    }
    if rows.keys().iter().all(|key| key.is_orphan) {
        return PRESUMED_REQUEST.to_owned();
    }
    let services = (presumed.len() <= EDGE_SERVICES_MAX).then(|| any_of(presumed.into_iter().map(name_is)));
    any_of([
        REQUEST.to_owned(),
        all_of([Some(PRESUMED_REQUEST.to_owned()), services]),
    ])
}

fn endpoint_is(name: &str) -> String {
    operation_is(name).unwrap_or_else(|| equals("span:operation", ""))
}

/// Labels a row by pod. `requests` is the condition on the requests of its service.
fn label_pod(key: &Key, requests: &str, row: &mut Value) {
    let pod_is = first_is(&POD, &key.name);
    let sent_release_is = first_is(&RELEASE, &key.detail);
    row["pod"] = json!(*key.name);
    row["filter"] = format!("{requests} && {pod_is} && {sent_release_is}").into();
    row["podFilter"] = format!("{requests} && {pod_is}").into();
    // Without a version or an image tag, the pod-template hash tells releases apart.
    match split_pod_name(&key.name).filter(|_| key.detail.is_empty()) {
        Some((_, hash)) => {
            let has_hash = first_meets(&POD, &|field| format!(r#"{field} =~ ".*-{hash}-[^-]{{5}}""#));
            row["release"] = hash.into();
            row["releaseFilter"] = format!("{requests} && {sent_release_is} && {has_hash}").into();
        }
        None => {
            row["release"] = json!(*key.detail);
            if !key.detail.is_empty() {
                row["releaseFilter"] = format!("{requests} && {sent_release_is}").into();
            }
        }
    }
}

impl Writer {
    pub(super) fn requests(
        &mut self,
        table: &Table,
        breakdown: Breakdown,
        chosen: Chosen<'_>,
        operation: Option<&str>,
    ) {
        let requests = requests_among(table, |key| {
            chosen.has(&key.service) && operation.is_none_or(|name| *name == *key.name)
        });
        let serving = BTreeSet::from_iter(
            requests
                .keys()
                .iter()
                .filter(|key| key.is_incoming())
                .map(|key| key.service.name()),
        );
        let rows = requests.regroup(|key| {
            Some(Key {
                service: in_any_environment(&key.service),
                kind: 0,
                is_root: false,
                is_orphan: is_presumed(key),
                ..key.clone()
            })
        });
        let namespaces = Namespaces::of(table);
        if breakdown == Breakdown::Services || operation.is_some() {
            let filter = all_of([
                namespaces.of_chosen(chosen),
                Some(role_of_all(&rows)),
                operation.map(endpoint_is),
            ]);
            self.head["all"] = self.curves(&rows.regroup(|_| Some(Key::default())), filter);
        }
        if breakdown == Breakdown::Services {
            self.roots(&requests, namespaces.of_chosen(chosen));
        }
        self.write_rows(&rows, |key, row| {
            row["isIncoming"] = serving.contains(key.service.name()).into();
            if key.is_orphan {
                row["isPresumed"] = true.into();
            }
            let role = if key.is_orphan { PRESUMED_REQUEST } else { REQUEST };
            let requests = format!("{} && {role}", namespaces.condition(&key.service));
            match breakdown {
                Breakdown::Operations => {
                    row["operation"] = json!(*key.name);
                    row["filter"] = format!("{requests} && {}", endpoint_is(&key.name)).into();
                }
                Breakdown::Pods => label_pod(key, &requests, row),
                _ => row["filter"] = requests.into(),
            }
        });
    }

    /// `chosen` is the condition on the service that the request names.
    fn roots(&mut self, requests: &Table, chosen: Option<String>) {
        let mut at_edge = requests.edge_services();
        at_edge.truncate(EDGE_SERVICES_MAX);
        let is_from_outside =
            |key: &Key| key.is_root || (key.is_orphan && key.is_incoming() && at_edge.contains(&key.service.name()));
        let names = Vec::from_iter(at_edge.iter().map(|name| name_is(name)));
        let entries = match names.join(" || ").as_str() {
            "" => r#"span:entry = "root""#.to_owned(),
            names => format!(r#"(span:entry = "root" || (span:entry = "orphan" && {REQUEST} && ({names})))"#),
        };
        let roots = requests.regroup(|key| is_from_outside(key).then(Key::default));
        self.head["roots"] = self.curves(&roots, all_of([chosen, Some(entries)]));
    }
}
