//! Repository lints: manifests and their features, file headers and names, and no machine-specific paths.
//!
//! The crate graph comes from `cargo metadata`. When a rule makes the code worse, change the rule here and give the
//! reason.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::Value;

/// The manual's example of a quick test. It goes without `workspace_hack`, which would bring 200 crates.
const QUICK_CRATE: &str = "vivace-wal";

/// Vague file names that attract unrelated code.
const VAGUE_NAMES: &[&str] = &[
    "utils", "util", "common", "helpers", "types", "models", "manager", "misc",
];

/// Folders that the lints skip.
const SKIPPED_FOLDERS: &[&str] = &["target", ".git", "node_modules"];

pub(crate) fn workspace() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap().to_path_buf()
}

/// Every tracked or untracked file of the repository that git does not ignore.
pub(crate) fn files() -> Vec<PathBuf> {
    let root = workspace();
    let listed = Command::new("git")
        .args(["ls-files", "-z", "--cached", "--others", "--exclude-standard"])
        .current_dir(&root)
        .output();
    if let Ok(listed) = listed
        && listed.status.success()
    {
        let names = String::from_utf8(listed.stdout).unwrap();
        return names
            .split_terminator('\0')
            .map(|name| root.join(name))
            .filter(|path| path.is_file())
            .collect();
    }
    // An unpacked archive is not a git repository, so walk its files.
    let mut found = Vec::new();
    let mut folders = vec![root];
    while let Some(folder) = folders.pop() {
        for entry in std::fs::read_dir(folder).unwrap() {
            let path = entry.unwrap().path();
            let is_skipped = path
                .file_name()
                .and_then(|name| name.to_str())
                .is_some_and(|name| SKIPPED_FOLDERS.contains(&name));
            match (path.is_dir(), is_skipped) {
                (true, false) => folders.push(path),
                (false, _) => found.push(path),
                (true, true) => {}
            }
        }
    }
    found.sort();
    found
}

pub(crate) fn rust_files() -> Vec<PathBuf> {
    files()
        .into_iter()
        .filter(|path| path.extension().is_some_and(|extension| extension == "rs"))
        .collect()
}

pub(crate) fn relative_path(path: &Path) -> String {
    path.strip_prefix(workspace()).unwrap_or(path).display().to_string()
}

/// The direct workspace dependencies of each workspace crate, without dev-dependencies.
pub(crate) fn crate_dependencies() -> BTreeMap<String, BTreeSet<String>> {
    let metadata = cargo_metadata();
    let packages = metadata["packages"].as_array().unwrap();
    let names: BTreeSet<&str> = packages.iter().filter_map(|package| package["name"].as_str()).collect();
    let needs = |package: &Value| {
        let dependencies = package["dependencies"].as_array().unwrap().iter();
        let built = dependencies.filter(|dependency| dependency["kind"] != "dev");
        let names = built
            .filter_map(|dependency| dependency["name"].as_str())
            .filter(|name| names.contains(name));
        names.map(str::to_owned).collect()
    };
    packages
        .iter()
        .map(|package| (package["name"].as_str().unwrap().to_owned(), needs(package)))
        .collect()
}

/// The folder of each crate, relative to the workspace.
pub(crate) fn crate_folders() -> BTreeMap<String, PathBuf> {
    let folder_of = |package: &Value| {
        let manifest = Path::new(package["manifest_path"].as_str().unwrap());
        let folder = relative_path(manifest.parent().unwrap());
        (package["name"].as_str().unwrap().to_owned(), folder.into())
    };
    cargo_metadata()["packages"]
        .as_array()
        .unwrap()
        .iter()
        .map(folder_of)
        .collect()
}

fn cargo_metadata() -> Value {
    let cargo = std::env::var("CARGO").unwrap_or_else(|_| "cargo".to_owned());
    let output = Command::new(cargo)
        .args(["metadata", "--no-deps", "--offline", "--format-version", "1"])
        .current_dir(workspace())
        .output()
        .unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    serde_json::from_slice(&output.stdout).unwrap()
}

