//! The engine must build and run without a JVM: nothing that it depends on, however indirectly, is `jni`.
//! Its code for particular operating systems is in one module.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

fn tree(package: &str) -> String {
    cargo_tree(&format!("--edges normal,build -p {package}"))
}

fn cargo_tree(selection: &str) -> String {
    let arguments = ["tree", "--offline", "--locked", "--prefix", "none", "--format", "{p} {f}"];
    let out = Command::new(env!("CARGO")).args(arguments).args(selection.split(' ')).output().expect("cargo runs");
    assert!(out.status.success(), "{}", String::from_utf8_lossy(&out.stderr));
    String::from_utf8_lossy(&out.stdout).into_owned()
}

#[test]
fn the_engine_depends_on_no_jni_and_the_bridge_does() {
    let names_jni = |tree: &str| tree.lines().any(|line| line.starts_with("jni"));
    assert!(!names_jni(&tree("quorate-engine")));
    assert!(names_jni(&tree("quorate-bridge")));
}

/// Otherwise `make test` would compile the engine again after `make demo`, and the rest of `make ci` once more.
#[test]
fn the_demo_and_all_tests_share_one_build_of_the_engine() {
    let features = "--features quorate-bridge/echo,quorate-engine/like-tests";
    let tests = cargo_tree(&format!("--edges normal,build,dev --workspace {features}"));
    let demo = cargo_tree(&format!("--edges normal,build -p quorate-bridge {features}"));
    let built: BTreeSet<&str> = tests.lines().map(|line| line.trim_end_matches(" (*)")).collect();
    let different: Vec<&str> = demo.lines().filter(|line| !built.contains(line.trim_end_matches(" (*)"))).collect();
    assert!(different.is_empty(), "Add what the tests enable in these to the feature like-tests: {different:?}");
}

fn sources(dir: &Path) -> Vec<PathBuf> {
    let paths = fs::read_dir(dir).expect("the sources exist").map(|entry| entry.expect("they can be listed").path());
    paths.flat_map(|path| if path.is_dir() { sources(&path) } else { vec![path] }).collect()
}

/// The build for Windows is rare, so this notices first. Tests run only on Linux, and may use anything.
#[test]
fn only_the_platform_module_names_an_operating_system() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let is_test = |path: &Path| path.strip_prefix(&root).is_ok_and(|path| path.to_string_lossy().contains("tests"));
    let is_specific = |path: &Path| {
        let source = fs::read_to_string(path).expect("the sources are text");
        let code = source.split("\nmod tests {").next().unwrap_or_default();
        ["os::unix", "os::fd", "os::windows", "rustix", "winapi", "target_os"].iter().any(|name| code.contains(name))
    };
    let crates = ["base", "store", "raft", "session", "engine"].map(|name| root.join(name).join("src"));
    let mut found: Vec<_> =
        crates.iter().flat_map(|dir| sources(dir)).filter(|path| !is_test(path) && is_specific(path)).collect();
    found.sort();
    assert_eq!(found, ["unix.rs", "windows.rs"].map(|name| root.join("base/src/runtime/platform").join(name)));
}
