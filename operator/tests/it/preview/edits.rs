//! Tests the verdicts on single edits, which `testdata/preview/edits.txt` lists with their reasons.

use super::{CLUSTER, NAMESPACE, Outcome, TENANT, folder, installed, patched};

#[tokio::test]
#[ignore = "slow"]
async fn edits_get_their_verdicts() {
    let cases = include_str!("../../../testdata/preview/edits.txt").lines();
    let mut wrong = Vec::new();
    for case in cases.filter(|line| !line.is_empty() && !line.starts_with('#')) {
        let [kind, before, edit, status, part] = Vec::from_iter(case.split(" | "))[..] else {
            panic!("{case} needs five columns");
        };
        let with = |manifest: &str, patch: &str| match patch.strip_prefix('@') {
            Some(annotation) => patched(
                manifest,
                &format!("metadata: {{annotations: {{tracing.vivace.dev/{annotation}}}}}"),
            ),
            None => patched(manifest, &format!("spec: {{{}}}", patch.trim_start_matches('-'))),
        };
        let (manifest, other) = if kind == "cluster" {
            (CLUSTER, TENANT)
        } else {
            (TENANT, CLUSTER)
        };
        let stored = with(manifest, before);
        let kubernetes = installed(&[NAMESPACE, &stored, other]).await;
        let outcome = Outcome::of(&kubernetes, &folder(&[("edit.yaml", with(&stored, edit))]), None).await;
        if outcome.status.to_string() != status || !outcome.text.contains(part) || outcome.text.contains("hunter2") {
            wrong.push(format!("{case}\n{}: {}", outcome.status, outcome.text));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}
