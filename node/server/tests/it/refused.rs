//! Failing commands print only their error message and exit with status 1.

use std::process::Command;

#[test]
fn a_failing_command_prints_only_its_error() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("file");
    std::fs::write(&file, "").unwrap();
    let file = file.to_str().unwrap();
    for (args, expected) in [
        (
            &["serve", "--listen", "127.0.0.1", "--data-dir", file][..],
            "cannot make the folder",
        ),
        (&["query", "--url", "http://127.0.0.1:1", "tags"][..], "127.0.0.1:1"),
        (&["admin", "--url", "http://127.0.0.1:1", "status"][..], "127.0.0.1:1"),
    ] {
        let output = Command::new(env!("CARGO_BIN_EXE_vivace"))
            .args(args)
            .env("RUST_BACKTRACE", "1")
            .output()
            .unwrap();
        let stderr = String::from_utf8(output.stderr).unwrap();
        assert_eq!(output.status.code(), Some(1), "{args:?}: {stderr}");
        // A node logs other lines before the error.
        let last = stderr.lines().last().unwrap_or_default();
        assert!(last.contains(expected), "{args:?}: {stderr}");
        assert!(
            !stderr.contains("Error:") && !stderr.contains("backtrace"),
            "{args:?}: {stderr}"
        );
    }
}
