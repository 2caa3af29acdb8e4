//! Container images without Docker or a Dockerfile: a program and a CA bundle, as an OCI layout in a tar with Docker's
//! `manifest.json`, which `ctr image import`, `docker load`, `podman load` and `skopeo` accept.
//!
//! A static program, as the script `release` builds it, brings nothing of the host. A dynamically linked one, as the tests use,
//! brings the host's shared libraries.
//!
//! **Always holds:** an image holds only the files that the program needs, and they belong to root; the same files give
//! the same image, byte for byte.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Read as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Context as _;
use aws_lc_rs::digest::SHA256;
use serde_json::json;

/// Path of the system CA bundle, in the image and on most machines.
const AUTHORITIES: &str = "/etc/ssl/certs/ca-certificates.crt";
/// The user that the chart's pods run as.
const USER: &str = "10001:10001";
const BLOCK: usize = 512;

/// A container image: its name, and the host files to include, keyed by their path in the image.
#[derive(Debug, Clone)]
pub struct Image {
    pub name: String,
    entrypoint: String,
    environment: Vec<String>,
    executable: Executable,
    files: BTreeMap<String, PathBuf>,
}

impl Image {
    /// An image that starts this program. The shared libraries of a dynamically linked program are included.
    pub fn of(name: &str, program: &Path) -> anyhow::Result<Self> {
        let file = program
            .file_name()
            .context("a program without a name")?
            .to_string_lossy();
        let entrypoint = format!("/{file}");
        let mut files = BTreeMap::from([(entrypoint.clone(), program.to_path_buf())]);
        if Path::new(AUTHORITIES).is_file() {
            files.insert(AUTHORITIES.to_owned(), PathBuf::from(AUTHORITIES));
        }
        let executable = Executable::read(program).with_context(|| program.display().to_string())?;
        let libraries = if executable.is_dynamic {
            libraries(program)?
        } else {
            Vec::new()
        };
        for library in &libraries {
            files.insert(library.clone(), std::fs::canonicalize(library)?);
        }
        Ok(Self {
            name: name.to_owned(),
            entrypoint,
            environment: Vec::from_iter(library_path(&libraries)),
            executable,
            files,
        })
    }

    /// Replaces the host's CA bundle.
    pub fn set_ca_bundle(&mut self, file: PathBuf) {
        self.files.insert(AUTHORITIES.to_owned(), file);
    }

    /// Whether the image holds shared libraries of this machine.
    pub fn has_host_libraries(&self) -> bool {
        self.executable.is_dynamic
    }

    /// Writes the image as a tar with an OCI layout.
    pub fn write(&self, to: &Path) -> anyhow::Result<()> {
        let (layer, architecture) = (self.layer()?, self.executable.architecture);
        let config = json!({
            "architecture": architecture,
            "os": "linux",
            "config": {"Entrypoint": [self.entrypoint], "Env": self.environment, "User": USER},
            "rootfs": {"type": "layers", "diff_ids": [digest(&layer)]},
        })
        .to_string()
        .into_bytes();
        let part = |kind: &str, bytes: &[u8]| {
            let kind = format!("application/vnd.oci.image.{kind}");
            json!({"mediaType": kind, "digest": digest(bytes), "size": bytes.len()})
        };
        let manifest = json!({
            "schemaVersion": 2,
            "mediaType": "application/vnd.oci.image.manifest.v1+json",
            "config": part("config.v1+json", &config),
            "layers": [part("layer.v1.tar", &layer)],
        })
        .to_string()
        .into_bytes();
        let mut described = part("manifest.v1+json", &manifest);
        described["platform"] = json!({"architecture": architecture, "os": "linux"});
        described["annotations"] = json!({"io.containerd.image.name": qualified(&self.name)});
        let index = json!({"schemaVersion": 2, "manifests": [described]}).to_string();

        let mut tar = Vec::with_capacity(layer.len() + 64 * BLOCK);
        put(&mut tar, "oci-layout", 0o644, br#"{"imageLayoutVersion":"1.0.0"}"#);
        let path = |blob: &[u8]| format!("blobs/{}", digest(blob).replace(':', "/"));
        for blob in [&layer, &config, &manifest] {
            put(&mut tar, &path(blob), 0o644, blob);
        }
        // Docker's classic image store reads only this file.
        let of_docker = json!([{"Config": path(&config), "RepoTags": [self.name], "Layers": [path(&layer)]}]);
        put(&mut tar, "manifest.json", 0o644, of_docker.to_string().as_bytes());
        put(&mut tar, "index.json", 0o644, index.as_bytes());
        end(&mut tar);
        std::fs::write(to, tar).with_context(|| format!("cannot write {}", to.display()))
    }

    fn layer(&self) -> anyhow::Result<Vec<u8>> {
        let mut tar = Vec::new();
        let mut folders = BTreeSet::new();
        for path in self.files.keys() {
            let parents = Path::new(path)
                .ancestors()
                .skip(1)
                .filter(|parent| *parent != Path::new("/"));
            folders.extend(parents.map(|parent| parent.display().to_string()));
        }
        for folder in folders {
            header(
                &mut tar,
                &format!("{}/", folder.trim_start_matches('/')),
                0o755,
                0,
                b'5',
            );
        }
        for (path, file) in &self.files {
            let bytes = std::fs::read(file).with_context(|| format!("cannot read {}", file.display()))?;
            put(&mut tar, path.trim_start_matches('/'), 0o755, &bytes);
        }
        end(&mut tar);
        Ok(tar)
    }
}

/// The facts of a program's ELF headers that its image depends on.
#[derive(Debug, Clone, Copy)]
struct Executable {
    architecture: &'static str,
    is_dynamic: bool,
}

impl Executable {
    fn read(program: &Path) -> anyhow::Result<Self> {
        let mut headers = Vec::new();
        std::fs::File::open(program)?.take(64 << 10).read_to_end(&mut headers)?;
        Self::parse(&headers).context("not a Linux program for amd64 or arm64")
    }

