//! The pool of scanners: pods without volumes that scan blocks from the bucket for large queries.
//!
//! The number of scanners is never in the spec, so a GitOps tool has nothing to revert.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::Toleration;
use kube::core::Rule;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::placement::{LocalReference, PodTemplate, Resources};
use super::storage::{Credentials, credential_rules};
use crate::quantity::Period;
use crate::rule::{FORBIDDEN, INVALID, REQUIRED, present, rule, rules, value};
use crate::section::section;

/// The source of the number of scanners.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
pub enum ScannerMode {
    /// The operator, from the scan work that the nodes report.
    #[default]
    Operator,
    /// HPA or KEDA, through the Deployment NAME-scanners.
    External,
}

section! {
    /// The pool of scanners.
    #[schemars(extend("x-kubernetes-validations" = rules([rule(
        INVALID,
        ".maxReplicas",
        "must be at least minReplicas",
        format!("{} >= {}", value("self", "maxReplicas", "4"), value("self", "minReplicas", "0")),
    )])))]
    pub struct Scanners {
        /// The source of the number of scanners. With External, an HPA or KEDA scales the Deployment NAME-scanners. Change:
        /// live.
        mode: ScannerMode = ScannerMode::Operator,
        /// Number of scanners that run without load; only with mode Operator. Change: live.
        #[schemars(range(min = 0, max = 500))]
        min_replicas: i32 = 0,
        /// Maximum number of scanners. A query's default scan budget assumes this many scanners, so with mode External,
        /// set it to the autoscaler's maximum. Change: live.
        #[schemars(range(min = 1, max = 500))]
        max_replicas: i32 = 4,
        /// How scanners are removed; only with mode Operator.
        scale_down: ScannerScaleDown = ScannerScaleDown::default(),
        /// CPU and memory of one scanner.
        resources: Resources = Resources::default(),
        /// Labels that a machine needs to run a scanner; spec.nodeSelector does not apply. Default: none. Change: scanners
        /// restart.
        #[schemars(extend("maxProperties" = 32))]
        node_selector: BTreeMap<String, String> = BTreeMap::new(),
        /// Taints that scanners tolerate, for example on spot machines; spec.tolerations does not apply. Default: none.
        /// Change: scanners restart.
        #[schemars(length(max = 32), extend("x-kubernetes-list-type" = "atomic"))]
        tolerations: Vec<Toleration> = Vec::new(),
        /// PriorityClass of the scanners. Default: the default PriorityClass of Kubernetes. Change: scanners restart.
        #[schemars(length(min = 1, max = 253))]
        priority_class_name: Option<String> = None,
        /// Overlay for the scanners' pod template, whose container is called scanner; spec.podTemplate does not apply.
        pod_template: PodTemplate = PodTemplate::default(),
        /// Credentials for the bucket, which need only the right to read. Default: storage.credentials.
        credentials: Option<Credentials> = None,
        /// The account the scanners run as. Default: one of their own if they have credentials of their own, else the nodes'.
        service_account: Option<ScannerAccount> = None,
        /// Secret with the scanners' tls.crt, tls.key and ca.crt; with tls.mode Secret, and only then. Change: scanners
        /// restart; the Secret's content is reloaded live.
        tls_secret_ref: Option<LocalReference> = None,
    }
}

section! {
    /// How scanners are removed.
    pub struct ScannerScaleDown {
        /// How long queries must have needed fewer scanners before any is removed. Change: live.
        stabilization: Period = Period::new("5m"),
    }
}

section! {
    /// The account the scanners run as.
    #[schemars(extend("x-kubernetes-validations" = rules([rule(
        REQUIRED,
        ".name",
        "name the account that the scanners shall use, or let the operator create one",
        format!("{} || has(self.name)", value("self", "create", "true")),
    )])))]
    pub struct ScannerAccount {
        /// Whether the operator creates the ServiceAccount. Change: live.
        create: bool = true,
        /// Its name. Default: NAME-scanners. Change: scanners restart.
        #[schemars(length(min = 1, max = 253))]
        name: Option<String> = None,
        /// Annotations in addition to the ones that the credentials' mode requires. Default: none. Change: live.
        #[schemars(extend("maxProperties" = 32))]
        annotations: BTreeMap<String, String> = BTreeMap::new(),
    }
}

/// The rules that tie the pool to other sections. They stand on the spec.
pub(super) fn spec_rules() -> Vec<Rule> {
    let tls = value("self", "tls.mode", "'SelfSigned'");
    let has_secret = present("self", "scanners.tlsSecretRef");
    let mut rules = vec![
        rule(
            FORBIDDEN,
            ".scanners",
            "scanners read blocks from a bucket: they do not go with storage.type Filesystem",
            "!has(self.scanners) || self.storage.type != 'Filesystem'",
        ),
        rule(
            FORBIDDEN,
            ".scanners",
            "nodes and scanners connect only over TLS: set tls.mode to SelfSigned, CertManager or Secret",
            format!("!has(self.scanners) || {tls} != 'Disabled'"),
        ),
        rule(
            REQUIRED,
            ".scanners.tlsSecretRef",
            "goes with tls.mode Secret, and only with it",
            format!("!has(self.scanners) || has(self.scanners.tlsSecretRef) == ({tls} == 'Secret')"),
        ),
        rule(
            FORBIDDEN,
            ".scanners.tlsSecretRef",
            "must not be the nodes' Secret, whose key may write and administer: issue a certificate for the scanners",
            format!(
                "!({has_secret}) || self.scanners.tlsSecretRef.name != {}",
                value("self", "tls.secretRef.name", "''")
            ),
        ),
    ];
    rules.extend(credential_rules("scanners.credentials", "self.storage.type"));
    rules
}
