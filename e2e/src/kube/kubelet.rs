//! One Kubernetes node without containers: a pod of ours is a process of ours, with an address of its own.
//!
//! Emulates scheduler and kubelet, as far as the operator can see it: binds pods, gives them an address of 127.0.0.0/8,
//! hands them their ConfigMap and Secret as files that follow changes, probes readiness, reports status, and ends them
//! in order when they are deleted. A claim is a folder that outlives its pod. There are no names: a pod keeps its
//! address for life, and stands in texts by it.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::time::Duration;

use anyhow::Context as _;
use serde_json::{Value, json};

use super::Kube;
use super::reflector::Reflector;
use crate::base64;
use crate::process::Process;

/// Name of the one node.
const NODE: &str = "here";
const SYNC_EVERY: Duration = Duration::from_millis(150);
/// A ready pod has its files renewed and is probed less often.
const SYNC_READY_EVERY: Duration = Duration::from_secs(1);
/// Between the end of a container and its next beginning.
const BACK_OFF: Duration = Duration::from_secs(2);
/// A node that waits for its peers has bound its port but does not answer yet.
const PROBE_WITHIN: Duration = Duration::from_secs(1);
const STOP_WITHIN: Duration = Duration::from_secs(30);

/// The node, until it is dropped.
#[derive(Debug)]
pub struct Kubelet {
    stop: Arc<AtomicBool>,
    task: tokio::task::JoinHandle<()>,
}

impl Drop for Kubelet {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
        self.task.abort();
    }
}

#[derive(Debug)]
struct Running {
    name: String,
    arguments: Vec<String>,
    environment: Vec<(String, String)>,
    uid: String,
    ip: String,
    process: Option<Process>,
    is_ready: Option<bool>,
    probed_at: tokio::time::Instant,
    since: String,
    ended: Option<Ended>,
    /// The container's last termination state.
    former: Value,
    /// Restarts so far.
    restarts: u32,
}

/// How a container ended.
#[derive(Debug)]
struct Ended {
    is_well: bool,
    words: String,
    at: tokio::time::Instant,
}

impl Ended {
    fn state(&self) -> Value {
        let (code, reason) = if self.is_well { (0, "Completed") } else { (1, "Error") };
        json!({"terminated": {"exitCode": code, "message": self.words, "reason": reason}})
    }
}

impl Kubelet {
    /// Runs pods whose container is called "node" with this binary.
    pub async fn start(kube: Kube, dir: PathBuf, bin: PathBuf) -> anyhow::Result<Self> {
        let node = json!({
            "apiVersion": "v1",
            "kind": "Node",
            "metadata": {"name": NODE, "labels": {"kubernetes.io/hostname": NODE, "topology.kubernetes.io/zone": "a"}},
        });
        kube.apply(&node).await?;
        // Tests run beside each other, and pods have the same ports everywhere.
        static MADE: AtomicU32 = AtomicU32::new(0);
        let stop = Arc::new(AtomicBool::new(false));
        let mut kubelet = Loop {
            wanted: Reflector::start(kube.clone(), "/api/v1/pods", ""),
            kube,
            dir,
            bin,
            pods: BTreeMap::new(),
            net: 16 + (7 * std::process::id() + MADE.fetch_add(1, Ordering::Relaxed)) % 200,
            addresses: BTreeMap::new(),
        };
        let stopped = stop.clone();
        let task = tokio::spawn(async move {
            while !stopped.load(Ordering::Relaxed) {
                if let Err(error) = kubelet.sync().await {
                    eprintln!("kubelet: {error:#}");
                }
                tokio::time::sleep(SYNC_EVERY).await;
            }
        });
        Ok(Self { stop, task })
    }
}

struct Loop {
    kube: Kube,
    /// The pods of all namespaces.
    wanted: Reflector,
    dir: PathBuf,
    bin: PathBuf,
    pods: BTreeMap<String, Running>,
    /// Second number of its pods' addresses.
    net: u32,
    /// By namespace and pod.
    addresses: BTreeMap<(String, String), String>,
}

