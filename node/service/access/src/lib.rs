//! Authentication and authorization of each request by bearer token, JWT or client certificate, before its body is
//! read. [`authorization`] checks the token, the roles and the tenants.
//!
//! Owns [`Access`]. [`credential`] parses credentials, [`policy`] holds the active grants, and [`denial`] builds error
//! responses; all three are pure. A [`verifier`] verifies JWTs with the [`keys`] of their issuers, and [`sign_in`]
//! gets one for a user of the web UI. This module holds the active policy.
//!
//! Invariants:
//! - identity belongs to the request, not to the connection: proxies and Grafana send many users' requests over one
//!   connection;
//! - only an explicit `mode: open` turns access control off on a running node: settings that are unreadable or lack the
//!   `access` section leave the previous policy in force;
//! - a node without that section serves nobody if its store has required tokens ([`Access::follow_store`]);
//! - any valid policy applies at once, under the tenancy that the node runs with;
//! - logs, metrics and responses never contain a credential; for a token with Vivace's prefix, eight hex digits of its
//!   digest are logged;
//! - an authorized request without a view costs one hash, one lookup and no allocation.
//!
//! Otherwise every request is allowed without `access` in the settings.

#![cfg_attr(not(test), deny(clippy::cast_possible_truncation))]
#![allow(
    clippy::disallowed_methods,
    reason = "the server reads clocks and random numbers and passes them to the other crates"
)]

mod authorization;
pub mod credential;
mod denial;
pub mod exposure;
mod identity;
pub mod jwks;
pub mod jwt;
pub mod keys;
mod policy;
pub mod remote_clusters;
pub mod sign_in;
pub mod tenant;
mod verifier;
pub mod view;

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};

use arc_swap::ArcSwapOption;
use http::HeaderMap;
use jiff::Timestamp;
use model::{Clock, TenantId};
use settings::{AccessMode, AccessSettings, NodeSettings, Role};
use tokio::sync::Notify;

use keys::IssuerKeys;
use net::client_identity::Client;
use policy::{Policy, Usage};
use telemetry::metrics::{AccessLabels, Metrics};
use telemetry::notice::Notices;

const NOTICE: &str = "access";
const LOCKED: &str = "this store has required tokens, and the node's settings have no section `access`, so no request is served: \
    restore that section, or set `access: {mode: open}` to open the store";
const ALLOWED: &str = "allowed";
const REFUSED: &str = "refused";
const WOULD_REFUSE: &str = "would_refuse";
/// Maximum number of grant names in one log line.
const NAMES_MAX: usize = 20;

/// The parts of a request that authorization needs.
#[derive(Clone, Copy)]
pub struct AccessRequest<'a> {
    /// Any one of these roles permits the request.
    pub roles: &'a [Role],
    /// The name of the port, for logs.
    pub port: &'static str,
    pub client: &'a Client,
    pub headers: &'a HeaderMap,
}

impl std::fmt::Debug for AccessRequest<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        // Without the headers, which may hold a credential.
        f.debug_struct("AccessRequest")
            .field("roles", &self.roles)
            .field("port", &self.port)
            .finish_non_exhaustive()
    }
}

/// Marks the requests of `vivace salvage`. Their spans were acknowledged once, and are never sampled again.
pub const SALVAGE_HEADER: &str = "x-vivace-salvage";

/// The tenant for which spans are sent, and the attributes that the sender's grant fixes.
#[derive(Debug, Clone)]
pub struct Sender {
    pub tenant: TenantId,
    pub resource: Option<view::FixedResource>,
    /// The request has [`SALVAGE_HEADER`], so its spans are not sampled.
    pub is_salvaging: bool,
}

/// A node's access control: its active policy.
pub struct Access {
    /// `None`: the settings have no section `access`.
    policy: ArcSwapOption<Policy>,
    /// Whether the last mode that was written for this store protects reads.
    store_requires_tokens: AtomicBool,
    is_multitenant: bool,
    /// Whether other machines can reach a client port.
    is_exposed: bool,
    /// Holds the cached keys of issuers.
    data_dir: PathBuf,
    clock: Arc<dyn Clock>,
    /// The known error of this node's clock.
    clock_error_nanos: AtomicI64,
    /// Wakes the task that fetches issuers' keys.
    wake: Arc<Notify>,
    metrics: Arc<Metrics>,
    notices: Arc<Notices>,
}

impl std::fmt::Debug for Access {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Access")
            .field("mode", &self.mode())
            .finish_non_exhaustive()
    }
}

impl Access {
    /// `settings` must have been validated.
    pub fn new(settings: &NodeSettings, clock: Arc<dyn Clock>, metrics: Arc<Metrics>, notices: Arc<Notices>) -> Self {
        let access = Self {
            policy: ArcSwapOption::empty(),
            store_requires_tokens: AtomicBool::new(false),
            is_multitenant: settings.tenancy.multitenancy_enabled,
            is_exposed: !settings.exposed_ports().is_empty(),
            data_dir: settings.node.data_dir.clone(),
            clock,
            clock_error_nanos: AtomicI64::new(0),
            wake: Arc::default(),
            metrics,
            notices,
        };
        if let Some(settings) = &settings.access {
            access.apply_policy(settings);
        }
        access.report_state();
        access
    }

