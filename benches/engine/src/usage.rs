//! What a process has consumed, including its threads that have ended.

use quorate_engine::Failure;

/// The unit of the times in `/proc/PID/stat` (`USER_HZ` is 100).
const TICK_US: u64 = 10_000;

/// Totals since the process started.
pub struct Usage {
    /// User and system time.
    pub cpu_us: u64,
    /// The bytes passed to `write`, `pwrite` and `writev`, for files and sockets alike.
    pub written: u64,
}

/// The usage of the process `pid`. Fails with `Io` without /proc.
pub fn of(pid: u32) -> Result<Usage, Failure> {
    let read = |file| {
        let path = format!("/proc/{pid}/{file}");
        std::fs::read_to_string(&path).map_err(|error| Failure::io(format!("Reading {path}"), &error))
    };
    let usage = parse(&read("stat")?, &read("io")?);
    usage.ok_or_else(|| Failure::internal(format!("The files in /proc/{pid} have an unknown format.")))
}

fn parse(stat: &str, io: &str) -> Option<Usage> {
    let times = stat.rsplit_once(") ")?.1.split(' ').skip(11).take(2);
    let ticks: u64 = times.map(|ticks| ticks.parse::<u64>().ok()).sum::<Option<_>>()?;
    let written = io.lines().find_map(|line| line.strip_prefix("wchar: "))?.parse().ok()?;
    Some(Usage { cpu_us: ticks * TICK_US, written })
}