/// The output of `cargo tree` with dev-dependencies, a crate on each line. It may download crates that no build has needed.
fn cargo_tree(arguments: &[&str]) -> String {
    let cargo = std::env::var("CARGO").unwrap_or_else(|_| "cargo".to_owned());
    let output = Command::new(cargo)
        .args(["tree", "--locked", "--prefix", "none"])
        .args(["--edges", "normal,build,dev", "--target", "x86_64-unknown-linux-gnu"])
        .args(arguments)
        .current_dir(workspace())
        .output()
        .unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8_lossy(&output.stdout).replace(" (*)", "")
}

#[test]
#[ignore = "slow"]
fn one_crate_is_tested_with_the_features_of_the_workspace() {
    let of_workspace = cargo_tree(&["--workspace", "--format", "{p} [{f}]"]);
    let mut problems = BTreeSet::new();
    for package in crate_dependencies().keys().filter(|name| *name != QUICK_CRATE) {
        let alone = cargo_tree(&["--package", package, "--format", "{p} [{f}]"]);
        for line in alone.lines().filter(|line| !of_workspace.contains(line)) {
            let name = line.split('[').next().unwrap();
            let wanted = of_workspace.lines().find(|wanted| wanted.starts_with(name));
            problems.insert(format!("{line} instead of {}", wanted.unwrap()));
        }
    }
    assert!(problems.is_empty(), "add the features to workspace_hack: {problems:#?}");
}

#[test]
fn the_quick_crate_is_tested_with_few_dependencies() {
    let tree = cargo_tree(&["--package", QUICK_CRATE]);
    let crates: BTreeSet<&str> = tree.lines().collect();
    assert!(crates.len() < 70, "{crates:#?}");
}

/// A newer Clippy has new warnings, which `.ci/run` denies.
#[test]
fn workflows_pin_the_compiler() {
    let pin = format!("RUSTUP_TOOLCHAIN: \"{}\"", env!("CARGO_PKG_RUST_VERSION"));
    for name in ["ci.yml", "release.yml"] {
        let workflow = std::fs::read_to_string(workspace().join(".github/workflows").join(name)).unwrap();
        assert!(workflow.contains(&pin), "{name} lacks {pin}");
    }
}

/// `cargo deny` runs only where advisories can be fetched. This test checks its rule on duplicate crates offline.
#[test]
fn deny_toml_lists_every_duplicate_crate() {
    let mut versions: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
    let tree = cargo_tree(&["--workspace", "--features", "vivace-codegen/generator"]);
    for line in tree.lines() {
        if let Some((name, rest)) = line.split_once(" v") {
            let version = rest.split(' ').next().unwrap_or_default();
            versions.entry(name).or_default().insert(version);
        }
    }
    assert!(versions.len() > 300, "{} crates", versions.len());
    let policy = std::fs::read_to_string(workspace().join("deny.toml")).unwrap();
    let skipped: BTreeSet<(&str, &str)> = policy
        .lines()
        .filter_map(|line| {
            line.trim()
                .strip_prefix("{ crate = \"")?
                .split('"')
                .next()?
                .split_once(':')
        })
        .collect();
    let is_skipped = |name: &str, version: &str| {
        skipped.iter().any(|(of, start)| {
            *of == name
                && version
                    .strip_prefix(start)
                    .is_some_and(|rest| rest.is_empty() || rest.starts_with('.'))
        })
    };
    let mut problems = Vec::new();
    for (name, versions) in &versions {
        let counted: Vec<_> = versions.iter().filter(|version| !is_skipped(name, version)).collect();
        if counted.len() > 1 {
            problems.push(format!(
                "{name} has versions {counted:?}: unify them, or add a skip entry that names the dependent crate"
            ));
        }
    }
    for (name, start) in &skipped {
        if versions.get(name).is_none_or(|versions| versions.len() < 2) {
            problems.push(format!("{name}:{start} is skipped, but has only one version"));
        }
    }
    assert!(problems.is_empty(), "deny.toml:\n{}", problems.join("\n"));
}

