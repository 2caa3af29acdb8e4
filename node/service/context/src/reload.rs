//! Hot reload of the settings file (configuration) while the node runs.
//!
//! Only `limits`, `access`, `span_metrics`, `links`, `scanners`, `remote_clusters`, `flush.stop_timeout` and `incidents.tenants`
//! are reloaded: other settings are built into running components, and a notice names those that wait for a restart. An invalid
//! file is reported, and the node keeps its previous settings. The file is compared by content, not by modification time, because
//! a mounted Secret or ConfigMap is updated by swapping a symlink.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use settings::policy::{EmptyLimitNames, WrittenLimits};
use settings::{LimitSettings, NodeSettings, SettingsError};
use tokio_util::sync::CancellationToken;

use crate::{NodeContext, warnings};
use access::exposure::Exposure;
use process::{blocking, sleep_unless_stopped};

const POLL_INTERVAL: Duration = Duration::from_secs(10);
const NOTICE: &str = "settings";
/// How long a status request waits for the file.
const READ_TIME_MAX: Duration = Duration::from_secs(2);
const REFUSED: &str = "the settings file is invalid, so the former settings are in effect: see the log";

/// The result of checking the file.
#[derive(Debug, PartialEq, Eq)]
pub enum Reload {
    /// No reloadable section has changed.
    Unchanged,
    /// New settings are in effect.
    Applied,
    /// The file is invalid; one line per problem.
    Refused(String),
}

impl Reload {
    /// A partial success does not hide a problem.
    fn or_applied(self) -> Self {
        match self {
            Self::Refused(problem) => Self::Refused(problem),
            Self::Unchanged | Self::Applied => Self::Applied,
        }
    }
}

/// Reads the file and applies its reloadable sections.
pub fn reload(path: &Path, context: &NodeContext) -> Reload {
    // The reloadable sections name no secret files, so those are not checked: a certificate that is only mounted at the
    // next start must not block changes of limits and tokens.
    let text = settings::read_text(path);
    // An empty file is a write that was cut short, and no wish to store secrets or to show erased traces.
    let has_limits = context.limit_sources.written().limits != LimitSettings::default();
    if has_limits && text.as_ref().map_or(true, |text| text.trim().is_empty()) {
        context.keep_limits(true);
        context.notices.set(NOTICE, Some(REFUSED.to_owned()));
        let problem = text.map_or_else(|error| error.to_string(), |_| "the file is empty".to_owned());
        context.access.set_stale(Some(&problem));
        return Reload::Refused(problem);
    }
    let settings = text.and_then(|text| Ok((parse(&text, context)?, EmptyLimitNames::of(&text))));
    context
        .notices
        .set(NOTICE, settings.is_err().then(|| REFUSED.to_owned()));
    match settings {
        Ok((settings, emptied)) => apply(settings, emptied, context),
        Err(error) => {
            context.keep_limits(false);
            let problems = error.to_string();
            context.access.set_stale(Some(&problems));
            Reload::Refused(problems)
        }
    }
}

fn apply(mut settings: NodeSettings, emptied: EmptyLimitNames, context: &NodeContext) -> Reload {
    (context.apply_flags)(&mut settings);
    // Before access: a new tenant's first span must meet its rules.
    let limits = settings.limits.clone();
    let has_new_limits = context.set_limits(WrittenLimits { limits, emptied });
    warnings::report(&settings, &context.notices);
    warnings::report_pending(&context.settings, &settings, &context.notices);
    let was_open = context.access.is_open();
    let policy = context.access.configure(&settings);
    context.access.set_stale(policy.err());
    if context.access.is_open() != was_open
        && let Some(exposure) = Exposure::of(&context.settings, settings.access.as_ref())
    {
        exposure.log();
    }
    let mut outcome = match policy {
        Ok(true) => Reload::Applied,
        Ok(false) => Reload::Unchanged,
        Err(problem) => Reload::Refused(problem.to_owned()),
    };
    if has_new_limits {
        outcome = outcome.or_applied();
    }
    if settings.span_metrics != **context.span_metrics.load() {
        context.span_metrics.store(Arc::new(settings.span_metrics));
        outcome = outcome.or_applied();
    }
    if settings.links != **context.links.load() {
        context.links.store(Arc::new(settings.links));
        outcome = outcome.or_applied();
    }
    if settings.scanners != **context.scanners.load() {
        context.scanners.store(Arc::new(settings.scanners));
        outcome = outcome.or_applied();
    }
    if settings.flush.stop_timeout != **context.stop_timeout.load() {
        context.stop_timeout.store(Arc::new(settings.flush.stop_timeout));
        outcome = outcome.or_applied();
    }
    if settings.remote_clusters != **context.remote_clusters.load() {
        context.remote_clusters.store(Arc::new(settings.remote_clusters));
        outcome = outcome.or_applied();
    }
    if settings.incidents.tenants != context.incidents.load().tenants {
        let mut incidents = context.settings.incidents.clone();
        incidents.tenants = settings.incidents.tenants;
        context.incidents.store(Arc::new(incidents));
        outcome = outcome.or_applied();
    }
    outcome
}

