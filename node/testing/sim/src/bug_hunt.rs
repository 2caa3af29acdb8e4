//! Seeded bugs: switches one on for a run, and searches for a seed that finds it.
//!
//! A simulation that finds nothing proves nothing by itself. Each seeded bug is a plausible mistake, at the place where
//! it would have been made; if no seed of a few hundred finds it, the scenarios or the checker have a gap.

use std::sync::atomic::{AtomicU64, Ordering};

use seeded_bugs::SeededBug;

use crate::seed_runner;

/// Switches a seeded bug on.
///
/// Errors: the name is unknown, or this program was built without seeded bugs.
pub(crate) fn enable(name: &str) -> anyhow::Result<()> {
    let bug = named(name)?;
    #[cfg(feature = "seeded-bugs")]
    seeded_bugs::select(bug);
    #[cfg(not(feature = "seeded-bugs"))]
    anyhow::bail!("{} is not compiled in: build with --features seeded-bugs", bug.name());
    #[cfg(feature = "seeded-bugs")]
    Ok(())
}

fn named(name: &str) -> anyhow::Result<SeededBug> {
    let known = SeededBug::ALL.iter().copied().find(|bug| bug.name() == name);
    known.ok_or_else(|| {
        let names: Vec<_> = SeededBug::ALL.iter().map(|bug| bug.name()).collect();
        anyhow::anyhow!("no such seeded bug: {name}; there are {}", names.join(", "))
    })
}

/// Searches for each seeded bug, or for one, and prints the seed that finds it. Returns whether all were found.
pub(crate) fn find_all(only: Option<&str>, seeds: u64, jobs: usize) -> anyhow::Result<bool> {
    let wanted = match only {
        Some(name) => vec![named(name)?],
        None => SeededBug::ALL.to_vec(),
    };
    enable(wanted[0].name())?;
    let mut all = true;
    for bug in wanted {
        match find(bug, seeds, jobs)? {
            Some((seed, output)) => println!("{:<22} seed {seed:>3}: {output}", bug.name()),
            None => {
                println!("{:<22} NOT FOUND in {seeds} seeds", bug.name());
                all = false;
            }
        }
    }
    Ok(all)
}

/// The first seed that finds the bug, and its failure message.
fn find(bug: SeededBug, seeds: u64, jobs: usize) -> anyhow::Result<Option<(u64, String)>> {
    let (next, found) = (AtomicU64::new(0), parking_lot::Mutex::new(None));
    let work = || -> std::io::Result<()> {
        while found.lock().is_none() {
            let seed = next.fetch_add(1, Ordering::Relaxed);
            if seed >= seeds {
                break;
            }
            let (output, passed) = seed_runner::one(seed, &["--seeded-bug", bug.name()])?;
            if !passed && let Some(why) = product_failure(&output) {
                let mut found = found.lock();
                if found.as_ref().is_none_or(|(earlier, _)| *earlier > seed) {
                    *found = Some((seed, why.to_owned()));
                }
            }
        }
        Ok(())
    };
    std::thread::scope(|scope| {
        let threads: Vec<_> = (0..jobs.max(1)).map(|_| scope.spawn(work)).collect();
        for thread in threads {
            thread.join().expect("running a process does not panic")?;
        }
        Ok::<_, std::io::Error>(())
    })?;
    Ok(found.into_inner())
}

/// The first line of a failed run's reason. `None` if the harness failed, which says nothing about the bug.
fn product_failure(output: &str) -> Option<&str> {
    let why = output.split_once("BROKEN: ").map_or(output, |(_, why)| why);
    (!why.starts_with("harness: ")).then(|| why.lines().next().unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failure_of_the_harness_finds_no_bug() {
        let lost = product_failure("seed 3: BROKEN: I1 a span is lost\nits history");
        assert_eq!(lost, Some("I1 a span is lost"));
        let stuck = product_failure("seed 3: BROKEN: harness: runtime and threads waited for each other");
        assert_eq!(stuck, None);
    }
}
