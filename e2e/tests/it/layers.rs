//! Crates, and the modules of a large crate, import each other in one direction.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use crate::tidy::{crate_dependencies, crate_folders, relative_path, rust_files, workspace};

/// The folders of the node's crates, lowest first. A crate may depend on the crates of its own folder and of earlier ones.
const CRATE_LAYERS: &[&str] = &[
    "node/base",
    "node/store",
    "node/read",
    "node/ingest",
    "node/service",
    "node/cluster",
    "node/api",
    "node/cli",
    "node/server",
    "node/testing",
];

/// The exact dependencies of the workspace's crates outside `node/`.
const OUTSIDE_NODE: &[(&str, &[&str])] = &[
    ("crds", &[]),
    (
        "operator",
        &[
            "admin-protocol",
            "conventions",
            "crds",
            "query",
            "quoting",
            "redaction",
            "self-tracing",
            "settings",
            "usage",
        ],
    ),
    ("image", &[]),
    // The oracle judges the product, so the two share no code.
    ("oracle", &[]),
    // The end-to-end tests run binaries only, some of them as containers.
    ("e2e", &["image"]),
];

/// A crate, and those that it must not reach although the layers would allow it.
const INDEPENDENT: &[(&str, &[&str])] = &[
    ("wal", &["model"]),
    // `search` combines the two.
    ("query", &["block"]),
    // Raft replicates the catalog, and knows nothing of blocks.
    ("consensus", &["block"]),
    ("peer", &["backend"]),
    // `backend` connects the two.
    ("ports", &["datastore"]),
    // The server holds the revision, so each commit would recompile a crate that depends on it.
    ("sim", &["server"]),
];

/// A folder, its module's path, and the modules in it. Each may import only those before it.
const MODULE_LAYERS: &[(&str, &str, &[&str])] = &[
    (
        "node/store/shard/src",
        "crate",
        &[
            "error",
            "housekeeping",
            "disk",
            "store",
            "cataloging",
            "live",
            "read",
            "flush",
            "jobs",
            "compaction",
            "indexes",
            "deletion",
            "usage",
            "recovery",
            "fixture",
        ],
    ),
    (
        "node/api/ports/src/api",
        "crate::api",
        &[
            "params",
            "answer",
            "run",
            "tempo",
            "compat",
            "analysis",
            "prometheus",
            "ui",
            "operations",
            "mcp",
            "server",
        ],
    ),
    (
        "node/read/search/src",
        "crate",
        &[
            "error",
            "stats",
            "lookup",
            "piece",
            "fair_scheduler",
            "distributed",
            "caches",
            "chunk",
            "snapshot",
            "context",
            "trace",
            "plan",
            "execute",
            "corrections",
            "queries",
            "workers",
            "fuzzing",
        ],
    ),
    (
        "node/cluster/datastore/src",
        "crate",
        &[
            "error",
            "background",
            "platform",
            "saved",
            "membership",
            "proposals",
            "storage",
            "write",
            "read",
            "scanner",
            "memory_gauges",
            "retention_rules",
            "sampling",
            "orderly_stop",
            "admin_api",
            "joining",
        ],
    ),
    (
        "node/read/root_causes/src",
        "crate",
        &[
            "constants",
            "question",
            "peers",
            "onset",
            "history",
            "unfinished",
            "chart",
            "anomaly",
            "disturbance",
            "search_filter",
            "repeats",
            "answer",
            "releases",
            "observed",
            "examples",
            "traffic",
            "pending",
            "silence",
            "impact",
            "absence",
            "fallout",
            "causes",
            "wording",
            "report",
            "comparing",
            "environments",
            "sampling",
            "lags",
            "attribution",
            "ranking",
            "grouping",
            "rollouts",
            "seasonality",
            "gaps",
            "drops",
            "missing_spans",
            "diagnosis",
            "detection",
            "incident",
            "all_clear",
            "watch",
            "inquiry",
        ],
    ),
];

/// The lines of a file that are neither comments nor tests.
fn product_code(path: &Path) -> Vec<String> {
    let is_test = ["tests", "older_copy"]
        .iter()
        .any(|name| path.with_extension("").iter().any(|part| part == *name));
    let text = if is_test {
        String::new()
    } else {
        std::fs::read_to_string(path).unwrap()
    };
    let lines = text.split("#[cfg(test)]\nmod tests {").next().unwrap().lines();
    lines
        .filter(|line| !line.trim_start().starts_with("//"))
        .map(str::to_owned)
        .collect()
}

