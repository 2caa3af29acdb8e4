//! Tests of `spec.backup`: the nodes' settings and the status.

use admin_protocol::{BackupView, RESTORE_FAILED, RestoreState, RestoreView};
use jiff::SignedDuration;
use vivace_operator::cluster::{Cluster, Environment, Lookups, Problem};
use vivace_operator::validate::validate;

use crate::fixture::Operator;

const SAME_PROVIDER: &str = "type: S3, s3: {bucket: safe}";

fn validated(storage: &str) -> Result<Cluster, Vec<Problem>> {
    let text = format!(
        "{{apiVersion: x, kind: y, metadata: {{name: main, namespace: ops}}, spec: {{backup: {{storage: {{{storage}}}}}, \
         storage: {{type: S3, recovery: Automatic, s3: {{bucket: traces}}, credentials: {{secretRef: {{name: own}}}}}}}}}}"
    );
    let environment = Environment {
        version: "0.6.0".to_owned(),
        node_image: "vivace".to_owned(),
        namespace: "ops".to_owned(),
        ..Environment::default()
    };
    validate(&crate::test_yaml::parse(&text), &Lookups::default(), &environment)
}

#[test]
fn a_backup_has_the_clusters_keys_or_its_own() {
    for (storage, key_file) in [
        (SAME_PROVIDER, "/etc/vivace/credentials/access_key_id"),
        (
            "type: GCS, gcs: {bucket: safe}, credentials: {secretRef: {name: other}}",
            "/etc/vivace/backup-credentials/key.json",
        ),
    ] {
        let storage = validated(storage).unwrap().settings.backup.unwrap().storage;
        assert_eq!(storage.prefix, "ops/main");
        assert_eq!(storage.secret_files()[0].1.to_str(), Some(key_file));
    }
    let problems = validated("type: GCS, gcs: {bucket: safe}").unwrap_err();
    assert_eq!(problems[0].field, "spec.backup.storage.credentials");
}

#[tokio::test]
async fn the_last_success_is_kept_and_ages_while_no_leader_reports() {
    let mut operator = Operator::new().await;
    let with_backup = validated(SAME_PROVIDER).unwrap();
    operator.cluster.spec.backup = with_backup.spec.backup;
    operator.cluster.settings.backup = with_backup.settings.backup;
    let success = BackupView {
        last_success_unix: operator.observed.now.as_second().try_into().ok(),
        ..BackupView::default()
    };
    let failure = BackupView {
        problem: Some("refused".to_owned()),
        ..BackupView::default()
    };
    let of_another = BackupView {
        owner: Some("7".to_owned()),
        ..failure.clone()
    };
    for (report, hours, reason) in [
        (None, 0, "NoSnapshot"),
        (Some(success), 0, "BackedUp"),
        (Some(of_another), 0, "OtherCluster"),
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

#[test]
fn automatic_recovery_and_a_role_reach_the_nodes() {
    let with_role = format!("{SAME_PROVIDER}, role: {{arn: 'arn:aws:iam::1:role/backup'}}");
    let backup = validated(&with_role).unwrap().settings.backup.unwrap();
    assert!(backup.restores_automatically() && backup.role.is_some());
}

#[tokio::test]
async fn a_restore_is_true_only_once_every_block_is_copied_and_is_kept_while_no_leader_reports() {
    let mut operator = Operator::new().await;
    for (state, status, reason) in [
        (Some(RestoreState::Copying), "False", "Copying"),
        (None, "False", "Copying"),
        (Some(RestoreState::Incomplete), "False", "Incomplete"),
        (Some(RestoreState::NothingToRestore), "False", "NothingToRestore"),
        (Some(RestoreState::Restored), "True", "Restored"),
        (None, "True", "Restored"),
    ] {
        operator.observed.nodes.values_mut().next().unwrap().restore = state.map(|state| RestoreView {
            state,
            ..RestoreView::default()
        });
        operator.reconcile().await;
        let condition = operator.condition("Restored");
        assert_eq!([condition.status.as_str(), condition.reason.as_str()], [status, reason]);
    }
}

#[tokio::test]
async fn an_unreadable_backup_is_not_blamed_on_the_clusters_own_bucket() {
    let mut operator = Operator::new().await;
    operator.observed.nodes.clear();
    for pod in operator.observed.pods.values_mut() {
        pod.failure_message = Some(format!("{RESTORE_FAILED}: 403 Forbidden"));
    }
    operator.reconcile().await;
    assert_eq!(operator.condition("StorageReady").reason, "Usable");
}

#[tokio::test]
async fn the_status_has_the_last_repair_and_rounds_a_restore_down() {
    let mut operator = Operator::new().await;
    operator.cluster.spec.backup = validated(SAME_PROVIDER).unwrap().spec.backup;
    let leader = operator.observed.nodes.values_mut().next().unwrap();
    leader.backup = Some(BackupView {
        last_repair_unix: Some(60),
        ..BackupView::default()
    });
    leader.restore = Some(RestoreView {
        bytes: 1_000,
        bytes_left: 1,
        ..RestoreView::default()
    });
    operator.reconcile().await;
    let status = operator.status().backup.clone().unwrap();
    assert_eq!(status.last_repair.unwrap().0.as_second(), 60);
    assert_eq!(status.restored_percent, Some(99));
}
