//! Tests the revision that the build script reports, inside and outside a git working copy.

use std::path::Path;
use std::process::Command;

#[path = "../../build.rs"]
#[expect(dead_code, reason = "the test does not run the build script")]
mod build;

use build::checked_out;

/// Runs git in `folder`, requires success, and returns its output.
fn git(folder: &Path, words: &[&str]) -> String {
    let identity = ["-c", "user.name=Nobody", "-c", "user.email=nobody@example.org"];
    let output = Command::new("git")
        .arg("-C")
        .arg(folder)
        .args(identity)
        .args(words)
        .output();
    let output = output.unwrap();
    assert!(output.status.success(), "{words:?}: {output:?}");
    String::from_utf8(output.stdout).unwrap().trim().to_owned()
}

#[test]
#[ignore = "needs git"]
fn a_working_copy_yields_its_commit_and_the_files_to_watch() {
    let folder = tempfile::tempdir().unwrap();
    let at = folder.path();
    git(at, &["init", "--quiet"]);
    assert!(checked_out(at, "git").is_none(), "nothing was committed");
    let commit = |message: &str| git(at, &["commit", "--quiet", "--allow-empty", "-m", message]);
    commit("one");
    let source = checked_out(at, "git").unwrap();
    let head = git(at, &["rev-parse", "HEAD"]);
    assert!(head.starts_with(&source.revision) && source.revision.len() >= 12);
    let contents = || {
        let read = |path| std::fs::read_to_string(path).unwrap();
        source.watched.iter().map(read).collect::<Vec<_>>()
    };
    let before = contents();
    assert_eq!(checked_out(at, "git").unwrap().revision, source.revision);
    std::fs::write(at.join("edited"), "not committed").unwrap();
    git(at, &["add", "edited"]);
    assert_eq!(contents(), before, "uncommitted changes are not watched");
    commit("two");
    assert_ne!(contents(), before, "cargo would not run the script again");
    assert_ne!(checked_out(at, "git").unwrap().revision, source.revision);
    let before = contents();
    git(at, &["checkout", "--quiet", "--detach", "HEAD~1"]);
    assert_ne!(contents(), before);
    assert_eq!(checked_out(at, "git").unwrap().revision, source.revision);

    // Source that was unpacked inside an unrelated repository does not get that repository's commit.
    std::fs::create_dir(at.join("vivace")).unwrap();
    assert!(checked_out(&at.join("vivace"), "git").is_none());

    // A second working copy of the same repository keeps its HEAD elsewhere.
    let other = tempfile::tempdir().unwrap();
    let other = other.path().join("copy");
    git(
        at,
        &["worktree", "add", "--quiet", "--detach", &other.display().to_string()],
    );
    let copy = checked_out(&other, "git").unwrap();
    assert_eq!(copy.revision, source.revision);
    assert!(!copy.watched.is_empty() && copy.watched != source.watched);
}

#[test]
fn without_git_or_a_repository_there_is_no_revision() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    assert!(checked_out(&root, "no-program-of-this-name").is_none());
    let unpacked = tempfile::tempdir().unwrap();
    assert!(checked_out(unpacked.path(), "git").is_none());
    assert!(checked_out(&unpacked.path().join("gone"), "git").is_none());
}

#[test]
fn the_revision_is_compiled_into_the_program() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    assert!(!server::REVISION.is_empty() && !server::REVISION.contains(char::is_whitespace));
    // The commit may have changed since the build, so it is not compared.
    if checked_out(&root, "git").is_some() {
        assert_ne!(server::REVISION, "unknown");
    }
}