/// The first names of the paths in `code` that begin with `prefix`, such as `a` and `c` of `crate::{a::b, c}`.
fn names_after<'a>(code: &'a str, prefix: &str) -> Vec<&'a str> {
    let is_name = |c: char| c.is_alphanumeric() || c == '_';
    let mut names = Vec::new();
    for (at, _) in code
        .match_indices(prefix)
        .filter(|(at, _)| !code[..*at].ends_with("::"))
    {
        let path = &code[at + prefix.len()..];
        let mut starts = vec![0];
        let mut depth = 0;
        for (at, c) in path.char_indices().take_while(|_| path.starts_with('{')) {
            depth += i32::from(c == '{') - i32::from(c == '}');
            match (depth, c) {
                (0, _) => break,
                (1, '{' | ',') => starts.push(at + 1),
                _ => {}
            }
        }
        names.extend(
            starts
                .iter()
                .filter_map(|at| path[*at..].trim_start().split(|c| !is_name(c)).next()),
        );
    }
    names
}

#[test]
fn no_module_imports_a_later_layer() {
    let files = rust_files();
    let mut problems = Vec::new();
    for (folder, parent, layers) in MODULE_LAYERS {
        let folder = workspace().join(folder);
        assert!(folder.is_dir(), "{folder:?}");
        for path in files
            .iter()
            .filter(|path| path.starts_with(&folder) && !path.ends_with("lib.rs"))
        {
            let within = path.strip_prefix(&folder).unwrap().with_extension("");
            let Some(own) = layers.iter().position(|layer| within.starts_with(layer)) else {
                problems.push(format!("{} is in no layer", relative_path(path)));
                continue;
            };
            let code = product_code(path).join("\n");
            for prefix in [format!("{parent}::"), "super::".repeat(within.iter().count())] {
                let names = names_after(&code, &prefix).into_iter();
                let later = names.filter(|name| layers[own + 1..].contains(name));
                problems.extend(later.map(|name| format!("{} imports {name}", relative_path(path))));
            }
        }
    }
    assert!(problems.is_empty(), "{problems:#?}");
}

#[test]
fn no_crate_depends_on_a_higher_layer() {
    let folders = crate_folders();
    let layer_of = |name: &String| CRATE_LAYERS.iter().position(|layer| folders[name].starts_with(layer));
    let mut problems = Vec::new();
    for (name, needs) in crate_dependencies() {
        let Some(own) = layer_of(&name) else {
            let listed = OUTSIDE_NODE.iter().find(|(short, _)| package(short) == name);
            let allowed = listed.map(|(_, allowed)| BTreeSet::from_iter(allowed.iter().copied().map(package)));
            if allowed.as_ref() != Some(&needs) {
                problems.push(format!("{name} depends on {needs:?}, but OUTSIDE_NODE has {allowed:?}"));
            }
            continue;
        };
        let is_for_tests = CRATE_LAYERS[own] == "node/testing";
        let is_higher = |need: &&String| layer_of(need).map_or(!is_for_tests, |layer| layer > own);
        let higher = needs.iter().filter(is_higher);
        problems.extend(higher.map(|need| format!("{name} must not depend on {need}, which is in a higher layer")));
    }
    assert!(problems.is_empty(), "{problems:#?}");
}

#[test]
fn independent_crates_do_not_reach_each_other() {
    let dependencies = crate_dependencies();
    for (short, others) in INDEPENDENT {
        for other in others.iter().copied().map(package) {
            assert!(dependencies.contains_key(&other), "there is no crate {other}");
            assert!(
                !reaches(&dependencies, &package(short), &other),
                "{short} must not depend on {other}"
            );
        }
    }
}

fn package(short: &str) -> String {
    format!("vivace-{short}")
}

fn reaches(dependencies: &BTreeMap<String, BTreeSet<String>>, from: &str, to: &str) -> bool {
    let mut seen = BTreeSet::new();
    let mut unvisited = vec![from];
    while let Some(name) = unvisited.pop() {
        let needs = dependencies[name].iter().map(String::as_str);
        unvisited.extend(needs.filter(|need| seen.insert(*need)));
    }
    seen.contains(to)
}
