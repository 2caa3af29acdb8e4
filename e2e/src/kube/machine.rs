//! A standard Kubernetes node: kubelet, containerd with runc, the CNI bridge plugin, kube-proxy and CoreDNS.
//!
//! A machine has its own network, mount and PID namespaces, and its own cgroup. Invariant: when the namespaces' init
//! process exits, everything in them is destroyed, including containers, mounts and firewall rules, as by a power cut.
//! Its folder stays, with its images.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, bail};
use serde_json::json;
use vivace_image::Image;

use super::control::{API_CA, Release, TOKENS};
use super::isolation::{self, PODS, Switch, address, cgroup, pods_of};
use super::{Kube, kubelet_client};
use crate::process::{Process, START_TIMEOUT};
use crate::tools::Tool;

pub(super) const PAUSE: &str = "vivace.local/pause:1";

/// The name of a machine in Kubernetes, which is also its kubelet's token.
pub fn name(number: u8) -> String {
    format!("machine-{number}")
}

#[derive(Debug)]
pub struct Machine {
    pub name: String,
    pub(super) number: u8,
    zone: char,
    kube: Kube,
    /// The host's PID of the namespaces' init process.
    init_pid: u32,
    /// In start order; the first holds the namespaces. Empty while the machine is off.
    processes: Vec<Process>,
    dir: PathBuf,
    /// The control plane's folder.
    cluster_dir: PathBuf,
}

impl Drop for Machine {
    fn drop(&mut self) {
        // Files cannot be removed while they are in use.
        for process in &self.processes {
            let _ = process.signal(rustix::process::Signal::KILL);
        }
        isolation::remove_cgroup(self.number);
    }
}

impl Machine {
    /// A machine that is switched off.
    pub(super) fn new(number: u8, zone: char, kube: Kube, cluster_dir: &Path) -> Self {
        Self {
            name: name(number),
            number,
            zone,
            kube,
            init_pid: 0,
            processes: Vec::new(),
            dir: cluster_dir.join(number.to_string()),
            cluster_dir: cluster_dir.to_owned(),
        }
    }

    pub(super) fn is_on(&self) -> bool {
        !self.processes.is_empty()
    }

    pub(super) async fn boot(&mut self, switch: &Switch, release: Release, images: &[Image]) -> anyhow::Result<()> {
        std::fs::create_dir_all(&self.dir)?;
        isolation::create_cgroup(self.number)?;
        let (holder, init_pid) = isolation::namespaces(&self.dir).await?;
        self.processes.push(holder);
        self.init_pid = init_pid;
        switch
            .connect(self.number, init_pid)
            .context("cannot connect a machine")?;
        self.containerd().await?;
        for image in images {
            self.import(image).await?;
        }
        self.kubelet(release).await?;
        self.proxy(release).await?;
        self.coredns().await
    }

    /// Kills everything on the machine at once.
    pub(super) async fn power_off(&mut self) -> anyhow::Result<()> {
        for mut process in std::mem::take(&mut self.processes) {
            process.kill().await?;
        }
        isolation::remove_cgroup(self.number);
        for volatile in ["containerd/state", "containerd.sock", "addresses"].map(|name| self.dir.join(name)) {
            let _ = std::fs::remove_dir_all(&volatile).or_else(|_| std::fs::remove_file(&volatile));
        }
        Ok(())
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
                    "ranges": [[{"subnet": pods_of(self.number)}]], "routes": [{"dst": "0.0.0.0/0"}],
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

    fn kubeconfig(&self, name: &str, token: &str) -> anyhow::Result<PathBuf> {
        self.kube
            .kubeconfig(&self.dir, name, token, &self.cluster_dir.join(API_CA))
    }

    async fn kubelet(&mut self, release: Release) -> anyhow::Result<()> {
        let config = json!({
            "apiVersion": "kubelet.config.k8s.io/v1beta1",
            "kind": "KubeletConfiguration",
            "failCgroupV1": false,
            "cgroupDriver": "cgroupfs",
            "cgroupRoot": format!("/{}", cgroup(self.number)),
            "failSwapOn": false,
            "localStorageCapacityIsolation": false,
            "containerRuntimeEndpoint": format!("unix://{}", self.socket().display()),
            "authentication": {
                "anonymous": {"enabled": false},
                "webhook": {"enabled": true},
                "x509": {"clientCAFile": self.cluster_dir.join(kubelet_client::CA)},
            },
            "authorization": {"mode": "Webhook"},
            "clusterDomain": "cluster.local",
            "clusterDNS": [address(self.number)],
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
        let kubeconfig = self.kubeconfig("kubelet", &self.name)?;
        let mut command = self.command_in_namespaces(&release.program(Tool::Kubelet)?)?;
        command
            .arg(format!("--config={}", file.display()))
            .arg(format!("--kubeconfig={}", kubeconfig.display()))
            .arg(format!("--hostname-override={}", self.name))
            .arg(format!("--node-ip={}", address(self.number)))
            .arg(format!("--root-dir={}", self.dir.join("kubelet").display()))
            .arg(format!("--cert-dir={}", self.dir.join("kubelet-pki").display()))
            .arg(format!("--node-labels=topology.kubernetes.io/zone={}", self.zone));
        let kubelet = Process::start("kubelet", command, &self.dir).await?;
        self.processes.push(kubelet);
        Ok(())
    }

    async fn proxy(&mut self, release: Release) -> anyhow::Result<()> {
        let kubeconfig = self.kubeconfig("kube-proxy", TOKENS[2].0)?;
        let config = json!({
            "apiVersion": "kubeproxy.config.k8s.io/v1alpha1",
            "kind": "KubeProxyConfiguration",
            "mode": "nftables",
            "clientConnection": {"kubeconfig": kubeconfig},
            "clusterCIDR": PODS,
            "hostnameOverride": self.name,
            "nftables": {"masqueradeAll": true},
            "conntrack": {"maxPerCore": 0},
        });
        let file = self.dir.join("kube-proxy.json");
        std::fs::write(&file, config.to_string())?;
        let mut command = self.command_in_namespaces(&release.program(Tool::KubeProxy)?)?;
        command.arg(format!("--config={}", file.display()));
        let proxy = Process::start("kube-proxy", command, &self.dir).await?;
        self.processes.push(proxy);
        Ok(())
    }

    async fn coredns(&mut self) -> anyhow::Result<()> {
        let kubeconfig = self.kubeconfig("coredns", TOKENS[0].0)?;
        let config = format!(
            ".:53 {{\n  bind {}\n  errors\n  kubernetes cluster.local {{\n    kubeconfig {}\n    ttl 1\n  }}\n}}\n",
            address(self.number),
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
}
