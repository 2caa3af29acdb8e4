//! The isolation of machines on one host: namespaces, cgroups, and the network between them.
//!
//! ```text
//!  10.177.255.1 (the host: API server) ── switch ── 10.177.255.2 + N (machine N) ── bridge ── 10.177.N.0/24 (its pods)
//! ```
//! Each machine's kube-proxy serves 10.96.0.0/16 (Services), and its CoreDNS port 53. The switch has a namespace of its own, so
//! that the host's firewall does not see the traffic between machines.

use std::net::Ipv4Addr;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context as _, bail};

use crate::process::{Process, START_TIMEOUT};

/// The host's address, as seen from pods.
pub const HOST_ADDRESS: Ipv4Addr = Ipv4Addr::new(10, 177, 255, 1);
/// Machines that a cluster can have had in all.
pub const MACHINES_MAX: u8 = 8;
pub(super) const PODS: &str = "10.177.0.0/17";
const SERVICES: &str = "10.96.0.0/16";
const INTERFACE: &str = "vivace-node";
const CGROUPS: &str = "/sys/fs/cgroup";

pub(super) fn address(machine: u8) -> Ipv4Addr {
    Ipv4Addr::new(10, 177, 255, 2 + machine)
}

pub(super) fn pods_of(machine: u8) -> String {
    format!("10.177.{machine}.0/24")
}

/// Creates the namespaces. Returns the process that holds them and the PID of their init process.
pub(super) async fn namespaces(dir: &Path) -> anyhow::Result<(Process, u32)> {
    // The holder, and with it the namespaces, is killed when the test process exits for any reason.
    let mut command = Command::new("setpriv");
    command.args(["--pdeathsig", "KILL", "unshare", "--net", "--mount", "--pid", "--fork"]);
    // Files that these programs write outside their given folders go to tmpfs.
    let script = "for dir in /run/containerd /var/lib/cni /var/log/containers; do \
                  mkdir -p $dir && mount -t tmpfs tmpfs $dir || exit 1; done; echo made; exec sleep infinity";
    command.args(["--kill-child=KILL", "--mount-proc", "sh", "-c", script]);
    let mut holder = Process::start("namespaces", command, dir).await?;
    holder
        .line(START_TIMEOUT, |line| (line == "made").then_some(()))
        .await?;
    let id = holder.id().context("the namespace holder exited at once")?;
    let children = std::fs::read_to_string(format!("/proc/{id}/task/{id}/children"))?;
    let init_pid = children
        .split_whitespace()
        .next()
        .context("the namespace holder has no child")?;
    Ok((holder, init_pid.parse()?))
}

fn run(line: &str) -> anyhow::Result<()> {
    let mut words = line.split_whitespace();
    let output = Command::new(words.next().unwrap_or_default()).args(words).output()?;
    if !output.status.success() {
        bail!("{line}: {}", String::from_utf8_lossy(&output.stderr).trim());
    }
    Ok(())
}

fn run_in(init_pid: u32, line: &str) -> anyhow::Result<()> {
    run(&format!("nsenter -t {init_pid} -n -- {line}"))
}

/// The network between the host and the machines; it is destroyed on drop.
#[derive(Debug)]
pub(super) struct Switch {
    init_pid: u32,
    _holder: Process,
}

impl Switch {
    pub(super) async fn start(dir: &Path) -> anyhow::Result<Self> {
        let (holder, init_pid) = namespaces(dir).await?;
        // A killed run may have left the interface behind: the kernel takes a moment to remove it with its peer.
        let _ = run(&format!("ip link del {INTERFACE}"));
        run(&format!(
            "ip link add {INTERFACE} type veth peer name host netns {init_pid}"
        ))?;
        run(&format!("ip addr add {HOST_ADDRESS}/24 dev {INTERFACE}"))?;
        run(&format!("ip link set {INTERFACE} up"))?;
        for line in ["ip link add switch up type bridge", "ip link set host master switch up"] {
            run_in(init_pid, line)?;
        }
        for machine in 0..MACHINES_MAX {
            run(&format!(
                "ip route replace {} via {}",
                pods_of(machine),
                address(machine)
            ))?;
        }
        Ok(Self {
            init_pid,
            _holder: holder,
        })
    }

