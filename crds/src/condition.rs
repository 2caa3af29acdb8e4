//! The condition types of both resources.
//!
//! The schema leaves `type` a free string, so that a release can add a type and an older operator can still read the status.

use std::fmt;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;

/// Declares the enum, its list and its names from one table.
macro_rules! condition_types {
    ($($name:ident,)*) => {
        /// The `type` of a condition. `docs/kubernetes/conditions.md` has the meaning and the reasons of each.
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub enum ConditionType {
            $($name,)*
        }

        impl ConditionType {
            pub const ALL: &[Self] = &[$(Self::$name,)*];

            pub fn as_str(self) -> &'static str {
                match self {
                    $(Self::$name => stringify!($name),)*
                }
            }
        }
    };
}

condition_types! {
    // The overall state.
    Ready, Available, Reconciling, Stalled, Paused, Hibernated, Bootstrapped,
    // Nodes and their volumes.
    QuorumHealthy, ReplicationHealthy, CopiesApart, ZoneRedundant, StorageClassApplied, ClaimsIntact, VolumesCanGrow,
    AutoscalingActive, ScalingLimited, ScannersReady,
    // Stored spans.
    StorageReady, WritesAccepted, RetentionMet, RetentionShortened, BudgetEnforced, Erased, BackedUp, Restored, Recoverable,
    // Secrets and access.
    SecretsReady, CertificatesReady, ClientTlsReady, AccessProtected, RedactionKeyReady, TenantsSynced,
    // Other systems.
    GrafanaReady, LinksReady, PrometheusReady, SpanMetricsWritten, RemoteClustersReachable, RolloutsPass, ObjectsRefused,
    // Advice about the spec.
    SpecIneffective, SpecOutdated, ConfigOverridden, PodTemplateIgnored,
    // Only a TracingTenant has these.
    Accepted, Synced, TokensReady, DatasourceReady, ReceiversAccepted,
}

impl ConditionType {
    /// `None` for a type that another release has written.
    pub fn of(condition: &Condition) -> Option<Self> {
        Self::ALL.iter().copied().find(|kind| condition.type_ == kind.as_str())
    }

    /// The condition of this type, if there is one.
    pub fn find(self, conditions: &[Condition]) -> Option<&Condition> {
        conditions.iter().find(|condition| condition.type_ == self.as_str())
    }

    pub fn is_true_in(self, conditions: &[Condition]) -> bool {
        self.find(conditions)
            .is_some_and(|condition| condition.status == "True")
    }

    /// Whether the status `True` calls for attention. For the other types, any status but `True` does.
    pub fn is_abnormal_when_true(self) -> bool {
        matches!(
            self,
            Self::Reconciling
                | Self::Stalled
                | Self::Paused
                | Self::Hibernated
                | Self::ScalingLimited
                | Self::RetentionShortened
                | Self::ObjectsRefused
                | Self::SpecIneffective
                | Self::SpecOutdated
                | Self::ConfigOverridden
                | Self::PodTemplateIgnored
        )
    }
}

impl fmt::Display for ConditionType {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}
