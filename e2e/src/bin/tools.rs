//! Installs tools of the end-to-end suite into the cache: the usual ones, with `full` all, or only those named.
//!
//! Prints one line per tool, which ends with the program's path. Fails if one could not be installed, after trying all.

use std::time::Instant;

use anyhow::{Context as _, ensure};
use vivace_e2e::tools::Tool;

fn main() -> anyhow::Result<()> {
    let mut missing = Vec::new();
    for tool in wanted(&std::env::args().skip(1).collect::<Vec<_>>())? {
        let started = Instant::now();
        let (name, version) = (tool.name(), tool.package().version);
        match tool.install() {
            Ok(program) => {
                let seconds = started.elapsed().as_secs();
                println!("{name:24} {version:28} {seconds:4} s  {}", program.display());
            }
            Err(error) => {
                eprintln!("{name} {version}: {error:#}");
                missing.push(name);
            }
        }
    }
    ensure!(missing.is_empty(), "not installed: {}", missing.join(", "));
    Ok(())
}

fn wanted(names: &[String]) -> anyhow::Result<Vec<Tool>> {
    let all = [&Tool::DEFAULT[..], &Tool::FULL].concat();
    let named = |name: &String| {
        let tool = all.iter().copied().find(|tool| tool.name() == name);
        let known: Vec<_> = all.iter().map(|tool| tool.name()).collect();
        tool.with_context(|| format!("there is no tool {name}; there are {}", known.join(", ")))
    };
    match names {
        [] => Ok(Tool::DEFAULT.to_vec()),
        [only] if only == "full" => Ok(all),
        _ => names.iter().map(named).collect(),
    }
}