impl Loop {
    async fn sync(&mut self) -> anyhow::Result<()> {
        let found = self.wanted.objects();
        // Pods that were deleted by force end before their successors take their addresses.
        self.pods
            .retain(|_, running| found.iter().any(|pod| pod["metadata"]["uid"] == running.uid));
        for pod in &found {
            let (name, namespace) = (text(&pod["metadata"]["name"]), text(&pod["metadata"]["namespace"]));
            let path = format!("/api/v1/namespaces/{namespace}/pods/{name}");
            if !pod["metadata"]["deletionTimestamp"].is_null() {
                self.end(&path, pod).await?;
            } else if pod["spec"]["nodeName"].is_null() && self.is_cordoned().await? {
                // The pod stays pending, as with a real scheduler.
            } else if pod["spec"]["nodeName"].is_null() {
                let binding = json!({
                    "apiVersion": "v1", "kind": "Binding", "metadata": {"name": name},
                    "target": {"apiVersion": "v1", "kind": "Node", "name": NODE},
                });
                // The pod may be terminating by now.
                let _ = self.kube.create(&format!("{path}/binding"), binding).await;
            } else if self.is_due(&path) && self.files(&namespace, pod).await? {
                self.keep(&path, pod).await?;
            }
        }
        Ok(())
    }

    async fn is_cordoned(&self) -> anyhow::Result<bool> {
        let node = self.kube.get(&format!("/api/v1/nodes/{NODE}")).await?;
        Ok(node.is_some_and(|node| node["spec"]["unschedulable"] == true))
    }

    fn is_due(&self, path: &str) -> bool {
        let running = self.pods.get(path);
        running.is_none_or(|running| running.is_ready != Some(true) || running.probed_at.elapsed() >= SYNC_READY_EVERY)
    }

    fn place(&self, namespace: &str, pod: &Value) -> PathBuf {
        self.dir
            .join("pods")
            .join(namespace)
            .join(text(&pod["metadata"]["name"]))
    }

    /// Writes the pod's mounted files; returns whether all their sources exist.
    async fn files(&mut self, namespace: &str, pod: &Value) -> anyhow::Result<bool> {
        if self.volume(namespace, pod).await?.is_none() {
            return Ok(false);
        }
        let place = self.place(namespace, pod);
        for volume in pod["spec"]["volumes"].as_array().into_iter().flatten() {
            let target = place.join(text(&volume["name"]));
            let (kind, name, is_secret) = if volume["configMap"].is_object() {
                ("configmaps", text(&volume["configMap"]["name"]), false)
            } else if volume["secret"].is_object() {
                ("secrets", text(&volume["secret"]["secretName"]), true)
            } else {
                continue;
            };
            let Some(found) = self
                .kube
                .get(&format!("/api/v1/namespaces/{namespace}/{kind}/{name}"))
                .await?
            else {
                // An optional Secret's files appear once it exists.
                if volume["secret"]["optional"] == true {
                    continue;
                }
                return Ok(false);
            };
            std::fs::create_dir_all(&target)?;
            for (key, value) in found["data"].as_object().into_iter().flatten() {
                let bytes = if is_secret {
                    base64::decode(value.as_str().unwrap_or_default()).context("a Secret that is not base64")?
                } else {
                    let text = self.here(namespace, pod, value.as_str().unwrap_or_default());
                    text.into_bytes()
                };
                write(&target.join(key), &bytes)?;
            }
        }
        Ok(true)
    }

    /// The folder that stands for the pod's claim, if it has one by now: another claim is another folder.
    async fn volume(&self, namespace: &str, pod: &Value) -> anyhow::Result<Option<PathBuf>> {
        let name = text(&pod["metadata"]["name"]);
        let folder = self.dir.join("claims").join(namespace).join(format!("data-{name}"));
        let mut volumes = pod["spec"]["volumes"].as_array().into_iter().flatten();
        if let Some(volume) = volumes.find(|volume| volume["persistentVolumeClaim"].is_object()) {
            let claim = text(&volume["persistentVolumeClaim"]["claimName"]);
            let path = format!("/api/v1/namespaces/{namespace}/persistentvolumeclaims/{claim}");
            let Some(claim) = self.kube.get(&path).await? else {
                return Ok(None);
            };
            let mark = folder.with_extension("claim");
            let uid = text(&claim["metadata"]["uid"]);
            if !std::fs::read_to_string(&mark).is_ok_and(|known| known == uid) {
                if folder.exists() {
                    std::fs::remove_dir_all(&folder)?;
                }
                std::fs::create_dir_all(&folder)?;
                std::fs::write(&mark, uid)?;
            }
        }
        Ok(Some(folder))
    }

