//! The redactor of each tenant, compiled from the limits and the key's file.
//!
//! Invariant: a tenant with rules gets a redactor that can apply all of them, or its spans are refused.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use model::TenantId;
use parking_lot::Mutex;
use redaction::{Keys, Redactor};
use settings::{LimitSettings, RedactRule};

use backend::api_error::{ApiError, Kind};
use telemetry::notice::Notices;

const NOTICE: &str = "redaction";
/// The settings and the key are read again within this time.
const RETRY_AFTER: Duration = Duration::from_secs(10);
const NO_KEY: &str = "the key of redaction cannot be read: see limits.redact_key_file";
const NO_RULES: &str = "the rules of redaction cannot be read: see the node's log";

/// `Ok(None)`: the tenant has no rules.
type Compiled = Result<Option<Arc<Redactor>>, &'static str>;

#[derive(Debug)]
struct State {
    default: Compiled,
    /// The tenants with rules of their own.
    tenants: HashMap<String, Compiled>,
    is_key_unreadable: bool,
    is_file_unreadable: bool,
}

/// The inputs of a [`State`]. It has no `Debug`, because of the key.
#[derive(Default, Clone, PartialEq)]
struct Inputs {
    lists: Vec<(String, Vec<RedactRule>)>,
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
        redactors.configure(limits);
        redactors
    }

    /// Reads the key's file, and applies the rules of validated limits.
    pub fn configure(&self, limits: &LimitSettings) {
        self.update(limits, false);
    }

    /// [`Redactors::configure`] while the settings file cannot be read; `limits` are the former ones.
    pub(crate) fn suspend(&self, limits: &LimitSettings) {
        self.update(limits, true);
    }

    fn update(&self, limits: &LimitSettings, is_file_unreadable: bool) {
        let key = limits.redact_key_file.as_ref().map(|path| {
            let text = settings::read_text(path).map_err(|error| error.to_string())?;
            Keys::parse(&text)
                .map(|_| text)
                .map_err(|problem| format!("{}: {problem}", path.display()))
        });
        let mut known = self.inputs.lock();
        let inputs = Inputs {
            lists: limits
                .redact_lists()
                .map(|(section, rules)| (section, rules.to_vec()))
                .collect(),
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
        self.state.store(Arc::new(state));
        *known = inputs;
    }

    /// The redactor for a tenant's spans; `None` if it has no rules.
    ///
    /// Errors: the rules or their key cannot be read.
    pub fn for_spans(&self, tenant: &TenantId) -> Result<Option<Arc<Redactor>>, ApiError> {
        let state = self.state.load();
        state.usable(state.of(tenant)).map_err(unavailable)
    }

    /// The redactor whose hashes a tenant's queries have to find.
    pub fn for_queries(&self, tenant: &TenantId) -> Option<Arc<Redactor>> {
        self.state
            .load()
            .of(tenant)
            .clone()
            .ok()?
            .filter(|redactor| redactor.hashes())
    }

    /// See [`Redactor::query`].
    ///
    /// Errors: the query may ask for a hashed value, and the key has never been read.
    pub fn query(&self, tenant: &TenantId, text: &str) -> Result<String, ApiError> {
        with_hashes(self.for_queries(tenant).as_slice(), text)
    }
}

/// A query that finds the hashes of all `redactors`. Errors: as [`Redactors::query`].
pub fn with_hashes(redactors: &[Arc<Redactor>], text: &str) -> Result<String, ApiError> {
    let rewrite = |text: String, redactor: &Arc<Redactor>| redactor.query(&text).map(String::from);
    redactors
        .iter()
        .try_fold(text.to_owned(), rewrite)
        .ok_or_else(|| unavailable(NO_KEY))
}

impl State {
    fn of(&self, tenant: &TenantId) -> &Compiled {
        self.tenants.get(tenant.as_str()).unwrap_or(&self.default)
    }

    fn usable(&self, compiled: &Compiled) -> Compiled {
        match compiled {
            Ok(Some(_)) if self.is_file_unreadable => Err(NO_RULES),
            Ok(Some(redactor)) if redactor.lacks_key() || (self.is_key_unreadable && redactor.hashes()) => Err(NO_KEY),
            _ => compiled.clone(),
        }
    }
}

fn compile(inputs: &Inputs, limits: &LimitSettings) -> State {
    let keys = inputs
        .key
        .as_ref()
        .and_then(|text| Keys::parse(text).ok())
        .unwrap_or_default();
    let compile = |own: &[RedactRule]| {
        let rules = settings::redaction::inherit(&limits.defaults.redact, own);
        let redactor = (!rules.is_empty()).then(|| Redactor::new(&rules, keys.clone()).map(Arc::new));
        redactor.transpose().map_err(|_| NO_RULES)
    };
    let own = limits
        .tenants
        .iter()
        .filter_map(|(tenant, patch)| Some((tenant.clone(), compile(patch.redact.as_ref()?))));
    State {
        default: compile(&[]),
        tenants: own.collect(),
        is_key_unreadable: inputs.key_problem.is_some(),
        is_file_unreadable: inputs.is_file_unreadable,
    }
}

fn unavailable(message: &'static str) -> ApiError {
    ApiError {
        retry_after: Some(RETRY_AFTER),
        ..ApiError::new(Kind::Unavailable, message)
    }
}
