//! Tests of the dev profile.

use crate::tidy::{files, relative_path, workspace};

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
