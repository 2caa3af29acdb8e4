//! Reports the grants and rules of `redact` and `keep` that may not protect what was meant, in the log and on `/status`.

use settings::{LimitSettings, Limits, NodeSettings, Problem};
use telemetry::notice::Notices;

const NOTICE: &str = "protection";
/// Warnings in the notice. `--check-config` lists all.
const LISTED_MAX: usize = 10;

/// The warnings for valid settings.
pub fn warnings(settings: &NodeSettings) -> Vec<Problem> {
    let mut all = redaction::warnings(settings);
    all.extend(ineffective_keeps(&settings.limits).into_iter().map(|section| {
        Problem {
            field: format!("{section}.keep"),
            message:
                "keeps no trace beyond the retention: set thin_after to the present retention, and raise retention"
                    .to_owned(),
        }
    }));
    all
}

/// The sections with rules of `keep` that no thinning uses.
fn ineffective_keeps(limits: &LimitSettings) -> Vec<String> {
    let thins = |limits: &Limits| limits.thins_after().is_some();
    let is_default_used = || thins(&limits.defaults) || limits.tenants.keys().any(|tenant| thins(&limits.of(tenant)));
    let of_defaults = (!limits.defaults.keep.is_empty() && !is_default_used()).then(|| "limits.defaults".to_owned());
    let of_tenants = limits
        .tenants
        .iter()
        .filter(|(tenant, own)| own.keep.iter().any(|rules| !rules.is_empty()) && !thins(&limits.of(tenant)));
    of_defaults
        .into_iter()
        .chain(of_tenants.map(|(tenant, _)| format!("limits.tenants.{tenant}")))
        .collect()
}

/// Sets the notice for these settings, and logs it if it has changed.
pub(crate) fn report(settings: &NodeSettings, notices: &Notices) {
    let warnings = warnings(settings);
    let mut lines = Vec::from_iter(warnings.iter().take(LISTED_MAX).map(ToString::to_string));
    lines.extend((warnings.len() > LISTED_MAX).then(|| format!("and {} more", warnings.len() - LISTED_MAX)));
    let notice = (!lines.is_empty()).then(|| lines.join("; "));
    if notice.is_some() && notice != notices.of(NOTICE, 0) {
        tracing::warn!(warnings = notice, "a grant or a rule may not work as it was meant");
    }
    notices.set(NOTICE, notice);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rule_of_keep_without_thinning_gets_a_warning() {
        let mut limits = LimitSettings::default();
        limits.defaults.keep.push("{ true }".to_owned());
        assert_eq!(ineffective_keeps(&limits), ["limits.defaults"]);
        limits.defaults.thin_after = Some(settings::Period::days(1));
        assert!(ineffective_keeps(&limits).is_empty());
    }
}
