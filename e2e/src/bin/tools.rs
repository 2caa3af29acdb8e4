//! Installs every tool of the end-to-end suite into the cache, or only those named, and reports the results.
//!
//! An unavailable tool is reported and does not fail the run. Its tests are skipped with a `SKIPPED:` line.

use std::thread;
use std::time::Instant;

use vivace_e2e::tools::{Tool, cache_root};

fn main() -> anyhow::Result<()> {
    let wanted: Vec<String> = std::env::args().skip(1).collect();
    println!("tools are kept in {}", cache_root()?.display());
    let is_wanted = |tool: &Tool| wanted.is_empty() || wanted.iter().any(|name| name == tool.name());
    let tools = Tool::ALL.into_iter().filter(is_wanted);
    let (built, packaged): (Vec<Tool>, Vec<Tool>) = tools.partition(|tool| tool.is_built_here());
    thread::scope(|scope| {
        // Downloads are network-bound and builds are CPU-bound, so they run in parallel.
        scope.spawn(|| packaged.iter().for_each(|tool| install(*tool)));
        let started = Instant::now();
        let outcome = Tool::build_together(&built);
        println!("built together in {} s", started.elapsed().as_secs());
        if let Err(error) = outcome {
            println!("the joint build failed: {error:#}; building each tool separately");
        }
        built.iter().for_each(|tool| install(*tool));
    });
    Ok(())
}

fn install(tool: Tool) {
    let started = Instant::now();
    let result = tool.install();
    let seconds = started.elapsed().as_secs();
    let (name, version) = (tool.name(), tool.version());
    match result {
        Ok(program) => println!("{name:20} {version:36} {seconds:4} s  {}", program.display()),
        Err(reason) => println!("{name:20} {version:36} {seconds:4} s  UNAVAILABLE: {reason}"),
    }
}
