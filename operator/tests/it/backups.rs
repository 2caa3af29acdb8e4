//! Tests of `spec.backup`: the nodes' settings and the status.

use admin_protocol::BackupView;
use jiff::SignedDuration;
use vivace_operator::cluster::{Cluster, Environment, Lookups, Problem};
use vivace_operator::validate::validate;

use crate::fixture::Operator;

const SAME_PROVIDER: &str = "type: S3, s3: {bucket: safe}";

fn validated(storage: &str, oldest_version: &str) -> Result<Cluster, Vec<Problem>> {
    let text = format!(
        "{{apiVersion: x, kind: y, metadata: {{name: main, namespace: ops}}, spec: {{backup: {{storage: {{{storage}}}}}, \
         storage: {{type: S3, s3: {{bucket: traces}}, credentials: {{secretRef: {{name: own}}}}}}}}}}"
    );
    let environment = Environment {
        version: "0.4.0".to_owned(),
        node_image: "vivace".to_owned(),
        namespace: "ops".to_owned(),
        assigns_ids: false,
        architecture: None,
    };
    let lookups = Lookups {
        oldest_version: Some(oldest_version.to_owned()),
        ..Lookups::default()
    };
    validate(&crate::test_yaml::parse(&text), &lookups, &environment)
}

#[test]
fn a_backup_has_the_clusters_keys_or_its_own_and_waits_for_older_nodes() {
    for (storage, key_file) in [
        (SAME_PROVIDER, "/etc/vivace/credentials/access_key_id"),
        (
            "type: GCS, gcs: {bucket: safe}, credentials: {secretRef: {name: other}}",
            "/etc/vivace/backup-credentials/key.json",
        ),
    ] {
        let storage = validated(storage, "0.4.0").unwrap().settings.backup.unwrap().storage;
        assert_eq!(storage.prefix, "ops/main");
        assert_eq!(storage.secret_files()[0].1.to_str(), Some(key_file));
    }
    let problems = validated("type: GCS, gcs: {bucket: safe}", "0.4.0").unwrap_err();
    assert_eq!(problems[0].field, "spec.backup.storage.credentials");
    assert_eq!(validated(SAME_PROVIDER, "0.3.0").unwrap().settings.backup, None);
}

#[tokio::test]
async fn the_last_success_is_kept_and_ages_while_no_leader_reports() {
    let mut operator = Operator::new().await;
    let with_backup = validated(SAME_PROVIDER, "0.4.0").unwrap();
    operator.cluster.spec.backup = with_backup.spec.backup;
    operator.cluster.settings.backup = with_backup.settings.backup;
    let success = BackupView {
        last_success_unix: operator.observed.now.as_second().try_into().ok(),
        problem: None,
    };
    let failure = BackupView {
        last_success_unix: None,
        problem: Some("refused".to_owned()),
    };
    for (report, hours, reason) in [
        (None, 0, "NoSnapshot"),
        (Some(success), 0, "BackedUp"),
        (Some(failure), 1, "BackupFailed"),
        (None, 1, "BackedUp"),
        (None, 1, "TooOld"),
    ] {
        operator.observed.nodes.values_mut().next().unwrap().backup = report;
        operator.observed.now += SignedDuration::from_hours(hours);
        operator.reconcile().await;
        assert_eq!(operator.condition("BackedUp").reason, reason);
    }
}
