//! Tests of one node's admin API: its status is true, and a command that would lose data is
//! refused with an alternative.

use std::net::SocketAddr;
use std::sync::Arc;

use admin_protocol::{Command, Member, MemberZone, NodeStatus, RaftId};
use backend::Backend;
use commands::admin::{Action, AdminArgs, Mode};
use commands::load::template::Templates;
use context::NodeContext;
use datastore::Node;
use model::{Clock as _, TenantId};
use process::clock::SystemClock;
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::test_server::new_client;
use crate::{cluster, strict};

struct AdminNode {
    backend: Backend,
    address: SocketAddr,
    _folder: TempDir,
}

impl AdminNode {
    async fn new() -> Self {
        let folder = tempfile::tempdir().unwrap();
        let mut settings = settings::parse(
            "{listen: {admin: '127.0.0.1:0'}, shards: {count: 2}, flush: {tail_age: 1s}, span_metrics: {defaults: {processors: [span-metrics]}}}",
        )
        .unwrap();
        settings.node.data_dir = folder.path().to_owned();
        let context = NodeContext::new(settings, Arc::new(SystemClock::new()));
        let objects = object_store_client::open(&context.settings).unwrap();
        let node = Node::open(context, objects).await.unwrap();
        Self {
            address: node.admin_address().unwrap(),
            backend: node.backend(),
            _folder: folder,
        }
    }

    async fn status(&self) -> Value {
        let response = strict::get(format!("http://{}/admin/v1/status", self.address))
            .await
            .unwrap();
        serde_json::from_str(&response.text().await.unwrap()).unwrap()
    }

    async fn post_command(&self, command: &Value) -> (u16, String) {
        let request = new_client()
            .post(format!("http://{}/admin/v1/command", self.address))
            .body(command.to_string());
        let response = request.send().await.unwrap();
        (response.status().as_u16(), response.text().await.unwrap())
    }

    /// The output or error of `vivace admin`.
    async fn run_cli(&self, action: Action) -> Result<String, String> {
        let args = AdminArgs {
            url: format!("http://{}", self.address),
            ca: None,
            identity: None,
            token_file: None,
            action,
        };
        let mut out = Vec::new();
        let done = commands::admin::command(args, &mut out).await;
        done.map_err(|error| format!("{error:#}"))?;
        Ok(String::from_utf8(out).unwrap())
    }