    /// Paths, names and addresses of a container, as they are on this machine.
    fn here(&mut self, namespace: &str, pod: &Value, text_of: &str) -> String {
        let place = self.place(namespace, pod);
        let name = text(&pod["metadata"]["name"]);
        let claim = self.dir.join("claims").join(namespace).join(format!("data-{name}"));
        let ip = self.address(namespace, &name);
        let text_of = text_of
            .replace("/var/lib/vivace", &claim.display().to_string())
            .replace("/etc/vivace/", &format!("{}/", place.display()))
            .replace("0.0.0.0", &ip)
            .replace("[::]", &ip);
        let is_of_name = |letter: char| letter.is_ascii_alphanumeric() || letter == '-' || letter == '.';
        let words = text_of.split_inclusive(|letter| !is_of_name(letter));
        let mut here = String::new();
        for word in words {
            let (host, end) = word.split_at(word.trim_end_matches(|letter| !is_of_name(letter)).len());
            match host
                .strip_suffix(&format!(".{namespace}.svc"))
                .and_then(|host| host.split_once('.'))
            {
                // The name in certificates, which no pod has.
                Some((pod, _)) if pod != "peers" => here.push_str(&self.address(namespace, pod)),
                _ => here.push_str(host),
            }
            here.push_str(end);
        }
        here
    }

    fn address(&mut self, namespace: &str, pod: &str) -> String {
        let next = self.addresses.len() + 1;
        let address = || format!("127.{}.{}.{}", self.net, next / 250, next % 250 + 1);
        let key = (namespace.to_owned(), pod.to_owned());
        self.addresses.entry(key).or_insert_with(address).clone()
    }

    /// A container's environment, as far as it is made of values and the pod's own name.
    fn environment(&mut self, namespace: &str, pod: &Value, container: &Value) -> Vec<(String, String)> {
        let mut variables: Vec<(String, String)> = Vec::new();
        for variable in container["env"].as_array().into_iter().flatten() {
            let mut value = match variable["valueFrom"]["fieldRef"]["fieldPath"].as_str() {
                Some("metadata.name") => text(&pod["metadata"]["name"]),
                _ => text(&variable["value"]),
            };
            for (name, known) in &variables {
                value = value.replace(&format!("$({name})"), known);
            }
            let value = self.here(namespace, pod, &value);
            variables.push((text(&variable["name"]), value));
        }
        variables
    }

