//! The modules of a large crate import each other in one direction.

use std::path::Path;

use crate::tidy::{relative_path, rust_files, workspace};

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
    let (files, mut problems) = (rust_files(), Vec::new());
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
