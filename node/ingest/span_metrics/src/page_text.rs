//! Estimates the text size of a label set at `/metrics/spans`, where every line repeats its labels.
//!
//! A scraper reads that page completely or not at all, so its size is bounded where label sets are admitted: the excess
//! goes to overflow sets. `ports::api::prometheus::page` writes it.

use crate::histogram::HistogramForm;
use crate::series::Labels;

/// The page budget for one tenant's operations on one node; their names may contain ids. An eighth of it is reserved
/// for overflow sets ([`crate::Memory`]).
pub(crate) const OPERATIONS_BYTES_MAX: usize = 56 << 20;
/// The page budget for edges, targets and hosts together.
pub(crate) const OTHERS_BYTES_MAX: usize = 24 << 20;

/// Braces, a space, a value and the end of the line.
const LINE_BYTES: usize = 20;
/// `,le="0.002"` and the suffix of the name.
const BUCKET_BYTES: usize = 18;
/// Trace id, value and time.
const EXEMPLAR_BYTES: usize = 80;

/// The lines of one label set, without their labels.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct PageText {
    lines: usize,
    bytes: usize,
}

impl PageText {
    /// Adds a metric that is one series.
    pub(crate) fn single(self, name: &str) -> Self {
        Self {
            lines: self.lines + 1,
            bytes: self.bytes + name.len() + LINE_BYTES,
        }
    }

    /// Adds a metric that is a histogram.
    pub(crate) fn histogram(self, name: &str, form: &HistogramForm) -> Self {
        let lines = form.lines();
        Self {
            lines: self.lines + lines,
            bytes: self.bytes + lines * (name.len() + BUCKET_BYTES + LINE_BYTES) + EXEMPLAR_BYTES,
        }
    }

    /// Bytes of all lines with these labels.
    pub(crate) fn with(self, labels: &Labels) -> usize {
        self.bytes + self.lines * labels.text_bytes()
    }
}