    async fn keep(&mut self, path: &str, pod: &Value) -> anyhow::Result<()> {
        let namespace = text(&pod["metadata"]["namespace"]);
        let uid = text(&pod["metadata"]["uid"]);
        if self.pods.get(path).is_none_or(|running| running.uid != uid) {
            let container = &pod["spec"]["containers"][0];
            let environment = self.environment(&namespace, pod, container);
            let arguments = container["args"].as_array().into_iter().flatten();
            let arguments: Vec<String> = arguments
                .map(|argument| self.here(&namespace, pod, &text(argument)))
                .collect();
            let name = text(&pod["metadata"]["name"]);
            std::fs::create_dir_all(self.dir.join("claims").join(&namespace).join(format!("data-{name}")))?;
            let mut command = Command::new(&self.bin);
            command.args(&arguments).envs(environment.clone());
            let logs = self.dir.join("logs");
            std::fs::create_dir_all(&logs)?;
            let known = format!("{namespace}-{name}");
            let process = Process::start(&known, command, &logs).await?;
            let running = Running {
                name: known,
                arguments,
                environment,
                uid,
                ip: self.address(&namespace, &name),
                process: Some(process),
                is_ready: None,
                probed_at: tokio::time::Instant::now(),
                since: now(),
                ended: None,
                former: json!({}),
                restarts: 0,
            };
            self.pods.insert(path.to_owned(), running);
        }
        let running = self.pods.get_mut(path).context("it was put there above")?;
        if let Some(process) = &mut running.process
            && let Ok(status) = process.ended(Duration::from_millis(1)).await
        {
            let last: Vec<String> = process.lines().into_iter().rev().take(5).collect();
            running.ended = Some(Ended {
                is_well: status.success(),
                words: format!("{status}: {}", last.into_iter().rev().collect::<Vec<_>>().join("\n")),
                at: tokio::time::Instant::now(),
            });
            running.process = None;
            running.is_ready = None;
        }
        // A failed process is restarted; a successful one only under restartPolicy Always.
        let wants_again = |ended: &Ended| {
            let is_work = pod["spec"]["restartPolicy"] != "Always";
            !(is_work && ended.is_well) && ended.at.elapsed() > BACK_OFF
        };
        if running.ended.as_ref().is_some_and(wants_again) {
            let mut command = Command::new(&self.bin);
            command.args(&running.arguments).envs(running.environment.clone());
            running.process = Some(Process::start(&running.name, command, &self.dir.join("logs")).await?);
            running.restarts += 1;
            running.former = running.ended.take().map_or(json!({}), |ended| ended.state());
            running.is_ready = None;
        }
        let is_encrypted = pod["spec"]["containers"][0]["readinessProbe"]["httpGet"]["scheme"] == "HTTPS";
        let scheme = if is_encrypted { "https" } else { "http" };
        let probe = format!("{scheme}://{}:3200/ready", running.ip);
        let asked = probing_client()?.get(&probe).send();
        let is_ready = running.process.is_some()
            && tokio::time::timeout(PROBE_WITHIN, asked)
                .await
                .is_ok_and(|answer| answer.is_ok_and(|answer| answer.status().is_success()));
        running.probed_at = tokio::time::Instant::now();
        if running.is_ready == Some(is_ready) {
            return Ok(());
        }
        if running.is_ready.is_some_and(|was| was != is_ready) || running.is_ready.is_none() {
            running.since = now();
        }
        running.is_ready = Some(is_ready);
        let condition = |kind: &str, holds: bool| json!({"type": kind, "status": if holds { "True" } else { "False" }, "lastTransitionTime": running.since});
        let state = match &running.ended {
            None => json!({"running": {"startedAt": running.since}}),
            Some(ended) => ended.state(),
        };
        let is_work = pod["spec"]["restartPolicy"] != "Always";
        let phase = match &running.ended {
            Some(ended) if is_work && ended.is_well => "Succeeded",
            _ => "Running",
        };
        let status = json!({"status": {
            "phase": phase,
            "hostIP": "127.0.0.1",
            "podIP": running.ip,
            "podIPs": [{"ip": running.ip}],
            "startTime": running.since,
            "conditions": [condition("PodScheduled", true), condition("Initialized", true), condition("ContainersReady", is_ready), condition("Ready", is_ready)],
            "containerStatuses": [{
                "name": "node", "image": pod["spec"]["containers"][0]["image"], "imageID": "", "ready": is_ready,
                "restartCount": running.restarts, "started": true, "state": state,
                "lastState": running.former,
            }],
        }});
        self.kube.merge(&format!("{path}/status"), status).await?;
        Ok(())
    }

    async fn end(&mut self, path: &str, pod: &Value) -> anyhow::Result<()> {
        if let Some(mut running) = self.pods.remove(path)
            && let Some(process) = &mut running.process
        {
            process.terminate(STOP_WITHIN).await?;
        }
        let options = json!({"gracePeriodSeconds": 0, "preconditions": {"uid": pod["metadata"]["uid"]}});
        // The pod may have been deleted or replaced by now.
        let _ = self.kube.delete(path, options).await;
        Ok(())
    }
}

/// Accepts every certificate, as a kubelet does: none is for a pod's address.
fn probing_client() -> reqwest::Result<reqwest::Client> {
    let builder = reqwest::Client::builder().no_proxy();
    builder.tls_danger_accept_invalid_certs(true).build()
}

fn text(value: &Value) -> String {
    value.as_str().unwrap_or_default().to_owned()
}

fn now() -> String {
    let now = jiff::Timestamp::now();
    jiff::Timestamp::from_second(now.as_second()).unwrap_or(now).to_string()
}

/// Writes a file whole, and only if it is another one; others may not read it, as a node wants of secrets.
fn write(path: &Path, bytes: &[u8]) -> anyhow::Result<()> {
    use std::os::unix::fs::PermissionsExt as _;
    if std::fs::read(path).is_ok_and(|found| found == bytes) {
        return Ok(());
    }
    let fresh = path.with_extension("fresh");
    std::fs::write(&fresh, bytes)?;
    std::fs::set_permissions(&fresh, std::fs::Permissions::from_mode(0o440))?;
    std::fs::rename(&fresh, path)?;
    Ok(())
}