    fn parse(elf: &[u8]) -> Option<Self> {
        const PT_INTERP: usize = 3;
        let number = |at: usize, bytes: usize| {
            let field = elf.get(at..)?.get(..bytes)?;
            Some(field.iter().rfold(0, |number, byte| number << 8 | usize::from(*byte)))
        };
        // 64 bits, little-endian.
        elf.strip_prefix(b"\x7fELF\x02\x01")?;
        let architecture = match number(18, 2)? {
            62 => "amd64",
            183 => "arm64",
            _ => return None,
        };
        let (table, entry_bytes, entries) = (number(32, 8)?, number(54, 2)?, number(56, 2)?);
        let mut is_dynamic = false;
        for entry in 0..entries {
            is_dynamic |= number(table.checked_add(entry * entry_bytes)?, 4)? == PT_INTERP;
        }
        Some(Self {
            architecture,
            is_dynamic,
        })
    }
}

/// A name with its registry. containerd stores a name as it is written, and the kubelet asks for the expanded one.
fn qualified(name: &str) -> String {
    match name.split_once('/') {
        None => format!("docker.io/library/{name}"),
        Some((host, _)) if host.contains(['.', ':']) || host == "localhost" => name.to_owned(),
        Some(_) => format!("docker.io/{name}"),
    }
}

fn digest(bytes: &[u8]) -> String {
    let hash = aws_lc_rs::digest::digest(&SHA256, bytes);
    let hex: String = hash.as_ref().iter().map(|byte| format!("{byte:02x}")).collect();
    format!("sha256:{hex}")
}

/// Paths of the libraries a program is linked with, the loader included; none for a static one.
fn libraries(program: &Path) -> anyhow::Result<Vec<String>> {
    let output = Command::new("ldd").arg(program).output().context("cannot run ldd")?;
    anyhow::ensure!(
        output.status.success(),
        "{} needs the shared libraries of another platform: link it statically",
        program.display()
    );
    let output = String::from_utf8_lossy(&output.stdout).into_owned();
    Ok(output.lines().filter_map(library).map(str::to_owned).collect())
}

/// The variable that names the libraries' folders, because the image lacks the host's `ld.so.cache`.
fn library_path(libraries: &[String]) -> Option<String> {
    let folders = libraries.iter().filter_map(|path| Some(path.rsplit_once('/')?.0));
    let folders = Vec::from_iter(BTreeSet::from_iter(folders));
    (!folders.is_empty()).then(|| format!("LD_LIBRARY_PATH={}", folders.join(":")))
}

/// The path in a line of ldd: `name => path (address)` or `path (address)`.
fn library(line: &str) -> Option<&str> {
    let path = line.split_once("=>").map_or(line, |(_, path)| path).trim();
    let path = path.split(" (").next()?.trim();
    path.starts_with('/').then_some(path)
}

/// Appends a file to a tar.
fn put(tar: &mut Vec<u8>, name: &str, mode: u32, bytes: &[u8]) {
    header(tar, name, mode, bytes.len(), b'0');
    tar.extend_from_slice(bytes);
    tar.resize(tar.len().next_multiple_of(BLOCK), 0);
}

fn end(tar: &mut Vec<u8>) {
    tar.resize(tar.len() + 2 * BLOCK, 0);
}

/// Appends a ustar header. The name field is limited to 100 bytes.
fn header(tar: &mut Vec<u8>, name: &str, mode: u32, size: usize, kind: u8) {
    let mut block = [0_u8; BLOCK];
    let mut set = |at: usize, text: &str| block[at..at + text.len()].copy_from_slice(text.as_bytes());
    assert!(name.len() <= 100, "{name} is too long for a tar of this kind");
    set(0, name);
    set(100, &format!("{mode:07o}"));
    set(108, "0000000");
    set(116, "0000000");
    set(124, &format!("{size:011o}"));
    set(136, "00000000000");
    set(148, "        ");
    set(257, "ustar");
    set(263, "00");
    block[156] = kind;
    let sum: u32 = block.iter().map(|byte| u32::from(*byte)).sum();
    block[148..155].copy_from_slice(format!("{sum:06o}\0").as_bytes());
    tar.extend_from_slice(&block);
}

#[cfg(test)]
mod tests {
    //! Tests of the parsing of `ldd` output and of the image archive.