/// Notes at startup which limits the file leaves without a value. Without a file, all are.
pub fn note_emptied(path: Option<&Path>, context: &NodeContext) {
    // A pipe cannot be read twice.
    let text = path
        .filter(|path| path.is_file())
        .and_then(|path| settings::read_text(path).ok())
        .unwrap_or_default();
    context.set_limits(WrittenLimits {
        limits: context.settings.limits.clone(),
        emptied: EmptyLimitNames::of(&text),
    });
}

fn parse(text: &str, context: &NodeContext) -> Result<NodeSettings, SettingsError> {
    let settings = settings::parse(text)?;
    check_rules(&settings, context.are_rules_checked)?;
    Ok(settings)
}

/// Why the file may have queries of `erase` that are not in effect. Reads it now, since the last poll may be older
/// than an edit. The problems themselves are left out, because they may quote a secret.
pub async fn unapplied_erase(context: &NodeContext) -> Option<&'static str> {
    let path = context.settings_file.get()?.clone();
    let reader = context.clone();
    let read = blocking::call(move || parse(&settings::read_text(&path)?, &reader));
    let Ok(settings) = tokio::time::timeout(READ_TIME_MAX, read).await else {
        return Some("the settings file cannot be read at the moment");
    };
    let Ok(NodeSettings { limits: written, .. }) = settings else {
        return Some(REFUSED);
    };
    let in_effect = context.limits.load();
    let mut tenants = written.tenants.keys().chain(in_effect.tenants.keys());
    let is_same = written.defaults.erase == in_effect.defaults.erase
        && tenants.all(|tenant| written.erase_rules(tenant) == in_effect.erase_rules(tenant));
    (!is_same).then_some("the settings file has changed, and takes effect within 10 seconds")
}

/// Rejects the invalid queries and patterns of `keep`, `erase`, `redact` and grants, which the `settings` crate cannot check,
/// and the rules that cannot apply, unless [`NodeContext::are_rules_checked`].
pub fn check_rules(settings: &NodeSettings, are_rules_checked: bool) -> Result<(), SettingsError> {
    let mut problems = settings.limits.query_problems(query::TraceSelector::parse);
    problems.extend(settings.limits.saved_query_problems(query::parse));
    problems.extend(redaction::problems(settings));
    if !are_rules_checked {
        problems.extend(redaction::refusals(settings));
    }
    if problems.is_empty() {
        Ok(())
    } else {
        Err(SettingsError::Invalid(problems))
    }
}

/// Polls the file until stopped.
pub async fn watch(path: PathBuf, context: NodeContext, stop: CancellationToken) {
    let mut last_problems = String::new();
    context.settings_file.get_or_init(|| path.clone());
    while sleep_unless_stopped(POLL_INTERVAL, &stop).await {
        let (file, context) = (path.clone(), context.clone());
        match blocking::call(move || reload(&file, &context)).await {
            Reload::Unchanged => last_problems.clear(),
            Reload::Applied => {
                last_problems.clear();
                tracing::info!(path = %path.display(), "settings were read again: limits, access, span_metrics, links, scanners, remote_clusters, flush.stop_timeout and incidents.tenants are in effect");
            }
            // Logged once per problem, not on every poll.
            Reload::Refused(problems) if problems != last_problems => {
                tracing::error!(path = %path.display(), %problems, "the settings are invalid; keeping the former ones");
                last_problems = problems;
            }
            Reload::Refused(_) => {}
        }
    }
}

#[cfg(test)]
mod every_setting;

#[cfg(test)]
mod tests {
    //! Tests the effect of reloading a changed file.

    use model::{ManualClock, TenantId};

    use super::*;

