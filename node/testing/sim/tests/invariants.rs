//! Tests of the simulation itself: a seed passes and is deterministic, and each seeded bug is found.

#![cfg(target_os = "linux")]

use std::process::Command;

fn sim(args: &[&str]) -> (bool, String) {
    let output = Command::new(env!("CARGO_BIN_EXE_vivace-sim"))
        .args(args)
        .output()
        .expect("the program is built beside its tests");
    let text = [output.stdout, output.stderr].concat();
    (output.status.success(), String::from_utf8_lossy(&text).into_owned())
}

/// Runs one seed that was examined in full. More: `vivace-sim --seeds 0..1000 --twice`.
#[test]
#[ignore = "slow"]
fn a_seed_passes_and_is_deterministic() {
    let (passed, output) = sim(&["--seed", "2", "--twice"]);
    // Where a sandbox forbids disabling ASLR, two runs may differ, but the seed must still pass.
    let may_differ = output.contains("addresses are random") && output.contains("is not deterministic");
    assert!(passed || (may_differ && sim(&["--seed", "2"]).0), "{output}");
}

#[test]
#[ignore = "slow"]
fn forty_seeds_pass() {
    let (passed, output) = sim(&["--seeds", "0..40"]);
    assert!(passed, "{output}");
}

#[test]
#[ignore = "needs the feature seeded-bugs"]
fn every_seeded_bug_is_found() {
    let (passed, output) = sim(&["--seeded-bugs", "200"]);
    assert!(passed, "{output}");
}

#[cfg(not(feature = "seeded-bugs"))]
#[test]
fn seeded_bugs_are_not_compiled_in() {
    let (passed, output) = sim(&["--seeded-bug", "ack-before-sync"]);
    assert!(!passed && output.contains("not compiled in"), "{output}");
}