    fn mode(&self) -> AccessMode {
        let unwritten = if self.is_locked() {
            AccessMode::Required
        } else {
            AccessMode::Open
        };
        self.written_mode().unwrap_or(unwritten)
    }

    /// The mode of the policy in force; `None` without a section `access`.
    pub fn written_mode(&self) -> Option<AccessMode> {
        self.policy.load().as_ref().map(|policy| policy.settings.mode)
    }

    /// Notes whether the store has required tokens. If so, a node without a section `access` refuses every request.
    pub fn follow_store(&self, requires_tokens: bool) {
        if self.store_requires_tokens.swap(requires_tokens, Ordering::Relaxed) != requires_tokens {
            self.report_state();
        }
    }

    fn is_locked(&self) -> bool {
        self.store_requires_tokens.load(Ordering::Relaxed) && self.policy.load().is_none()
    }

    /// Whether access control is off.
    pub fn is_open(&self) -> bool {
        self.mode() == AccessMode::Open
    }

    /// Whether a reader needs a grant.
    pub fn protects_reads(&self) -> bool {
        self.mode().protects_reads()
    }

    /// Whether unauthorized senders are refused, rather than served.
    pub fn is_required(&self) -> bool {
        self.mode() == AccessMode::Required
    }

    /// Applies new settings and returns whether the policy changed.
    ///
    /// Errors: the reason why the previous policy stays in force.
    pub fn configure(&self, settings: &NodeSettings) -> Result<bool, &'static str> {
        let previous = self.policy.load();
        match (&settings.access, previous.as_ref()) {
            (None, None) => return Ok(false),
            (Some(new), Some(previous)) if *new == previous.settings => return Ok(false),
            (None, Some(previous)) if previous.settings.mode != AccessMode::Open => {
                return Err(
                    "the settings have lost the section `access`: to open this node, set `access: {mode: open}`",
                );
            }
            (None, Some(_)) => self.policy.store(None),
            (Some(new), _) => self.apply_policy(new),
        }
        self.report_state();
        Ok(true)
    }

    /// The section `access` that is in effect.
    pub fn settings(&self) -> Option<AccessSettings> {
        self.policy.load().as_ref().map(|policy| policy.settings.clone())
    }

    /// Reports why the settings could not be applied; `None` clears the report.
    pub fn set_stale(&self, problem: Option<&str>) {
        let problem = problem.filter(|_| !self.is_open());
        self.metrics.access_stale.set(i64::from(problem.is_some()));
        let notice = problem.map(|problem| {
            let first = problem.lines().next().unwrap_or_default();
            format!("the former policy is in force and still grants its access: {first}")
        });
        self.notices.set(NOTICE, notice);
    }

    fn apply_policy(&self, settings: &AccessSettings) {
        let previous = self.policy.load_full();
        let grants = previous.iter().flat_map(|policy| &policy.grants);
        let mut removed: BTreeMap<&str, &Arc<Usage>> =
            grants.map(|grant| (grant.name.as_str(), &grant.usage)).collect();
        let mut added = Vec::new();
        let known = self.issuers();
        let issuers = settings.issuers.iter().map(|(name, issuer)| {
            let same = known
                .iter()
                .find(|known| known.name == *name && known.settings == *issuer);
            same.map_or_else(|| Arc::new(IssuerKeys::new(name, issuer, self)), Arc::clone)
        });
        let policy = Policy::new(settings, self.is_multitenant, issuers.collect(), |name| {
            match removed.remove(name) {
                Some(usage) => Arc::clone(usage),
                None => {
                    added.push(name.to_owned());
                    let allowed = self.metrics.access_requests.get_or_create(&labels(name, ALLOWED));
                    Arc::new(Usage {
                        allowed: allowed.clone(),
                        ..Usage::default()
                    })
                }
            }
        });
        for name in removed.keys() {
            for outcome in [ALLOWED, REFUSED, WOULD_REFUSE] {
                self.metrics.access_requests.remove(&labels(name, outcome));
            }
        }
        tracing::info!(
            target: "access",
            mode = ?settings.mode,
            policy = policy.hash,
            grants = policy.grants.len(),
            came = join_names(added.iter().map(String::as_str)),
            went = join_names(removed.keys().copied()),
            "a policy is in force"
        );
        self.policy.store(Some(Arc::new(policy)));
        self.wake.notify_one();
    }

    /// The issuers of the current policy.
    fn issuers(&self) -> Vec<Arc<IssuerKeys>> {
        let policy = self.policy.load();
        policy
            .as_ref()
            .map(|policy| policy.verifier.issuers.clone())
            .unwrap_or_default()
    }

    /// Supplies the cluster's time while this node's clock is known to be wrong; `None` means that the clock is right.
    pub fn correct_clock(&self, unix_nanos: Option<u64>) {
        let error = unix_nanos.map_or(0, |right| i128::from(self.clock.unix_nanos()) - i128::from(right));
        let error = i64::try_from(error).unwrap_or_default();
        self.clock_error_nanos.store(error, Ordering::Relaxed);
    }

    fn report_state(&self) {
        self.notices
            .warn_of(NOTICE, 1, self.is_locked().then(|| LOCKED.to_owned()));
        let is_open = self.is_open() && self.is_exposed;
        self.metrics.access_open.set(i64::from(is_open));
    }

    /// The keys of the resource attributes by which a tenant's views select; `None` if there are none.
    pub fn view_keys(&self, tenant: &TenantId) -> Option<Arc<[String]>> {
        self.policy.load().as_ref()?.view_keys.of(tenant.as_str())
    }

    /// The CA files of the issuers in force.
    pub fn issuer_ca_files(&self) -> Vec<PathBuf> {
        let policy = self.policy.load();
        let issuers = policy.iter().flat_map(|policy| policy.settings.issuers.values());
        issuers.filter_map(|issuer| issuer.ca_file.clone()).collect()
    }

    /// The tenants that a grant for writing names. With that grant they need no entry in `limits.tenants`.
    pub fn tenants_of_writers(&self) -> BTreeSet<String> {
        let policy = self.policy.load();
        let grants = policy.iter().flat_map(|policy| &policy.settings.grants);
        let writers = grants.filter(|grant| grant.roles_in_effect().contains(&Role::Write));
        writers.flat_map(|grant| grant.tenants.iter().cloned()).collect()
    }

    pub fn now(&self) -> Timestamp {
        let error = self.clock_error_nanos.load(Ordering::Relaxed);
        let now = i128::from(self.clock.unix_nanos()) - i128::from(error);
        Timestamp::from_nanosecond(now).unwrap_or(Timestamp::MAX)
    }

    /// The current policy as YAML, for administrators.
    pub fn page(&self) -> String {
        let policy = self.policy.load();
        let Some(policy) = policy.as_ref() else {
            return "mode: open\n".to_owned();
        };
        let mode = match policy.settings.mode {
            AccessMode::Open => "open",
            AccessMode::Observe => "observe",
            AccessMode::ProtectReads => "protect_reads",
            AccessMode::Required => "required",
        };
        let mut page = format!("mode: {mode}\npolicy: {:?}\ngrants:\n", policy.hash);
        for grant in &policy.grants {
            let roles: Vec<_> = grant
                .roles
                .iter()
                .map(|role| format!("{role:?}").to_lowercase())
                .collect();
            let last_used = i64::try_from(grant.usage.last_used.load(Ordering::Relaxed)).unwrap_or_default();
            let last_used = Timestamp::from_second(last_used).ok().filter(|_| last_used > 0);
            let last_used = last_used.map_or_else(|| "never".to_owned(), |at| at.to_string());
            let expires = grant
                .expires
                .map_or_else(String::new, |end| format!(", expires: {end:?}"));
            page += &format!(
                "  {:?}: {{roles: {roles:?}, tenants: {:?}, last_used: {last_used:?}{expires}}}\n",
                grant.name,
                grant.tenant_names()
            );
        }
        if !policy.verifier.issuers.is_empty() {
            page += "issuers:\n";
        }
        for issuer in &policy.verifier.issuers {
            let keys_of = issuer.as_of().map_or_else(|| "never".to_owned(), |at| at.to_string());
            page += &format!("  {:?}: {{keys_of: {keys_of:?}}}\n", issuer.name);
        }
        page
    }

    /// One line for the overview.
    pub fn summary(&self) -> &'static str {
        match self.mode() {
            AccessMode::Required => "access required",
            AccessMode::ProtectReads => "access required for reading: senders without a grant are accepted and logged",
            AccessMode::Observe => "access observed: requests without a grant are served and logged",
            AccessMode::Open if !self.is_exposed => "access open, on this machine only",
            AccessMode::Open => "access open: any client that can connect may read and write all data",
        }
    }

    /// The hash of the active access settings, by which their author can confirm that they were applied.
    pub fn hash(&self) -> Option<String> {
        self.policy.load().as_ref().map(|policy| policy.hash.clone())
    }
}

fn labels(grant: &str, outcome: &'static str) -> AccessLabels {
    AccessLabels {
        grant: grant.to_owned(),
        outcome,
    }
}

fn join_names<'a>(names: impl ExactSizeIterator<Item = &'a str>) -> String {
    let rest = names.len().saturating_sub(NAMES_MAX);
    let mut names: Vec<_> = names.take(NAMES_MAX).map(str::to_owned).collect();
    if rest > 0 {
        names.push(format!("and {rest} more"));
    }
    names.join(", ")
}

#[cfg(test)]
mod tests;
