//! The spans that an acknowledged request stored, and those that it lost to errors.

/// The outcome of a request that was acknowledged: everything accepted is durable.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct IngestOutcome {
    /// Spans stored, now or by an earlier copy of the same batch.
    pub accepted_spans: u64,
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
