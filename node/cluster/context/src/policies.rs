//! The limits in effect: those that are written, and the stored policies where they are silent ([`settings::policy`]).
//!
//! The only writer of [`NodeContext::limits`], and of the redactors and tenants that follow them. Every change reads the
//! key's file, so it may block.

use std::sync::Arc;

use arc_swap::ArcSwap;
use parking_lot::Mutex;
use settings::LimitSettings;
use settings::policy::{Policies, Scope, Written};

use crate::NodeContext;
use crate::redactors::Hashing;

const NOTICE: &str = "policy";

/// The cluster's records about its stored spans.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Stored {
    pub policies: Policies,
    pub hashing: Vec<Hashing>,
}

/// The inputs of the limits in effect.
#[derive(Debug)]
pub struct LimitSources {
    /// Replaced only after it has taken effect.
    written: ArcSwap<Written>,
    /// The lock also orders the changes.
    others: Mutex<OtherSources>,
}

#[derive(Debug, Default)]
struct OtherSources {
    stored: Stored,
    is_file_unreadable: bool,
}

impl LimitSources {
    pub(crate) fn new(limits: LimitSettings) -> Self {
        Self {
            written: ArcSwap::from_pointee(Written {
                limits,
                ..Written::default()
            }),
            others: Mutex::default(),
        }
    }

    pub fn written(&self) -> Arc<Written> {
        self.written.load_full()
    }
}

/// The policies that succeed `stored`, as they may be stored.
pub fn to_store(written: &Written, stored: &Policies) -> Policies {
    let mut policies = written.policies(stored);
    for policy in policies.values_mut() {
        policy.redact = redaction::without_secrets(&policy.redact);
    }
    policies
}

impl NodeContext {
    /// Applies validated limits, and returns whether they differ from the former ones.
    pub fn set_limits(&self, written: Written) -> bool {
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

    pub fn set_stored_policies(&self, stored: Stored) {
        let mut others = self.limit_sources.others.lock();
        others.stored = stored;
        self.apply(&self.limit_sources.written(), &others);
    }

    fn apply(&self, written: &Written, others: &OtherSources) {
        let (limits, overridden) = written.in_effect(&others.stored.policies);
        self.redaction
            .configure(&limits, &others.stored.hashing, others.is_file_unreadable);
        if limits != **self.limits.load() {
            self.limits.store(Arc::new(limits));
        }
        let notice = notice(&overridden);
        if notice != self.notices.of(NOTICE, 0) {
            notice.iter().for_each(|notice| tracing::warn!("{notice}"));
            self.notices.set(NOTICE, notice);
        }
    }
}

fn notice(overridden: &[Scope]) -> Option<String> {
    let place = match overridden.first()? {
        Some(tenant) => format!("limits.tenants.{tenant}"),
        None => "limits.defaults".to_owned(),
    };
    let others = match overridden.len() - 1 {
        0 => String::new(),
        others => format!(" The same holds for {others} more tenants."),
    };
    Some(format!(
        "{place} is missing or has a name without a value, so its last retention and redaction stay in effect.{others} \
         Write the values, or {{}} for the defaults"
    ))
}
