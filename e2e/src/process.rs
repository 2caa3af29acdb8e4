//! Child processes of tests: [`Process`] is any program, [`Node`] is a Vivace node.
//!
//! Readiness is detected by an output line or a response, never by a sleep. A child's output goes to a log file and is
//! also kept in memory, where tests can wait for a line. A child never outlives its handle.

use std::net::{SocketAddr, TcpListener};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::process::{ExitStatus, Stdio};
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail};
use rustix::process::{Pid, Signal, kill_process};
use tokio::io::{AsyncBufReadExt as _, AsyncRead, AsyncWriteExt as _, BufReader};
use tokio::process::{Child, Command};
use tokio::sync::watch;

use crate::client::http_client;

pub use crate::scratch::{Scratch, target_dir};

/// Environment variable: the `vivace` binary to test.
pub const VIVACE_BIN: &str = "VIVACE_BIN";
/// Environment variable: the `vivace` binary of the last release.
pub const FORMER_BIN: &str = "VIVACE_FORMER_BIN";

/// How long a child may take to become ready on a busy machine.
pub const START_TIMEOUT: Duration = Duration::from_secs(240);
/// How long a child may take to exit after SIGTERM.
pub const STOP_TIMEOUT: Duration = Duration::from_secs(30);
/// Polling interval for a condition that cannot be waited on.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// The number of log lines that an error includes.
const TAIL_LINES: usize = 30;

/// A running child process, killed on drop.
#[derive(Debug)]
pub struct Process {
    name: String,
    child: Child,
    log: PathBuf,
    output: Arc<Output>,
}

#[derive(Debug)]
struct Output {
    lines: Mutex<Vec<String>>,
    count: watch::Sender<usize>,
}

impl Process {
    /// Starts a program and appends its stdout and stderr to `<log_dir>/<name>.log`.
    pub async fn start(name: &str, command: std::process::Command, log_dir: &Path) -> anyhow::Result<Self> {
        let log = log_dir.join(format!("{name}.log"));
        let file = tokio::fs::OpenOptions::new()
            .create(true)
            .append(true)
            .open(&log)
            .await?;
        let file = Arc::new(tokio::sync::Mutex::new(file));
        let program = command.get_program().to_string_lossy().into_owned();
        let mut child = Command::from(command)
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .kill_on_drop(true)
            .spawn()
            .with_context(|| format!("cannot start {program}"))?;
        let (count, _) = watch::channel(0);
        let output = Arc::new(Output {
            lines: Mutex::default(),
            count,
        });
        // Both reader tasks end when the child closes its outputs, at the latest when it exits.
        if let Some(stdout) = child.stdout.take() {
            tokio::spawn(capture_output(stdout, Arc::clone(&file), Arc::clone(&output)));
        }
        if let Some(stderr) = child.stderr.take() {
            tokio::spawn(capture_output(stderr, file, Arc::clone(&output)));
        }
        Ok(Self {
            name: name.to_owned(),
            child,
            log,
            output,
        })
    }

    /// Waits for the first line, past or future, for which `pick` returns a value.
    pub async fn line<T>(&mut self, within: Duration, mut pick: impl FnMut(&str) -> Option<T>) -> anyhow::Result<T> {
        let deadline = tokio::time::Instant::now() + within;
        let mut count = self.output.count.subscribe();
        let mut scanned = 0;
        loop {
            // The value is marked seen before the lines are read, so that a line arriving in between wakes us again.
            let _ = count.borrow_and_update();
            {
                let lines = self.output.lines();
                if let Some(found) = lines.iter().skip(scanned).find_map(|line| pick(line)) {
                    return Ok(found);
                }
                scanned = lines.len();
            }
            tokio::select! {
                _ = count.changed() => {}
                status = self.child.wait() => {
                    let status = status?;
                    // The process's last lines may still be in the pipe.
                    tokio::time::sleep(POLL_INTERVAL).await;
                    let last = self.output.lines().iter().skip(scanned).find_map(|line| pick(line));
                    return last.with_context(|| format!("{} exited with {status} before printing the awaited line\n{}", self.name, self.tail()));
                }
                () = tokio::time::sleep_until(deadline) => {
                    bail!("{} did not print the awaited line within {within:?}\n{}", self.name, self.tail())
                }
            }
        }
    }

    /// Waits until `addr` accepts connections.
    pub async fn wait_for_port(&mut self, addr: SocketAddr, within: Duration) -> anyhow::Result<()> {
        self.until(within, &format!("accept connections on {addr}"), async || {
            tokio::net::TcpStream::connect(addr).await.is_ok()
        })
        .await
    }

