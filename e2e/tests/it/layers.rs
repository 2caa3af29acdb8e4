//! Crates, and the modules of a large crate, import each other in one direction.

use std::collections::BTreeSet;
use std::path::Path;

use crate::tidy::{crate_dependencies, relative_path, rust_files, workspace};

/// The exact direct dependencies between workspace crates, without dev-dependencies. Every new crate needs an entry.
const ALLOWED_DEPENDENCIES: &[(&str, &[&str])] = &[
    // Bugs that the simulation switches on; compiled out of everything else.
    ("vivace-seeded-bugs", &[]),
    ("vivace-workspace-hack", &[]),
    ("vivace-codegen", &[]),
    ("vivace-model", &["conventions"]),
    ("vivace-settings", &["conventions"]),
    ("vivace-boxed", &[]),
    ("vivace-quoting", &[]),
    ("vivace-self-tracing", &[]),
    ("vivace-admin-protocol", &["settings", "usage"]),
    // The usage report, which the operator reads too.
    ("vivace-usage", &["quoting"]),
    ("vivace-wire", &["model"]),
    // The WAL is independent of spans.
    ("vivace-wal", &["seeded-bugs"]),
    // `block` and `query` are independent of each other; `search` combines them.
    (
        "vivace-block",
        &["classifier", "conventions", "counts", "model", "seeded-bugs"],
    ),
    (
        "vivace-query",
        &["classifier", "conventions", "counts", "fingerprint", "model"],
    ),
    ("vivace-redaction", &["model", "query", "settings"]),
    ("vivace-sampling", &["model", "settings"]),
    // Protocols of other tracing systems: pure, without settings or storage.
    ("vivace-compat", &["model", "query", "wire"]),
    ("vivace-conventions", &[]),
    ("vivace-fingerprint", &["conventions"]),
    ("vivace-classifier", &["conventions", "fingerprint", "model"]),
    ("vivace-counts", &["classifier", "conventions", "fingerprint", "model"]),
    ("vivace-span-metrics", &["conventions", "model", "settings"]),
    ("vivace-catalog", &["model", "seeded-bugs"]),
    // Storage is independent of queries.
    (
        "vivace-shard",
        &[
            "block",
            "boxed",
            "catalog",
            "counts",
            "model",
            "seeded-bugs",
            "self-tracing",
            "settings",
            "usage",
            "wire",
        ],
    ),
    (
        "vivace-search",
        &[
            "api-error",
            "block",
            "boxed",
            "catalog",
            "comparison",
            "counts",
            "model",
            "query",
            "seeded-bugs",
            "self-tracing",
            "shard",
            "summaries",
            "surveys",
        ],
    ),
    ("vivace-tempo-config", &["settings"]),
    // A client of nodes and of other tracing systems.
    (
        "vivace-migrate",
        &[
            "admin-protocol",
            "block",
            "boxed",
            "catalog",
            "compat",
            "model",
            "quoting",
            "shard",
            "wire",
        ],
    ),
    (
        "vivace-incidents",
        &[
            "boxed",
            "comparison",
            "conventions",
            "counts",
            "error-groups",
            "fingerprint",
            "model",
            "object-store-client",
            "process",
            "quoting",
            "root-causes",
            "settings",
            "shard",
            "wire",
        ],
    ),
    (
        "vivace-error-groups",
        &["comparison", "conventions", "counts", "fingerprint", "model", "query"],
    ),
    ("vivace-summaries", &["block", "catalog", "counts", "model", "query"]),
    (
        "vivace-comparison",
        &["classifier", "conventions", "counts", "fingerprint", "model", "query"],
    ),
    ("vivace-rollouts", &["comparison", "query"]),
    (
        "vivace-root-causes",
        &["comparison", "conventions", "counts", "model", "query"],
    ),
    (
        "vivace-surveys",
        &["classifier", "comparison", "conventions", "model", "query"],
    ),
    (
        "vivace-lifecycle",
        &[
            "block",
            "boxed",
            "catalog",
            "model",
            "query",
            "search",
            "seeded-bugs",
            "settings",
            "shard",
        ],
    ),
    // Raft replicates the catalog and is independent of storage.
    ("vivace-consensus", &["boxed", "catalog", "model", "seeded-bugs", "wal"]),
    ("vivace-api-error", &["compat", "query", "settings", "wire"]),
    (
        "vivace-backend",
        &[
            "admin-protocol",
            "api-error",
            "comparison",
            "counts",
            "incidents",
            "lifecycle",
            "model",
            "query",
            "rollouts",
            "root-causes",
            "search",
            "settings",
            "surveys",
            "usage",
        ],
    ),
    (
        "vivace-process",
        &["admin-protocol", "api-error", "model", "query", "settings"],
    ),
    (
        "vivace-telemetry",
        &["admin-protocol", "api-error", "catalog", "model", "settings", "usage"],
    ),
    (
        "vivace-net",
        &[
            "api-error",
            "compat",
            "model",
            "process",
            "settings",
            "telemetry",
            "wire",
        ],
    ),
    (
        "vivace-access",
        &[
            "api-error",
            "compat",
            "model",
            "net",
            "process",
            "query",
            "settings",
            "telemetry",
        ],
    ),
    (
        "vivace-object-store-client",
        &[
            "admin-protocol",
            "block",
            "boxed",
            "process",
            "settings",
            "shard",
            "telemetry",
        ],
    ),
    (
        "vivace-peer",
        &[
            "admin-protocol",
            "backend",
            "boxed",
            "catalog",
            "consensus",
            "model",
            "net",
            "process",
            "query",
            "self-tracing",
            "settings",
            "telemetry",
            "usage",
            "wire",
        ],
    ),
    (
        "vivace-context",
        &[
            "classifier",
            "access",
            "admin-protocol",
            "backend",
            "catalog",
            "lifecycle",
            "model",
            "process",
            "query",
            "redaction",
            "sampling",
            "search",
            "settings",
            "shard",
            "span-metrics",
            "telemetry",
            "usage",
        ],
    ),
    (
        "vivace-remote-write",
        &[
            "access",
            "admin-protocol",
            "boxed",
            "context",
            "model",
            "object-store-client",
            "process",
            "settings",
            "span-metrics",
            "telemetry",
            "wire",
        ],
    ),
    (
        "vivace-remote-clusters",
        &[
            "admin-protocol",
            "backend",
            "context",
            "counts",
            "incidents",
            "model",
            "process",
            "query",
            "search",
            "settings",
            "telemetry",
            "wire",
        ],
    ),
    // The ports and the node are independent of each other.
    (
        "vivace-ports",
        &[
            "access",
            "admin-protocol",
            "backend",
            "comparison",
            "compat",
            "context",
            "conventions",
            "counts",
            "error-groups",
            "incidents",
            "migrate",
            "model",
            "net",
            "peer",
            "process",
            "query",
            "quoting",
            "redaction",
            "remote-clusters",
            "rollouts",
            "root-causes",
            "sampling",
            "self-tracing",
            "settings",
            "span-metrics",
            "surveys",
            "telemetry",
            "ui",
            "usage",
            "wire",
        ],
    ),
    (
        "vivace-datastore",
        &[
            "admin-protocol",
            "backend",
            "block",
            "boxed",
            "catalog",
            "comparison",
            "consensus",
            "context",
            "counts",
            "error-groups",
            "incidents",
            "lifecycle",
            "model",
            "net",
            "object-store-client",
            "peer",
            "process",
            "query",
            "remote-write",
            "rollouts",
            "root-causes",
            "sampling",
            "search",
            "seeded-bugs",
            "self-tracing",
            "settings",
            "shard",
            "surveys",
            "telemetry",
            "usage",
            "wal",
            "wire",
        ],
    ),
    (
        "vivace-commands",
        &[
            "access",
            "admin-protocol",
            "boxed",
            "comparison",
            "consensus",
            "context",
            "conventions",
            "datastore",
            "error-groups",
            "incidents",
            "migrate",
            "model",
            "net",
            "object-store-client",
            "process",
            "query",
            "quoting",
            "redaction",
            "root-causes",
            "settings",
            "shard",
            "surveys",
            "telemetry",
            "tempo-config",
            "traffic",
            "usage",
            "wal",
            "wire",
        ],
    ),
    // Holds the revision, so nothing depends on it: each commit would recompile that crate too.
    (
        "vivace-server",
        &[
            "access",
            "commands",
            "context",
            "datastore",
            "object-store-client",
            "ports",
            "process",
            "self-tracing",
            "settings",
            "telemetry",
        ],
    ),
    (
        "vivace-sim",
        &[
            "access",
            "backend",
            "catalog",
            "consensus",
            "context",
            "counts",
            "datastore",
            "model",
            "object-store-client",
            "oracle",
            "peer",
            "process",
            "query",
            "seeded-bugs",
            "settings",
            "shard",
            "wal",
        ],
    ),
    // The web UI: static files only.
    ("vivace-ui", &[]),
    ("vivace-traffic", &["model"]),
    ("vivace-crds", &[]),
    (
        "vivace-operator",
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
    ("vivace-image", &[]),
    // The oracle judges the product, so the two share no code.
    ("vivace-oracle", &[]),
    // The end-to-end tests run binaries only, some of them as containers.
    ("vivace-e2e", &["image"]),
];

/// A folder, its module's path, and the modules in it. Each may import only those before it.
const LAYERS: &[(&str, &str, &[&str])] = &[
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

#[test]
fn no_module_imports_a_later_layer() {
    let files = rust_files();
    let mut problems = Vec::new();
    for (folder, parent, layers) in LAYERS {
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
            for line in product_code(path) {
                for (_, imported) in line
                    .match_indices(&format!("{parent}::"))
                    .map(|(at, name)| line.split_at(at + name.len()))
                {
                    let mut names = imported.split(|c: char| !c.is_alphanumeric() && c != '_');
                    let count = if imported.starts_with('{') { usize::MAX } else { 1 };
                    if names.by_ref().take(count).any(|name| layers[own + 1..].contains(&name)) {
                        problems.push(format!("{}: {}", relative_path(path), line.trim()));
                    }
                }
            }
        }
    }
    assert!(problems.is_empty(), "{problems:#?}");
}

#[test]
fn crate_dependencies_match_the_allowed_list() {
    let mut problems = Vec::new();
    for (name, needs) in crate_dependencies() {
        let Some((_, allowed)) = ALLOWED_DEPENDENCIES.iter().find(|(known, _)| *known == name) else {
            problems.push(format!("{name} has no entry in ALLOWED_DEPENDENCIES"));
            continue;
        };
        let allowed: BTreeSet<String> = allowed.iter().map(|short| format!("vivace-{short}")).collect();
        let new = needs.difference(&allowed);
        problems.extend(new.map(|need| format!("{name} must not depend on {need}")));
        let unused = allowed.difference(&needs);
        problems.extend(
            unused
                .map(|need| format!("{name} does not depend on {need} any more: remove it from ALLOWED_DEPENDENCIES")),
        );
    }
    assert!(problems.is_empty(), "{problems:#?}");
}
