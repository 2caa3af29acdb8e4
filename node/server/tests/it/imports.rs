//! The direction of imports between the top-level modules of the server's crates, checked in the source text.
//!
//! Unit tests are exempt: they may build their input with any module.

use std::collections::BTreeSet;
use std::path::Path;

/// Modules that every module listed after them in [`LAYERS`] may import.
const BASE: [&str; 4] = ["api_error", "process", "backend", "telemetry"];

/// Each module, lowest first, with all that it imports besides [`BASE`]. No module imports a later one.
const LAYERS: &[(&str, &[&str])] = &[
    ("api_error", &[]),
    ("process", &[]),
    ("backend", &[]),
    ("telemetry", &[]),
    ("object_store_client", &[]),
    ("net", &[]),
    ("access", &["net"]),
    ("peer", &["net", "telemetry"]),
    ("span_metrics", &[]),
    ("context", &["access", "span_metrics"]),
    // The counters are part of the context; the task that exports them runs in it.
    (
        "span_metrics::remote_write",
        &["access", "context", "object_store_client"],
    ),
    // The node and the listeners share only `backend`.
    (
        "node",
        &[
            "context",
            "net",
            "object_store_client",
            "peer",
            "span_metrics::remote_write",
        ],
    ),
    ("api", &["access", "context", "net", "span_metrics"]),
    // A query that is sent to a receiver's port is recognised by the API's routes.
    ("receiver", &["access", "api", "context", "net"]),
    ("app", &["access", "api", "context", "net", "receiver", "span_metrics"]),
    ("commands", &["access", "context", "net", "node", "object_store_client"]),
    ("fuzzing", &["access", "api", "context", "net", "peer"]),
];

/// The index in [`LAYERS`] of the innermost module that contains `path`.
fn layer_of(path: &str) -> Option<usize> {
    let path = format!("{path}::");
    LAYERS
        .iter()
        .rposition(|(module, _)| path.starts_with(&format!("{module}::")))
}

/// Adds (importing layer, imported layer) for every `crate::` path in the files below `folder`.
fn collect(folder: &Path, prefix: &str, imports: &mut BTreeSet<(usize, usize)>) {
    for entry in std::fs::read_dir(folder).unwrap() {
        let file = entry.unwrap().path();
        let name = file.file_stem().unwrap().to_str().unwrap();
        let module = format!("{prefix}{name}");
        if name == "tests" || module == "lib" {
            continue;
        }
        if file.is_dir() {
            collect(&file, &format!("{module}::"), imports);
            continue;
        }
        let from = layer_of(&module).unwrap_or_else(|| panic!("{module} has no place in LAYERS"));
        let text = std::fs::read_to_string(&file).unwrap();
        let code = text.split("#[cfg(test)]\nmod tests {").next().unwrap();
        let lines = code.lines().filter(|line| !line.trim_start().starts_with("//"));
        for rest in lines.flat_map(|line| line.split("crate::").skip(1)) {
            assert!(!rest.starts_with('{'), "{module}: write one `use` for each module");
            let path = rest
                .split(|c: char| !c.is_alphanumeric() && c != '_' && c != ':')
                .next();
            imports.extend(path.and_then(layer_of).map(|to| (from, to)));
        }
    }
}

#[test]
fn modules_import_only_the_listed_lower_layers() {
    let mut imports = BTreeSet::new();
    for (folder, prefix) in [
        ("base", ""),
        ("api", ""),
        ("node", "node::"),
        ("commands", "commands::"),
    ] {
        let sources = Path::new(env!("CARGO_MANIFEST_DIR")).join(folder).join("src");
        collect(&sources, prefix, &mut imports);
    }
    let mut wrong = Vec::new();
    for (from, (module, listed)) in LAYERS.iter().enumerate() {
        for (to, (other, _)) in LAYERS.iter().enumerate() {
            let is_imported = from != to && imports.contains(&(from, to));
            let is_allowed = to < from && (BASE.contains(other) || listed.contains(other));
            if is_imported && !is_allowed {
                wrong.push(format!("{module} must not import {other}"));
            } else if !is_imported && listed.contains(other) {
                wrong.push(format!("{module} no longer imports {other}: update LAYERS"));
            }
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
}

/// Raising the feature level rules out a rollback, so no request on a client's port may cause it.
#[test]
fn the_paths_of_writes_and_reads_never_raise_the_feature_level() {
    let mut paths = ["node/src/write", "node/src/read", "api/src"]
        .map(|folder| Path::new(env!("CARGO_MANIFEST_DIR")).join(folder))
        .to_vec();
    while let Some(path) = paths.pop() {
        match path.read_dir() {
            Ok(entries) => paths.extend(entries.map(|entry| entry.unwrap().path())),
            Err(_) => {
                let text = std::fs::read_to_string(&path).unwrap();
                let raising = ["RaiseFeatureLevel", "require_feature_level", "commands_to_raise_level"];
                assert!(!raising.iter().any(|name| text.contains(name)), "{}", path.display());
            }
        }
    }
}
