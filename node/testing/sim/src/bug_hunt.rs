//! Seeded bugs: switches one on for a run, and searches for a seed that finds it.
//!
//! A simulation that finds nothing proves nothing by itself. Each seeded bug is a plausible mistake, at the place where
//! it would have been made; if no seed of a few hundred finds it, the scenarios or the checker have a gap.

use std::sync::atomic::{AtomicBool, Ordering};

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
pub(crate) fn find_all(only: Option<&str>, seeds: u64, jobs: usize, flags: &[&str]) -> anyhow::Result<bool> {
    let wanted = match only {
        Some(name) => vec![named(name)?],
        None => SeededBug::ALL.to_vec(),
    };
    enable(wanted[0].name())?;
    let (wanted, all_found) = (parking_lot::Mutex::new(wanted.into_iter()), AtomicBool::new(true));
    let next = || wanted.lock().next();
    seed_runner::in_parallel(jobs, || {
        while let Some(bug) = next() {
            let search = find(bug.name(), seeds, |seed, bug| {
                seed_runner::one(seed, &[flags, bug].concat())
            })?;
            all_found.fetch_and(matches!(search, Search::Found(..)), Ordering::Relaxed);
            let result = match search {
                Search::Found(seed, why) => format!("seed {seed:>3}: {why}"),
                Search::FailsAnyway(seed) => format!("NOT FOUND: seed {seed} also fails without it"),
                Search::Missed => format!("NOT FOUND in {seeds} seeds"),
            };
            println!("{:<26} {result}", bug.name());
        }
        Ok(())
    })?;
    Ok(all_found.into_inner())
}

#[derive(Debug, PartialEq, Eq)]
enum Search {
    /// The first seed that finds the bug, and its failure message.
    Found(u64, String),
    FailsAnyway(u64),
    Missed,
}

fn find(
    bug: &str,
    seeds: u64,
    run: impl Fn(u64, &[&str]) -> std::io::Result<(String, bool)>,
) -> std::io::Result<Search> {
    for seed in 0..seeds {
        let (output, passed) = run(seed, &["--seeded-bug", bug])?;
        if !passed && let Some(why) = product_failure(&output) {
            return Ok(match run(seed, &[])? {
                (_, true) => Search::Found(seed, why.to_owned()),
                (_, false) => Search::FailsAnyway(seed),
            });
        }
    }
    Ok(Search::Missed)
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

    #[test]
    fn a_seed_that_fails_without_the_bug_does_not_find_it() {
        let search = |fails: fn(u64, bool) -> bool| {
            let run = |seed, bug: &[&str]| Ok(("BROKEN: I1".to_owned(), !fails(seed, !bug.is_empty())));
            find("bug", 5, run).unwrap()
        };
        assert_eq!(
            search(|seed, has_bug| has_bug && seed >= 2),
            Search::Found(2, "I1".to_owned())
        );
        assert_eq!(search(|seed, _| seed == 2), Search::FailsAnyway(2));
        assert_eq!(search(|_, _| false), Search::Missed);
    }
}
