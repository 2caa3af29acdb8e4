//! What each release has stored opens whole: its data directories, its bucket alone, and its backup
//! ([`vivace_e2e::releases`]). A cluster below the oldest feature level raises it by itself.

mod contents;

use std::fs::File;
use std::path::Path;
use std::time::{Duration, SystemTime};

use futures::StreamExt as _;
use futures::future::join_all;
use serde_json::{Value, json};
use vivace_e2e::client::{Otlp, Reply, Tempo};
use vivace_e2e::process::Scratch;
use vivace_e2e::releases::record::{export, requests};
use vivace_e2e::releases::{
    BACKUP, BUCKET, FAILING, Feature, Member, Place, Release, archives, member_name, settled_status,
};

use self::contents::{assert_contents, assert_policies};
use crate::cluster::upgrade::FORMER_LEVEL;
use crate::fixture::{binary, eventually};

/// The first fixture, of a cluster without a feature level.
const OLDEST: &str = "0.1.0-0aad430.tar.zst";
/// Most of a fixture's time is spent waiting for elections and for a former owner.
const AT_ONCE: usize = 4;
const ALL_PLACES: &[Place] = &[Place::Blocks, Place::Logs];

#[tokio::test(flavor = "multi_thread")]
async fn every_release_opens_from_its_data_directories_its_bucket_and_its_backup() {
    let listed = std::fs::read_dir(archives()).unwrap();
    let all = Vec::from_iter(listed.map(|entry| entry.unwrap().path()));
    assert!(all.len() >= 11, "fixtures are missing: {all:?}");
    let opening = futures::stream::iter(&all).map(async |archive| {
        tokio::join!(open_data_directories(archive), async {
            open_bucket(archive).await;
            open_backup(archive).await;
        });
    });
    opening.buffer_unordered(AT_ONCE).count().await;
}

async fn open_data_directories(archive: &Path) {
    let _addresses = lock(archive).await;
    let (_scratch, release) = unpack(archive, "data");
    let members = start_members(&release, &binary(), 3).await;
    wait_for_upgrade(&release, &members).await;
    assert_contents(&release, &members[0], ALL_PLACES).await;
    assert_policies(&release, &members[1]).await;
}

async fn open_bucket(archive: &Path) {
    let (_scratch, release) = unpack(archive, "bucket");
    let mut settings = settings(&release);
    settings["cluster"] = json!({"rebuild": true});
    let member = start(&release, &binary(), "rebuilt", settings).await;
    assert_contents(&release, &member, &[Place::Blocks]).await;
    assert_policies(&release, &member).await;
}