    use super::*;

    #[test]
    fn library_paths_are_parsed_from_ldd_output() {
        for (line, wanted) in [
            ("\tlinux-vdso.so.1 (0x00007f)", None),
            (
                "\tlibc.so.6 => /lib/x86_64-linux-gnu/libc.so.6 (0x00007f)",
                Some("/lib/x86_64-linux-gnu/libc.so.6"),
            ),
            (
                "\t/lib64/ld-linux-x86-64.so.2 (0x00007f)",
                Some("/lib64/ld-linux-x86-64.so.2"),
            ),
            ("\tstatically linked", None),
            ("\tlibx.so => not found", None),
        ] {
            assert_eq!(library(line), wanted, "{line}");
        }
    }

    #[test]
    fn the_loader_is_told_the_folder_of_each_library() {
        let libraries = ["/opt/gcc/lib/libgcc_s.so.1", "/lib/libc.so.6", "/lib/libm.so.6"].map(str::to_owned);
        assert_eq!(library_path(&libraries).unwrap(), "LD_LIBRARY_PATH=/lib:/opt/gcc/lib");
        assert_eq!(library_path(&[]), None);
    }

    #[test]
    fn a_name_without_a_registry_is_expanded_as_the_kubelet_does() {
        assert_eq!(qualified("vivace:1"), "docker.io/library/vivace:1");
        assert_eq!(qualified("team/vivace:1"), "docker.io/team/vivace:1");
        for name in ["ghcr.io/team/vivace:1", "localhost/vivace:1", "registry:5000/vivace:1"] {
            assert_eq!(qualified(name), name);
        }
    }

    #[test]
    fn architecture_and_linking_come_from_the_program() {
        let mut elf = [0_u8; 120];
        elf[..6].copy_from_slice(b"\x7fELF\x02\x01");
        (elf[18], elf[32], elf[54], elf[56], elf[64]) = (183, 64, 56, 1, 1);
        let found = Executable::parse(&elf).unwrap();
        assert_eq!((found.architecture, found.is_dynamic), ("arm64", false));
        (elf[18], elf[64]) = (62, 3);
        let found = Executable::parse(&elf).unwrap();
        assert_eq!((found.architecture, found.is_dynamic), ("amd64", true));
        assert!(Executable::parse(&elf[..60]).is_none() && Executable::parse(b"#!/bin/sh").is_none());
    }

    #[test]
    fn an_image_is_a_tar_of_a_layout() {
        let dir = std::env::temp_dir().join(format!("vivace-image-{}", std::process::id()));
        std::fs::create_dir_all(&dir).unwrap();
        let image = Image::of("vivace.local/true:1", Path::new("/bin/true")).unwrap();
        let (one, two) = (dir.join("one.tar"), dir.join("two.tar"));
        image.write(&one).unwrap();
        image.write(&two).unwrap();
        assert_eq!(std::fs::read(&one).unwrap(), std::fs::read(&two).unwrap());
        let listed = Command::new("tar").arg("-tf").arg(&one).output().unwrap();
        assert!(listed.status.success(), "{}", String::from_utf8_lossy(&listed.stderr));
        let names = String::from_utf8(listed.stdout).unwrap();
        assert!(
            names.starts_with("oci-layout\nblobs/sha256/") && names.ends_with("index.json\n"),
            "{names}"
        );
        assert!(image.files.contains_key("/true") && image.has_host_libraries());
        let of_docker = Command::new("tar").arg("-xOf").arg(&one).arg("manifest.json").output();
        let of_docker: serde_json::Value = serde_json::from_slice(&of_docker.unwrap().stdout).unwrap();
        assert_eq!(of_docker[0]["RepoTags"][0], "vivace.local/true:1");
        for blob in [&of_docker[0]["Config"], &of_docker[0]["Layers"][0]] {
            assert!(names.lines().any(|name| name == blob), "{blob}");
        }
        std::fs::remove_dir_all(&dir).unwrap();
    }
}
