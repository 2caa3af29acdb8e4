//! CPU time of a process, from `/proc`.

use anyhow::Context as _;

/// User and system time of a process so far, in seconds.
pub fn cpu_seconds(pid: u32) -> anyhow::Result<[f64; 2]> {
    let stat = std::fs::read_to_string(format!("/proc/{pid}/stat"))?;
    // The second field, the name, is in parentheses and may contain any character. User and system time are fields 14
    // and 15.
    let (_, after_name) = stat.rsplit_once(')').context("no name in /proc/<pid>/stat")?;
    let mut fields = after_name.split_whitespace().skip(11).map(str::parse::<f64>);
    let mut next = || fields.next().context("too few fields in /proc/<pid>/stat");
    let ticks = rustix::param::clock_ticks_per_second() as f64;
    Ok([next()?? / ticks, next()?? / ticks])
}
