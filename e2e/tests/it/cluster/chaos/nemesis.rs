//! The faults of the chaos test (a nemesis, in Jepsen's terms): how each is injected and healed, and its latency bound.

use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use rustix::process::Signal;
use serde_json::json;
use vivace_e2e::s3::{Availability, Op, Rule, Toxic};

use super::{Harness, Reader, SMALL_DISK_NODE};
use crate::cluster::load::Load;
use crate::cluster::{GAP_MAX, GAP_MAX_SLOW_DETECTION, SETTLE_SECONDS};

/// The duration of a fault that does not end by itself: an election takes three seconds, and a flush two.
const FAULT_DURATION: Duration = Duration::from_secs(8);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Nemesis {
    KillLeader,
    KillAll,
    FreezeLeader,
    LeaderIsolated,
    Bridge,
    OneWay,
    FlappingLinks,
    LossyLinks,
    SlowLinks,
    DiskFull,
    SyncFails,
    SyncSlow,
    SyncStalls,
    LogCorrupted,
    DiskWiped,
    StoreUnavailable,
    StoreSlow,
    StoreFails,
    RepliesLost,
    BlocksCorrupted,
    RollingRestart,
    LeaderMoves,
    NewCertificates,
}

impl Nemesis {
    pub(super) const ALL: [Self; 23] = [
        Self::KillLeader,
        Self::KillAll,
        Self::FreezeLeader,
        Self::LeaderIsolated,
        Self::Bridge,
        Self::OneWay,
        Self::FlappingLinks,
        Self::LossyLinks,
        Self::SlowLinks,
        Self::DiskFull,
        Self::SyncFails,
        Self::SyncSlow,
        Self::SyncStalls,
        Self::LogCorrupted,
        Self::DiskWiped,
        Self::StoreUnavailable,
        Self::StoreSlow,
        Self::StoreFails,
        Self::RepliesLost,
        Self::BlocksCorrupted,
        Self::RollingRestart,
        Self::LeaderMoves,
        Self::NewCertificates,
    ];

