//! The checkpoint for resuming an import: a local file with one line per finished part.
//!
//! The file only saves work: nodes deduplicate stored spans, so a lost line only makes the next run read that part
//! again. Lines are therefore not synced.

use std::collections::HashSet;
use std::fs::File;
use std::io::{Read as _, Write as _};
use std::path::Path;

use anyhow::{Context as _, Result, ensure};

/// The default has no file and records nothing.
#[derive(Debug, Default)]
pub struct Checkpoint {
    file: Option<File>,
    finished: HashSet<String>,
}

impl Checkpoint {
    /// Opens or creates the file. `title` names source and destination; a file with another title is refused.
    pub fn open(path: &Path, title: &str) -> Result<Self> {
        let context = || format!("cannot use the checkpoint {}", path.display());
        let mut file = File::options()
            .read(true)
            .append(true)
            .create(true)
            .open(path)
            .with_context(context)?;
        let mut text = String::new();
        file.read_to_string(&mut text).with_context(context)?;
        match text.lines().next() {
            None => writeln!(file, "{title}")?,
            Some(first) => {
                ensure!(first == title, "{} is not a checkpoint of the {title}", path.display());
                // A torn last line could name another part: "12" cut short reads as "1".
                text.truncate(text.rfind('\n').map_or(text.len(), |end| end + 1));
                file.set_len(text.len() as u64)?;
            }
        }
        Ok(Self {
            file: Some(file),
            finished: text.lines().map(str::to_owned).collect(),
        })
    }

    /// Whether an earlier run finished the part.
    pub(crate) fn contains(&self, part: &str) -> bool {
        self.finished.contains(part)
    }

    /// The rest of each part that an earlier run finished and that begins with `prefix`.
    pub(crate) fn with_prefix(&self, prefix: &str) -> Vec<String> {
        let parts = self.finished.iter().filter_map(|part| part.strip_prefix(prefix));
        parts.map(str::to_owned).collect()
    }

    pub(crate) fn add(&mut self, part: &str) -> Result<()> {
        let Some(file) = &mut self.file else { return Ok(()) };
        file.write_all(format!("{part}\n").as_bytes())
            .context("cannot write the checkpoint")
    }
}
