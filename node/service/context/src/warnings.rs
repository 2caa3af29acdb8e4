//! Reports valid settings that may not work as they were meant, and those that wait for a restart, in the log and on `/status`.

use settings::{NodeSettings, Problem};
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
    [
        redaction::refusals(settings),
        redaction::warnings(settings),
        settings.limits.thinning_warnings(),
    ]
    .concat()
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
        let mut limits = settings::LimitSettings::default();
        limits.defaults.keep.push("{ true }".to_owned());
        assert_eq!(limits.thinning_warnings()[0].field, "limits.defaults.keep");
        limits.defaults.thin_after = Some(settings::Period::days(1));
        assert_eq!(limits.thinning_warnings(), []);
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