    pub(super) fn name(self) -> &'static str {
        match self {
            Self::KillLeader => "kill-leader",
            Self::KillAll => "kill-all",
            Self::FreezeLeader => "freeze-leader",
            Self::LeaderIsolated => "leader-alone",
            Self::Bridge => "bridge",
            Self::OneWay => "one-way",
            Self::FlappingLinks => "flapping-links",
            Self::LossyLinks => "lossy-links",
            Self::SlowLinks => "slow-links",
            Self::DiskFull => "disk-full",
            Self::SyncFails => "sync-fails",
            Self::SyncSlow => "sync-slow",
            Self::SyncStalls => "sync-stalls",
            Self::LogCorrupted => "log-rots",
            Self::DiskWiped => "disk-wiped",
            Self::StoreUnavailable => "store-away",
            Self::StoreSlow => "store-slow",
            Self::StoreFails => "store-fails",
            Self::RepliesLost => "replies-lost",
            Self::BlocksCorrupted => "blocks-rot",
            Self::RollingRestart => "rolling-restart",
            Self::LeaderMoves => "leader-moves",
            Self::NewCertificates => "new-certificates",
        }
    }

    pub(super) fn named(name: &str) -> Self {
        let found = Self::ALL.into_iter().find(|fault| fault.name() == name);
        found.unwrap_or_else(|| panic!("unknown fault {name}; the faults are {:?}", Self::ALL.map(Self::name)))
    }

    /// Whether every Raft group keeps a working majority during the fault.
    pub(super) fn leaves_a_majority(self) -> bool {
        !matches!(self, Self::KillAll | Self::FlappingLinks)
    }

    /// The longest that this fault may make a client wait for an acknowledgement or a complete response.
    pub(super) fn gap_max(self) -> Duration {
        match self {
            Self::KillLeader
            | Self::DiskFull
            | Self::SyncFails
            | Self::SyncSlow
            | Self::LogCorrupted
            | Self::DiskWiped
            | Self::StoreUnavailable
            | Self::StoreSlow
            | Self::StoreFails
            | Self::RepliesLost
            | Self::BlocksCorrupted
            | Self::RollingRestart
            | Self::LeaderMoves
            | Self::NewCertificates => GAP_MAX,
            Self::KillAll
            | Self::FreezeLeader
            | Self::LeaderIsolated
            | Self::Bridge
            | Self::OneWay
            | Self::FlappingLinks
            | Self::LossyLinks
            | Self::SlowLinks
            | Self::SyncStalls => GAP_MAX_SLOW_DETECTION,
        }
    }

    /// Whether the two faults together keep a majority and do not undo each other: exactly one is a store fault.
    pub(super) fn combines_with(self, other: Self) -> bool {
        self.is_store_fault() != other.is_store_fault()
    }

    /// Whether the fault affects the object store, so that block reads may fail.
    pub(super) fn is_store_fault(self) -> bool {
        matches!(
            self,
            Self::StoreUnavailable | Self::StoreSlow | Self::StoreFails | Self::RepliesLost | Self::BlocksCorrupted
        )
    }

    /// Injects the fault and returns when it has lasted long enough. It may stay in effect until [`Self::heal`].
    pub(super) async fn inject(self, harness: &mut Harness, load: &Load, reader: &Reader) {
        let (leader, _) = leader(harness).await;
        let others: Vec<usize> = (0..3).filter(|number| *number != leader).collect();
        let update_endpoints = |harness: &Harness| {
            load.update_endpoints(&harness.cluster);
            reader.update_endpoints(&harness.cluster);
        };
        match self {
            Self::KillLeader => {
                harness.cluster.kill(leader).await;
                update_endpoints(harness);
                load.wait_for_acks(15).await;
                harness.cluster.start(leader).await;
            }
            Self::KillAll => {
                for number in 0..3 {
                    harness.cluster.kill(number).await;
                }
                for number in 0..3 {
                    harness.cluster.start(number).await;
                }
            }
            Self::FreezeLeader => {
                harness.cluster.node(leader).process.signal(Signal::STOP).unwrap();
                tokio::time::sleep(FAULT_DURATION).await;
                harness.cluster.node(leader).process.signal(Signal::CONT).unwrap();
            }
            Self::LeaderIsolated => cut(harness, &[(leader, others[0]), (leader, others[1])], true).await,
            Self::Bridge => cut(harness, &[(others[0], others[1])], true).await,
            Self::OneWay => cut(harness, &[(others[0], leader), (others[0], others[1])], false).await,
            Self::FlappingLinks => {
                let namespaces = harness.cluster.namespaces.as_ref().unwrap();
                let pairs = [(0, 1), (1, 2), (2, 0), (1, 0), (2, 1), (0, 2)];
                for step in 0..40 {
                    let (from, to) = pairs[step % pairs.len()];
                    namespaces.cut(from, to);
                    tokio::time::sleep(Duration::from_millis(150)).await;
                    namespaces.heal(from, to);
                }
            }
            Self::LossyLinks => {
                let namespaces = harness.cluster.namespaces.as_ref().unwrap();
                (0..3).for_each(|number| namespaces.drop_packets(number, "0.05"));
                tokio::time::sleep(FAULT_DURATION).await;
            }
            Self::SlowLinks => {
                let namespaces = harness.cluster.namespaces.as_ref().unwrap();
                (0..3).for_each(|number| namespaces.throttle(number, "4mbit"));
                tokio::time::sleep(FAULT_DURATION).await;
            }
            Self::DiskFull => {
                harness.small_disk.fill();
                tokio::time::sleep(FAULT_DURATION).await;
                load.wait_for_acks(5).await;
            }
            Self::SyncFails => {
                let pid = harness.cluster.node(leader).process.id().unwrap();
                let mut strace = inject_into_fdatasync(pid, "error=EIO:when=3");
                harness.cluster.wait_for_exit(leader).await;
                update_endpoints(harness);
                let _ = strace.wait();
                load.wait_for_acks(15).await;
                harness.cluster.start(leader).await;
            }
            Self::SyncSlow => {
                let pid = harness.cluster.node(leader).process.id().unwrap();
                let strace = inject_into_fdatasync(pid, "delay_exit=250000");
                tokio::time::sleep(FAULT_DURATION).await;
                detach(strace);
            }
            Self::SyncStalls => {
                let pid = harness.cluster.node(leader).process.id().unwrap();
                let strace = inject_into_fdatasync(pid, "delay_exit=8000000");
                let deadline = Instant::now() + Duration::from_secs(SETTLE_SECONDS);
                while leader_number(harness).await == leader {
                    assert!(
                        Instant::now() < deadline,
                        "a node with a stalled disk is still the leader"
                    );
                    tokio::time::sleep(Duration::from_millis(100)).await;
                }
                load.wait_for_acks(15).await;
                detach(strace);
            }
            Self::LogCorrupted => {
                let number = others[0];
                harness.cluster.kill(number).await;
                update_endpoints(harness);
                flip_in_log(&harness.cluster.data_dir(number));
                load.wait_for_acks(15).await;
                harness.cluster.start(number).await;
            }
            Self::DiskWiped => {
                // Node 1, because node 2 has a mounted disk and node 0 has no join addresses.
                let number = 1;
                let member = harness.cluster.member_of(number).await.unwrap();
                harness.cluster.kill(number).await;
                update_endpoints(harness);
                std::fs::remove_dir_all(harness.cluster.data_dir(number)).unwrap();
                load.wait_for_acks(15).await;
                remove_lost(harness, member).await;
                harness.cluster.start(number).await;
            }
            Self::StoreUnavailable => {
                harness.store.toxics().set_availability(Availability::Refusing);
                tokio::time::sleep(FAULT_DURATION).await;
                load.wait_for_acks(5).await;
            }
            Self::StoreSlow => {
                let latency = Toxic::Latency {
                    ms: 300,
                    jitter_ms: 1_500,
                };
                toxic(harness, vec![Rule::always(&[], latency)]).await;
            }
            Self::StoreFails => {
                let rules = [
                    Toxic::internal(),
                    Toxic::slow_down(),
                    Toxic::too_many(),
                    Toxic::DropRequest,
                ];
                let rules = rules.into_iter().map(|toxic| Rule::sometimes(&[], 0.2, toxic));
                toxic(harness, rules.collect()).await;
            }
            Self::RepliesLost => {
                let changes = [Op::Put, Op::CompleteMultipart, Op::UploadPart, Op::Delete];
                toxic(harness, vec![Rule::sometimes(&changes, 0.5, Toxic::DropReply)]).await;
            }
            Self::BlocksCorrupted => toxic(harness, vec![Rule::sometimes(&[Op::Get], 0.3, Toxic::FlipBit)]).await,
            Self::RollingRestart => {
                for number in 0..3 {
                    harness.cluster.stop(number).await;
                    update_endpoints(harness);
                    harness.cluster.start(number).await;
                    update_endpoints(harness);
                    harness.cluster.settled(3, 3).await;
                }
            }
            Self::LeaderMoves => {
                for round in 0..6 {
                    let to = harness.cluster.member_of(round % 3).await;
                    let via_node = leader_number(harness).await;
                    if let Some(to) = to {
                        // The command is refused while another transfer is in progress, which is expected here.
                        let _ = harness
                            .cluster
                            .admin_command(via_node, json!({"command": "transferLeadership", "to": to}))
                            .await;
                    }
                }
            }
            Self::NewCertificates => {
                harness.cluster.renew_certificates();
                tokio::time::sleep(FAULT_DURATION).await;
                harness.cluster.kill(others[0]).await;
                update_endpoints(harness);
                harness.cluster.start(others[0]).await;
            }
        }
    }

    /// Reverts a lasting fault.
    pub(super) async fn heal(self, harness: &mut Harness) {
        let namespaces = harness.cluster.namespaces.as_ref().unwrap();
        match self {
            Self::LeaderIsolated | Self::Bridge | Self::OneWay => {
                for from in 0..3 {
                    (0..3).for_each(|to| namespaces.heal(from, to));
                }
            }
            Self::LossyLinks => (0..3).for_each(|number| namespaces.stop_dropping_packets(number)),
            Self::SlowLinks => (0..3).for_each(|number| namespaces.unthrottle(number)),
            Self::DiskFull => {
                harness.small_disk.free_space();
                assert!(
                    harness.cluster.running().any(|(number, _)| number == SMALL_DISK_NODE),
                    "a full disk must not stop the node"
                );
            }
            _ if self.is_store_fault() => {
                harness.store.toxics().heal();
                harness.store.reachable(true).await;
            }
            _ => {}
        }
    }
}

