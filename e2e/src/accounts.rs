//! A process's resource usage, as the kernel accounts it.

use anyhow::Context as _;

/// User and system time of a process so far, in seconds.
pub fn cpu_seconds(pid: u32) -> anyhow::Result<[f64; 2]> {
    let stat = std::fs::read_to_string(format!("/proc/{pid}/stat"))?;
    // The name, second, is in parentheses and may hold anything; user and system time are 14th and 15th.
    let (_, after_name) = stat.rsplit_once(')').context("no name in /proc/<pid>/stat")?;
    let mut fields = after_name.split_whitespace().skip(11).map(str::parse::<f64>);
    let mut next = || fields.next().context("too few fields in /proc/<pid>/stat");
    let ticks = rustix::param::clock_ticks_per_second() as f64;
    Ok([next()?? / ticks, next()?? / ticks])
}
