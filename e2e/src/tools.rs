//! Real programs to test against, at pinned versions, installed once into a cache outside the repository.
//!
//! The cache is `$XDG_CACHE_HOME/vivace` (or `~/.cache/vivace`), one folder per tool and version, complete when it
//! holds [`COMPLETE`]. Installing takes minutes of both cores, so a test never starts it by itself: it uses an
//! installed tool and is skipped otherwise. `cargo run --bin tools` installs everything, as `.ci/run` does; with
//! [`INSTALL`]`=1` in the environment a test installs missing tools.
//!
//! Only package registries are used, through their ordinary clients. A tool that one of them does not have is
//! [`Unavailable`], not an error. Programs written in Go are built by the module `go`.

mod go;

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, bail};

use crate::skip::Unavailable;

/// Environment variable: install a missing tool on first use.
pub const INSTALL: &str = "VIVACE_E2E_INSTALL";
/// The marker file of a complete installation.
pub const COMPLETE: &str = "complete";

/// Longer than the slowest installation on two busy cores.
const INSTALL_SECONDS_MAX: &str = "1500";

/// Packages of Debian that a node needs, and libraries of theirs that may not be installed. They are unpacked, not installed.
const NODE_PACKAGES: &[&str] = &[
    "runc",
    "containernetworking-plugins",
    "nftables",
    "libnftables1",
    "libnftnl11",
    "libjansson4",
    "libmnl0",
    "libseccomp2",
];

/// A real program.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Tool {
    /// OpenTelemetry Collector with the OTLP receiver, batch processor, both OTLP exporters, the debug exporter and the extension
    /// that shows tokens.
    Collector,
    /// The Collector project's load generator.
    Telemetrygen,
    /// Azure Blob Storage in memory; the path is its script, to be run by `node`.
    Azurite,
    /// Many services of AWS in memory, S3 among them; the path is a Python that has it as `moto.server`.
    Moto,
    /// A Python with pyarrow and duckdb.
    Readers,
    /// MinIO's server: S3 on a disk.
    Minio,
    /// Google's storage in memory, in its JSON API and a part of the XML one.
    FakeGcs,
    /// Kubernetes' store.
    Etcd,
    /// Kubernetes' API.
    KubeApiserver,
    /// Kubernetes' own controllers: StatefulSets, garbage, endpoints.
    KubeControllers,
    /// Renders the chart.
    Helm,
    /// The Kubernetes scheduler.
    KubeScheduler,
    /// Runs pods.
    Kubelet,
    /// Makes Services lead somewhere.
    KubeProxy,
    /// Runs containers; its shim and its client lie beside it.
    Containerd,
    /// Gives names to Services and pods.
    CoreDns,
    /// runc, the CNI plugins and nft, as Debian packages them, unpacked; the path is runc's.
    NodePrograms,
    /// Prometheus as Debian packages it, which knows remote write 1.0 alone.
    PackagedPrometheus,
    /// Prometheus without service discovery.
    Prometheus,
}

impl Tool {
    /// All of them, the quick ones first.
    pub const ALL: [Self; 19] = [
        Self::PackagedPrometheus,
        Self::Readers,
        Self::Moto,
        Self::Azurite,
        Self::FakeGcs,
        Self::Telemetrygen,
        Self::Collector,
        Self::Minio,
        Self::Etcd,
        Self::KubeApiserver,
        Self::KubeControllers,
        Self::Helm,
        Self::KubeScheduler,
        Self::Kubelet,
        Self::KubeProxy,
        Self::Containerd,
        Self::CoreDns,
        Self::NodePrograms,
        Self::Prometheus,
    ];

