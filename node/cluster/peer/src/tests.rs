//! Tests of the peer transport over loopback: replication, size limits, and the refusal of unauthorized peers.

use std::collections::BTreeSet;
use std::io;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::atomic::AtomicUsize;

use admin_protocol::feature_level;
use consensus::{
    AppliedPosition, Group, GroupId, Groups, GroupsOptions, Machine, MachineError, MachineSnapshot, Payload,
    SnapshotPoint, Timing,
};
use model::LogIndex;
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, IsCa, KeyPair};
use settings::PeerTlsSettings;
use tempfile::TempDir;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use wal::{SimVfs, Vfs, Wal, WalOptions};

use super::accept::{PeerListener, RequestHandler};
use super::hello::HelloRefusal;
use super::stream_network::{StreamListener, Tcp};
use super::*;

const NAME: &str = "peers.vivace.internal";
const CLUSTER: u128 = 77;
const TIMEOUT: Duration = Duration::from_secs(30);
const SLEEP: &str = "sleep";

/// A state machine that sums the payload sizes.
#[derive(Debug, Default)]
struct Total(u64);

impl Machine for Total {
    type Response = u64;
    fn apply(&mut self, _: AppliedPosition, payload: Payload) -> Result<u64, MachineError> {
        self.0 += payload.data().len() as u64;
        Ok(self.0)
    }
    fn snapshot(&self) -> MachineSnapshot {
        MachineSnapshot {
            point: SnapshotPoint::Applied,
            state: Bytes::copy_from_slice(&self.0.to_le_bytes()),
        }
    }
    fn install(&mut self, _: LogIndex, state: Bytes) -> Result<(), MachineError> {
        self.0 = u64::from_le_bytes(state[..].try_into().unwrap());
        Ok(())
    }
}

/// Echoes every request with the caller's id.
struct Echo;

impl RequestHandler for Echo {
    fn answer(&self, caller: Arc<Hello>, request: Bytes) -> BoxFuture<'static, Result<Bytes, Status>> {
        async move { Ok([&caller.from.0.to_le_bytes()[..], &request].concat().into()) }.boxed()
    }
}

/// Blocks its thread on a [`SLEEP`] request until it is woken, which simulates a stopped process.
struct Staller {
    sleeps: tokio::sync::mpsc::UnboundedSender<()>,
    wake: Mutex<std::sync::mpsc::Receiver<()>>,
}

impl RequestHandler for Staller {
    fn answer(&self, _: Arc<Hello>, request: Bytes) -> BoxFuture<'static, Result<Bytes, Status>> {
        if request == SLEEP {
            self.sleeps.send(()).unwrap();
            self.wake.lock().recv().unwrap();
        }
        async move { Ok(request) }.boxed()
    }
}

/// A test CA and the folder of its certificates.
struct Authority {
    issuer: CertifiedIssuer<'static, KeyPair>,
    folder: TempDir,
}

impl Authority {
    fn new() -> Self {
        let mut params = CertificateParams::new(Vec::new()).unwrap();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let issuer = CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap();
        let folder = tempfile::tempdir().unwrap();
        std::fs::write(folder.path().join("ca.pem"), issuer.pem()).unwrap();
        Self { issuer, folder }
    }

    fn sign(&self, node: &str, name: &str) -> PeerTlsSettings {
        let key = KeyPair::generate().unwrap();
        let certificate = CertificateParams::new(vec![name.to_owned()])
            .unwrap()
            .signed_by(&key, &self.issuer)
            .unwrap();
        let file = |suffix: &str| self.folder.path().join(format!("{node}{suffix}"));
        std::fs::write(file(".pem"), certificate.pem()).unwrap();
        std::fs::write(file(".key"), key.serialize_pem()).unwrap();
        PeerTlsSettings {
            certificate_file: file(".pem"),
            key_file: file(".key"),
            ca_file: file_in(&self.folder, "ca.pem"),
            peer_name: NAME.to_owned(),
        }
    }
}

