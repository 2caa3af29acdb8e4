//! The text of a report: one paragraph for each cluster, and then the skipped checks.

use std::fmt;

use super::Report;
use crate::preview::Preview;

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.previews.is_empty() {
            writeln!(f, "no TracingCluster is affected")?;
        }
        for (cluster, preview) in &self.previews {
            writeln!(f, "{cluster}: {}", verdict(preview))?;
            for (label, lines) in effects(preview) {
                for line in lines {
                    writeln!(f, "  {label:<16}  {line}")?;
                }
            }
        }
        self.skipped
            .iter()
            .try_for_each(|check| writeln!(f, "skipped: {check}"))
    }
}

fn verdict(preview: &Preview) -> &'static str {
    match preview.is_destructive() {
        true => "destructive",
        false if preview.restarted_pods.is_empty() && preview.scanners.is_empty() => {
            "no pod restarts, and nothing is destroyed"
        }
        false => "nothing is destroyed",
    }
}

fn effects(preview: &Preview) -> [(&'static str, Vec<String>); 11] {
    let added = Vec::from_iter((preview.added_nodes > 0).then(|| preview.added_nodes.to_string()));
    let joined = |names: &[String]| Vec::from_iter((!names.is_empty()).then(|| names.join(", ")));
    [
        ("nodes added", added),
        ("pods restarted", joined(&preview.restarted_pods)),
        ("pods removed", joined(&preview.removed_pods)),
        ("scanners", preview.scanners.clone()),
        ("volumes replaced", joined(&preview.replaced_claims)),
        ("volumes deleted", joined(&preview.deleted_claims)),
        ("access ends", preview.ended_access.clone()),
        ("data deleted", preview.deleted_data.clone()),
        ("protection ends", preview.ended_protection.clone()),
        ("not judged", preview.unjudged.clone()),
        ("note", preview.notes.clone()),
    ]
}
