//! A standard Kubernetes node: kubelet, containerd with runc, the CNI bridge plugin, kube-proxy and CoreDNS.
//!
//! The node runs in its own network, mount and PID namespaces, connected to the host by a veth pair. Invariant: when
//! the namespaces' init process exits, everything in them is destroyed, including containers, mounts and firewall
//! rules; only the pods' cgroups need cleaning up. A host runs at most one such node at a time, and none if it is a
//! Kubernetes node itself.
//!
//! ```text
//!  10.177.255.1 ── 10.177.255.2 (the node) ── bridge ── 10.177.0.0/24 (pods)
//!  API server      kube-proxy: 10.96.0.0/16 (Services), CoreDNS: port 53
//! ```

use std::fs::File;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context as _, bail};
use serde_json::json;
use vivace_image::Image;

use super::control::{ControlPlane, TOKENS};
use super::volumes::Provisioner;
use super::{Kube, condition, kubelet_client};
use crate::process::{Process, Scratch};
use crate::tools::{Tool, cache_root};

/// The node's name in Kubernetes.
pub const NODE: &str = "here";
/// The host's address, as seen from pods.
pub const HOST_ADDRESS: Ipv4Addr = Ipv4Addr::new(10, 177, 255, 1);
const NODE_ADDRESS: Ipv4Addr = Ipv4Addr::new(10, 177, 255, 2);
const PODS: &str = "10.177.0.0/24";
const SERVICES: &str = "10.96.0.0/16";
const INTERFACE: &str = "vivace-node";
const PAUSE: &str = "vivace.local/pause:1";
const START_TIMEOUT: Duration = Duration::from_secs(240);
/// How long to wait for another test run to release the host's node.
const LOCK_TIMEOUT: Duration = Duration::from_secs(1800);

/// The programs that a full node and its control plane need.
const TOOLS: [Tool; 9] = [
    Tool::Etcd,
    Tool::KubeApiserver,
    Tool::KubeControllers,
    Tool::KubeScheduler,
    Tool::Kubelet,
    Tool::KubeProxy,
    Tool::Containerd,
    Tool::CoreDns,
    Tool::NodePrograms,
];

/// The reason why this host cannot run a Kubernetes node, if any.
pub fn unavailable() -> Option<anyhow::Error> {
    let why = |text: &'static str| Some(anyhow::Error::msg(text));
    if !rustix::process::geteuid().is_root() {
        return why("a Kubernetes node needs root");
    }
    if !Path::new("/sys/fs/cgroup/memory").is_dir() && !Path::new("/sys/fs/cgroup/cgroup.controllers").is_file() {
        return why("no cgroups are mounted");
    }
    let can_unshare = Command::new("unshare")
        .args(["--net", "--mount", "--pid", "--fork", "true"])
        .output()
        .is_ok_and(|output| output.status.success());
    if !can_unshare {
        return why("namespaces cannot be created on this machine");
    }
    if !Command::new("rustc")
        .arg("--version")
        .output()
        .is_ok_and(|output| output.status.success())
    {
        return why("rustc is missing; it builds the pause image");
    }
    TOOLS.into_iter().find_map(|tool| tool.obtain().err())
}

/// The `kubepods` cgroup directories, in which a kubelet puts its pods.
fn cgroups() -> Vec<PathBuf> {
    let root = Path::new("/sys/fs/cgroup");
    let hierarchies = std::fs::read_dir(root).into_iter().flatten().flatten();
    let candidates = hierarchies.map(|entry| entry.path()).chain([root.to_path_buf()]);
    candidates
        .map(|hierarchy| hierarchy.join("kubepods"))
        .filter(|folder| folder.is_dir())
        .collect()
}

/// The node and its control plane; all their processes are killed on drop.
#[derive(Debug)]
pub struct Machine {
    pub control: ControlPlane,
    pub kube: Kube,
    /// The host's PID of the namespaces' init process.
    init_pid: u32,
    /// In start order; the first holds the namespaces.
    processes: Vec<Process>,
    dir: PathBuf,
    _provisioner: Provisioner,
    /// Held as long as the addresses are in use.
    _lock: File,
}

impl Drop for Machine {
    fn drop(&mut self) {
        // Killing the first process destroys the namespaces and everything in them; their files cannot be removed while
        // in use. A process that was already reaped has no id.
        for process in &mut self.processes {
            if let Ok(Some(id)) = process.id().map(i32::try_from).transpose()
                && let Some(pid) = rustix::process::Pid::from_raw(id)
            {
                let _ = rustix::process::kill_process(pid, rustix::process::Signal::KILL);
            }
        }
        clear_cgroups();
    }
}