    async fn close(self) {
        (self.backend.close)().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_status_has_the_ring_the_tenants_and_the_load() {
    let admin = AdminNode::new().await;
    assert_eq!(admin.status().await["view"]["tenants"], json!({}));
    let request = Templates::new(7).copy(0, 0, SystemClock::new().unix_nanos());
    let ingest = admin
        .backend
        .ingest
        .ingest(TenantId::single(), request[5..].to_vec().into());
    assert!(ingest.await.unwrap().accepted_spans > 0);
    let status = admin.status().await;
    let view = &status["view"];
    assert!(view["tenants"]["single-tenant"].is_object());
    assert_eq!((&view["hasQuorum"], &view["leader"]), (&json!(true), &status["raftId"]));
    assert_eq!(
        (&view["shards"]["healthy"], &view["shards"]["total"]),
        (&json!(2), &json!(2))
    );
    assert_eq!(view["members"][0]["shardsBehind"], 0);
    assert!(
        status["signals"]["memoryBytes"].as_u64().unwrap() > 1 << 20,
        "{status:#}"
    );
    admin.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn spans_that_outlive_a_shortened_retention_are_reported() {
    let admin = AdminNode::new().await;
    let five_hours_ago = SystemClock::new().unix_nanos() - 5 * 3_600_000_000_000;
    let request = Templates::new(7).copy(0, 0, five_hours_ago);
    let ingest = admin
        .backend
        .ingest
        .ingest(TenantId::single(), request[5..].to_vec().into());
    assert!(ingest.await.unwrap().accepted_spans > 0);
    for (retention, is_overdue) in [("2h", true), ("6h", false)] {
        let command = json!({"command": "setLimits", "limits": {"defaults": {"retention": retention}}});
        assert_eq!(admin.post_command(&command).await.0, 200);
        cluster::until("the report follows the retention", async || {
            admin.status().await["retention"]["overdue"]["single-tenant"].is_string() == is_overdue
        })
        .await;
    }
    admin.close().await;
}

/// The query port may be open to every client.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_query_port_takes_only_the_finalize_of_a_node_without_an_admin_port() {
    for (text, takes_finalize) in [("{}", true), ("{listen: {admin: '127.0.0.1:0'}}", false)] {
        let folder = tempfile::tempdir().unwrap();
        let mut settings = settings::parse(text).unwrap();
        settings.node.data_dir = folder.path().to_owned();
        let context = NodeContext::new(settings, Arc::new(SystemClock::new()));
        let objects = object_store_client::open(&context.settings).unwrap();
        let backend = Node::open(context, objects).await.unwrap().backend();
        let finalized = backend.admin.command(Command::Finalize { format: 2 }).await;
        assert_eq!(finalized.is_ok(), takes_finalize, "{finalized:?}");
        let limits = Box::default();
        assert!(backend.admin.command(Command::SetLimits { limits }).await.is_err());
        (backend.close)().await;
    }
}

/// The operator polls every node, and would otherwise read n² members.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_forwards_what_only_the_leader_can_do() {
    let bucket = tempfile::tempdir().unwrap();
    let start = async |join: &[Arc<str>]| {
        let folder = tempfile::tempdir().unwrap();
        cluster::start_with(folder, bucket.path(), join, "127.0.0.1:0", cluster::LIVE).await
    };
    let first = start(&[]).await;
    let join = [Arc::clone(&first.peer)];
    let (second, third) = (start(&join).await, start(&join).await);
    let status = async |member: &cluster::Member| -> NodeStatus {
        serde_json::from_str(&member.admin(Action::Status).await.unwrap()).unwrap()
    };
    let id = async |member| status(member).await.raft_id.unwrap().to_string();
    cluster::until("a follower lists three reachable voters", async || {
        let members = second.admin(Action::Members).await.unwrap();
        (members.matches("Voter").count(), members.matches(" true ").count()) == (3, 3)
    })
    .await;
    second.admin(Action::Shards).await.unwrap();

    second.admin(Action::Transfer { to: id(&third).await }).await.unwrap();
    let leader = status(&third).await;
    assert_eq!(leader.view.unwrap().leader, leader.raft_id);

    let remove = Action::Remove {
        node: id(&first).await,
        lost: true,
    };
    cluster::until("the leader's refusal arrives", async || {
        let outcome = second.admin(remove.clone()).await;
        outcome.unwrap_err().contains("the node still answers")
    })
    .await;
    first.stop().await;
    cluster::until("the lost node is removed", async || {
        second.admin(remove.clone()).await.is_ok()
    })
    .await;
    tokio::join!(second.stop(), third.stop());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_removed_node_leaves_the_address_book() {
    let bucket = tempfile::tempdir().unwrap();
    let start = async |join: &[Arc<str>]| {
        let shape = cluster::Shape {
            replicas: 1,
            ..cluster::LIVE
        };
        cluster::start_with(tempfile::tempdir().unwrap(), bucket.path(), join, "127.0.0.1:0", shape).await
    };
    let first = start(&[]).await;
    let second = start(&[Arc::clone(&first.peer)]).await;
    let leaving = second.observer.node();
    let node = leaving.0.to_string();
    assert!(first.observer.address_of(leaving).is_some());
    let drain = Action::Drain {
        node: node.clone(),
        mode: Mode::Remove,
    };
    let remove = Action::Remove { node, lost: false };
    for action in [drain, remove] {
        cluster::until("the command is accepted", async || {
            first.admin(action.clone()).await.is_ok()
        })
        .await;
    }
    cluster::until("the address is forgotten", async || {
        first.observer.address_of(leaving).is_none()
    })
    .await;
    tokio::join!(first.stop(), second.stop());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn in_a_brief_status_only_the_leader_lists_all_members() {
    let bucket = tempfile::tempdir().unwrap();
    let start = async |join: &[Arc<str>]| {
        let folder = tempfile::tempdir().unwrap();
        cluster::start_with(folder, bucket.path(), join, "127.0.0.1:0", cluster::LIVE).await
    };
    let mut members = vec![start(&[]).await];
    let join = [Arc::clone(&members[0].peer)];
    members.push(start(&join).await);
    members.push(start(&join).await);
    for (query, wanted) in [("", [3, 3, 3]), ("?brief", [2, 2, 3])] {
        cluster::until("each node lists its members, with the leader", async || {
            let mut listed = Vec::new();
            for member in &members {
                let url = format!("http://{}/admin/v1/status{query}", member.admin);
                let text = strict::get(url).await.unwrap().text().await.unwrap();
                let view = serde_json::from_str::<Value>(&text).unwrap()["view"].take();
                let members = view["members"].as_array().unwrap();
                let has_leader = members.iter().any(|member| member["raftId"] == view["leader"]);
                listed.extend(has_leader.then_some(members.len()));
            }
            listed.sort_unstable();
            listed == wanted
        })
        .await;
    }
    cluster::until("the leader has each member's own figures", async || {
        let mut complete = 0;
        for member in &members {
            // The query port answers as the admin port does.
            let response = strict::get(format!("http://{}/admin/v1/status", member.http)).await;
            let status: NodeStatus = serde_json::from_str(&response.unwrap().text().await.unwrap()).unwrap();
            let is_measured = |member: &&Member| {
                let has_volume = member
                    .volume
                    .is_some_and(|volume| volume.used_bytes < volume.total_bytes);
                has_volume && member.wal_bytes > Some(0) && member.uploads.is_some()
            };
            complete += status.view.unwrap().members.iter().filter(is_measured).count();
        }
        complete == 3 + 1 + 1
    })
    .await;
    for member in members {
        member.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_size_of_a_command_is_limited() {
    const BYTES_MAX: usize = 1 << 20;
    let admin = AdminNode::new().await;
    let post = async |body: String| {
        let request = new_client().post(format!("http://{}/admin/v1/command", admin.address));
        let response = request.body(body).send().await.unwrap();
        (response.status().as_u16(), response.text().await.unwrap())
    };
    let snapshot = r#"{"command": "snapshot"}"#;
    for (length, code) in [(BYTES_MAX - 1, 200), (BYTES_MAX, 200), (BYTES_MAX + 1, 413)] {
        let padding = " ".repeat(length - snapshot.len());
        let (status, text) = post(format!("{snapshot}{padding}")).await;
        assert_eq!(status, code, "{length}: {text}");
    }
    // The error for an unknown command does not echo all of it.
    let (code, text) = post(json!({"command": "x".repeat(BYTES_MAX / 2)}).to_string()).await;
    assert!(code == 400 && text.len() < 1_000, "{code} {}", text.len());
    admin.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn set_limits_validates_like_the_settings_file() {
    let admin = AdminNode::new().await;
    let set = |retention: &str| json!({"command": "setLimits", "limits": {"defaults": {"retention": retention}}});
    let (code, text) = admin.post_command(&set("59m")).await;
    assert!(
        code == 409 && text.contains("limits.defaults.retention"),
        "{code} {text}"
    );
    assert_eq!(admin.post_command(&set("1h")).await.0, 200);
    admin.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unsafe_commands_are_refused_with_an_alternative() {
    let admin = AdminNode::new().await;
    let me = admin.status().await["raftId"].as_u64().unwrap();
    let refused = [
        (json!({"command": "remove", "member": me, "lost": false}), "only member"),
        (json!({"command": "remove", "member": me, "lost": true}), "only member"),
        (
            json!({"command": "drain", "member": me, "mode": "remove"}),
            "add a node first",
        ),
        (
            json!({"command": "drain", "member": 1, "mode": "restart"}),
            "no member has the id",
        ),
        (
            json!({"command": "transferLeadership", "to": 1}),
            "no member has the id",
        ),
        (
            json!({"command": "recover", "member": me, "cluster": "x"}),
            "bring back a majority",
        ),
        (
            json!({"command": "abandon", "shard": 0, "generation": 1}),
            "the generation is in use",
        ),
        (json!({"command": "finalize", "format": 9}), ""),
    ];
    for (command, alternative) in refused {
        let (code, text) = admin.post_command(&command).await;
        assert!(code == 409 && text.contains(alternative), "{command}: {code} {text}");
    }
    assert_eq!(admin.post_command(&json!({"command": "dance"})).await.0, 400);
    // None of the refused commands had an effect.
    assert_eq!(admin.status().await["view"]["shards"]["healthy"], 2);
    admin.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn vivace_admin_reads_the_status_and_runs_commands() {
    let admin = AdminNode::new().await;
    let id = admin.status().await["raftId"].to_string();
    let members = admin.run_cli(Action::Members).await.unwrap();
    assert!(members.contains(&id) && members.contains("leads the ring"), "{members}");
    assert!(admin.run_cli(Action::Shards).await.unwrap().contains("\"healthy\": 2"));
    assert!(admin.run_cli(Action::Status).await.unwrap().contains("\"signals\""));
    assert_eq!(admin.run_cli(Action::Snapshot).await.unwrap(), "done\n");
    let restart = |node: &str| Action::Drain {
        node: node.to_owned(),
        mode: Mode::Restart,
    };
    assert_eq!(admin.run_cli(restart(&id)).await.unwrap(), "done\n");
    assert_ne!(admin.status().await["drain"], "None");
    assert_eq!(
        admin.run_cli(Action::Undrain { node: id.clone() }).await.unwrap(),
        "done\n"
    );
    assert_eq!(admin.status().await["drain"], "None");
    let removed = admin
        .run_cli(Action::Remove { node: id, lost: false })
        .await
        .unwrap_err();
    assert!(removed.contains("delete its data directory"), "{removed}");
    assert!(
        admin
            .run_cli(restart("nobody"))
            .await
            .unwrap_err()
            .contains("no member has the id or name nobody")
    );
    let joining = admin.run_cli(Action::Join).await.unwrap_err();
    assert!(joining.contains("listen.peer"), "{joining}");
    assert!(admin.run_cli(Action::Recover).await.unwrap_err().contains("majority"));
    admin.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn copies_spread_over_the_zones_that_the_ring_is_told_and_a_restart_keeps_them() {
    let bucket = tempfile::tempdir().unwrap();
    let shape = cluster::Shape {
        shards: 4,
        ..cluster::LIVE
    };
    let mut members: Vec<cluster::Member> = Vec::new();
    for _ in 0..4 {
        let join = Vec::from_iter(members.first().map(|first| Arc::clone(&first.peer)));
        let folder = tempfile::tempdir().unwrap();
        members.push(cluster::start_with(folder, bucket.path(), &join, "127.0.0.1:0", shape).await);
    }
    let first = members[0].observer.clone();
    cluster::until("all nodes have copies", async || {
        first.is_settled(3) && first.members().len() == 4
    })
    .await;
    let ids = Vec::from_iter(members.iter().map(|member| member.observer.node()));
    let zones = ids.iter().zip(["a", "a", "b", "c"]).map(|(id, zone)| MemberZone {
        member: RaftId(id.0),
        zone: zone.to_owned(),
    });
    let command = json!(Command::SetZones { zones: zones.collect() });
    cluster::until("the leader takes the command", async || {
        for member in &members {
            let request = new_client().post(format!("http://{}/admin/v1/command", member.admin));
            if request
                .body(command.to_string())
                .send()
                .await
                .unwrap()
                .status()
                .is_success()
            {
                return true;
            }
        }
        false
    })
    .await;

    let (folder, peer) = members.pop().unwrap().stop().await;
    members.push(cluster::start_with(folder, bucket.path(), &[], &peer, shape).await);
    cluster::until("every shard has a copy in each zone", async || {
        let ring = first.ring();
        let mut shards = ring.state.map.shards.values();
        first.is_settled(3) && shards.all(|shard| ids[2..].iter().all(|id| shard.members.contains(id)))
    })
    .await;
    assert_eq!(&*first.ring().state.nodes[&ids[3]].zone, "c");
    for member in members {
        member.stop().await;
    }
}
