//! Writes the container images of `vivace` and `vivace-operator` from their latest builds:
//! `cargo run --release --bin image -- DIR [REGISTRY]`. `VIVACE_BIN` and `VIVACE_OPERATOR_BIN` name other binaries,
//! and `VIVACE_CA_BUNDLE` another CA bundle than the host's.

use std::path::{Path, PathBuf};

use anyhow::Context as _;
use vivace_image::Image;

fn main() -> anyhow::Result<()> {
    let mut args = std::env::args().skip(1);
    let usage = "usage: cargo run --release --bin image -- DIR [REGISTRY]";
    let dir = PathBuf::from(args.next().context(usage)?);
    let registry = args.next().map(|registry| format!("{registry}/")).unwrap_or_default();
    std::fs::create_dir_all(&dir)?;
    for (name, variable) in [("vivace", "VIVACE_BIN"), ("vivace-operator", "VIVACE_OPERATOR_BIN")] {
        let program = std::env::var_os(variable).map_or_else(|| latest_build(name), |path| Ok(path.into()))?;
        let mut image = Image::of(&format!("{registry}{name}:{}", env!("CARGO_PKG_VERSION")), &program)?;
        if let Some(bundle) = std::env::var_os("VIVACE_CA_BUNDLE") {
            image.set_ca_bundle(bundle.into());
        }
        if image.has_host_libraries() {
            eprintln!("warning: {name} is linked dynamically, so its image holds this machine's libraries");
        }
        let file = dir.join(format!("{name}.tar"));
        image.write(&file)?;
        println!("{}: {} from {}", file.display(), image.name, program.display());
    }
    Ok(())
}

/// The newer of a binary's release and debug builds, in the target directory of this program.
fn latest_build(name: &str) -> anyhow::Result<PathBuf> {
    let this = std::env::current_exe()?;
    let target = this.ancestors().nth(2).unwrap_or(Path::new("target"));
    let builds = ["release", "debug"].map(|profile| target.join(profile).join(name));
    let modified = |path: &PathBuf| path.metadata().and_then(|file| file.modified()).ok();
    let latest = builds.into_iter().filter(|path| path.is_file()).max_by_key(modified);
    latest.with_context(|| format!("no {name} binary in {}: run `cargo build --release`", target.display()))
}
