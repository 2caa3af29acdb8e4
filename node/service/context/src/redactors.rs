//! The redactor of each tenant, compiled from the limits and the key's file.
//!
//! Invariants:
//! - A tenant with rules gets a redactor that can apply all of them, or its spans are refused.
//! - The default rules need neither the settings file nor the key, and are in no stored record.
//! - Queries ask for the hashes of every rule under which stored spans arrived ([`HashingRules`]).

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use model::TenantId;
use parking_lot::Mutex;
use query::view::WrittenKey;
use redaction::{Keys, Redactor};
pub use redaction::{Purpose, Rewritten};
use serde::{Deserialize, Serialize};
use settings::policy::Scope;
use settings::redaction::{NamedRule, inherit, with_defaults};
use settings::{LimitSettings, LimitsPatch, RedactRule};

use backend::api_error::{ApiError, Kind};
use telemetry::notice::Notices;

const NOTICE: &str = "redaction";
/// Short, because PHP's exporter sleeps this long in the application's worker, three times.
const RETRY_AFTER: Duration = Duration::from_secs(1);
const NO_KEY: &str = "the key of redaction cannot be read: see limits.redact_key_file";
const NO_RULES: &str = "the rules of redaction cannot be read: see the node's log";
const NOT_STORED: &str = "the tenant's rules of redaction have left the settings: set its redact again";
const SUSPENDED: &str =
    "the tenant is suspended until its rules are valid: see its TracingTenant, or limits.suspended_tenants";
const HELD: &str = "the tenant's stored policy cannot be read: add its retention and redaction to the settings again";

/// Rules that hash, with the key that they use.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct HashingRules {
    pub tenant: Scope,
    pub rules: Vec<RedactRule>,
    /// See [`Keys::fingerprints`].
    pub key: String,
}

impl HashingRules {
    /// Stands for rules that cannot be read, like a rule that was stored without its pattern.
    pub fn of_unknown_rules(tenant: Scope, key: &str) -> Self {
        Self {
            tenant,
            rules: vec![hashing_rule("")],
            key: key.to_owned(),
        }
    }
}

/// The rules of the defaults or of a tenant.
#[derive(Debug, Clone)]
struct Compiled {
    /// `Ok(None)`: there are none, not even default ones.
    redactor: Result<Option<Arc<Redactor>>, &'static str>,
    has_written_rules: bool,
}

#[derive(Debug)]
struct State {
    default: Compiled,
    /// The tenants with a `redact` or a `redact_disabled` of their own.
    tenants: HashMap<String, Compiled>,
    suspended: HashSet<String>,
    /// See [`crate::policies::InEffect::held`].
    held: HashSet<Scope>,
    /// The hashing that these redactors do.
    hashing: Vec<HashingRules>,
    /// For the hashes of other rules and keys.
    former: HashMap<Scope, Vec<Arc<Redactor>>>,
    lost_key: Option<String>,
    is_key_unreadable: bool,
    is_file_unreadable: bool,
}

/// The inputs of a [`State`]. It has no `Debug`, because of the key.
#[derive(Default, Clone, PartialEq)]
struct Inputs {
    lists: Vec<(String, Vec<RedactRule>)>,
    /// Each `redact_disabled` that is written.
    disabled: Vec<(Scope, Vec<NamedRule>)>,
    suspended: Vec<String>,
    held: Vec<Scope>,
    stored: Vec<HashingRules>,
    /// The key file's last readable content, with which searches go on while spans are refused.
    key: Option<String>,
    key_problem: Option<String>,
    is_file_unreadable: bool,
}

pub struct Redactors {
    state: ArcSwap<State>,
    inputs: Mutex<Inputs>,
    notices: Arc<Notices>,
}

impl std::fmt::Debug for Redactors {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Redactors").finish_non_exhaustive()
    }
}

impl Redactors {
    pub(crate) fn new(limits: &LimitSettings, notices: Arc<Notices>) -> Self {
        let redactors = Self {
            state: ArcSwap::from_pointee(compile(&Inputs::default(), limits)),
            inputs: Mutex::default(),
            notices,
        };
        redactors.configure(limits, &[], &[], false);
        redactors
    }