fn file_in(folder: &TempDir, name: &str) -> std::path::PathBuf {
    folder.path().join(name)
}

fn tls(settings: &PeerTlsSettings) -> Security {
    Security::Tls(Arc::new(PeerTls::load(settings).unwrap()))
}

/// TCP that counts the bytes and packets that a node sends as a caller.
#[derive(Default)]
struct Sent {
    bytes: AtomicUsize,
    packets: AtomicUsize,
}

impl Sent {
    /// The bytes and packets since the last call.
    fn take(&self) -> (usize, usize) {
        (
            self.bytes.swap(0, Ordering::Relaxed),
            self.packets.swap(0, Ordering::Relaxed),
        )
    }
}

impl StreamNetwork for Arc<Sent> {
    fn connect(&self, address: Arc<str>) -> BoxFuture<'static, io::Result<Box<dyn Duplex>>> {
        let sent = Arc::clone(self);
        async move {
            let (mut from_peer, mut to_peer) = tokio::io::split(Tcp::default().connect(address).await?);
            let (near, far) = tokio::io::duplex(1 << 20);
            let (mut from_caller, mut to_caller) = tokio::io::split(far);
            let sending = async move {
                let mut packet = vec![0; 1 << 20];
                while let bytes @ 1.. = from_caller.read(&mut packet).await? {
                    sent.bytes.fetch_add(bytes, Ordering::Relaxed);
                    sent.packets.fetch_add(1, Ordering::Relaxed);
                    to_peer.write_all(&packet[..bytes]).await?;
                }
                io::Result::Ok(())
            };
            tokio::spawn(async move {
                tokio::select! {
                    _ = sending => {}
                    _ = tokio::io::copy(&mut from_peer, &mut to_caller) => {}
                }
            });
            Ok(Box::new(near) as Box<dyn Duplex>)
        }
        .boxed()
    }

    fn listen(&self, address: SocketAddr) -> BoxFuture<'static, io::Result<Box<dyn StreamListener>>> {
        Tcp::default().listen(address)
    }
}

struct TestNode {
    transport: PeerTransport,
    sent: Arc<Sent>,
    groups: Groups,
    stop: CancellationToken,
    tasks: TaskTracker,
}

impl TestNode {
    async fn start(id: u64, cluster: u128, security: Security) -> Self {
        Self::start_with(Arc::new(Echo), id, cluster, security).await
    }

    async fn start_with(handler: Arc<dyn RequestHandler>, id: u64, cluster: u128, security: Security) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let identity = PeerIdentity {
            node: NodeId(id),
            address: listener.local_addr().unwrap().to_string().into(),
            feature_level: feature_level::OLDEST_PEER,
        };
        let sent = Arc::new(Sent::default());
        let network = Arc::new(Arc::clone(&sent));
        let transport = PeerTransport::new(network, identity, cluster, security, Duration::from_secs(5));
        let vfs: Arc<dyn Vfs> = Arc::new(SimVfs::new(id));
        let options = WalOptions {
            segment_bytes: 16 << 20,
            quota_bytes: 256 << 20,
            ..WalOptions::new(id)
        };
        let (wal, _) = Wal::open(Arc::clone(&vfs), Path::new("/data/wal"), options).unwrap();
        vfs.create_dir(Path::new("/data/snapshots")).unwrap();
        let mut options = GroupsOptions::new(NodeId(id), "test", "/data/snapshots");
        options.timing = Timing {
            heartbeat: Duration::from_millis(200),
            election_min: Duration::from_millis(800),
            election_max: Duration::from_millis(1600),
        };
        let network = Arc::new(transport.clone());
        let groups = Groups::new(options, wal, vfs, network).unwrap();
        let (stop, tasks) = (CancellationToken::new(), TaskTracker::new());
        let server = PeerListener::new(transport.clone(), groups.clone(), handler);
        tasks.spawn(server.serve(Box::new(listener), stop.clone(), tasks.clone()));
        Self {
            transport,
            sent,
            groups,
            stop,
            tasks,
        }
    }

    fn address(&self) -> Arc<str> {
        Arc::clone(&self.transport.identity().address)
    }

    fn id(&self) -> NodeId {
        self.transport.identity().node
    }

    fn learn_address(&self, other: &Self) {
        self.transport.address_book().record(other.id(), &other.address());
    }

    async fn stop(self) {
        self.stop.cancel();
        self.tasks.close();
        self.groups.shutdown().await;
        self.tasks.wait().await;
    }
}

