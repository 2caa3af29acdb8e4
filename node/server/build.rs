//! Says from which revision the program is built: `VIVACE_REVISION`, else git's HEAD, else "unknown".
//!
//! Runs again when the variable or the checkout changes, not with every build.

use std::path::{Path, PathBuf};
use std::process::Command;

fn main() {
    println!("cargo:rerun-if-changed=build.rs");
    println!("cargo:rerun-if-env-changed=VIVACE_REVISION");
    let given = std::env::var("VIVACE_REVISION").ok().filter(|given| !given.is_empty());
    let from = match given {
        Some(revision) => Some(Source {
            revision,
            watched: Vec::new(),
        }),
        None => checked_out(&Path::new(env!("CARGO_MANIFEST_DIR")).join("../.."), "git"),
    };
    for path in from.iter().flat_map(|source| &source.watched) {
        println!("cargo:rerun-if-changed={}", path.display());
    }
    let revision = from.map_or_else(|| "unknown".to_owned(), |source| source.revision);
    println!("cargo:rustc-env=VIVACE_REVISION={revision}");
}

/// Where the source comes from.
pub(crate) struct Source {
    /// One word.
    pub(crate) revision: String,
    /// Files of which one changes whenever the revision does. All exist: cargo takes one that does not for changed.
    pub(crate) watched: Vec<PathBuf>,
}

/// The revision checked out at `root`. `None` when that is no working copy (a tarball), nothing was committed, or `git`
/// does not run.
pub(crate) fn checked_out(root: &Path, git: &str) -> Option<Source> {
    let root = root.canonicalize().ok()?;
    let says = |words: &[&str]| {
        let output = Command::new(git).arg("-C").arg(&root).args(words).output().ok()?;
        let text = String::from_utf8(output.stdout).ok()?;
        let text = text.trim();
        (output.status.success() && !text.is_empty()).then(|| text.to_owned())
    };
    // Not that of another repository, in which the source was unpacked.
    let top = PathBuf::from(says(&["rev-parse", "--show-toplevel"])?);
    if top.canonicalize().ok()? != root {
        return None;
    }
    // The reflog of HEAD grows with every change of the commit, even while HEAD itself keeps naming the same branch.
    let watched = ["HEAD", "logs/HEAD"]
        .into_iter()
        .filter_map(|name| Some(root.join(says(&["rev-parse", "--git-path", name])?)))
        .filter(|path| path.is_file());
    Some(Source {
        revision: says(&["rev-parse", "--short=12", "HEAD"])?,
        watched: watched.collect(),
    })
}