async fn open_backup(archive: &Path) {
    let (_scratch, mut release) = unpack(archive, "backup");
    if !release.has(Feature::Backup) {
        return;
    }
    // The snapshots of 0.4 have no incidents.
    let name = archive.file_name().unwrap().to_string_lossy();
    release.manifest.incident.take_if(|_| name.starts_with("0.4."));
    let bucket = release.folder.join(BUCKET);
    std::fs::remove_dir_all(&bucket).unwrap();
    std::fs::create_dir(&bucket).unwrap();
    let mut settings = settings(&release);
    settings["backup"] = json!({"storage": {"filesystem": {"path": BACKUP}}, "restore": "latest"});
    let member = start(&release, &binary(), "restored", settings).await;
    eventually("the end of the restore", 30, async || {
        let status = member.status().await.unwrap();
        status.to_string().contains(r#""state":"Restored""#)
    })
    .await;
    assert_contents(&release, &member, &[Place::Blocks]).await;
    assert_policies(&release, &member).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dead_member_holds_the_feature_level_back_until_it_is_removed() {
    let archive = archives().join(OLDEST);
    let _addresses = lock(&archive).await;
    let (_scratch, release) = unpack(&archive, "dead");
    let members = start_members(&release, &binary(), 2).await;
    let (dead, node) = (member_name(2), Tempo::new(&members[0].node.http_url(), None).unwrap());
    eventually("a notice that names the member", 30, async || {
        let page = node.get("/status", "text/plain").await.unwrap().text().await.unwrap();
        page.contains(&format!("have run this version: {dead}."))
    })
    .await;
    assert_contents(&release, &members[0], ALL_PLACES).await;
    let view = members[0].status().await.unwrap()["view"].take();
    assert!(view["format"].as_u64().unwrap() < FORMER_LEVEL, "{view}");

    let listed = view["members"].as_array().unwrap();
    let dead = listed.iter().find(|member| member["pod"] == dead).unwrap();
    let remove = json!({"command": "remove", "member": dead["raftId"], "lost": true});
    eventually("the removal", 30, async || members[0].run(remove.clone()).await.is_ok()).await;
    eventually("the feature level", 30, async || {
        members[0].status().await.unwrap()["view"]["format"] == FORMER_LEVEL
    })
    .await;
    assert_contents(&release, &members[1], ALL_PLACES).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_erasure_by_error_groups_deletes_nothing_in_a_cluster_of_0_6() {
    let (_scratch, release) = unpack(&archives().join("0.6.0-0b3eb6f2.tar.zst"), "grouping");
    let erasing = |queries: Value| {
        let mut settings = release.settings();
        settings["cluster"] = json!({"rebuild": true});
        settings["retention"] = json!({"interval": "1s"});
        settings["limits"]["tenants"] = release.manifest.tenants.clone();
        settings["limits"]["tenants"][FAILING]["erase"] = queries;
        settings
    };
    let settings = erasing(json!(["{ span:errorOrigin != nil }"]));
    let mut member = start(&release, &binary(), "rebuilt", settings).await;
    let node = Tempo::new(&member.node.http_url(), None).unwrap();
    eventually("a paused erasure, and its notice", 30, async || {
        let page = node.get("/status", "text/plain").await.unwrap().text().await.unwrap();
        page.contains("limits.tenants.failing.erase[0] are paused")
            && page.contains("tenant failing: a query is paused")
    })
    .await;
    member.node.process.kill().await.unwrap();

    let member = start(&release, &binary(), "rebuilt", erasing(json!([]))).await;
    assert_contents(&release, &member, &[Place::Blocks]).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs libfaketime"]
async fn an_incident_of_0_6_gets_no_all_clear_until_its_requests_recover() {
    const HOUR: u64 = 3_600;
    let (_scratch, release) = unpack(&archives().join("0.6.0-0b3eb6f2.tar.zst"), "incident");
    let id = release.manifest.incident.clone().unwrap();
    let onset: u64 = id.split('-').next().unwrap().parse().unwrap();
    // The outage has outlasted the counts that a run of detection reads, and then ends.
    for (since, now, fails) in [
        (onset + 300, onset + 3 * HOUR, true),
        (onset + 3 * HOUR, onset + 3 * HOUR + 1_200, false),
    ] {
        let mut settings = settings(&release);
        settings["cluster"] = json!({"rebuild": true});
        let behind = SystemTime::UNIX_EPOCH.elapsed().unwrap() - Duration::from_secs(now);
        let mut member = release.start(&binary(), "rebuilt", settings, behind).await.unwrap();
        let mut otlp = Otlp::http(&member.node.otlp_http_url(), Some(FAILING)).unwrap();
        let spans = export(requests(since, (now - since) / 4, |_| fails));
        eventually("accepted spans", 30, async || {
            otlp.export(spans.clone()).await == Reply::Accepted
        })
        .await;
        let reader = Tempo::new(&member.node.http_url(), Some(FAILING)).unwrap();
        let record = async || {
            let answer: Value = reader.json("/api/incidents", &[("id", &id)]).await.unwrap_or_default();
            answer["incident"].clone()
        };
        eventually("a run of detection", 90, async || {
            reader.get("/metrics/changes", "text/plain").await.ok();
            let record = record().await;
            let is_followed = record["impact"]["until"].as_u64() >= Some(onset + 3 * HOUR - 60);
            is_followed && record["state"] == if fails { "open" } else { "resolved" }
        })
        .await;
        assert_eq!(record().await["ending"], Value::Null);
        let changes: Value = reader.json("/api/changes", &[("since", "5m")]).await.unwrap();
        assert_eq!(changes["result"]["verdict"] == "same", !fails, "{changes}");
        member.node.process.kill().await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn sampling_starts_only_when_a_cluster_of_0_6_is_finalized() {
    const TENANT: &str = "sampled";
    const TRACES: u64 = 200;
    let archive = archives().join("0.6.0-0b3eb6f2.tar.zst");
    let _addresses = lock(&archive).await;
    let (_scratch, release) = unpack(&archive, "sampling");
    let mut settings = settings(&release);
    settings["limits"]["tenants"][TENANT] = json!({"sampling": {"percent": 10}});
    let program = binary();
    let starting = (0..3).map(async |number| {
        let settings = release.as_member(number, settings.clone());
        start(&release, &program, &member_name(number), settings).await
    });
    let members = join_all(starting).await;
    wait_for_upgrade(&release, &members).await;
    let reader = Tempo::new(&members[0].node.http_url(), Some(TENANT)).unwrap();
    let has_notice = async || {
        let page = reader.get("/status", "text/plain").await.unwrap().text().await.unwrap();
        page.contains("sampling starts only after the upgrade is finalized")
    };
    let mut otlp = Otlp::http(&members[0].node.otlp_http_url(), Some(TENANT)).unwrap();
    // Sends new traces that start now, and returns how many of them are stored.
    let mut stored = async || {
        let mut spans = requests(SystemTime::UNIX_EPOCH.elapsed().unwrap().as_secs(), TRACES, |_| false);
        let start = spans[0].start_time_unix_nano;
        for span in &mut spans {
            span.start_time_unix_nano = start;
            span.end_time_unix_nano = start + 1;
        }
        eventually("accepted spans", 30, async || {
            otlp.export(export(spans.clone())).await == Reply::Accepted
        })
        .await;
        let mut found = 0;
        for span in spans {
            let trace = reader.trace(span.trace_id.try_into().unwrap()).await.unwrap();
            found += u64::from(!trace.resource_spans.is_empty());
        }
        found
    };

    eventually("the notice of sampling", 30, has_notice).await;
    // A rate would apply after one round of the controller and its lead, which are 7.5 seconds.
    tokio::time::sleep(Duration::from_secs(10)).await;
    assert_eq!(stored().await, TRACES);

    let finalize = json!({"command": "finalize", "format": FORMER_LEVEL + 1});
    eventually("the finalized upgrade", 30, async || {
        let outcomes = join_all(members.iter().map(|member| member.run(finalize.clone()))).await;
        outcomes.iter().any(Result::is_ok)
    })
    .await;
    eventually("a tenth of the traces", 60, async || {
        (1..TRACES / 4).contains(&stored().await)
    })
    .await;
    assert!(!has_notice().await);
}

/// Reserves the addresses on which a fixture's members listen, also against other processes.
async fn lock(archive: &Path) -> File {
    let file = File::open(archive).unwrap();
    eventually("the fixture's addresses", 120, async || file.try_lock().is_ok()).await;
    file
}

fn unpack(archive: &Path, purpose: &str) -> (Scratch, Release) {
    let name = archive.file_name().unwrap().to_string_lossy();
    let scratch = Scratch::new(&format!("releases-{}-{purpose}", name.trim_end_matches(".tar.zst"))).unwrap();
    let release = Release::unpack(archive, scratch.path().to_owned()).unwrap();
    (scratch, release)
}

/// A release that stores policies gets no limits, so that only the stored ones protect its spans.
fn settings(release: &Release) -> Value {
    let mut settings = release.settings();
    if !release.has(Feature::Policies) {
        settings["limits"]["tenants"] = release.manifest.tenants.clone();
    }
    settings
}

async fn start(release: &Release, program: &Path, name: &str, settings: Value) -> Member {
    release.start(program, name, settings, Duration::ZERO).await.unwrap()
}

async fn start_member(release: &Release, program: &Path, number: usize) -> Member {
    let settings = release.as_member(number, settings(release));
    start(release, program, &member_name(number), settings).await
}

async fn start_members(release: &Release, program: &Path, count: usize) -> Vec<Member> {
    join_all((0..count).map(|number| start_member(release, program, number))).await
}

/// Waits for the last release's feature level, which gives each node a shard.
async fn wait_for_upgrade(release: &Release, members: &[Member]) {
    eventually(
        &format!("the upgrade in {}", release.folder.display()),
        60,
        async || {
            let view = settled_status(members).await.unwrap_or_default()["view"].take();
            view["format"].as_u64() >= Some(FORMER_LEVEL) && view["shards"]["total"] == members.len()
        },
    )
    .await;
}
