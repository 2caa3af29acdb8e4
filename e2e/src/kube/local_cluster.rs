//! A whole Kubernetes on this host: a control plane, and [`Machine`]s in zones that can be switched off, cut off and added.
//!
//! A network namespace has at most one such cluster at a time.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{bail, ensure};
use vivace_image::Image;

use super::control::{ControlPlane, Release};
use super::isolation::{self, HOST_ADDRESS, MACHINES_MAX, Switch};
use super::machine::{Machine, PAUSE};
use super::volumes::Provisioner;
use super::{Kube, condition};
use crate::process::{START_TIMEOUT, Scratch};
use crate::tools::{Tool, cache_root};

/// How long to wait for other tests to release the host.
const LOCK_TIMEOUT: Duration = Duration::from_secs(3600);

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

/// All its processes are killed on drop.
#[derive(Debug)]
pub struct LocalCluster {
    pub machines: Vec<Machine>,
    pub control: ControlPlane,
    pub kube: Kube,
    images: Vec<Image>,
    dir: PathBuf,
    switch: Switch,
    _provisioner: Provisioner,
    /// Held as long as the addresses are in use.
    _lock: File,
}

impl LocalCluster {
    /// Starts a machine in each of `zones`, with the files in `scratch`, and waits until they are ready.
    pub async fn start(scratch: &Scratch, zones: &[char]) -> anyhow::Result<Self> {
        if let Some(reason) = unavailable() {
            return Err(reason);
        }
        let dir = scratch.dir("machine")?;
        let lock = File::create(cache_root()?.join(format!("machine-{}.lock", isolation::network_id())))?;
        let deadline = tokio::time::Instant::now() + LOCK_TIMEOUT;
        while lock.try_lock().is_err() {
            if tokio::time::Instant::now() > deadline {
                bail!("another run has held this host's Kubernetes for {LOCK_TIMEOUT:?}");
            }
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
        (0..MACHINES_MAX).for_each(isolation::remove_cgroup);
        let switch = Switch::start(&dir).await?;
        let control = ControlPlane::start_for_pods(&dir, HOST_ADDRESS).await?;
        let mut cluster = Self {
            machines: Vec::new(),
            kube: control.kube.clone(),
            images: vec![pause(&dir)?],
            _provisioner: Provisioner::start(control.kube.clone(), scratch.dir("volumes")?).await?,
            control,
            dir,
            switch,
            _lock: lock,
        };
        for zone in zones {
            cluster.add_machine(*zone, cluster.control.release).await?;
        }
        Ok(cluster)
    }

    pub async fn add_machine(&mut self, zone: char, release: Release) -> anyhow::Result<()> {
        let number = u8::try_from(self.machines.len())?;
        ensure!(number < MACHINES_MAX, "a cluster has at most {MACHINES_MAX} machines");
        self.machines
            .push(Machine::new(number, zone, self.kube.clone(), &self.dir));
        self.boot(number.into(), release).await
    }

    /// Switches a machine on with this release of Kubernetes, and waits until its kubelet reports it ready.
    pub async fn boot(&mut self, index: usize, release: Release) -> anyhow::Result<()> {
        let (machine, booted) = (&mut self.machines[index], jiff::Timestamp::now());
        machine.boot(&self.switch, release, &self.images).await?;
        let path = format!("/api/v1/nodes/{}", machine.name);
        let is_ready = async || {
            let node = self.kube.get(&path).await?.unwrap_or_default();
            let heartbeat = node["status"]["conditions"][0]["lastHeartbeatTime"]
                .as_str()
                .unwrap_or_default();
            Ok(condition(&node, "Ready").0 == "True" && heartbeat.parse().is_ok_and(|at: jiff::Timestamp| at > booted))
        };
        self.kube
            .until(START_TIMEOUT, "a machine that is ready", is_ready)
            .await?;
        self.route_services(None)
    }

    pub async fn power_off(&mut self, index: usize) -> anyhow::Result<()> {
        self.route_services(Some(index))?;
        self.machines[index].power_off().await
    }

    pub fn set_cut_off(&self, index: usize, is_cut_off: bool) -> anyhow::Result<()> {
        self.route_services(Some(index))?;
        self.switch.set_cut_off(self.machines[index].number, is_cut_off)
    }

    /// The host's clients stand on a machine that works.
    fn route_services(&self, except: Option<usize>) -> anyhow::Result<()> {
        let mut machines = self
            .machines
            .iter()
            .filter(|machine| machine.is_on() && Some(machine.number.into()) != except);
        machines
            .next()
            .map_or(Ok(()), |machine| isolation::route_services(machine.number))
    }

    /// Gives an image to every machine, also to those that start later.
    pub async fn import(&mut self, image: Image) -> anyhow::Result<()> {
        for machine in self.machines.iter().filter(|machine| machine.is_on()) {
            machine.import(&image).await?;
        }
        self.images.push(image);
        Ok(())
    }

    pub fn kubeconfig(&self) -> PathBuf {
        self.dir.join("administrator.kubeconfig")
    }

    /// The logs of the pods whose names begin with `pod`, including those from before restarts.
    pub fn logs(&self, namespace: &str, pod: &str) -> String {
        pod_logs(&self.dir, namespace, pod)
    }

    /// As [`Self::logs`], for a caller that goes on changing the cluster.
    pub fn log_reader(&self) -> impl Fn(&str, &str) -> String + use<> {
        let dir = self.dir.clone();
        move |namespace, pod| pod_logs(&dir, namespace, pod)
    }

    pub async fn stop(mut self) -> anyhow::Result<()> {
        for machine in &mut self.machines {
            machine.power_off().await?;
        }
        Ok(())
    }
}

fn pod_logs(dir: &Path, namespace: &str, pod: &str) -> String {
    let below = |folder: PathBuf| {
        std::fs::read_dir(folder)
            .into_iter()
            .flatten()
            .flatten()
            .map(|entry| entry.path())
    };
    let pods = (0..MACHINES_MAX).flat_map(|machine| below(dir.join(format!("{machine}/pod-logs"))));
    let pods = pods.filter(|folder| folder.display().to_string().contains(&format!("{namespace}_{pod}")));
    let files = pods.flat_map(below).flat_map(below);
    files
        .map(|file| std::fs::read_to_string(file).unwrap_or_default())
        .collect()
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
