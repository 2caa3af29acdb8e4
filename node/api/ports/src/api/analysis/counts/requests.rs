//! The rows of services, operations and pods, and the curves of all requests and of those from outside.

use std::collections::BTreeSet;

use counts::{Breakdown, Key, Table};

use serde_json::json;

use super::rows::Writer;
use super::services::{Chosen, in_any_environment, name_is};

/// Keeps the filter of `roots` short enough for a URL.
const EDGE_SERVICES_MAX: usize = 50;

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
        if breakdown == Breakdown::Services || operation.is_some() {
            self.head["all"] = self.curves(&rows.regroup(|_| Some(Key::default())));
        }
        if breakdown == Breakdown::Services {
            self.roots(&requests);
        }
        self.write_rows(&rows, |key, row| {
            row["isIncoming"] = serving.contains(key.service.name()).into();
            if key.is_orphan {
                row["isPresumed"] = true.into();
            }
            match breakdown {
                Breakdown::Operations => row["operation"] = json!(*key.name),
                Breakdown::Pods => {
                    row["pod"] = json!(*key.name);
                    row["release"] = json!(*key.detail);
                }
                _ => {}
            }
        });
    }

    fn roots(&mut self, requests: &Table) {
        let mut at_edge = requests.edge_services();
        at_edge.truncate(EDGE_SERVICES_MAX);
        let is_from_outside =
            |key: &Key| key.is_root || (key.is_orphan && key.is_incoming() && at_edge.contains(&key.service.name()));
        let mut roots = self.curves(&requests.regroup(|key| is_from_outside(key).then(Key::default)));
        let names = Vec::from_iter(at_edge.iter().map(|name| name_is(name)));
        if !roots.is_null() {
            roots["filter"] = match names.join(" || ").as_str() {
                "" => r#"span:entry = "root""#.into(),
                names => {
                    format!(r#"(span:entry = "root" || (span:entry = "orphan" && span:role = "request" && ({names})))"#)
                        .into()
                }
            };
        }
        self.head["roots"] = roots;
    }
}