    #[test]
    fn span_metrics_settings_are_reloaded() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("node.yaml");
        std::fs::write(&path, "").unwrap();
        let context = NodeContext::new(settings::load(&path).unwrap(), Arc::new(ManualClock::at(0)));
        note_emptied(Some(&path), &context);
        assert_eq!(reload(&path, &context), Reload::Unchanged);
        std::fs::write(&path, "span_metrics: {defaults: {processors: [span-metrics]}}").unwrap();
        assert_eq!(reload(&path, &context), Reload::Applied);
        assert!(context.span_metrics.load().of("acme").makes_any());
        assert_eq!(reload(&path, &context), Reload::Unchanged);
    }

    #[test]
    fn a_tenants_choice_of_receivers_is_reloaded() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("node.yaml");
        let receivers = "receivers: [{name: chat, url_file: url, opt_in: true}]";
        let settings = settings::parse(&format!("incidents: {{{receivers}}}")).unwrap();
        let context = NodeContext::new(settings, Arc::new(ManualClock::at(0)));
        for (choice, count) in [("[chat]", 1), ("[]", 0)] {
            let text = format!("incidents: {{{receivers}, tenants: {{shop: {{receivers: {choice}}}}}}}");
            std::fs::write(&path, text).unwrap();
            assert_eq!(reload(&path, &context), Reload::Applied);
            assert_eq!(context.incidents.load().receivers_of("shop").count(), count);
        }
    }

    #[test]
    fn a_rule_that_cannot_apply_is_refused_unless_the_operator_has_checked_it() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("node.yaml");
        std::fs::write(&path, "limits: {defaults: {redact: [{attribute: '.*password.*'}]}}").unwrap();
        let mut context = NodeContext::new(NodeSettings::default(), Arc::new(ManualClock::at(0)));
        assert!(matches!(reload(&path, &context), Reload::Refused(_)));
        context.are_rules_checked = true;
        assert_eq!(reload(&path, &context), Reload::Applied);
        assert!(context.notices.first_of("protection").is_some());
    }

    #[test]
    fn links_are_reloaded() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("node.yaml");
        let context = NodeContext::new(NodeSettings::default(), Arc::new(ManualClock::at(0)));
        std::fs::write(&path, "links: {logs_datasource: found}").unwrap();
        reload(&path, &context);
        assert_eq!(context.links.load().logs_datasource, "found");
    }

    #[test]
    fn a_change_waits_for_a_restart_until_it_is_reverted_unless_a_flag_overrides_it() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("node.yaml");
        let flagged = settings::parse("log: {level: debug}").unwrap();
        let mut context = NodeContext::new(flagged, Arc::new(ManualClock::at(0)));
        context.apply_flags = Arc::new(|settings| settings.log.level = "debug".to_owned());
        let notices_after = |text: &str| {
            std::fs::write(&path, text).unwrap();
            reload(&path, &context);
            context.notices.lines()
        };
        assert_eq!(
            notices_after("{backup: {storage: {filesystem: {path: copies}}}, flush: {tail_age: 9s}}"),
            "restart: these changed settings take effect only after a restart: flush.tail_age, backup\n"
        );
        assert_eq!(notices_after("log: {level: warn}"), "");
    }

    #[test]
    fn an_invalid_file_leaves_the_access_policy_unchanged() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("node.yaml");
        let write = |text: &str| std::fs::write(&path, text).unwrap();
        let digest = "1".repeat(64);
        let valid = format!("access: {{grants: [{{name: a, token_sha256: ['{digest}'], roles: [write]}}]}}");
        write(&valid);
        let context = NodeContext::new(settings::load(&path).unwrap(), Arc::new(ManualClock::at(0)));
        let policy = context.access.hash();
        let is_stale = || {
            context
                .metrics
                .encode()
                .lines()
                .any(|line| line == "vivace_access_stale 1")
        };
        for invalid in ["", "access:", "access: {grants: [{name: a}]}", "access: ["] {
            write(invalid);
            assert!(matches!(reload(&path, &context), Reload::Refused(_)), "{invalid}");
            assert!(is_stale() && context.access.hash() == policy, "{invalid}");
        }
        write(&valid);
        assert_eq!(reload(&path, &context), Reload::Unchanged);
        assert!(!is_stale());
        write("access: {mode: open}");
        assert_eq!(reload(&path, &context), Reload::Applied);
        assert!(context.access.is_open());
    }

    #[tokio::test]
    async fn a_query_of_erase_is_unapplied_until_a_reload_accepts_it() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("node.yaml");
        let context = NodeContext::new(NodeSettings::default(), Arc::new(ManualClock::at(0)));
        context.settings_file.set(path.clone()).unwrap();
        for (query, is_valid) in [("{ .a != nil", false), ("{ .a != nil }", true)] {
            std::fs::write(&path, format!("limits: {{tenants: {{a: {{erase: ['{query}']}}}}}}")).unwrap();
            assert!(unapplied_erase(&context).await.is_some());
            reload(&path, &context);
            let expected = (!is_valid).then_some(REFUSED);
            assert_eq!(unapplied_erase(&context).await, expected);
            assert_eq!(context.notices.of(NOTICE, 0).as_deref(), expected);
        }
    }

    #[test]
    fn spans_are_refused_while_the_rules_or_the_key_cannot_be_read() {
        let folder = tempfile::tempdir().unwrap();
        let (path, key) = (folder.path().join("node.yaml"), folder.path().join("key"));
        let rules = |pattern| {
            format!(
                "tenancy: {{multitenancy_enabled: true}}\nlimits: {{redact_key_file: {key:?}, tenants: {{a: {{redact: [{{pattern: '{pattern}', with: hash}}]}}}}}}"
            )
        };
        std::fs::write(&path, rules("x")).unwrap();
        let context = NodeContext::new(settings::load(&path).unwrap(), Arc::new(ManualClock::at(0)));
        let [a, b] = ["a", "b"].map(|name| TenantId::new(name).unwrap());
        let hashes_x = || {
            reload(&path, &context);
            assert!(context.redaction.for_spans(&b).is_ok());
            let redactor = context.redaction.for_spans(&a).ok();
            assert_eq!(redactor.is_none(), context.notices.first_of("redaction").is_some());
            redactor.map(|redactor| redactor.is_some_and(|redactor| redactor.text("x") != "x"))
        };
        let finds_x = || {
            context
                .redaction
                .query(&a, r#"{ name = "x" }"#, redaction::Purpose::Search)
                .is_ok_and(|query| query.text.contains("hmac:"))
        };
        assert_eq!((hashes_x(), finds_x()), (None, false));
        std::fs::write(&key, "k".repeat(32)).unwrap();
        assert_eq!((hashes_x(), finds_x()), (Some(true), true));
        for (text, expected) in [
            (rules("("), Some(true)),
            (String::new(), None),
            (rules("y"), Some(false)),
            (rules("x"), Some(true)),
        ] {
            std::fs::write(&path, &text).unwrap();
            assert_eq!(hashes_x(), expected, "{text}");
        }
        std::fs::remove_file(&key).unwrap();
        assert_eq!((hashes_x(), finds_x()), (None, true));
        std::fs::write(&path, "{}").unwrap();
        assert_eq!(hashes_x(), Some(false));
    }

    #[test]
    fn missing_secret_files_do_not_block_a_reload() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("node.yaml");
        std::fs::write(&path, "").unwrap();
        let context = NodeContext::new(settings::load(&path).unwrap(), Arc::new(ManualClock::at(0)));
        let text = "{listen: {tls: {certificate_file: /none, key_file: /none}}, limits: {defaults: {retention: 3d}}}";
        std::fs::write(&path, text).unwrap();
        assert_eq!(reload(&path, &context), Reload::Applied);
        assert!(settings::load(&path).is_err());
    }

    #[test]
    fn limits_are_reloaded_and_an_invalid_file_changes_nothing() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("node.yaml");
        let write = |text: &str| std::fs::write(&path, text).unwrap();
        let before = "tenancy: {multitenancy_enabled: true, tenants_auto: false}\n";
        write(before);
        let context = NodeContext::new(settings::load(&path).unwrap(), Arc::new(ManualClock::at(0)));
        let acme = TenantId::new("acme").unwrap();
        let retention = || context.limits.load().of("acme").retention;
        assert_eq!(reload(&path, &context), Reload::Unchanged);
        assert!(context.tenancy.admit(&acme).is_err());

        write(&format!("{before}limits: {{tenants: {{acme: {{retention: 3d}}}}}}"));
        assert_eq!(reload(&path, &context), Reload::Applied);
        assert_eq!(retention(), settings::Period::days(3));
        assert!(context.tenancy.admit(&acme).is_ok());

        write("limits: {tenants: {acme: {retention: 3}}}");
        assert!(
            matches!(reload(&path, &context), Reload::Refused(text) if text.contains("limits.tenants.acme.retention"))
        );
        assert_eq!(retention(), settings::Period::days(3));
        std::fs::remove_file(&path).unwrap();
        assert!(matches!(reload(&path, &context), Reload::Refused(_)));
        assert_eq!(retention(), settings::Period::days(3));
    }
}
