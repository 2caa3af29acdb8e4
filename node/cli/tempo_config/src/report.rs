//! The report of a translation: a verdict for each key, and notes on what is left to do.
//!
//! **Always holds:** a line has the names of a key and of a setting, and never the key's value.

use std::fmt;

/// The result of translating one key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum KeyTranslation {
    /// The output has its equivalent.
    Translated,
    /// Vivace needs no equivalent.
    Unnecessary,
    /// Its effect is missing from the output. Unknown keys are unsupported.
    Unsupported,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Line {
    pub verdict: KeyTranslation,
    /// The dotted path of the key in the input. Keys of a second or an embedded file begin with its name and `>`.
    pub key: String,
    /// The dotted path of its equivalent in the output; empty if there is none.
    pub setting: String,
    /// The reason for the verdict, or a difference in meaning; may be empty.
    pub remark: String,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Report {
    /// Sorted by verdict and key, so that a terminal shows the unsupported keys last.
    pub lines: Vec<Line>,
    /// Choices that no single key explains, and steps to take before the first start.
    pub notes: Vec<String>,
}

impl Report {
    pub fn count(&self, verdict: KeyTranslation) -> usize {
        self.lines.iter().filter(|line| line.verdict == verdict).count()
    }
}

impl fmt::Display for KeyTranslation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Translated => "translated",
            Self::Unnecessary => "unnecessary",
            Self::Unsupported => "unsupported",
        })
    }
}

impl fmt::Display for Line {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:<12} {}", self.verdict, self.key)?;
        if !self.setting.is_empty() {
            write!(f, " -> {}", self.setting)?;
        }
        if !self.remark.is_empty() {
            write!(f, ": {}", self.remark)?;
        }
        Ok(())
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for line in &self.lines {
            writeln!(f, "{line}")?;
        }
        for note in &self.notes {
            writeln!(f, "{:<12} {note}", "note")?;
        }
        let counts = [
            KeyTranslation::Translated,
            KeyTranslation::Unnecessary,
            KeyTranslation::Unsupported,
        ]
        .map(|verdict| format!("{} {verdict}", self.count(verdict)));
        writeln!(f, "Keys: {}.", counts.join(", "))
    }
}