    /// The display name.
    pub fn name(self) -> &'static str {
        match self {
            Self::Collector => "otelcol",
            Self::Telemetrygen => "telemetrygen",
            Self::Azurite => "azurite",
            Self::Moto => "moto",
            Self::Readers => "parquet-readers",
            Self::Minio => "minio",
            Self::FakeGcs => "fake-gcs-server",
            Self::Etcd => "etcd",
            Self::KubeApiserver => "kube-apiserver",
            Self::KubeControllers => "kube-controller-manager",
            Self::Helm => "helm",
            Self::KubeScheduler => "kube-scheduler",
            Self::Kubelet => "kubelet",
            Self::KubeProxy => "kube-proxy",
            Self::Containerd => "containerd",
            Self::CoreDns => "coredns",
            Self::NodePrograms => "node-programs",
            Self::PackagedPrometheus => "packaged-prometheus",
            Self::Prometheus => "prometheus",
        }
    }

    /// The pinned version, which is also the cache key. These install with the toolchains named in the README; a newer
    /// one is a change to be tried, not a string to be bumped.
    pub fn version(self) -> &'static str {
        match self {
            // The number after the plus counts changes to the list of components.
            Self::Collector => "0.161.0+4",
            Self::Azurite => "3.37.0",
            Self::Moto => "5.2.5",
            Self::Readers => "pyarrow-26.0.1-duckdb-2.0.0",
            // The distribution's versions suffice: no recent features of runc or CNI are used.
            Self::NodePrograms | Self::PackagedPrometheus => "packaged",
            _ => go::version(self),
        }
    }

    /// The program to start, installing it first if it is not cached and that is allowed.
    pub fn obtain(self) -> Result<PathBuf, Unavailable> {
        let dir = self.dir()?;
        if dir.join(COMPLETE).is_file() {
            return Ok(dir.join(self.program()));
        }
        if std::env::var_os(INSTALL).is_none_or(|value| value != "1") {
            return Err(Unavailable(format!(
                "{} {} is not installed; `cargo run --bin tools` does it",
                self.name(),
                self.version()
            )));
        }
        self.install()
    }

    /// Whether it is compiled here, which takes minutes, and less for many at once ([`Tool::build_together`]).
    pub fn is_built_here(self) -> bool {
        go::is_program(self)
    }

    /// Builds those of `tools` that are missing.
    ///
    /// Errors: the first failure; [`Tool::install`] retries each missing tool on its own.
    pub fn build_together(tools: &[Self]) -> anyhow::Result<()> {
        let mut missing = Vec::new();
        for tool in tools.iter().filter(|tool| tool.is_built_here()) {
            let dir = tool.dir()?;
            if !dir.join(COMPLETE).is_file() {
                missing.push((*tool, dir));
            }
        }
        if missing.is_empty() {
            return Ok(());
        }
        go::install(&missing)
    }

    /// Installs it if it is not there, one process at a time, and gives the program to start.
    pub fn install(self) -> Result<PathBuf, Unavailable> {
        let dir = self.dir()?;
        let what = format!("{} {}", self.name(), self.version());
        self.install_into(&dir)
            .map_err(|error| Unavailable::because(&what, error))?;
        Ok(dir.join(self.program()))
    }

    fn dir(self) -> Result<PathBuf, Unavailable> {
        Ok(cache_root()?.join(self.name()).join(self.version()))
    }

    fn program(self) -> &'static str {
        match self {
            Self::Collector => "build/otelcol",
            Self::Telemetrygen => "bin/telemetrygen",
            Self::Azurite => "node_modules/azurite/dist/src/blob/main.js",
            Self::Moto | Self::Readers => "venv/bin/python",
            Self::Minio => "bin/minio",
            Self::FakeGcs => "bin/fake-gcs-server",
            Self::Etcd => "bin/etcd",
            Self::KubeApiserver => "bin/kube-apiserver",
            Self::KubeControllers => "bin/kube-controller-manager",
            Self::Helm => "bin/helm",
            Self::KubeScheduler => "bin/kube-scheduler",
            Self::Kubelet => "bin/kubelet",
            Self::KubeProxy => "bin/kube-proxy",
            Self::Containerd => "bin/containerd",
            Self::CoreDns => "bin/coredns",
            Self::NodePrograms => "usr/sbin/runc",
            Self::PackagedPrometheus => "usr/bin/prometheus",
            Self::Prometheus => "bin/prometheus",
        }
    }

    fn install_into(self, dir: &Path) -> anyhow::Result<()> {
        fs::create_dir_all(dir).with_context(|| format!("cannot create {}", dir.display()))?;
        let lock = File::create(dir.join("lock"))?;
        lock.lock().context("cannot lock the cache")?;
        if dir.join(COMPLETE).is_file() {
            return Ok(());
        }
        match self {
            Self::Collector => go::install_collector(dir)?,
            Self::NodePrograms => install_debian(dir, NODE_PACKAGES)?,
            Self::PackagedPrometheus => install_debian(dir, &["prometheus"])?,
            Self::Azurite => {
                let package = format!("azurite@{}", self.version());
                // Azurite asks for a newer node than Debian's, and runs on it all the same; its optional native parts
                // do not concern the blob service.
                run(
                    dir,
                    "npm",
                    &[
                        "install",
                        "--no-audit",
                        "--no-fund",
                        "--ignore-scripts",
                        "--prefix",
                        ".",
                        &package,
                    ],
                )?;
            }
            Self::Moto => install_python(dir, &[&format!("moto[s3,server]=={}", self.version())])?,
            Self::Readers => install_python(dir, &["pyarrow==26.0.1", "duckdb==2.0.0"])?,
            _ => go::install(&[(self, dir.to_path_buf())])?,
        }
        let program = dir.join(self.program());
        if !program.exists() {
            bail!("the installation ended well but there is no {}", program.display());
        }
        fs::write(dir.join(COMPLETE), self.version())?;
        Ok(())
    }
}

