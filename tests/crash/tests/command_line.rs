//! The exit status of `crash`, which is all that `make release-check` looks at.
#![allow(clippy::unwrap_used)]

use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};

use rustix::process::{Pid, Signal, kill_process};

#[test]
fn an_interrupted_run_does_not_pass() {
    let dir = tempfile::tempdir().unwrap();
    let mut command = Command::new(env!("CARGO_BIN_EXE_crash"));
    command.args(["damage", "--alone", "20", "--among-three", "0", "--dir"]).arg(dir.path());
    let mut run = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();

    // The seed is printed once the signal handlers are installed.
    let mut seed = String::new();
    BufReader::new(run.stdout.as_mut().unwrap()).read_line(&mut seed).unwrap();
    assert!(seed.starts_with("seed "), "{seed}");
    kill_process(Pid::from_child(&run), Signal::INT).unwrap();

    let output = run.wait_with_output().unwrap();
    let errors = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(2), "{errors}");
    assert!(errors.contains("A signal interrupted the run"), "{errors}");
}
