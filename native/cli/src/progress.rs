//! A progress line on the terminal.

use std::io::{self, IsTerminal, Write};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread;
use std::time::Duration;

use quorate_engine::{Meter, Phase};

const INTERVAL: Duration = Duration::from_millis(100);
const CLEAR_LINE: &str = "\r\x1b[K";

/// Runs `work`, and shows `meter` on standard error if that is a terminal.
pub fn showing<T>(meter: &Meter, work: impl FnOnce() -> T) -> T {
    if !io::stderr().is_terminal() {
        return work();
    }
    thread::scope(|scope| {
        let (_working, finished) = mpsc::channel::<()>();
        scope.spawn(move || -> io::Result<()> {
            while finished.recv_timeout(INTERVAL) == Err(RecvTimeoutError::Timeout) {
                write!(io::stderr(), "{CLEAR_LINE}{}", meter.read().map(line).unwrap_or_default())?;
            }
            write!(io::stderr(), "{CLEAR_LINE}")
        });
        work()
    })
}

fn line(Phase { name, done, total, .. }: Phase) -> String {
    match (done * 100).checked_div(total) {
        Some(percent) => format!("{name}: {} of {} MiB ({percent}%)", done >> 20, total >> 20),
        None => format!("{name} ..."),
    }
}
