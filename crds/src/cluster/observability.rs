//! Monitoring and logging of the store itself: scraping, alerts, log lines.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::quantity::Period;
use crate::section::section;

/// When to create an object of a kind that not every Kubernetes cluster serves.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
pub enum When {
    /// If the kind is served, or the sidecar's label is in use.
    #[default]
    Auto,
    /// Always; a kind that is not served shows in a condition.
    Always,
    /// Never; an existing object is removed.
    Never,
}

section! {
    /// Monitoring and logging of the store itself.
    pub struct Observability {
        /// Prometheus operator's ServiceMonitor.
        service_monitor: Monitor = Monitor::default(),
        /// Prometheus operator's PodMonitor, for a Prometheus that selects PodMonitors. Default: none.
        pod_monitor: PodMonitor = PodMonitor::default(),
        /// Alerts.
        prometheus_rule: Alerts = Alerts::default(),
        /// Minimum level of the nodes' log lines. Change: rolling restart.
        log_level: LogLevel = LogLevel::Info,
        /// Form of the nodes' log lines. Change: rolling restart.
        log_format: LogFormat = LogFormat::Json,
    }
}

/// Minimum level that is printed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum LogLevel {
    Error,
    Warn,
    #[default]
    Info,
    Debug,
    Trace,
}

/// Form of a log line.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum LogFormat {
    Text,
    #[default]
    Json,
}

section! {
    /// Prometheus operator's ServiceMonitor.
    pub struct Monitor {
        /// When the object is created; Auto: if its CRD is installed. Change: live.
        enabled: When = When::Auto,
        /// Labels by which Prometheus selects it. Default: the labels that a Prometheus resource selects. Change: live.
        #[schemars(extend("maxProperties" = 32))]
        labels: BTreeMap<String, String> = BTreeMap::new(),
        /// Time between two scrapes. Change: live.
        interval: Period = Period::new("30s"),
    }
}

section! {
    /// Prometheus operator's PodMonitor.
    pub struct PodMonitor {
        /// When the object is created; Auto: if the CRD of PodMonitor is installed and the CRD of ServiceMonitor is
        /// not. Change: live.
        enabled: When = When::Auto,
        /// Labels by which Prometheus selects it. Default: the labels that a Prometheus resource selects. Change: live.
        #[schemars(extend("maxProperties" = 32))]
        labels: BTreeMap<String, String> = BTreeMap::new(),
    }
}

section! {
    /// Prometheus operator's PrometheusRule with Vivace's alerts.
    pub struct Alerts {
        /// When the object is created; Auto: if its CRD is installed. Change: live.
        enabled: When = When::Auto,
        /// Labels by which Prometheus selects it. Default: the labels that a Prometheus resource selects. Change: live.
        #[schemars(extend("maxProperties" = 32))]
        labels: BTreeMap<String, String> = BTreeMap::new(),
        /// Alerts that are left out, by name. Default: none. Change: live.
        #[schemars(length(max = 32), inner(length(min = 1, max = 63)), extend("x-kubernetes-list-type" = "set"))]
        disabled_alerts: Vec<String> = Vec::new(),
        /// Page with a section for each alert, to which the annotation runbook_url of each leads. Default: the runbook of this
        /// project. Change: live.
        #[schemars(length(min = 1, max = 1024), regex(pattern = "^https?://"))]
        runbook: Option<String> = None,
    }
}