impl Machine {
    /// Starts the node, with its files in `scratch`, and waits until it is ready.
    pub async fn start(scratch: &Scratch) -> anyhow::Result<Self> {
        if let Some(reason) = unavailable() {
            return Err(reason);
        }
        let dir = scratch.dir("machine")?;
        let lock = File::create(cache_root()?.join("machine.lock"))?;
        let deadline = tokio::time::Instant::now() + LOCK_TIMEOUT;
        while lock.try_lock().is_err() {
            if tokio::time::Instant::now() > deadline {
                bail!("another run has held this machine's Kubernetes node for {LOCK_TIMEOUT:?}");
            }
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
        clear_cgroups();
        if !cgroups().is_empty() {
            bail!("this machine runs the pods of another Kubernetes");
        }
        let (holder, init_pid) = namespaces(&dir).await?;
        connect_to_host(init_pid).context("cannot connect the namespaces to the host")?;
        let control = ControlPlane::start_for_pods(&dir, HOST_ADDRESS).await?;
        let kube = control.kube.clone();
        let provisioner = Provisioner::start(kube.clone(), scratch.dir("volumes")?, NODE).await?;
        let mut machine = Self {
            kube,
            control,
            init_pid,
            processes: vec![holder],
            dir,
            _provisioner: provisioner,
            _lock: lock,
        };
        machine.containerd().await?;
        machine.import(&pause(&machine.dir)?).await?;
        machine.kubelet().await?;
        machine.proxy().await?;
        machine.coredns().await?;
        machine
            .kube
            .until(START_TIMEOUT, "a node that is ready", async || {
                let node = machine.kube.get(&format!("/api/v1/nodes/{NODE}")).await?;
                Ok(node.is_some_and(|node| condition(&node, "Ready").0 == "True"))
            })
            .await?;
        Ok(machine)
    }

    /// A command that runs in the namespaces, with the node's programs on its `PATH`.
    fn command_in_namespaces(&self, program: &Path) -> anyhow::Result<Command> {
        let programs = Tool::NodePrograms.obtain()?;
        let root = programs
            .ancestors()
            .nth(3)
            .context("runc is not three levels below its tool directory")?;
        let containerd = Tool::Containerd.obtain()?;
        let path = [
            root.join("usr/sbin"),
            containerd.parent().unwrap_or(root).to_path_buf(),
            PathBuf::from("/usr/sbin"),
            PathBuf::from("/usr/bin"),
            PathBuf::from("/sbin"),
            PathBuf::from("/bin"),
        ];
        let mut command = Command::new("nsenter");
        command
            .args(["-t", &self.init_pid.to_string(), "-n", "-m", "-p", "--"])
            .arg(program)
            .env("PATH", std::env::join_paths(path)?)
            // The unpacked packages bring their libraries, which the host may lack.
            .env("LD_LIBRARY_PATH", root.join("usr/lib/x86_64-linux-gnu"));
        Ok(command)
    }

    /// The machine's directory, which holds the kubeconfigs.
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// The address of containerd.
    pub fn socket(&self) -> PathBuf {
        self.dir.join("containerd.sock")
    }

    async fn containerd(&mut self) -> anyhow::Result<()> {
        let programs = Tool::NodePrograms.obtain()?;
        let plugins = programs.ancestors().nth(2).unwrap_or(&programs).join("lib/cni");
        let dir = self.dir.display().to_string();
        let network = json!({
            "cniVersion": "1.0.0",
            "name": "vivace",
            "plugins": [{
                "type": "bridge", "bridge": "pods", "isGateway": true, "hairpinMode": true,
                "ipam": {
                    "type": "host-local", "dataDir": format!("{dir}/addresses"),
                    "ranges": [[{"subnet": PODS}]], "routes": [{"dst": "0.0.0.0/0"}],
                },
            }],
        });
        std::fs::create_dir_all(self.dir.join("cni"))?;
        std::fs::write(self.dir.join("cni/10-bridge.conflist"), network.to_string())?;
        let config = format!(
            "version = 2\nroot = '{dir}/containerd/root'\nstate = '{dir}/containerd/state'\n\
             [grpc]\naddress = '{socket}'\n\
             [plugins.'io.containerd.grpc.v1.cri']\nsandbox_image = '{PAUSE}'\n\
             # Lowering the score takes a capability that not every root has.\n\
             restrict_oom_score_adj = true\n\
             [plugins.'io.containerd.grpc.v1.cri'.cni]\nbin_dir = '{plugins}'\nconf_dir = '{dir}/cni'\n\
             [plugins.'io.containerd.grpc.v1.cri'.containerd.runtimes.runc]\nruntime_type = 'io.containerd.runc.v2'\n\
             [plugins.'io.containerd.grpc.v1.cri'.containerd.runtimes.runc.options]\n\
             BinaryName = '{runc}'\nSystemdCgroup = false\n",
            socket = self.socket().display(),
            plugins = plugins.display(),
            runc = programs.display(),
        );
        let file = self.dir.join("containerd.toml");
        std::fs::write(&file, config)?;
        let mut command = self.command_in_namespaces(&Tool::Containerd.obtain()?)?;
        command.arg("--config").arg(&file);
        let mut containerd = Process::start("containerd", command, &self.dir).await?;
        let socket = self.socket();
        containerd
            .until(START_TIMEOUT, "listen", async || {
                tokio::net::UnixStream::connect(&socket).await.is_ok()
            })
            .await?;
        self.processes.push(containerd);
        Ok(())
    }

    /// Imports an image into containerd.
    pub async fn import(&self, image: &Image) -> anyhow::Result<()> {
        let file = self.dir.join("image.tar");
        image.write(&file)?;
        let containerd = Tool::Containerd.obtain()?;
        let mut command = self.command_in_namespaces(&containerd.with_file_name("ctr"))?;
        command
            .arg("--address")
            .arg(self.socket())
            .args(["-n", "k8s.io", "image", "import"])
            .arg(&file);
        let output = tokio::process::Command::from(command).output().await?;
        std::fs::remove_file(&file)?;
        if !output.status.success() {
            bail!("{}: {}", image.name, String::from_utf8_lossy(&output.stderr));
        }
        Ok(())
    }

    fn kubeconfig(&self, name: &str, token: usize) -> anyhow::Result<PathBuf> {
        self.kube.kubeconfig(&self.dir, name, TOKENS[token].0, &self.control.ca)
    }

    async fn kubelet(&mut self) -> anyhow::Result<()> {
        let config = json!({
            "apiVersion": "kubelet.config.k8s.io/v1beta1",
            "kind": "KubeletConfiguration",
            "failCgroupV1": false,
            "cgroupDriver": "cgroupfs",
            "failSwapOn": false,
            "localStorageCapacityIsolation": false,
            "containerRuntimeEndpoint": format!("unix://{}", self.socket().display()),
            "authentication": {
                "anonymous": {"enabled": false},
                "webhook": {"enabled": true},
                "x509": {"clientCAFile": self.dir.join(kubelet_client::CA)},
            },
            "authorization": {"mode": "Webhook"},
            "clusterDomain": "cluster.local",
            "clusterDNS": [NODE_ADDRESS],
            "resolvConf": "/etc/resolv.conf",
            "evictionHard": {"memory.available": "50Mi", "nodefs.available": "1%", "imagefs.available": "1%"},
            "imageGCHighThresholdPercent": 100,
            "volumePluginDir": self.dir.join("volume-plugins"),
            "podLogsDir": self.dir.join("pod-logs"),
            // Secrets and ConfigMaps are watched; this sets how soon their changes reach a pod's files.
            "syncFrequency": "5s",
        });
        let file = self.dir.join("kubelet.json");
        std::fs::write(&file, config.to_string())?;
        let kubeconfig = self.kubeconfig("kubelet", 3)?;
        let mut command = self.command_in_namespaces(&Tool::Kubelet.obtain()?)?;
        command
            .arg(format!("--config={}", file.display()))
            .arg(format!("--kubeconfig={}", kubeconfig.display()))
            .arg(format!("--hostname-override={NODE}"))
            .arg(format!("--node-ip={NODE_ADDRESS}"))
            .arg(format!("--root-dir={}", self.dir.join("kubelet").display()))
            .arg(format!("--cert-dir={}", self.dir.join("kubelet-pki").display()))
            .arg("--node-labels=topology.kubernetes.io/zone=a");
        let kubelet = Process::start("kubelet", command, &self.dir).await?;
        self.processes.push(kubelet);
        Ok(())
    }

    async fn proxy(&mut self) -> anyhow::Result<()> {
        let kubeconfig = self.kubeconfig("kube-proxy", 2)?;
        let config = json!({
            "apiVersion": "kubeproxy.config.k8s.io/v1alpha1",
            "kind": "KubeProxyConfiguration",
            "mode": "nftables",
            "clientConnection": {"kubeconfig": kubeconfig},
            "clusterCIDR": PODS,
            "hostnameOverride": NODE,
            "nftables": {"masqueradeAll": true},
            "conntrack": {"maxPerCore": 0},
        });
        let file = self.dir.join("kube-proxy.json");
        std::fs::write(&file, config.to_string())?;
        let mut command = self.command_in_namespaces(&Tool::KubeProxy.obtain()?)?;
        command.arg(format!("--config={}", file.display()));
        let proxy = Process::start("kube-proxy", command, &self.dir).await?;
        self.processes.push(proxy);
        Ok(())
    }

    async fn coredns(&mut self) -> anyhow::Result<()> {
        let kubeconfig = self.kubeconfig("coredns", 0)?;
        let config = format!(
            ".:53 {{\n  bind {NODE_ADDRESS}\n  errors\n  kubernetes cluster.local {{\n    kubeconfig {}\n    ttl 1\n  }}\n}}\n",
            kubeconfig.display()
        );
        let file = self.dir.join("Corefile");
        std::fs::write(&file, config)?;
        let mut command = self.command_in_namespaces(&Tool::CoreDns.obtain()?)?;
        command.arg("-conf").arg(&file);
        let coredns = Process::start("coredns", command, &self.dir).await?;
        self.processes.push(coredns);
        Ok(())
    }

    /// A container's logs, including those from before restarts.
    pub fn logs(&self, namespace: &str, pod: &str) -> String {
        let prefix = format!("{namespace}_{pod}");
        let mut text = String::new();
        let mut dirs = vec![self.dir.join("pod-logs")];
        while let Some(folder) = dirs.pop() {
            for entry in std::fs::read_dir(folder).into_iter().flatten().flatten() {
                let path = entry.path();
                let is_of_pod = path.display().to_string().contains(&prefix);
                if path.is_dir() && (is_of_pod || path.parent().is_some_and(|parent| parent.ends_with("pod-logs"))) {
                    if is_of_pod {
                        dirs.push(path);
                    }
                } else if is_of_pod {
                    text.push_str(&std::fs::read_to_string(path).unwrap_or_default());
                }
            }
        }
        text
    }

    /// Kills the node's processes in reverse start order. The drop that follows removes the cgroups.
    pub async fn stop(mut self) -> anyhow::Result<()> {
        for process in self.processes.iter_mut().rev() {
            process.kill().await?;
        }
        Ok(())
    }
}

/// Creates the namespaces. Returns the process that holds them and the PID of their init process.
async fn namespaces(dir: &Path) -> anyhow::Result<(Process, u32)> {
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

/// Connects the namespaces to the host with a veth pair and routes.
fn connect_to_host(init_pid: u32) -> anyhow::Result<()> {
    let run = |words: String| -> anyhow::Result<()> {
        let mut words = words.split_whitespace();
        let output = Command::new(words.next().unwrap_or_default()).args(words).output()?;
        if !output.status.success() {
            bail!("{}", String::from_utf8_lossy(&output.stderr).trim());
        }
        Ok(())
    };
    // A killed run may have left the interface behind: the kernel takes a moment to remove it with its peer.
    let _ = run(format!("ip link del {INTERFACE}"));
    run(format!(
        "ip link add {INTERFACE} type veth peer name outside netns {init_pid}"
    ))?;
    run(format!("ip addr add {HOST_ADDRESS}/30 dev {INTERFACE}"))?;
    run(format!("ip link set {INTERFACE} up"))?;
    for words in [
        format!("ip addr add {NODE_ADDRESS}/30 dev outside"),
        "ip link set outside up".to_owned(),
        "ip link set lo up".to_owned(),
        format!("ip route add default via {HOST_ADDRESS}"),
        "sysctl -q -w net.ipv4.ip_forward=1".to_owned(),
    ] {
        run(format!("nsenter -t {init_pid} -n -m -p -- {words}"))?;
    }
    for range in [PODS, SERVICES] {
        run(format!("ip route replace {range} via {NODE_ADDRESS}"))?;
    }
    Ok(())
}

/// Builds the pause image for pod sandboxes: a program that sleeps forever.
fn pause(dir: &Path) -> anyhow::Result<Image> {
    let (source, program) = (dir.join("pause.rs"), dir.join("pause"));
    std::fs::write(
        &source,
        "fn main() {\n    loop {\n        std::thread::park();\n    }\n}\n",
    )?;
    let output = Command::new("rustc")
        .args([
            "-O",
            "-C",
            "target-feature=+crt-static",
            "-C",
            "panic=abort",
            "-C",
            "strip=symbols",
            "-o",
        ])
        .arg(&program)
        .arg(&source)
        .output()?;
    if !output.status.success() {
        bail!("pause: {}", String::from_utf8_lossy(&output.stderr));
    }
    Image::of(PAUSE, &program)
}

/// Removes the pod cgroups left by a run. A cgroup that still has a process stays.
fn clear_cgroups() {
    fn clear(folder: &Path) {
        for entry in std::fs::read_dir(folder).into_iter().flatten().flatten() {
            if entry.path().is_dir() {
                clear(&entry.path());
            }
        }
        let _ = std::fs::remove_dir(folder);
    }
    for _ in 0..50 {
        for folder in cgroups() {
            clear(&folder);
        }
        if cgroups().is_empty() {
            return;
        }
        std::thread::sleep(Duration::from_millis(100));
    }
}
