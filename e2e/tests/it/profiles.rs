//! Tests of what the dev profile and its compiler wrapper decide.

use std::path::Path;
use std::process::Command;

use crate::tidy::{files, relative_path, workspace};

/// The options that the wrapper gives to the compiler for a crate `a`, after those that name the output.
fn wrapped(folder: &Path, options: &str) -> String {
    let output = Command::new(workspace().join(".cargo/rustc"))
        .args(["echo", "--crate-name", "a", "--out-dir"])
        .arg(folder)
        .args(["-C", "extra-filename=-1"])
        .args(options.split(' '))
        .output()
        .unwrap();
    let printed = String::from_utf8(output.stdout).unwrap();
    printed.split_once("filename=-1 ").unwrap().1.trim_end().to_owned()
}

#[test]
fn only_the_dev_profiles_tests_lose_their_optimisation() {
    for (folder, options, added) in [
        ("debug", "src/lib.rs -C opt-level=2", " -C codegen-units=1"),
        ("debug", "--test -C debug-assertions=off", " -C codegen-units=1"),
        (
            "debug",
            "--test -C opt-level=2",
            " -C opt-level=0 -C debug-assertions=off -C codegen-units=1",
        ),
        (
            "debug",
            "a/benches/b.rs -C opt-level=2 -C debug-assertions=on",
            " -C opt-level=0 -C debug-assertions=on -C codegen-units=1",
        ),
        ("release", "a/benches/b.rs --test -C opt-level=3", ""),
    ] {
        let folder = Path::new("target").join(folder).join("deps");
        assert_eq!(wrapped(&folder, options), format!("{options}{added}"));
    }
}

#[test]
fn a_target_is_compiled_incrementally_from_its_second_build_on() {
    let target = tempfile::tempdir().unwrap();
    let folder = target.path().join("debug/deps");
    assert_eq!(wrapped(&folder, "-C incremental=x"), "-C codegen-units=1");
    std::fs::create_dir_all(&folder).unwrap();
    std::fs::write(folder.join("a-1.d"), "").unwrap();
    assert_eq!(wrapped(&folder, "-C incremental=x"), "-C incremental=x");
}

#[test]
fn a_crate_with_debug_assertions_is_tested_with_them() {
    let profiles = std::fs::read_to_string(workspace().join("Cargo.toml")).unwrap();
    let (mut asserting, mut unchecked) = (0, Vec::new());
    for path in files() {
        let name = relative_path(&path);
        let Some((folder, _)) = name.split_once("/src/").filter(|_| name.ends_with(".rs")) else {
            continue;
        };
        let text = std::fs::read_to_string(&path).unwrap();
        if ["debug_assert!", "debug_assert_", "debug_assertions"]
            .iter()
            .any(|word| text.contains(word))
        {
            asserting += 1;
            let package = folder.rsplit('/').next().unwrap().replace('_', "-");
            if !profiles.contains(&format!("vivace-{package}.debug-assertions = true")) {
                unchecked.push(name);
            }
        }
    }
    assert!(
        asserting > 0 && unchecked.is_empty(),
        "switch on debug-assertions for these crates in Cargo.toml: {unchecked:?}"
    );
}
