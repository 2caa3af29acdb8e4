//! The limits in effect: those that are written, and the stored policies where they are silent ([`settings::policy`]).
//!
//! The only writer of [`NodeContext::limits`], and of the redactors and tenants that follow them. Every change reads the
//! key's file, so it may block.

use std::collections::BTreeSet;
use std::sync::Arc;

use arc_swap::ArcSwap;
use parking_lot::Mutex;
use settings::LimitSettings;
use settings::policy::{Policies, Scope, WrittenLimits};

use crate::NodeContext;
use crate::redactors::HashingRules;

const NOTICE: &str = "policy";
const HELD_NOTICE: &str = "unreadable policy";
const LOST_NOTICE: &str = "lost erasure";

/// The cluster's records about its stored spans.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct PolicyRecords {
    pub policies: Policies,
    pub hashing: Vec<HashingRules>,
    /// The scopes of which a policy or a retention cannot be read.
    pub unreadable: BTreeSet<Scope>,
}

/// What follows from the written limits and the stored records together.
#[derive(Debug)]
pub struct InEffect {
    pub limits: LimitSettings,
    /// The scopes in which a stored policy overrides the settings.
    pub overridden: Vec<Scope>,
    /// The unreadable scopes that the settings do not replace. Their spans are neither deleted nor accepted.
    pub held: Vec<Scope>,
}

impl PolicyRecords {
    pub fn in_effect(&self, written: &WrittenLimits) -> InEffect {
        let (mut limits, overridden) = written.in_effect(&self.policies);
        let held = Vec::from_iter(self.unreadable.iter().filter(|scope| !written.states(scope)).cloned());
        for scope in &held {
            limits.keep_everything(scope);
            limits.suspended_tenants.extend(scope.clone());
        }
        InEffect {
            limits,
            overridden,
            held,
        }
    }
}

/// The inputs of the limits in effect.
#[derive(Debug)]
pub struct LimitSources {
    /// Replaced only after it has taken effect.
    written: ArcSwap<WrittenLimits>,
    /// The lock also orders the changes.
    others: Mutex<OtherSources>,
}

#[derive(Debug, Default)]
struct OtherSources {
    stored: PolicyRecords,
    is_file_unreadable: bool,
}

impl LimitSources {
    pub(crate) fn new(limits: LimitSettings) -> Self {
        Self {
            written: ArcSwap::from_pointee(WrittenLimits {
                limits,
                ..WrittenLimits::default()
            }),
            others: Mutex::default(),
        }
    }

    pub fn written(&self) -> Arc<WrittenLimits> {
        self.written.load_full()
    }

    /// See [`WrittenLimits::has_lost_classification`].
    pub fn has_lost_classification(&self, tenant: &str) -> bool {
        let others = self.others.lock();
        self.written().has_lost_classification(&others.stored.policies, tenant)
    }

    /// Whether the stored policies have an unfinished erasure whose queries are in effect.
    pub fn has_stored_erasure(&self) -> bool {
        let others = self.others.lock();
        let policies = &others.stored.policies;
        let lost = self.written().lost_erasures(policies);
        policies
            .iter()
            .any(|(scope, policy)| policy.is_erasing && !lost.contains(scope))
    }
}

/// The policies that succeed `stored`, as they may be stored. `erasing` has the tenants whose erasure is not done.
pub fn to_store(written: &WrittenLimits, stored: &Policies, erasing: &BTreeSet<String>) -> Policies {
    let mut policies = written.policies(stored, |scope| match scope {
        Some(tenant) => !erasing.contains(tenant),
        None => erasing.is_empty(),
    });
    for policy in policies.values_mut() {
        policy.redact = redaction::without_secrets(&policy.redact);
    }
    policies
}

impl NodeContext {
    /// Applies validated limits, and returns whether they differ from the former ones.
    pub fn set_limits(&self, written: WrittenLimits) -> bool {
        let mut others = self.limit_sources.others.lock();
        others.is_file_unreadable = false;
        self.apply(&written, &others);
        let has_changed = written != *self.limit_sources.written();
        if has_changed {
            self.tenancy.configure(&written.limits);
            self.limit_sources.written.store(Arc::new(written));
        }
        has_changed
    }

    /// Keeps the former limits, because the settings file is invalid or unreadable.
    pub(crate) fn keep_limits(&self, is_file_unreadable: bool) {
        let mut others = self.limit_sources.others.lock();
        others.is_file_unreadable = is_file_unreadable;
        self.apply(&self.limit_sources.written(), &others);
    }

    pub fn set_stored_policies(&self, stored: PolicyRecords) {
        let mut others = self.limit_sources.others.lock();
        others.stored = stored;
        self.apply(&self.limit_sources.written(), &others);
    }

    fn apply(&self, written: &WrittenLimits, others: &OtherSources) {
        let InEffect {
            limits,
            overridden,
            held,
        } = others.stored.in_effect(written);
        self.redaction
            .configure(&limits, &others.stored.hashing, &held, others.is_file_unreadable);
        let lost = written.lost_erasures(&others.stored.policies);
        let lost_notice = lost_notice(&Vec::from_iter(lost.iter().cloned()));
        let limits = Some(self.limits.load_full())
            .filter(|former| **former == limits)
            .unwrap_or_else(|| Arc::new(limits));
        self.erasures.set_lost(lost, limits, |limits| self.limits.store(limits));
        for (subject, notice) in [
            (NOTICE, overridden_notice(&overridden)),
            (HELD_NOTICE, held_notice(&held)),
            (LOST_NOTICE, lost_notice),
        ] {
            if notice != self.notices.of(subject, 0) {
                notice.iter().for_each(|notice| tracing::warn!("{notice}"));
                self.notices.set(subject, notice);
            }
        }
    }
}

/// The setting of the first scope, and a sentence about the others.
fn first_of(scopes: &[Scope]) -> Option<(String, String)> {
    let place = match scopes.first()? {
        Some(tenant) => format!("limits.tenants.{tenant}"),
        None => "limits.defaults".to_owned(),
    };
    let others = match scopes.len() - 1 {
        0 => String::new(),
        others => format!(" The same holds for {others} more tenants."),
    };
    Some((place, others))
}

fn overridden_notice(overridden: &[Scope]) -> Option<String> {
    let (place, others) = first_of(overridden)?;
    Some(format!(
        "{place} is missing or has a name without a value, so its last retention and redaction stay in effect.{others} \
         Write the values, or {{}} for the defaults"
    ))
}

fn held_notice(held: &[Scope]) -> Option<String> {
    let (place, others) = first_of(held)?;
    Some(format!(
        "the stored policy of {place} cannot be read, so its spans are not deleted and its senders get 503.{others} \
         Write its retention and redaction there or in its TracingTenant, or {{}} for the defaults"
    ))
}

fn lost_notice(lost: &[Scope]) -> Option<String> {
    let (place, others) = first_of(lost)?;
    Some(format!(
        "{place}.erase is missing or has no value, but its erasure is not done, so readers get 503.{others} \
         Write its queries again, or [] to end the erasure"
    ))
}
