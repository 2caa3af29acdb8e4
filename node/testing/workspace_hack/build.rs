//! Cargo resolves the features of build dependencies only for a package with a build script.

fn main() {}