    /// Reads the key's file, and applies the limits in effect. `stored` is the hashing of the stored spans.
    pub(crate) fn configure(
        &self,
        limits: &LimitSettings,
        stored: &[HashingRules],
        held: &[Scope],
        is_file_unreadable: bool,
    ) {
        let key = limits.redact_key_file.as_ref().map(|path| {
            let text = settings::read_text(path).map_err(|error| error.to_string())?;
            Keys::parse(&text)
                .map(|_| text)
                .map_err(|problem| format!("{}: {problem}", path.display()))
        });
        let mut known = self.inputs.lock();
        let disabled = limits.tenants.iter();
        let disabled = disabled.filter_map(|(tenant, own)| Some((Some(tenant.clone()), own.redact_disabled.clone()?)));
        let inputs = Inputs {
            disabled: disabled
                .chain([(None, limits.defaults.redact_disabled.clone())])
                .collect(),
            lists: limits
                .redact_lists()
                .map(|(section, rules)| (section, rules.to_vec()))
                .collect(),
            suspended: limits.suspended_tenants.clone(),
            held: held.to_vec(),
            stored: stored.to_vec(),
            key_problem: key.clone().and_then(Result::err),
            key: key.and_then(Result::ok).or_else(|| known.key.clone()),
            is_file_unreadable,
        };
        if inputs == *known {
            return;
        }
        let state = compile(&inputs, limits);
        let refusal = state
            .tenants
            .values()
            .chain([&state.default])
            .find_map(|compiled| state.usable(compiled).err());
        if let Some(refusal) = refusal {
            tracing::error!(problem = inputs.key_problem, "spans are refused: {refusal}");
        }
        self.notices
            .set(NOTICE, refusal.map(|refusal| format!("spans are refused: {refusal}")));
        let lost = state.lost_key.as_ref().map(|key| {
            format!(
                "stored spans have hashes under the key with the fingerprint {key}, which limits.redact_key_file lacks: \
                 searches and erasure miss them until it is a line of that file"
            )
        });
        lost.iter().for_each(|notice| tracing::warn!("{notice}"));
        self.notices.set_of(NOTICE, 1, lost);
        self.state.store(Arc::new(state));
        *known = inputs;
    }

    /// The redactor for a tenant's spans; `None` if it has no rules and has switched off the default ones.
    ///
    /// Errors: the rules or their key cannot be read, or the tenant is suspended.
    pub fn for_spans(&self, tenant: &TenantId) -> Result<Option<Arc<Redactor>>, ApiError> {
        let state = self.state.load();
        if !state.held.is_empty()
            && [None, Some(tenant.to_string())]
                .iter()
                .any(|scope| state.held.contains(scope))
        {
            return Err(unavailable(HELD));
        }
        if state.suspended.contains(tenant.as_str()) {
            return Err(unavailable(SUSPENDED));
        }
        state.usable(state.of(tenant)).map_err(unavailable)
    }

    /// The hashing that this node applies to new spans.
    pub fn hashing(&self) -> Vec<HashingRules> {
        self.state.load().hashing.clone()
    }

    /// The redactors whose hashes a tenant's queries have to find.
    pub fn for_queries(&self, tenant: &TenantId) -> Vec<Arc<Redactor>> {
        let (state, scopes) = (self.state.load(), [None, Some(tenant.to_string())]);
        let current = [&state.default].into_iter().chain(state.tenants.get(tenant.as_str()));
        let current = current
            .flat_map(|compiled| &compiled.redactor)
            .flatten()
            .filter(|redactor| redactor.hashes());
        let former = scopes.iter().filter_map(|scope| state.former.get(scope)).flatten();
        current.chain(former).cloned().collect()
    }

    /// See [`redaction::rewrite`].
    ///
    /// Errors: the query may ask for a hashed value, and the key has never been read.
    pub fn query(&self, tenant: &TenantId, text: &str, purpose: Purpose) -> Result<Rewritten, ApiError> {
        rewrite(&self.for_queries(tenant), text, purpose)
    }
}

/// A search that finds the hashes of all `redactors`. Errors: as [`Redactors::query`].
pub fn with_hashes(redactors: &[Arc<Redactor>], text: &str) -> Result<String, ApiError> {
    Ok(rewrite(redactors, text, Purpose::Search)?.text)
}

/// [`Redactors::query`] for the redactors of several tenants.
pub fn rewrite(redactors: &[Arc<Redactor>], text: &str, purpose: Purpose) -> Result<Rewritten, ApiError> {
    redaction::rewrite(redactors, text, purpose).ok_or_else(|| unavailable(NO_KEY))
}

impl State {
    fn of(&self, tenant: &TenantId) -> &Compiled {
        self.tenants.get(tenant.as_str()).unwrap_or(&self.default)
    }

    fn usable(&self, compiled: &Compiled) -> Result<Option<Arc<Redactor>>, &'static str> {
        match &compiled.redactor {
            Ok(_) if self.is_file_unreadable && compiled.has_written_rules => Err(NO_RULES),
            Ok(Some(redactor)) if redactor.lacks_key() || (self.is_key_unreadable && redactor.hashes()) => Err(NO_KEY),
            redactor => redactor.clone(),
        }
    }
}