async fn three_nodes(security: impl Fn(u64) -> Security) -> Vec<TestNode> {
    let mut nodes = Vec::new();
    for id in 1..=3 {
        nodes.push(TestNode::start(id, CLUSTER, security(id)).await);
    }
    for node in &nodes {
        nodes.iter().for_each(|other| node.learn_address(other));
    }
    nodes
}

async fn open_ring(nodes: &[TestNode]) -> Vec<Group<Total>> {
    let mut groups = Vec::new();
    for node in nodes {
        groups.push(node.groups.open(GroupId::Ring, Total::default()).await.unwrap());
    }
    let voters: BTreeSet<NodeId> = nodes.iter().map(TestNode::id).collect();
    groups[0].found(&voters).await.unwrap();
    groups
}

async fn leader(groups: &[Group<Total>]) -> &Group<Total> {
    let mut watch = groups[0].leadership();
    let now = tokio::time::timeout(TIMEOUT, watch.wait_for(|now| now.leader.is_some()));
    let id = now.await.unwrap().unwrap().leader.unwrap();
    let group = groups.iter().find(|group| group.node() == id).unwrap();
    let mut watch = group.leadership();
    tokio::time::timeout(TIMEOUT, watch.wait_for(|now| now.is_leader))
        .await
        .unwrap();
    group
}

