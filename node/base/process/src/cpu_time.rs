//! The user and system time of this process and of its threads, from proc(5).

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::Path;
use std::time::Duration;

use crate::cpu::{BACKGROUND_THREAD, JOB_THREAD};

const OWN_PROCESS: &str = "/proc/self";

/// The time of the whole process.
pub fn cpu_time() -> Option<Duration> {
    Some(Stat::read(Path::new(OWN_PROCESS))?.time)
}

/// The CPU time that has been used up to one moment; zero without `/proc`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct CpuTime {
    pub total: Duration,
    /// By thread id, because the time of a thread disappears with it.
    threads: BTreeMap<OsString, Stat>,
}

impl CpuTime {
    pub fn now() -> Self {
        Self::below(Path::new(OWN_PROCESS))
    }

    fn below(process: &Path) -> Self {
        let threads = std::fs::read_dir(process.join("task")).into_iter().flatten().flatten();
        let threads = threads.filter_map(|thread| Some((thread.file_name(), Stat::read(&thread.path())?)));
        Self {
            threads: threads.collect(),
            total: Stat::read(process).map(|stat| stat.time).unwrap_or_default(),
        }
    }

    /// The time since `earlier` outside the runtimes of lower priority.
    pub fn foreground_since(&self, earlier: &Self) -> Duration {
        self.since(earlier, Work::Foreground)
    }

    /// The time since `earlier` in the runtime of jobs.
    pub fn jobs_since(&self, earlier: &Self) -> Duration {
        self.since(earlier, Work::Jobs)
    }

    /// Threads that have ended meanwhile are left out.
    fn since(&self, earlier: &Self, work: Work) -> Duration {
        let before = |thread| earlier.threads.get(thread).map_or(Duration::ZERO, |stat| stat.time);
        let threads = self.threads.iter().filter(|(_, stat)| stat.work == work);
        threads
            .map(|(thread, stat)| stat.time.saturating_sub(before(thread)))
            .sum()
    }
}

/// The kind of work for which a thread's CPU time is counted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Work {
    Foreground,
    Queries,
    Jobs,
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct Stat {
    work: Work,
    time: Duration,
}

impl Stat {
    fn read(folder: &Path) -> Option<Self> {
        // Fields 14 and 15, in ticks, counted after the parenthesis that ends the thread's name.
        let stat = std::fs::read_to_string(folder.join("stat")).ok()?;
        let (head, fields) = stat.rsplit_once(')')?;
        let mut ticks = fields.split_whitespace().skip(11).take(2).map(str::parse::<u64>);
        let total = ticks.next()?.ok()? + ticks.next()?.ok()?;
        Some(Self {
            work: match head.split_once('(')?.1 {
                BACKGROUND_THREAD => Work::Queries,
                JOB_THREAD => Work::Jobs,
                _ => Work::Foreground,
            },
            // 100 ticks a second on every Linux that Rust runs on (USER_HZ is part of the kernel's interface).
            time: Duration::from_millis(total * 10),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Reads a process whose threads have these ids, names and user ticks. Each also has one system tick.
    fn read(threads: &[(u32, &str, u64)]) -> CpuTime {
        let process = tempfile::tempdir().unwrap();
        for (id, name, ticks) in threads {
            let folder = process.path().join(format!("task/{id}"));
            std::fs::create_dir_all(&folder).unwrap();
            let stat = format!("{id} ({name}) S 1 1 1 0 -1 0 0 0 0 0 {ticks} 1 0 0 20 0");
            std::fs::write(folder.join("stat"), stat).unwrap();
        }
        CpuTime::below(process.path())
    }

    #[test]
    fn foreground_time_leaves_out_background_threads_and_those_that_have_ended() {
        let earlier = read(&[(1, "a) b", 10), (2, "background", 10), (3, "ends", 500)]);
        let later = read(&[(1, "a) b", 30), (2, "background", 900), (4, "new", 4)]);
        assert_eq!(later.foreground_since(&earlier), Duration::from_millis(250));
    }

    #[test]
    fn the_time_of_jobs_is_apart_from_that_of_queries_and_senders() {
        let earlier = read(&[(1, "main", 10), (2, "background", 10), (3, "jobs", 10)]);
        let later = read(&[(1, "main", 20), (2, "background", 900), (3, "jobs", 50)]);
        let times = [later.foreground_since(&earlier), later.jobs_since(&earlier)];
        assert_eq!(times, [100, 400].map(Duration::from_millis));
    }
}
