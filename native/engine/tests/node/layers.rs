//! Dependencies between the engine's modules point one way. The compiler ensures that between crates, but allows cycles
//! within one, so this reads the sources.

use std::fs;
use std::path::{Path, PathBuf};

/// From the bottom up: each may use only those before it.
const CRATES: [(&str, &str); 3] = [
    ("raft", "raft_types snapshot transport consensus"),
    (
        "session",
        "partitions access config session records protocol coordination tickets growth pace observer pending \
         delivery requests routed_watches parameters router events client",
    ),
    ("engine", "partitions hosted surroundings node stopped"),
];
const KV: &str = "op lock_keys prefixes record storage state watch commands snapshot reshape split_history reader \
                  remote_watch machine scratch saved";
/// `state` stands for the `state` folders of all subjects.
const NODE: &str = "peers state apply core topology monitoring leadership connectivity repair space \
                    reads writes machine backup partition_service membership bootstrap service history report run \
                    machine_kind closing launch partitions gateway coordinated api session";

fn native() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..")
}

/// The code of a file or a folder, without comments and tests.
fn code(path: &Path) -> String {
    if ["tests", "queue_tests", "fuzz", "core_panics", "released_messages"]
        .iter()
        .any(|tests| path.file_stem().unwrap() == *tests)
    {
        return String::new();
    }
    if path.is_dir() {
        return fs::read_dir(path).unwrap().map(|entry| code(&entry.unwrap().path())).collect();
    }
    if path.extension().is_none_or(|ending| ending != "rs") {
        return String::new();
    }
    let text = fs::read_to_string(path).unwrap();
    let lines = text.split_inclusive('\n').take_while(|line| !line.ends_with("mod tests {\n"));
    lines.filter(|line| !line.trim_start().starts_with("//")).collect()
}

/// The layers that the `path` behind a prefix such as `crate::` names: `a::B` or `{a, b}`.
fn modules_in(path: &str) -> Vec<&str> {
    let paths =
        path.strip_prefix('{').map_or(vec![path], |group| group.split('}').next().unwrap().split(',').collect());
    paths.into_iter().map(|path| layer_of(path.trim())).collect()
}

fn layer_of(path: &str) -> &str {
    let module = path.split(|c: char| !c.is_alphanumeric() && c != '_').next().unwrap();
    let is_subject = NODE.split(' ').any(|layer| layer == module);
    if is_subject && path[module.len()..].starts_with("::state::") { "state" } else { module }
}

/// The layer and the code of each module in `folder`. The state of a node's subject is a layer of its own.
fn modules(folder: &str) -> Vec<(String, String)> {
    let mut modules = Vec::new();
    for entry in fs::read_dir(native().join(folder)).unwrap() {
        let path = entry.unwrap().path();
        let name = path.file_stem().unwrap().to_str().unwrap().to_owned();
        if folder == "engine/src/node" && path.join("state").is_dir() {
            modules.push(("state".to_owned(), code(&path.join("state"))));
        }
        modules.push((name, code(&path)));
    }
    modules
}

/// Where a module in `folder` uses one that is not below it in `layers`.
fn upwards(folder: &str, prefix: &str, layers: &str) -> Vec<String> {
    let level = |module: &str| layers.split(' ').position(|layer| layer == module);
    let mut found = Vec::new();
    for (user, code) in modules(folder) {
        for used in code.split(prefix).skip(1).flat_map(modules_in) {
            if level(used).is_none() || level(used) > level(&user) {
                found.push(format!("{user} uses {prefix}{used}"));
            }
        }
    }
    found
}

#[test]
fn modules_use_only_those_below_them() {
    let found = [
        CRATES.map(|(name, layers)| upwards(&format!("{name}/src"), "crate::", layers)).concat(),
        upwards("engine/src/node", "crate::node::", NODE),
        upwards("store/src/kv", "crate::kv::", KV),
    ]
    .concat();
    assert!(found.is_empty(), "Move the code down, or give its module a place in this test: {found:#?}");
}

#[test]
fn each_storage_engine_is_used_only_by_its_own_module() {
    let source = native().join("store/src");
    for (module, usage) in [("sled", "use sled::"), ("sled", "sled::Error"), ("fjall", "use fjall::")] {
        let uses = |path: &Path| code(path).matches(usage).count();
        assert_eq!(uses(&source), uses(&source.join("kv/storage").join(module)), "{usage}");
    }
}
