//! Catches and reports panics without their formatted messages, which may quote keys and values: sled prints whole
//! trees. A report has the source location, and the message only if that is a string literal.
//!
//! Rust's default hook prints every message to standard error before anything can catch it, so this module installs its
//! own. In a Rust program, panics that have nothing to do with the storage still go to the program's hook.

use std::any::Any;
use std::backtrace::{Backtrace, BacktraceStatus};
use std::cell::Cell;
use std::fmt;
use std::io::{self, Write as _};
use std::panic::{self, AssertUnwindSafe, Location, PanicHookInfo};
use std::sync::Once;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use tokio::task::JoinError;

use super::chance::is_inline;

/// The crates that hold keys and values, and may panic on threads of their own.
const STORAGE_CRATES: [&str; 4] = ["sled", "fjall", "lsm-tree", "raft-engine"];

static WITHHOLD_ALL: AtomicBool = AtomicBool::new(false);

thread_local! {
    /// Whether this thread is inside [`catch`].
    static CATCHING: Cell<bool> = const { Cell::new(false) };
    /// Where this thread panicked last.
    static LOCATION: Cell<Option<String>> = const { Cell::new(None) };
}

/// What may be reported of a panic. It displays as "panicked at FILE:LINE: MESSAGE", without a full stop.
#[derive(Debug)]
pub struct Panic {
    location: Option<String>,
    literal: Option<&'static str>,
    /// The operating system's error, if the message quotes one.
    pub os_error: Option<io::Error>,
}

impl Panic {
    /// The panic that was just caught on this thread.
    pub fn caught(payload: &(dyn Any + Send)) -> Panic {
        Panic::new(payload, LOCATION.take())
    }

    /// The panic that ended another thread or task. Its location is on standard error.
    pub fn joined(payload: &(dyn Any + Send)) -> Panic {
        Panic::new(payload, None)
    }

    fn new(payload: &(dyn Any + Send), location: Option<String>) -> Panic {
        let os_error = payload.downcast_ref::<String>().and_then(|text| os_error_in(text));
        Panic { location, literal: payload.downcast_ref::<&'static str>().copied(), os_error }
    }
}

impl fmt::Display for Panic {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("panicked")?;
        if let Some(location) = &self.location {
            write!(f, " at {location}")?;
        }
        match (self.literal, &self.os_error) {
            (Some(literal), _) => write!(f, ": {}", literal.trim_end_matches('.')),
            (None, Some(error)) => write!(f, ": {error}"),
            (None, None) => f.write_str(" (the message is withheld, since it may contain stored data)"),
        }
    }
}

/// The operating system's error in a `text` that quotes the `Debug` form of an [`io::Error`].
pub fn os_error_in(text: &str) -> Option<io::Error> {
    let (_, rest) = text.split_once("Os { code: ")?;
    let code = rest.split_once(',')?.0.parse::<u8>().ok()?;
    Some(io::Error::from_raw_os_error(code.into()))
}

/// Runs `work`, which handles stored data, and catches its panic.
pub fn catch<T>(work: impl FnOnce() -> T) -> Result<T, Panic> {
    install_hook();
    let outer = CATCHING.replace(true);
    let result = panic::catch_unwind(AssertUnwindSafe(work));
    CATCHING.set(outer);
    result.map_err(|payload| Panic::caught(payload.as_ref()))
}

/// Why a task has no result. Use this instead of displaying `error`, which quotes the message of a panic.
pub fn task_failure(error: JoinError) -> String {
    match error.try_into_panic() {
        Ok(payload) => format!("the task {}", Panic::joined(payload.as_ref())),
        Err(_) => "the task was cancelled".to_owned(),
    }
}

/// Keeps the formatted messages of all panics off standard error. For programs that have no Rust code but ours.
pub fn withhold_all() {
    WITHHOLD_ALL.store(true, Ordering::Relaxed);
    install_hook();
}

fn install_hook() {
    static INSTALLED: Once = Once::new();
    // The hook cannot be changed during a panic.
    if INSTALLED.is_completed() || thread::panicking() {
        return;
    }
    INSTALLED.call_once(|| {
        let previous = panic::take_hook();
        panic::set_hook(Box::new(move |info| {
            let location = info.location().map(shortened);
            // This fails only while the thread is ending.
            let _ = LOCATION.try_with(|last| last.set(location.clone()));
            if must_withhold(info) { print(&Panic::new(info.payload(), location)) } else { previous(info) }
        }));
    });
}

