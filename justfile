# Shortcuts. `just --list` shows them; nothing here is needed to build or test.

# formatting, lints and tests; changes nothing
check:
    cargo fmt --all --check
    cargo clippy --workspace --all-targets -- -D warnings
    cargo test --workspace

# applies clippy's fixes, then formats
fix:
    cargo clippy --workspace --all-targets --fix --allow-dirty
    cargo fmt --all

# the tests of one crate: just test block
test CRATE:
    cargo test -p vivace-{{CRATE}}

# the property tests with new random inputs, many of them: just explore 5000
explore CASES="2000" SEED=`date +%s`:
    PROPTEST_RNG_SEED={{SEED}} PROPTEST_CASES={{CASES}} cargo test --workspace

# the custom resources' YAML and reference, from their types
crds:
    cargo run -p vivace-crds --bin crdgen -- crds/yaml charts/vivace/files/crds docs/reference/resources.md

# the Rust code of Tempo's messages, from their .proto files
codegen:
    cargo run -p vivace-codegen --features generator

# the manual's other generated pages
references:
    UPDATE_EXPECT=1 cargo test -p vivace-server -p vivace-commands --lib --test it reference
    UPDATE_EXPECT=1 cargo test -p vivace-settings --lib schema

# the screenshots of the manual and the README, from the tutorial's traffic; needs Chromium and its driver
screenshots:
    cargo build -p vivace-server --bin vivace
    UPDATE_EXPECT=1 VIVACE_BIN=$PWD/target/debug/vivace cargo test -p vivace-e2e --test e2e ui_pictures -- --ignored

# the manual as a site, at http://localhost:3000; needs mdbook and jq
manual:
    mdbook serve docs

# the operator's single-file install, from the chart
install-yaml:
    (printf '# Everything the chart installs with its defaults, for: kubectl apply --server-side -f install.yaml\n# Made by: just install-yaml\n---\napiVersion: v1\nkind: Namespace\nmetadata:\n  name: tracing-system\n'; helm template vivace-operator charts/vivace -n tracing-system --kube-version 1.36.0) > charts/vivace/install.yaml

# a node on this machine
up *ARGS:
    cargo vivace serve {{ARGS}}

# realistic traces against it
load *ARGS:
    cargo vivace load {{ARGS}}

# every gate of the block layout, as ratios in one run
bench:
    cargo bench -p vivace-wire
    cargo bench -p vivace-block
    cargo bench -p vivace-search

# deterministic simulation of whole nodes, one scenario per seed: just sim --seed 7, just sim --seeds 0..100
sim *ARGS:
    cargo run --release -p vivace-sim -- {{ARGS}}

# each seeded bug and the seed that finds it, within this many seeds: just seeded-bugs 200
seeded-bugs SEEDS="200":
    cargo run --release -p vivace-sim --features seeded-bugs -- --seeded-bugs {{SEEDS}}

# three nodes under load and a series of faults, for this many minutes: just soak 120
soak MINUTES="60":
    cargo build --release -p vivace-server
    VIVACE_BIN=target/release/vivace VIVACE_CHAOS_MINUTES={{MINUTES}} cargo test -p vivace-e2e --test e2e cluster::chaos -- --ignored --nocapture

# the check that every change must pass; or some suites: just ci browser operator
ci *ARGS:
    bash .ci/run {{ARGS}}

doc:
    cargo doc --workspace --no-deps

deny:
    cargo deny check
