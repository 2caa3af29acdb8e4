//! The reasons why an answer is partial: a code for programs, and a sentence for people.

use std::fmt;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Code {
    /// Data could not be read or reached. Asking again may help.
    Unavailable,
    /// A limit has ended the query early, or has left something out.
    Limit,
    /// There are more series than an answer may have.
    Series,
    /// The numbers come from a sample, or from the parts of traces that cross clusters.
    Estimated,
    /// The numbers come from summaries that lack a detail of the query.
    Summarised,
    /// Retention has removed some traces of the range.
    Thinned,
    /// A cost lacks the models without a price.
    Unpriced,
    /// The answer has all stored spans of a trace, but a limit may have refused later ones.
    Refused,
    /// From some time on, the pieces of some split traces are counted separately. The numbers are close, and may still change.
    Provisional,
    /// A trace is missing, and its tenant samples at ingestion.
    Sampled,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Reason {
    pub text: String,
    pub code: Code,
}

crate::impl_codec! {
    Reason { text, code }
}

crate::impl_enum_codec! {
    Code { 0: Unavailable, 1: Limit, 2: Series, 3: Estimated, 4: Summarised, 5: Thinned, 6: Unpriced, 7: Refused, 8: Provisional, 9: Sampled }
}

impl Code {
    pub const ALL: [Self; 10] = [
        Self::Unavailable,
        Self::Limit,
        Self::Series,
        Self::Estimated,
        Self::Summarised,
        Self::Thinned,
        Self::Unpriced,
        Self::Refused,
        Self::Provisional,
        Self::Sampled,
    ];

    /// The word that clients get.
    pub fn word(self) -> &'static str {
        match self {
            Self::Unavailable => "unavailable",
            Self::Limit => "limit",
            Self::Series => "series",
            Self::Estimated => "estimated",
            Self::Summarised => "summarised",
            Self::Thinned => "thinned",
            Self::Unpriced => "unpriced",
            Self::Refused => "refused",
            Self::Provisional => "provisional",
            Self::Sampled => "sampled",
        }
    }

    pub fn because(self, text: impl Into<String>) -> Reason {
        Reason {
            text: text.into(),
            code: self,
        }
    }
}

impl Reason {
    pub fn unavailable(text: impl Into<String>) -> Self {
        Code::Unavailable.because(text)
    }

    pub fn limit(text: impl Into<String>) -> Self {
        Code::Limit.because(text)
    }

    /// Whether data that should have been read was not. An estimate, a cut answer and deleted data are no gaps.
    pub fn is_gap(&self) -> bool {
        matches!(self.code, Code::Unavailable | Code::Limit)
    }

    /// Whether counts with this reason still serve alerts and analyses. Their totals are there, but may lack names or corrections.
    pub fn leaves_counts_usable(&self) -> bool {
        matches!(self.code, Code::Summarised | Code::Provisional | Code::Estimated)
    }

    /// The sentences of `reasons`.
    pub fn texts(reasons: &[Self]) -> Vec<String> {
        reasons.iter().map(|reason| reason.text.clone()).collect()
    }
}

impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

impl std::ops::Deref for Reason {
    type Target = str;

    fn deref(&self) -> &str {
        &self.text
    }
}

/// Lets a slice of reasons be joined.
impl std::borrow::Borrow<str> for Reason {
    fn borrow(&self) -> &str {
        &self.text
    }
}

impl<T: AsRef<str>> PartialEq<T> for Reason {
    fn eq(&self, text: &T) -> bool {
        self.text == text.as_ref()
    }
}
