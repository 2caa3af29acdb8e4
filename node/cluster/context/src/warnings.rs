//! Reports valid settings that may not work as they were meant, and those that wait for a restart, in the log and on `/status`.

use settings::{LimitSettings, Limits, NodeSettings, Problem};
use telemetry::notice::Notices;

const PROTECTION_NOTICE: &str = "protection";
const INEFFECTIVE_NOTICE: &str = "ineffective settings";
pub(crate) const RESTART_NOTICE: &str = "restart";
/// Items in one notice. `--check-config` lists all warnings.
const LISTED_MAX: usize = 10;

/// The warnings for valid settings.
pub fn warnings(settings: &NodeSettings) -> Vec<Problem> {
    [of_protection(settings), settings.warnings()].concat()
}

/// The grants and rules of `redact` and `keep` that may not protect what was meant.
fn of_protection(settings: &NodeSettings) -> Vec<Problem> {
    let mut all = [redaction::refusals(settings), redaction::warnings(settings)].concat();
    all.extend(ineffective_keeps(&settings.limits).into_iter().map(|section| {
        Problem {
            field: format!("{section}.keep"),
            message:
                "keeps no trace beyond the retention: set thin_after to the present retention, and raise retention"
                    .to_owned(),
        }
    }));
    all.extend(settings.limits.lone_thin_afters().map(|scope| Problem {
        field: scope.map_or("limits.defaults.thin_after".to_owned(), |tenant| {
            format!("limits.tenants.{tenant}.thin_after")
        }),
        message: "thins nothing without keep or keep_percent; keep_percent: 0 leaves only summaries".to_owned(),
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

/// Sets the notices for these settings, and logs those that have changed.
pub(crate) fn report(settings: &NodeSettings, notices: &Notices) {
    notices.warn(PROTECTION_NOTICE, listed(&of_protection(settings), "; "));
    notices.warn(INEFFECTIVE_NOTICE, listed(&settings.warnings(), "; "));
}

/// Sets the notice of the settings that are written but not in effect, and logs it if it has changed.
pub(crate) fn report_pending(running: &NodeSettings, written: &NodeSettings, notices: &Notices) {
    let pending = listed(&running.changed_by_restart(written), ", ");
    let notice = pending.map(|paths| format!("these changed settings take effect only after a restart: {paths}"));
    notices.warn(RESTART_NOTICE, notice);
}

/// `None` without items.
fn listed(items: &[impl ToString], separator: &str) -> Option<String> {
    let mut texts = Vec::from_iter(items.iter().take(LISTED_MAX).map(ToString::to_string));
    texts.extend((items.len() > LISTED_MAX).then(|| format!("and {} more", items.len() - LISTED_MAX)));
    (!texts.is_empty()).then(|| texts.join(separator))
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

    #[test]
    fn a_lone_thin_after_thins_nothing_and_says_so() {
        for (rules, thins) in [
            ("", false),
            ("keep: []", false),
            (r#"keep: ['{ trace:id = "4bf9" }']"#, false),
            ("keep: ['{ true }']", true),
            ("keep_percent: 0", true),
        ] {
            let settings = settings::parse(&format!("limits: {{defaults: {{thin_after: 2d, {rules}}}}}")).unwrap();
            // Through the form in which the operator passes it on.
            let settings = settings::parse(&settings.to_yaml()).unwrap();
            let is_warned = warnings(&settings)
                .iter()
                .any(|warning| warning.field == "limits.defaults.thin_after");
            assert_eq!(
                (settings.limits.of("a").thins_after().is_some(), is_warned),
                (thins, !thins),
                "{rules}"
            );
        }
    }
}