fn compile(inputs: &Inputs, limits: &LimitSettings) -> State {
    let keys = inputs
        .key
        .as_ref()
        .and_then(|text| Keys::parse(text).ok())
        .unwrap_or_default();
    let (fingerprints, mut hashing) = (keys.fingerprints(), Vec::<HashingRules>::new());
    let mut redactor = |tenant: Scope, rules: Vec<RedactRule>| {
        if rules.is_empty() {
            return Ok(None);
        }
        // Written rules are validated, so this one is stored without its pattern.
        let redactor = Redactor::new(&rules, keys.clone()).map_err(|_| NOT_STORED)?;
        let rules = redaction::without_secrets(&redactor.hashing_rules(&rules));
        let is_inherited = hashing
            .first()
            .is_some_and(|first| first.tenant.is_none() && first.rules == rules);
        if let Some(key) = fingerprints
            .first()
            .filter(|_| !rules.is_empty() && !is_inherited)
            .cloned()
        {
            hashing.push(HashingRules { tenant, rules, key });
        }
        Ok(Some(Arc::new(redactor)))
    };
    let mut compile = |tenant: Scope, own: &LimitsPatch| {
        let written = inherit(&limits.defaults.redact, own.redact.as_deref().unwrap_or_default());
        let disabled = own.redact_disabled.as_ref().unwrap_or(&limits.defaults.redact_disabled);
        Compiled {
            redactor: redactor(tenant, with_defaults(&written, disabled)),
            has_written_rules: !written.is_empty(),
        }
    };
    let default = compile(None, &LimitsPatch::default());
    let own = limits
        .tenants
        .iter()
        .filter(|(_, own)| own.redact.is_some() || own.redact_disabled.is_some());
    let own = own.map(|(tenant, own)| (tenant.clone(), compile(Some(tenant.clone()), own)));
    let (tenants, mut former, mut lost_key) = (own.collect(), HashMap::<_, Vec<_>>::new(), None);
    let current: HashMap<_, _> = hashing.iter().map(|now| (&now.tenant, &now.rules)).collect();
    for stored in &inputs.stored {
        let keys = match fingerprints.contains(&stored.key) {
            true if current.get(&stored.tenant) == Some(&&stored.rules) => continue,
            true => keys.clone(),
            false => {
                lost_key = Some(stored.key.clone());
                Keys::lost()
            }
        };
        let redactor = Redactor::new(&stored.rules, keys).unwrap_or_else(|_| of_unknown_pattern());
        former
            .entry(stored.tenant.clone())
            .or_default()
            .push(Arc::new(redactor));
    }
    State {
        default,
        tenants,
        suspended: inputs.suspended.iter().cloned().collect(),
        held: inputs.held.iter().cloned().collect(),
        hashing,
        former,
        lost_key,
        is_key_unreadable: inputs.key_problem.is_some(),
        is_file_unreadable: inputs.is_file_unreadable,
    }
}

/// Stands for a pattern that was not stored: any text may be hashed, and no hash can be computed.
fn of_unknown_pattern() -> Redactor {
    Redactor::new(&[hashing_rule(".+")], Keys::lost()).expect("the pattern is valid")
}

fn hashing_rule(pattern: &str) -> RedactRule {
    RedactRule {
        pattern: Some(pattern.to_owned()),
        with: settings::redaction::HASH.to_owned(),
        ..RedactRule::default()
    }
}

fn unavailable(message: &'static str) -> ApiError {
    ApiError {
        retry_after: Some(RETRY_AFTER),
        ..ApiError::new(Kind::Unavailable, message)
    }
}

/// Whether a node accepts a rule for this key, and reads it as that one key. A rule for `a,b` also applies to `a` and to `b`.
pub fn is_exact_key(key: &str) -> bool {
    let rule = RedactRule {
        attribute: Some(key.to_owned()),
        ..RedactRule::default()
    };
    redaction::ineffective(&rule).is_none() && WrittenKey::new(&key.to_ascii_lowercase()).patterns.len() == 1
}

#[cfg(test)]
mod tests {
    use super::*;

    fn labels(redactors: &Redactors, tenant: &str) -> Result<String, Kind> {
        let redactor = redactors.for_spans(&TenantId::new(tenant).unwrap());
        let redactor = redactor.map_err(|refusal| refusal.kind)?;
        Ok(Vec::from_iter(redactor.iter().flat_map(|redactor| redactor.labels())).join(" "))
    }

    #[test]
    fn the_default_rules_follow_the_written_ones_unless_they_are_disabled() {
        let tenants = "own: {redact: [{attribute: a}, {named: header-credentials, with: drop}]},
            one: {redact_disabled: [url-credentials, known-tokens]}, none: {redact_disabled: [url-credentials,
            header-credentials, attribute-credentials, command-credentials, known-tokens]}";
        let mut limits = settings::parse(&format!("{{limits: {{tenants: {{{tenants}}}}}}}"))
            .unwrap()
            .limits;
        let redactors = Redactors::new(&limits, Arc::default());
        let rest = "url-credentials attribute-credentials command-credentials known-tokens";
        for (tenant, expected) in [
            ("other", format!("header-credentials {rest}")),
            ("own", format!("a header-credentials {rest}")),
            (
                "one",
                "header-credentials attribute-credentials command-credentials".to_owned(),
            ),
            ("none", String::new()),
        ] {
            assert_eq!(labels(&redactors, tenant), Ok(expected), "{tenant}");
        }
        limits.defaults.redact_disabled.push(NamedRule::HeaderCredentials);
        redactors.configure(&limits, &[], &[], false);
        assert_eq!(labels(&redactors, "other").as_deref(), Ok(rest));

        // The settings file cannot be read.
        redactors.configure(&limits, &[], &[], true);
        assert_eq!(labels(&redactors, "other").as_deref(), Ok(rest));
        assert_eq!(labels(&redactors, "own"), Err(Kind::Unavailable));
    }
}
