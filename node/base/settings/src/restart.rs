//! Which settings take effect only when a node starts. The operator restarts pods by this, and a node reports what waits for it.

use serde_json::Value;

use crate::links::LinkSettings;
use crate::{FlushSettings, LimitSettings, NodeSettings, RemoteClusterSettings, ScannerSettings, SpanMetricsSettings};

impl NodeSettings {
    /// These settings without those that a running node reloads, and those that only fill an empty data directory.
    pub fn needing_restart(&self) -> Self {
        let mut settings = Self {
            limits: LimitSettings::default(),
            access: None,
            span_metrics: SpanMetricsSettings::default(),
            links: LinkSettings::default(),
            scanners: ScannerSettings::default(),
            remote_clusters: RemoteClusterSettings::default(),
            ..self.clone()
        };
        settings.incidents.tenants.clear();
        settings.flush.stop_timeout = FlushSettings::default().stop_timeout;
        settings.cluster.join.clear();
        settings.cluster.rebuild = false;
        settings.cluster.rebuild_without_root = false;
        settings.cluster.restore_from = None;
        if let Some(backup) = &mut settings.backup {
            backup.restore = None;
        }
        settings
    }

    /// The paths of the settings that would change if a node with these settings restarted with `written`.
    pub fn changed_by_restart(&self, written: &Self) -> Vec<String> {
        let mut running = self.needing_restart();
        let next = written.needing_restart();
        // These are read only together with `rebuild` or `join`.
        running.cluster.rebuild_force = next.cluster.rebuild_force;
        running.cluster.rebuild_unattended = next.cluster.rebuild_unattended;
        running.cluster.founder.clone_from(&next.cluster.founder);
        // A running node has finished its move.
        if next.storage.move_from.is_none() {
            running.storage.move_from = None;
        }
        let mut paths = Vec::new();
        differences("", &running.to_tree(), &next.to_tree(), &mut paths);
        paths
    }

    /// The settings as they are printed.
    pub(crate) fn to_tree(&self) -> Value {
        // Only a path that is not UTF-8 fails, which no settings file can hold.
        serde_json::to_value(self).unwrap_or_default()
    }
}

/// Collects the paths at which two trees differ. A list, and a section that one of them lacks, count as one value.
fn differences(path: &str, old: &Value, new: &Value, paths: &mut Vec<String>) {
    let (Some(old_fields), Some(new_fields)) = (old.as_object(), new.as_object()) else {
        paths.extend((old != new).then(|| path.to_owned()));
        return;
    };
    let added = new_fields.keys().filter(|key| !old_fields.contains_key(*key));
    for key in old_fields.keys().chain(added) {
        differences(&child_path(path, key), &old[key], &new[key], paths);
    }
}

pub(crate) fn child_path(path: &str, key: &str) -> String {
    match path {
        "" => key.to_owned(),
        _ => format!("{path}.{key}"),
    }
}