    /// Waits until a GET of `url` returns 2xx.
    pub async fn wait_for_http(&mut self, url: &str, within: Duration) -> anyhow::Result<()> {
        let client = http_client()?;
        self.until(within, &format!("respond at {url}"), async || {
            client
                .get(url)
                .timeout(Duration::from_secs(2))
                .send()
                .await
                .is_ok_and(|response| response.status().is_success())
        })
        .await
    }

    /// Waits until the condition holds; fails at once if the child exits.
    pub async fn until(
        &mut self,
        within: Duration,
        what: &str,
        mut holds: impl AsyncFnMut() -> bool,
    ) -> anyhow::Result<()> {
        let deadline = Instant::now() + within;
        while !holds().await {
            if let Some(status) = self.child.try_wait()? {
                bail!(
                    "{} exited with {status} before it could {what}\n{}",
                    self.name,
                    self.tail()
                );
            }
            if Instant::now() > deadline {
                bail!("{} did not {what} within {within:?}\n{}", self.name, self.tail());
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    /// Sends SIGKILL and waits for the exit.
    pub async fn kill(&mut self) -> anyhow::Result<()> {
        self.child
            .kill()
            .await
            .with_context(|| format!("cannot kill {}", self.name))
    }

    /// Sends SIGTERM and waits for the exit.
    pub async fn terminate(&mut self, within: Duration) -> anyhow::Result<ExitStatus> {
        self.signal(Signal::TERM)?;
        match tokio::time::timeout(within, self.child.wait()).await {
            Ok(status) => Ok(status?),
            Err(_) => {
                let tail = self.tail();
                self.kill().await?;
                bail!("{} was still running {within:?} after SIGTERM\n{tail}", self.name)
            }
        }
    }

    /// Waits until the child exits by itself.
    pub async fn wait_for_exit(&mut self, within: Duration) -> anyhow::Result<ExitStatus> {
        match tokio::time::timeout(within, self.child.wait()).await {
            Ok(status) => Ok(status?),
            Err(_) => bail!("{} did not exit within {within:?}\n{}", self.name, self.tail()),
        }
    }

    /// Sends a signal, such as `Signal::STOP` and `Signal::CONT` to freeze and resume the child.
    pub fn signal(&self, signal: Signal) -> anyhow::Result<()> {
        let pid = self
            .child
            .id()
            .and_then(|id| i32::try_from(id).ok())
            .and_then(Pid::from_raw);
        let pid = pid.with_context(|| format!("{} has already exited", self.name))?;
        kill_process(pid, signal).with_context(|| format!("cannot signal {}", self.name))
    }

    /// The process id while it runs.
    pub fn id(&self) -> Option<u32> {
        self.child.id()
    }

    /// All lines so far.
    pub fn lines(&self) -> Vec<String> {
        self.output.lines().clone()
    }

    /// Path of the log file.
    pub fn log(&self) -> &Path {
        &self.log
    }

    fn tail(&self) -> String {
        let lines = self.output.lines();
        let tail = lines.iter().skip(lines.len().saturating_sub(TAIL_LINES));
        let tail: Vec<String> = tail.map(|line| format!("  | {line}")).collect();
        format!("last lines of {}:\n{}", self.log.display(), tail.join("\n"))
    }
}

impl Output {
    fn lines(&self) -> MutexGuard<'_, Vec<String>> {
        self.lines.lock().unwrap_or_else(|poisoned| poisoned.into_inner())
    }
}

async fn capture_output(
    pipe: impl AsyncRead + Unpin,
    file: Arc<tokio::sync::Mutex<tokio::fs::File>>,
    output: Arc<Output>,
) {
    let mut pipe = BufReader::new(pipe);
    let mut raw = Vec::new();
    while pipe.read_until(b'\n', &mut raw).await.is_ok_and(|read| read > 0) {
        let line = String::from_utf8_lossy(&raw).trim_end().to_owned();
        raw.clear();
        {
            // Write errors are ignored: the log file only helps debugging.
            let mut file = file.lock().await;
            let _ = file.write_all(line.as_bytes()).await;
            let _ = file.write_all(b"\n").await;
            let _ = file.flush().await;
        }
        let mut lines = output.lines();
        lines.push(line);
        output.count.send_replace(lines.len());
    }
}

/// How to start a node.
#[derive(Debug, Clone)]
pub struct NodeOptions {
    /// The binary, from [`vivace_bin`].
    pub bin: PathBuf,
    /// The data directory, kept across restarts.
    pub data_dir: PathBuf,
    /// Directory for the log and the settings file.
    pub log_dir: PathBuf,
    /// The settings file; sections that are missing keep their defaults.
    pub settings: serde_json::Value,
}

impl NodeOptions {
    /// Writes the settings file, and returns the command that starts the node on free ports.
    pub async fn command(&self) -> anyhow::Result<std::process::Command> {
        let mut command = std::process::Command::new(&self.bin);
        command.arg("serve").arg("--data-dir").arg(&self.data_dir);
        for flag in ["--otlp-grpc-listen", "--otlp-http-listen", "--http-listen"] {
            command.arg(flag).arg("127.0.0.1:0");
        }
        // JSON is YAML too.
        let config = self.log_dir.join("vivace.yaml");
        tokio::fs::write(&config, serde_json::to_vec_pretty(&self.settings)?).await?;
        command.arg("--config").arg(&config);
        Ok(command)
    }
}

/// A running Vivace node and its listen addresses.
#[derive(Debug)]
pub struct Node {
    /// The process, to be killed or frozen.
    pub process: Process,
    /// OTLP over gRPC.
    pub otlp_grpc: SocketAddr,
    /// OTLP over HTTP.
    pub otlp_http: SocketAddr,
    /// Tempo's HTTP API.
    pub http: SocketAddr,
}

impl Node {
    /// Starts the node on free ports and waits for `/ready`.
    pub async fn start(options: &NodeOptions) -> anyhow::Result<Self> {
        let mut node = Self::launch(options).await?;
        let ready = format!("{}/ready", node.http_url());
        node.process.wait_for_http(&ready, START_TIMEOUT).await?;
        Ok(node)
    }

    /// Starts the node and waits only until it has printed its addresses.
    pub async fn launch(options: &NodeOptions) -> anyhow::Result<Self> {
        let command = options.command().await?;
        Self::from_process(Process::start("vivace", command, &options.log_dir).await?).await
    }

    /// Wraps a process as a node, once it has printed its addresses.
    pub async fn from_process(mut process: Process) -> anyhow::Result<Self> {
        let otlp_grpc = process.line(START_TIMEOUT, |line| listening(line, "otlp-grpc")).await?;
        let otlp_http = process.line(START_TIMEOUT, |line| listening(line, "otlp-http")).await?;
        let http = process.line(START_TIMEOUT, |line| listening(line, "http")).await?;
        Ok(Self {
            process,
            otlp_grpc,
            otlp_http,
            http,
        })
    }

    /// The base URL of Tempo's API.
    pub fn http_url(&self) -> String {
        format!("http://{}", self.http)
    }

    /// The base URL of OTLP/HTTP.
    pub fn otlp_http_url(&self) -> String {
        format!("http://{}", self.otlp_http)
    }

    /// The base URL of OTLP/gRPC.
    pub fn otlp_grpc_url(&self) -> String {
        format!("http://{}", self.otlp_grpc)
    }

    /// Shuts the node down gracefully. Fails if it exits with an error or has panicked.
    pub async fn stop(mut self) -> anyhow::Result<()> {
        let status = self.process.terminate(STOP_TIMEOUT).await?;
        self.assert_no_panic()?;
        if !status.success() {
            bail!("vivace exited with {status} after SIGTERM\n{}", self.process.tail());
        }
        Ok(())
    }

    /// Fails if a panic was printed.
    pub fn assert_no_panic(&self) -> anyhow::Result<()> {
        match self.process.lines().iter().find(|line| line.contains("panicked at")) {
            Some(line) => bail!("vivace panicked: {line}\n{}", self.process.tail()),
            None => Ok(()),
        }
    }
}

/// Lets the variables of Debian's libfaketime move the program's wall clock, and nothing else.
pub fn preload_faketime(command: &mut std::process::Command) -> anyhow::Result<()> {
    let library = format!(
        "/usr/lib/{}-linux-gnu/faketime/libfaketimeMT.so.1",
        std::env::consts::ARCH
    );
    anyhow::ensure!(Path::new(&library).is_file(), "install Debian's libfaketime");
    command.env("LD_PRELOAD", library);
    command.envs([("FAKETIME_DONT_FAKE_MONOTONIC", "1"), ("NO_FAKE_STAT", "1")]);
    Ok(())
}

/// A free loopback address, for programs that cannot bind port 0 and report the result.
///
/// The port is below the kernel's ephemeral range, so that no other socket gets it before the program binds it. A
/// process never returns the same port twice, and different processes start at different offsets.
pub fn free_addr() -> anyhow::Result<SocketAddr> {
    const PORTS: Range<u32> = 10_000..32_768;
    static ALLOCATED: AtomicU32 = AtomicU32::new(0);
    let begin = std::process::id().wrapping_mul(61);
    for _ in PORTS {
        let next = begin.wrapping_add(ALLOCATED.fetch_add(1, Ordering::Relaxed));
        let port = u16::try_from(PORTS.start + next % (PORTS.end - PORTS.start))?;
        if let Ok(listener) = TcpListener::bind(("127.0.0.1", port)) {
            return Ok(listener.local_addr()?);
        }
    }
    anyhow::bail!("no port is free below {}", PORTS.end)
}

/// Parses a line `listening <name> <addr>`.
pub fn listening(line: &str, name: &str) -> Option<SocketAddr> {
    let mut words = line.split_whitespace();
    (words.next() == Some("listening") && words.next() == Some(name))
        .then(|| words.next()?.parse().ok())
        .flatten()
}

/// Finds the binary to test: the one that [`VIVACE_BIN`] names, else the workspace's newest build.
pub fn vivace_bin() -> anyhow::Result<PathBuf> {
    find_binary(VIVACE_BIN, "vivace")
}

/// The released `vivace` binary from which the upgrade tests start.
pub fn former_bin() -> anyhow::Result<PathBuf> {
    named_binary(FORMER_BIN)?.with_context(|| format!("set {FORMER_BIN} to a `vivace` binary of the last release"))
}

/// The file that `variable` names, else the workspace's newest build of the program.
pub(crate) fn find_binary(variable: &str, program: &str) -> anyhow::Result<PathBuf> {
    let builds = ["release", "debug"].map(|profile| target_dir().join(profile).join(program));
    let age = |path: &PathBuf| path.metadata().and_then(|meta| meta.modified()).ok();
    let newest = builds.into_iter().filter(|path| path.is_file()).max_by_key(age);
    let found = named_binary(variable)?.or(newest);
    found.with_context(|| format!("no {program} binary: run `cargo build --bin {program}`, or set {variable}"))
}

fn named_binary(variable: &str) -> anyhow::Result<Option<PathBuf>> {
    match std::env::var_os(variable).map(PathBuf::from) {
        Some(named) if !named.is_file() => bail!("{variable} names {}, which does not exist", named.display()),
        named => Ok(named),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shell(script: &str) -> std::process::Command {
        let mut command = std::process::Command::new("sh");
        command.args(["-c", script]);
        command
    }

    #[test]
    fn reads_listening_lines() {
        let addr = Some(SocketAddr::from(([127, 0, 0, 1], 4317)));
        assert_eq!(listening("listening otlp-grpc 127.0.0.1:4317", "otlp-grpc"), addr);
        assert_eq!(listening("listening otlp-grpc 127.0.0.1:4317", "otlp-http"), None);
        assert_eq!(listening("INFO listening http 127.0.0.1:4317", "http"), None);
    }

    #[tokio::test]
    async fn lines_printed_before_the_wait_are_found() {
        let scratch = Scratch::new("process-line").unwrap();
        let script = shell("echo first; echo 'listening http 127.0.0.1:9'; exec sleep 60");
        let mut process = Process::start("child", script, scratch.path()).await.unwrap();
        let addr = process
            .line(START_TIMEOUT, |line| listening(line, "http"))
            .await
            .unwrap();
        assert_eq!(addr.port(), 9);
        process
            .line(START_TIMEOUT, |line| (line == "first").then_some(()))
            .await
            .unwrap();
        process.kill().await.unwrap();
        assert_eq!(process.id(), None);
    }

    #[tokio::test]
    async fn an_early_exit_is_reported_with_status_and_output() {
        let scratch = Scratch::new("process-dies").unwrap();
        let mut process = Process::start("child", shell("echo no such disk; exit 3"), scratch.path())
            .await
            .unwrap();
        let error = process
            .line(START_TIMEOUT, |line| listening(line, "http"))
            .await
            .unwrap_err()
            .to_string();
        assert!(error.contains("no such disk") && error.contains('3'), "{error}");
    }

    #[tokio::test]
    async fn terminate_allows_a_graceful_exit() {
        let scratch = Scratch::new("process-term").unwrap();
        let script = shell("trap 'echo bye; exit 0' TERM; echo up; while :; do sleep 0.05; done");
        let mut process = Process::start("child", script, scratch.path()).await.unwrap();
        process
            .line(START_TIMEOUT, |line| (line == "up").then_some(()))
            .await
            .unwrap();
        assert!(process.terminate(STOP_TIMEOUT).await.unwrap().success());
        process
            .line(START_TIMEOUT, |line| (line == "bye").then_some(()))
            .await
            .unwrap();
    }
}