async fn leader(harness: &Harness) -> (usize, serde_json::Value) {
    let deadline = Instant::now() + Duration::from_secs(SETTLE_SECONDS);
    loop {
        if let Some(leader) = harness.cluster.leader().await {
            return leader;
        }
        assert!(Instant::now() < deadline, "the ring has no leader");
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

async fn leader_number(harness: &Harness) -> usize {
    leader(harness).await.0
}

/// Removes an unreachable member. The command is refused while the member has responded recently.
async fn remove_lost(harness: &Harness, member: u64) {
    let deadline = Instant::now() + Duration::from_secs(SETTLE_SECONDS);
    loop {
        let via_node = leader_number(harness).await;
        let remove = json!({"command": "remove", "member": member, "lost": true});
        let (code, message) = harness.cluster.admin_command(via_node, remove).await;
        if code == 200 || message.contains("not a member") {
            return;
        }
        assert!(Instant::now() < deadline, "{code} {message}");
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
}

async fn cut(harness: &Harness, links: &[(usize, usize)], both_ways: bool) {
    let namespaces = harness.cluster.namespaces.as_ref().unwrap();
    for (from, to) in links {
        namespaces.cut(*from, *to);
        if both_ways {
            namespaces.cut(*to, *from);
        }
    }
    tokio::time::sleep(FAULT_DURATION).await;
}

async fn toxic(harness: &Harness, rules: Vec<Rule>) {
    harness.store.toxics().set(rules);
    tokio::time::sleep(FAULT_DURATION).await;
}

/// Attaches strace to a process to make its fdatasync calls fail or stall.
fn inject_into_fdatasync(pid: u32, what: &str) -> Child {
    Command::new("strace")
        .args([
            "-f",
            "-q",
            "-p",
            &pid.to_string(),
            "-e",
            "trace=fdatasync",
            "-o",
            "/dev/null",
        ])
        .args(["-e", &format!("inject=fdatasync:{what}")])
        .stdin(Stdio::null())
        .stderr(Stdio::null())
        .spawn()
        .unwrap()
}

/// Stops strace, which detaches from the node before it exits.
fn detach(mut strace: Child) {
    let _ = Command::new("kill").arg(strace.id().to_string()).status();
    let _ = strace.wait();
}

/// Flips a bit in the middle of the records of the largest WAL segment.
fn flip_in_log(data_dir: &std::path::Path) {
    let mut segments: Vec<_> = std::fs::read_dir(data_dir.join("wal"))
        .unwrap()
        .map(|entry| entry.unwrap().path())
        .filter(|path| path.is_file())
        .collect();
    segments.sort();
    let largest = segments
        .iter()
        .max_by_key(|path| path.metadata().unwrap().len())
        .unwrap();
    let mut bytes = std::fs::read(largest).unwrap();
    let used = bytes.iter().rposition(|byte| *byte != 0).unwrap();
    bytes[used / 2] ^= 1;
    std::fs::write(largest, bytes).unwrap();
}
