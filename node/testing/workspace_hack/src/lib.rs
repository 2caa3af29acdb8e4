//! Feature unification for tests: the manifest enables each feature of a shared dependency that only some crates ask
//! for, so `cargo test -p` reuses the build of `cargo test --workspace`.
//!
//! Crates name this one as a dev-dependency only, so its features never reach a shipped program. A test in
//! `e2e/tests/it/tidy.rs` prints the features that are missing.
