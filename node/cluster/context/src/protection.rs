//! Reports the grants and rules of redaction that may not protect what was meant, in the log and on `/status`.

pub use redaction::warnings;
use settings::NodeSettings;
use telemetry::notice::Notices;

const NOTICE: &str = "protection";
/// Warnings in the notice. `--check-config` lists all.
const LISTED_MAX: usize = 10;

/// Sets the notice for these settings, and logs it if it has changed.
pub(crate) fn report(settings: &NodeSettings, notices: &Notices) {
    let warnings = warnings(settings);
    let mut lines = Vec::from_iter(warnings.iter().take(LISTED_MAX).map(ToString::to_string));
    lines.extend((warnings.len() > LISTED_MAX).then(|| format!("and {} more", warnings.len() - LISTED_MAX)));
    let notice = (!lines.is_empty()).then(|| lines.join("; "));
    if notice.is_some() && notice != notices.of(NOTICE, 0) {
        tracing::warn!(
            warnings = notice,
            "a grant or a rule of redact may not work as it was meant"
        );
    }
    notices.set(NOTICE, notice);
}
