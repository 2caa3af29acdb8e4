//! Tests the program `image`.

use std::process::Command;

#[test]
fn both_images_are_written_and_a_file_that_is_no_program_is_refused() {
    let dir = std::path::Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("images-{}", std::process::id()));
    let run = |operator: &str| {
        let mut command = Command::new(env!("CARGO_BIN_EXE_image"));
        command.arg(&dir).arg("registry.example").env("VIVACE_BIN", "/bin/true");
        command
            .env("VIVACE_OPERATOR_BIN", operator)
            .output()
            .expect("the program starts")
    };
    let written = run("/bin/true");
    assert!(
        written.status.success() && dir.join("vivace-operator.tar").is_file(),
        "{written:?}"
    );
    assert!(String::from_utf8_lossy(&written.stdout).contains("registry.example/vivace:"));
    assert!(String::from_utf8_lossy(&written.stderr).contains("this machine's libraries"));
    let refused = run(concat!(env!("CARGO_MANIFEST_DIR"), "/Cargo.toml"));
    assert!(
        String::from_utf8_lossy(&refused.stderr).contains("not a Linux program"),
        "{refused:?}"
    );
    std::fs::remove_dir_all(&dir).unwrap();
}