    /// Plugs in the machine whose namespaces `init_pid` is in.
    pub(super) fn connect(&self, machine: u8, init_pid: u32) -> anyhow::Result<()> {
        let _ = run_in(self.init_pid, &format!("ip link del port{machine}"));
        // A machine keeps its hardware address, which the others have cached.
        let outside = format!("outside address 02:00:00:00:00:1{machine} netns {init_pid}");
        run_in(
            self.init_pid,
            &format!("ip link add port{machine} master switch up type veth peer name {outside}"),
        )?;
        let mut lines = vec![
            format!("ip addr add {}/24 dev outside", address(machine)),
            "ip link set outside up".to_owned(),
            "ip link set lo up".to_owned(),
            format!("ip route add default via {HOST_ADDRESS}"),
            "sysctl -q -w net.ipv4.ip_forward=1".to_owned(),
        ];
        let others = (0..MACHINES_MAX).filter(|other| *other != machine);
        lines.extend(others.map(|other| format!("ip route add {} via {}", pods_of(other), address(other))));
        lines.iter().try_for_each(|line| run_in(init_pid, line))
    }

    /// Drops or passes all packets of a machine, which does not notice.
    pub(super) fn set_cut_off(&self, machine: u8, is_cut_off: bool) -> anyhow::Result<()> {
        let master = if is_cut_off { "nomaster" } else { "master switch" };
        run_in(self.init_pid, &format!("ip link set port{machine} {master}"))
    }
}

/// Lets the host reach Services through this machine.
pub(super) fn route_services(machine: u8) -> anyhow::Result<()> {
    run(&format!("ip route replace {SERVICES} via {}", address(machine)))
}

/// Identifies this process's network namespace. Each one has the addresses for one cluster.
pub(super) fn network_id() -> u64 {
    std::fs::metadata("/proc/self/ns/net").map_or(0, |namespace| namespace.ino())
}

pub(super) fn cgroup(machine: u8) -> String {
    format!("vivace-{}-machine-{machine}", network_id())
}

/// The one hierarchy of cgroup v2, or those of v1.
fn hierarchies() -> Vec<PathBuf> {
    if Path::new(CGROUPS).join("cgroup.controllers").exists() {
        return vec![CGROUPS.into()];
    }
    let entries = std::fs::read_dir(CGROUPS).into_iter().flatten().flatten();
    entries.map(|entry| entry.path()).collect()
}

pub(super) fn create_cgroup(machine: u8) -> anyhow::Result<()> {
    for root in hierarchies() {
        let folder = root.join(cgroup(machine));
        std::fs::create_dir_all(&folder).with_context(|| format!("cannot create {}", folder.display()))?;
        // With v1 a new cpuset is empty, and with v2 a child has only the controllers that its parent passes on.
        for file in ["cpuset.cpus", "cpuset.mems"] {
            let _ = std::fs::read(root.join(file)).and_then(|all| std::fs::write(folder.join(file), all));
        }
        for controller in std::fs::read_to_string(root.join("cgroup.controllers"))
            .unwrap_or_default()
            .split_whitespace()
        {
            let _ = std::fs::write(root.join("cgroup.subtree_control"), format!("+{controller}"));
        }
    }
    Ok(())
}

/// A cgroup whose processes do not end within seconds stays.
pub(super) fn remove_cgroup(machine: u8) {
    fn remove(folder: &Path) -> bool {
        let entries = std::fs::read_dir(folder).into_iter().flatten().flatten();
        entries
            .filter(|entry| entry.path().is_dir())
            .for_each(|entry| _ = remove(&entry.path()));
        std::fs::remove_dir(folder).is_ok() || !folder.exists()
    }
    for _ in 0..50 {
        if hierarchies()
            .iter()
            .filter(|root| !remove(&root.join(cgroup(machine))))
            .count()
            == 0
        {
            return;
        }
        std::thread::sleep(Duration::from_millis(100));
    }
}
