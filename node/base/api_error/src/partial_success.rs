//! The spans that an acknowledged request stored, and those that it lost to errors.

/// The outcome of a request that was acknowledged: everything accepted is durable, unless it was sampled out.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct IngestOutcome {
    /// Spans stored, now or by an earlier copy of the same batch, and those that were sampled out.
    pub accepted_spans: u64,
    /// The accepted spans that sampling at ingestion has dropped, and their bytes.
    pub sampled_out_spans: u64,
    pub sampled_out_bytes: u64,
    /// Spans rejected individually, which `partial_success` reports to the client.
    pub rejected_spans: u64,
    /// Why the first rejected span was rejected, or a warning. Empty if there is neither.
    pub message: String,
    /// The refused spans by the reason's metric label.
    pub reasons: Vec<(&'static str, u64)>,
    /// The message for each of `reasons`, by its label.
    pub explanations: Vec<(&'static str, String)>,
    /// Counts of truncations and changes in accepted spans, by metric label.
    pub cut: Vec<(&'static str, u64)>,
}

impl IngestOutcome {
    /// Appends a note for the client, unless it is empty.
    #[must_use]
    pub fn with_note(mut self, note: String) -> Self {
        if self.message.is_empty() {
            self.message = note;
        } else if !note.is_empty() {
            self.message = format!("{}; {note}", self.message);
        }
        self
    }
}