async fn replicate(nodes: Vec<TestNode>) {
    let groups = open_ring(&nodes).await;
    let leader = leader(&groups).await;
    // The leader accepts proposals only after a majority has confirmed it.
    let confirmed = async {
        while leader.read_index().await.is_err() {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(TIMEOUT, confirmed).await.unwrap();
    // An entry of the maximum size, and large and small ones, all in flight at once.
    let sizes = [consensus::ENTRY_BYTES_MAX, 1, 100_000, 700_000, 3];
    let mut submitted = Vec::new();
    for size in sizes {
        submitted.push(leader.submit(Payload::new(vec![7; size])).await.unwrap());
    }
    let mut last = (LogIndex(0), 0);
    for one in submitted {
        last = tokio::time::timeout(TIMEOUT, one.outcome()).await.unwrap().unwrap();
    }
    assert_eq!(last.1, sizes.iter().sum::<usize>() as u64);
    for group in &groups {
        let caught_up = async {
            while group.status().applied < last.0 {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        };
        tokio::time::timeout(TIMEOUT, caught_up).await.unwrap();
    }
    for node in nodes {
        node.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_group_of_three_replicates_over_tls() {
    let authority = Authority::new();
    replicate(three_nodes(|id| tls(&authority.sign(&format!("node-{id}"), NAME))).await).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_group_of_three_replicates_in_plaintext_mode() {
    replicate(three_nodes(|_| Security::Plaintext).await).await;
}

#[tokio::test]
async fn calls_of_many_groups_share_a_packet_and_are_refused_one_by_one() {
    let nodes = three_nodes(|_| Security::Plaintext).await;
    let call = |shard| {
        let group = GroupId::Shard(model::ShardId(shard), model::Generation(1));
        let (head, parts) = (Bytes::new(), Vec::new());
        let (to, message) = (Peer { node: NodeId(2), group }, PeerMessage { head, parts });
        nodes[0].transport.call(to, TrafficClass::Control, message, TIMEOUT)
    };
    call(0).await.unwrap_err();
    nodes[0].sent.take();
    nodes[0].transport.gather_calls(Duration::from_millis(500));
    let mut calls = Vec::new();
    for shard in 0..100 {
        calls.push(tokio::spawn(call(shard)));
        tokio::task::yield_now().await;
    }
    for (shard, call) in calls.into_iter().enumerate() {
        let error = error_chain(&call.await.unwrap().unwrap_err());
        assert!(error.contains(&format!("shard-{shard}-1")), "{error}");
    }
    assert_eq!(nodes[0].sent.take().1, 1);
}

#[tokio::test]
async fn forwarded_writes_are_compressed_with_their_history() {
    let nodes = three_nodes(|_| Security::Plaintext).await;
    let forward = async |request: Bytes| {
        let forwarding = nodes[0]
            .transport
            .round_trip_compressed(NodeId(2), request.clone(), Instant::now(), TIMEOUT);
        assert!(forwarding.await.unwrap()[8..] == request);
        nodes[0].sent.take().0
    };
    let noise = |bytes| Bytes::from_iter((0..bytes).map(|_| rand::random::<u8>()));
    let small = noise(10_000);
    assert!(forward(small.clone()).await > 10_000);
    // Large writes have a stream of their own, so they do not push the history out.
    assert!(forward(noise(2 << 20)).await > 2 << 20);
    assert!(forward(small).await < 500);
}

async fn ask(from: &TestNode, to: &TestNode, text: &'static str) -> Result<Bytes, String> {
    let result = from
        .transport
        .round_trip(to.id(), Bytes::from_static(text.as_bytes()), TIMEOUT)
        .await;
    result.map_err(|error| error_chain(&error))
}

#[tokio::test]
async fn the_handler_receives_the_request_and_the_callers_id() {
    let nodes = three_nodes(|_| Security::Plaintext).await;
    let response = ask(&nodes[0], &nodes[1], "how are you").await.unwrap();
    assert_eq!(response, [&1_u64.to_le_bytes()[..], b"how are you"].concat());
    // The caller's address is known without the ring.
    assert_eq!(
        nodes[1].transport.address_book().address_of(NodeId(1)),
        Some(nodes[0].address())
    );
}

#[tokio::test]
async fn messages_above_the_size_limit_are_refused() {
    let nodes = three_nodes(|_| Security::Plaintext).await;
    for (bytes, passes) in [
        (ASK_BYTES_MAX - 9, true),
        (ASK_BYTES_MAX - 8, true),
        (ASK_BYTES_MAX - 7, false),
    ] {
        let request = Bytes::from(vec![1; bytes]);
        let response = nodes[0].transport.round_trip(NodeId(2), request, TIMEOUT).await;
        assert_eq!(response.is_ok(), passes, "{bytes}: {response:?}");
        if let Err(error) = response {
            assert!(matches!(error, PeerError::Refused(_)), "{error:?}");
        }
    }
}

#[tokio::test]
async fn a_node_of_another_cluster_is_refused() {
    let ours = TestNode::start(1, CLUSTER, Security::Plaintext).await;
    let theirs = TestNode::start(2, CLUSTER + 1, Security::Plaintext).await;
    theirs.learn_address(&ours);
    let refusal = HelloRefusal::OtherCluster { cluster: CLUSTER };
    let error = ask(&theirs, &ours, "hello").await.unwrap_err();
    assert!(error.contains(&refusal.to_string()), "{error}");
}

#[tokio::test]
async fn a_message_for_a_former_node_does_not_reach_its_successor_at_the_address() {
    let nodes = three_nodes(|_| Security::Plaintext).await;
    // Node 9 had the address that node 2 has now.
    nodes[0].transport.address_book().record(NodeId(9), &nodes[1].address());
    let result = nodes[0].transport.round_trip(NodeId(9), Bytes::new(), TIMEOUT).await;
    let error = error_chain(&result.unwrap_err());
    let refusal = HelloRefusal::OtherNode { node: NodeId(2) };
    assert!(error.contains(&refusal.to_string()), "{error}");
}

#[tokio::test]
async fn a_program_below_the_clusters_feature_level_is_refused() {
    let nodes = three_nodes(|_| Security::Plaintext).await;
    nodes[1].transport.set_feature_level(5);
    let error = ask(&nodes[0], &nodes[1], "hello").await.unwrap_err();
    let refusal = HelloRefusal::TooOld { level: 5 };
    assert!(error.contains(&refusal.to_string()), "{error}");
}

#[tokio::test]
async fn foreign_certificates_wrong_names_and_plaintext_are_refused() {
    let (authority, foreign_ca) = (Authority::new(), Authority::new());
    let ours = TestNode::start(1, CLUSTER, tls(&authority.sign("ours", NAME))).await;
    let mut half_foreign = foreign_ca.sign("half", NAME);
    // This node trusts our CA, but presents a certificate from another CA.
    half_foreign.ca_file = file_in(&authority.folder, "ca.pem");
    let others = [
        ("foreign", tls(&foreign_ca.sign("foreign", NAME)), false),
        ("half", tls(&half_foreign), false),
        (
            "other name",
            tls(&authority.sign("client", "client.vivace.internal")),
            false,
        ),
        ("plain", Security::Plaintext, false),
        ("peer", tls(&authority.sign("peer", NAME)), true),
    ];
    for (case, security, is_peer) in others {
        let other = TestNode::start(2, CLUSTER, security).await;
        other.learn_address(&ours);
        assert_eq!(ask(&other, &ours, "hello").await.is_ok(), is_peer, "{case}");
        ours.learn_address(&other);
        // Outgoing connections to such nodes are refused too.
        assert_eq!(ask(&ours, &other, "hello").await.is_ok(), is_peer, "{case}");
        ours.transport.retain(|_| false);
        other.stop().await;
    }
}

#[tokio::test]
async fn the_admin_port_accepts_only_node_certificates() {
    let authority = Authority::new();
    let ours = PeerTls::load(&authority.sign("ours", NAME)).unwrap();
    for (case, name, is_accepted) in [("node", NAME, true), ("other", "client.vivace.internal", false)] {
        let theirs = PeerTls::load(&authority.sign(case, name)).unwrap();
        let (client, server) = tokio::io::duplex(64 << 10);
        let (_connected, accepted) = tokio::join!(theirs.connect(Box::new(client)), ours.accept_admin(server));
        match accepted {
            Ok(_) => assert!(is_accepted, "{case}"),
            Err(error) => assert!(
                !is_accepted && matches!(error, TlsError::OtherName(_)),
                "{case}: {error}"
            ),
        }
    }
}

#[tokio::test]
async fn certificates_change_without_a_restart() {
    let (old, new) = (Authority::new(), Authority::new());
    let settings = old.sign("a", NAME);
    let a = TestNode::start(1, CLUSTER, tls(&settings)).await;
    let b = TestNode::start(2, CLUSTER, tls(&new.sign("b", NAME))).await;
    b.learn_address(&a);
    assert!(ask(&b, &a, "hello").await.is_err());
    let Security::Tls(loaded) = &a.transport.inner.security else {
        unreachable!("the node was started with TLS")
    };
    assert!(!loaded.reload().unwrap());
    let renewed = new.sign("renewed", NAME);
    for (from, to) in [
        (&renewed.certificate_file, &settings.certificate_file),
        (&renewed.key_file, &settings.key_file),
        (&renewed.ca_file, &settings.ca_file),
    ] {
        std::fs::copy(from, to).unwrap();
    }
    assert!(loaded.reload().unwrap());
    assert!(ask(&b, &a, "hello").await.is_ok());
    // An invalid file changes nothing.
    std::fs::write(&settings.key_file, "nonsense").unwrap();
    assert!(loaded.reload().is_err());
    b.transport.retain(|_| false);
    b.learn_address(&a);
    assert!(ask(&b, &a, "hello").await.is_ok());
}

#[tokio::test]
async fn a_message_for_an_unknown_group_is_refused() {
    let nodes = three_nodes(|_| Security::Plaintext).await;
    let group = GroupId::Shard(model::ShardId(1), model::Generation(1));
    let to = Peer { node: NodeId(2), group };
    let empty = PeerMessage {
        head: Bytes::new(),
        parts: Vec::new(),
    };
    for class in [TrafficClass::Control, TrafficClass::Snapshot] {
        let called = nodes[0].transport.call(to, class, empty.clone(), TIMEOUT).await;
        assert!(matches!(called, Err(PeerError::Refused(_))), "{called:?}");
    }
    let requests = futures::stream::iter([empty]).boxed();
    let mut responses = nodes[0].transport.stream(to, requests).await.unwrap();
    assert!(matches!(responses.next().await, Some(Err(PeerError::Refused(_)))));
}

#[tokio::test]
async fn an_entry_that_is_too_large_ends_the_stream_with_a_reason() {
    let nodes = three_nodes(|_| Security::Plaintext).await;
    let _ring = open_ring(&nodes).await;
    let to = Peer {
        node: NodeId(2),
        group: GroupId::Ring,
    };
    let message = PeerMessage {
        head: Bytes::new(),
        parts: vec![Bytes::from(vec![0; consensus::ENTRY_BYTES_MAX + 1])],
    };
    let requests = futures::stream::iter([message]).boxed();
    let refused = match nodes[0].transport.stream(to, requests).await {
        Err(error) => error,
        Ok(mut responses) => responses.next().await.unwrap().unwrap_err(),
    };
    assert!(matches!(refused, PeerError::Refused(_)), "{refused:?}");
}

#[tokio::test]
async fn a_stalled_node_keeps_its_connections_despite_cancelled_calls() {
    let ours = TestNode::start(1, CLUSTER, Security::Plaintext).await;
    let (sleeps, mut has_slept) = tokio::sync::mpsc::unbounded_channel();
    let (waker, wake) = std::sync::mpsc::channel();
    let (started, is_started) = tokio::sync::oneshot::channel();
    let theirs = std::thread::spawn(move || {
        let handler = Arc::new(Staller {
            sleeps,
            wake: Mutex::new(wake),
        });
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        runtime.unwrap().block_on(async {
            let node = TestNode::start_with(handler, 2, CLUSTER, Security::Plaintext).await;
            started.send((node.address(), node.stop.clone())).unwrap();
            node.stop.cancelled().await;
            node.stop().await;
        });
    });
    let (address, stop) = is_started.await.unwrap();
    ours.transport.address_book().record(NodeId(2), &address);
    let ask = |request, timeout| {
        ours.transport
            .round_trip(NodeId(2), Bytes::from_static(request), timeout)
    };
    let long_call = async { ask(SLEEP.as_bytes(), TIMEOUT).await };
    let short_calls = async {
        has_slept.recv().await.unwrap();
        let timed_out = (0..200).map(|_| ask(b"hello", Duration::from_millis(100)));
        let timed_out = futures::future::join_all(timed_out).await;
        waker.send(()).unwrap();
        timed_out
    };
    let (response, timed_out) = tokio::join!(long_call, short_calls);
    assert!(timed_out.iter().all(Result::is_err));
    // This request was sent over the same connection before the cancelled ones, so the connection has survived.
    assert_eq!(response.unwrap(), SLEEP);
    stop.cancel();
    theirs.join().unwrap();
}

#[tokio::test]
async fn a_restarted_peer_is_reconnected() {
    let a = TestNode::start(1, CLUSTER, Security::Plaintext).await;
    let b = TestNode::start(2, CLUSTER, Security::Plaintext).await;
    a.learn_address(&b);
    assert!(ask(&a, &b, "hello").await.is_ok());
    b.stop().await;
    let result = a.transport.round_trip(NodeId(2), Bytes::new(), TIMEOUT).await;
    assert!(result.is_err());
    let b = TestNode::start(2, CLUSTER, Security::Plaintext).await;
    a.learn_address(&b);
    let reached = async {
        while ask(&a, &b, "hello").await.is_err() {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(TIMEOUT, reached).await.unwrap();
}
