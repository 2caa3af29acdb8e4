//! Runs a range of seeds, each in its own process, so that runs share no state.

use std::process::Command;
use std::str::FromStr;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

/// A range of seeds.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Seeds {
    from: u64,
    to: u64,
}

impl Seeds {
    pub(crate) fn one(seed: u64) -> Self {
        Self {
            from: seed,
            to: seed + 1,
        }
    }
}

impl FromStr for Seeds {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let parts = text.split_once("..").ok_or("not FROM..TO")?;
        let number = |part: &str| part.parse().map_err(|error| format!("{part:?}: {error}"));
        let (from, to) = (number(parts.0)?, number(parts.1)?);
        if from < to {
            Ok(Self { from, to })
        } else {
            Err("the range is empty".to_owned())
        }
    }
}

/// Runs one seed in its own process; returns its last output and whether it passed.
pub(crate) fn one(seed: u64, more: &[&str]) -> std::io::Result<(String, bool)> {
    let output = Command::new(std::env::current_exe()?)
        .args(["--seed", &seed.to_string()])
        .args(more)
        .output()?;
    let text = String::from_utf8_lossy(&output.stdout).into_owned() + &String::from_utf8_lossy(&output.stderr);
    Ok((text.trim_end().to_owned(), output.status.success()))
}

/// Runs all seeds; returns whether all passed.
pub(crate) fn run(seeds: Seeds, jobs: usize, twice: bool, flags: &[&str]) -> std::io::Result<bool> {
    let (next, all_passed) = (AtomicU64::new(seeds.from), AtomicBool::new(true));
    let work = || -> std::io::Result<()> {
        loop {
            let seed = next.fetch_add(1, Ordering::Relaxed);
            if seed >= seeds.to {
                return Ok(());
            }
            let (output, mut passed) = one(seed, flags)?;
            println!("{output}");
            if twice {
                let (again, _) = one(seed, flags)?;
                if again != output {
                    println!("seed {seed} is not deterministic: {again}");
                    passed = false;
                }
            }
            if !passed {
                all_passed.store(false, Ordering::Relaxed);
            }
        }
    };
    in_parallel(jobs, work)?;
    Ok(all_passed.into_inner())
}

/// Runs `work` on `jobs` threads at once.
pub(crate) fn in_parallel(jobs: usize, work: impl Fn() -> std::io::Result<()> + Sync) -> std::io::Result<()> {
    std::thread::scope(|scope| {
        let threads: Vec<_> = (0..jobs.max(1)).map(|_| scope.spawn(&work)).collect();
        for thread in threads {
            thread.join().expect("running a process does not panic")?;
        }
        Ok(())
    })
}