/// The cache directory.
pub fn cache_root() -> Result<PathBuf, Unavailable> {
    let set = |name: &str| {
        std::env::var_os(name)
            .filter(|value| !value.is_empty())
            .map(PathBuf::from)
    };
    let cache = set("XDG_CACHE_HOME").or_else(|| Some(set("HOME")?.join(".cache")));
    Ok(cache
        .ok_or_else(|| Unavailable("neither XDG_CACHE_HOME nor HOME is set".to_owned()))?
        .join("vivace"))
}

/// Unpacks packages without installing them. Needs apt's lists, which a fresh machine does not have yet; bringing them takes
/// root.
fn install_debian(dir: &Path, packages: &[&str]) -> anyhow::Result<()> {
    let mut arguments = vec!["download", "-q"];
    arguments.extend_from_slice(packages);
    if run(dir, "apt-get", &arguments).is_err() {
        run(dir, "apt-get", &["update", "-q"])?;
        run(dir, "apt-get", &arguments)?;
    }
    for entry in fs::read_dir(dir)? {
        let path = entry?.path();
        if path.extension().is_some_and(|extension| extension == "deb") {
            run(dir, "dpkg-deb", &["-x", &path.to_string_lossy(), "."])?;
        }
    }
    Ok(())
}

fn install_python(dir: &Path, packages: &[&str]) -> anyhow::Result<()> {
    run(dir, "python3", &["-m", "venv", "venv"])?;
    let mut arguments = vec!["-m", "pip", "install", "--quiet", "--disable-pip-version-check"];
    arguments.extend_from_slice(packages);
    run(dir, &dir.join("venv/bin/python").to_string_lossy(), &arguments)
}

/// Runs one installer politely, with its output in `install.log`.
fn run(dir: &Path, program: &str, arguments: &[&str]) -> anyhow::Result<()> {
    let log = File::options()
        .create(true)
        .append(true)
        .open(dir.join("install.log"))?;
    let status = Command::new("nice")
        .args(["-n", "10", "timeout", INSTALL_SECONDS_MAX, program])
        .args(arguments)
        .current_dir(dir)
        .env("GOBIN", dir.join("bin"))
        .env("CGO_ENABLED", "0")
        .env("GOFLAGS", "-buildvcs=false")
        // A module that wants a newer Go is reported, not answered by fetching a toolchain.
        .env("GOTOOLCHAIN", "local")
        // A compiler that collects its garbage seldom takes a fifth less time.
        .env("GOGC", "400")
        .env("GOMEMLIMIT", "1536MiB")
        .stdin(std::process::Stdio::null())
        .stdout(log.try_clone()?)
        .stderr(log)
        .status()
        .with_context(|| format!("cannot run {program}"))?;
    if status.success() {
        return Ok(());
    }
    let log = fs::read_to_string(dir.join("install.log")).unwrap_or_default();
    let last = log
        .lines()
        .rev()
        .find(|line| !line.trim().is_empty())
        .unwrap_or("no output");
    bail!("{program} {}: {status}: {last}", arguments.first().unwrap_or(&""))
}