fn must_withhold(info: &PanicHookInfo<'_>) -> bool {
    let in_storage =
        || info.location().is_some_and(|location| location.file().split(['/', '\\']).any(is_storage_crate));
    let sensitive = WITHHOLD_ALL.load(Ordering::Relaxed) || CATCHING.get() || in_storage();
    // A simulation has no real data, and its own hook must see every panic.
    sensitive && !info.payload().is::<&'static str>() && !is_inline()
}

/// Whether `directory` is that of a storage crate: its name, perhaps with a version.
fn is_storage_crate(directory: &str) -> bool {
    let name = directory.trim_end_matches(|c: char| c.is_ascii_digit() || c == '.' || c == '-');
    STORAGE_CRATES.contains(&name)
}

/// `location` from the crate's directory on.
fn shortened(location: &Location<'_>) -> String {
    let file = location.file().replace('\\', "/");
    let directory = file.rfind("/src/").and_then(|source| file[..source].rfind('/'));
    format!("{}:{}", &file[directory.map_or(0, |slash| slash + 1)..], location.line())
}

fn print(panic: &Panic) {
    let mut report = format!("thread '{}' {panic}\n", thread::current().name().unwrap_or("<unnamed>"));
    let backtrace = Backtrace::capture();
    if backtrace.status() == BacktraceStatus::Captured {
        report += &backtrace.to_string();
    }
    // There is nowhere to report that standard error is closed.
    let _ = io::stderr().write_all(report.as_bytes());
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use std::process::Command;

    use super::*;
    use crate::runtime::durable::blocking;

    const SECRET: &str = "hunter2";
    const CHILD: &str = "QUORATE_TEST_PANICS";

    #[test]
    fn a_report_has_the_location_and_only_a_literal_message() {
        let formatted = catch(|| panic!("the value is {SECRET}")).unwrap_err().to_string();
        assert!(formatted.starts_with("panicked at base/src/runtime/panics.rs:"), "{formatted}");
        assert!(!formatted.contains("the value"), "{formatted}");
        assert!(catch(|| panic!("No such page.")).unwrap_err().to_string().ends_with(": No such page"));
        let full = catch(|| std::fs::write("/dev/full", SECRET).unwrap()).unwrap_err();
        assert!(full.to_string().contains("No space left"), "{full}");
    }

    #[tokio::test]
    async fn the_message_of_a_task_is_withheld() {
        let failure = blocking::<()>(|| panic!("the value is {SECRET}")).await.unwrap_err();
        assert!(failure.message.contains("panicked") && !failure.message.contains(SECRET), "{failure}");
    }

    fn make_sled_dump_its_tree() {
        let dir = tempfile::tempdir().unwrap();
        let db = sled::open(dir.path()).unwrap();
        for n in 0..400 {
            db.insert([(n / 20) as u8, 255, 255, 255, 255, 255, (n % 20) as u8], SECRET).unwrap();
        }
        db.iter().rev().for_each(drop);
    }

    /// Runs itself in another process, to read its standard error.
    #[test]
    fn standard_error_has_the_messages_of_the_host_program_but_not_those_of_the_storage() {
        if let Ok(mode) = std::env::var(CHILD) {
            catch(|| panic!("the value is {SECRET}")).unwrap_err();
            match mode.as_str() {
                "all" => withhold_all(),
                _ => drop(thread::spawn(make_sled_dump_its_tree).join().unwrap_err()),
            }
            thread::spawn(move || panic!("the host's own {mode}")).join().unwrap_err();
            return;
        }
        for (mode, hosts_own) in [("storage", true), ("all", false)] {
            let mut child = Command::new(std::env::current_exe().unwrap());
            let output =
                child.args(["--nocapture", "panics::tests::standard_error"]).env(CHILD, mode).output().unwrap();
            let printed = String::from_utf8_lossy(&output.stderr);
            assert!(output.status.success() && !printed.contains(SECRET), "{printed}");
            assert!(printed.contains("panicked at base/src/runtime/panics.rs:"), "{printed}");
            assert_eq!(printed.contains("panicked at sled-0.34.7/src/iter.rs"), mode == "storage", "{printed}");
            assert!(!printed.contains("104, 117, 110"), "the secret in decimal bytes");
            assert_eq!(printed.contains("the host's own"), hosts_own, "{printed}");
        }
    }
}