/// Our crates depend on each other by path only, which `deny.toml` allows only for unpublished crates.
#[test]
fn no_crate_is_published_by_accident() {
    for path in files() {
        let is_ours = path.ends_with("Cargo.toml") && path.parent() != Some(&workspace());
        if is_ours {
            let manifest = std::fs::read_to_string(&path).unwrap();
            assert!(
                manifest.contains("\npublish = false\n") || !manifest.contains("[package]"),
                "{} lacks publish = false",
                relative_path(&path)
            );
        }
    }
}

#[test]
fn dependencies_are_declared_once() {
    let mut problems = Vec::new();
    for path in files()
        .into_iter()
        .filter(|path| path.ends_with("Cargo.toml") && *path != workspace().join("Cargo.toml"))
    {
        let text = std::fs::read_to_string(&path).unwrap();
        // The fuzzing crates have a workspace of their own, because they need flags that nothing else may have.
        // `workspace_hack` names indirect dependencies.
        if text.contains("\ncargo-fuzz = true\n") || path.ends_with("workspace_hack/Cargo.toml") {
            continue;
        }
        let mut inside = false;
        for line in text
            .lines()
            .map(str::trim)
            .filter(|line| !line.is_empty() && !line.starts_with('#'))
        {
            if line.starts_with('[') {
                inside = line.ends_with("dependencies]");
            } else if inside && line.contains('=') && !line.contains("workspace = true") {
                problems.push(format!("{}: {line}", relative_path(&path)));
            }
        }
    }
    assert!(
        problems.is_empty(),
        "write `x.workspace = true` and declare x in the root: {problems:#?}"
    );
}

/// With `test = false`, a test among a library's sources would never run.
#[test]
fn no_test_lies_in_a_library_without_tests() {
    let all = files();
    let mut lost = Vec::new();
    let text = |path: &PathBuf| std::fs::read_to_string(path).unwrap();
    for manifest in all.iter().filter(|path| path.ends_with("Cargo.toml")) {
        let sections = text(manifest);
        let library = sections.split("\n\n").find(|section| section.starts_with("[lib]"));
        if library.is_some_and(|section| section.lines().any(|line| line == "test = false")) {
            let sources = manifest.with_file_name("src");
            let program = sources.join("main.rs");
            // A program's modules are tested with it.
            let of_library = all
                .iter()
                .filter(|path| path.starts_with(&sources) && !program.exists());
            lost.extend(
                of_library
                    .filter(|path| text(path).contains("test]"))
                    .map(|path| relative_path(path)),
            );
        }
    }
    assert!(lost.is_empty(), "move these tests to tests/*/unit: {lost:#?}");
}

#[test]
fn every_file_has_a_module_header() {
    let headless: Vec<String> = rust_files()
        .into_iter()
        .filter(|path| {
            let text = std::fs::read_to_string(path).unwrap();
            let first = text.lines().next().unwrap_or_default();
            !first.starts_with("//!") && !first.contains("generated")
        })
        .map(|path| relative_path(&path))
        .collect();
    assert!(headless.is_empty(), "no `//!` on the first line: {headless:#?}");
}

#[test]
fn no_file_has_a_vague_name() {
    let vague = |path: &PathBuf| {
        let stem = path.file_stem().and_then(|stem| stem.to_str()).unwrap_or_default();
        VAGUE_NAMES.contains(&stem) || stem.ends_with("_v2")
    };
    let vague: Vec<String> = rust_files()
        .into_iter()
        .filter(vague)
        .map(|path| relative_path(&path))
        .collect();
    assert!(vague.is_empty(), "{vague:#?}");
}

#[test]
fn no_file_contains_a_machine_specific_path() {
    // The underscores keep this file from matching itself.
    let paths = ["/ro_ot/", "/ho_me/", "/Us_ers/", "/wo_rk/"].map(|path| path.replace('_', ""));
    let mut problems = Vec::new();
    for path in files() {
        // Binary files are skipped.
        let Ok(text) = std::fs::read_to_string(&path) else {
            continue;
        };
        for (number, line) in text.lines().enumerate() {
            if paths.iter().any(|machine| line.contains(machine.as_str())) {
                problems.push(format!("{}:{}: {}", relative_path(&path), number + 1, line.trim()));
            }
        }
    }
    assert!(problems.is_empty(), "{problems:#?}");
}
