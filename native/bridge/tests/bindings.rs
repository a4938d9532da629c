//! Generates the JVM's copy of the engine's numbers and limits, and fails when the checked-in files are stale.

use std::fmt::Debug;
use std::path::Path;

use quorate_engine::access::{Action, Resource};
use quorate_engine::cluster_version::{BASELINE, STRICT_MACHINES};
use quorate_engine::coordination::{Contact, NoticeKind};
use quorate_engine::records::{ApplyRecord, EventRecord};
use quorate_engine::session::{Consistency, Kind, Op, Queue};
use quorate_engine::{Code, limits};

const REGENERATE: &str = "make generate";

/// Pairs of a name in Clojure and a value.
type Constants = Vec<(String, u64)>;

macro_rules! variants {
    ($prefix:literal, $type:ty) => {
        <$type>::ALL.map(|variant| (format!("{}-{}", $prefix, kebab_case(variant)), variant as u64)).to_vec()
    };
}

/// These limits, and the longest timeout.
macro_rules! limits {
    ($($name:ident),+) => {
        vec![
            $((stringify!($name).to_lowercase().replace('_', "-"), limits::$name as u64),)+
            ("timeout-ms-max".to_owned(), limits::TIMEOUT_MAX.as_millis() as u64),
        ]
    };
}

fn clojure_limits() -> Constants {
    limits!(
        ASKS_MAX,
        ASK_ANSWER_BYTES_MAX,
        CLIENT_SESSION_MS_MAX,
        CRON_TRANSITIONS_MAX,
        DECLARED_MAX,
        ENTRY_BYTES_MAX,
        FRAME_BYTES_MAX,
        HANDSHAKE_FRAME_BYTES_MAX,
        IN_FLIGHT_MAX,
        KEY_BYTES_MAX,
        PARTITIONS_MAX,
        POLL_BUFFER_BYTES_MIN,
        SCAN_ENTRIES_MAX,
        SESSION_MS,
        SNAPSHOT_CHUNK_BYTES,
        TOKEN_LEASE_MS,
        WATCHES_MAX
    )
}

fn java_limits() -> Constants {
    limits!(BUNDLE_BYTES_MAX)
}

/// The `:error` of a code in Clojure. Callers never see the codes that have none.
fn keyword(code: Code) -> Option<String> {
    match code {
        Code::Moved | Code::Busy => None,
        Code::Closed => Some(":raft/shutdown".into()),
        Code::Timeout => Some(":raft/command-timeout".into()),
        Code::NoNumber => Some(":data/no-number".into()),
        _ => Some(format!(":raft/{}", kebab_case(code))),
    }
}

/// `AddressInUse` → `address-in-use`
fn kebab_case(variant: impl Debug) -> String {
    let mut name = String::new();
    for letter in format!("{variant:?}").chars() {
        if letter.is_uppercase() && !name.is_empty() {
            name.push('-');
        }
        name.push(letter.to_ascii_lowercase());
    }
    name
}

/// `address-in-use` → `ADDRESS_IN_USE`
fn java_name(name: &str) -> String {
    name.to_uppercase().replace('-', "_")
}

fn clojure() -> String {
    let sections: [(&str, Constants); 13] = [
        ("Kind in session.rs", variants!("kind", Kind)),
        ("Op in session.rs", variants!("op", Op)),
        ("Consistency in session.rs", variants!("consistency", Consistency)),
        ("Queue in session.rs", variants!("queue", Queue)),
        ("EventRecord in records.rs", variants!("event", EventRecord)),
        ("ApplyRecord in records.rs", variants!("apply", ApplyRecord)),
        ("Action in access/questions.rs", variants!("action", Action)),
        ("Resource in access/questions.rs", variants!("resource", Resource)),
        ("NoticeKind in coordination/notice.rs", variants!("notice", NoticeKind)),
        ("Contact in coordination/contact.rs", variants!("contact", Contact)),
        ("limits.rs", clojure_limits()),
        (
            "cluster_version.rs",
            vec![
                ("baseline-cluster-version".into(), BASELINE.into()),
                ("strict-machines-version".into(), STRICT_MACHINES.into()),
            ],
        ),
        ("Code in error.rs", variants!("code", Code)),
    ];
    let mut out = format!(
        ";; Generated; do not edit. To regenerate:\n;;   {REGENERATE}\n(ns quorate.impl.codec.abi\n  \
         \"The engine's numbers and limits. They are declared and documented in the crates in `native`.\")\n"
    );
    for (source, constants) in sections {
        out += &format!("\n;; {source}\n");
        out.extend(constants.iter().map(|(name, value)| format!("(def ^:const {name} {value})\n")));
    }
    let entry = |code: Code| Some(format!("code-{} {}", kebab_case(code), keyword(code)?));
    let entries: Vec<String> = Code::ALL.into_iter().filter_map(entry).collect();
    out + &format!("\n(def error-keywords\n  \"The `:error` of each code.\"\n  {{{}}})\n", entries.join("\n   "))
}

fn java() -> String {
    let field = |(name, value): (String, u64)| format!("    public static final int {} = {value};\n", java_name(&name));
    let fields: String = java_limits().into_iter().map(field).collect();
    format!(
        "// Generated; do not edit. To regenerate:\n//   {REGENERATE}\npackage quorate.impl;\n\n\
         /** The engine's limits. They are declared and documented in {{@code native/base/src/limits.rs}}. */\n\
         public final class Limits {{\n{fields}\n    private Limits() {{\n    }}\n}}\n"
    )
}

#[test]
fn the_generated_files_are_current() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let files = [("clj/src/quorate/impl/codec/abi.clj", clojure()), ("clj/java/quorate/impl/Limits.java", java())];
    for (file, expected) in files {
        if std::env::var_os("QUORATE_REWRITE").is_some() {
            std::fs::write(root.join(file), &expected).expect("the file is writable");
        }
        let found = std::fs::read_to_string(root.join(file)).expect("the file exists");
        assert!(found == expected, "{file} is stale. Run: {REGENERATE}");
    }
}

/// Released Java types are frozen, so they are written by hand, and codes after `Busy` stay out of the enum.
#[test]
fn the_released_java_constants_agree_with_the_engine() {
    let codes = include_str!("../../../clj/java/quorate/jni/Code.java");
    for code in &Code::ALL[..Code::Busy as usize] {
        let member = format!("    {}({})", java_name(&kebab_case(code)), *code as u8);
        assert!(codes.contains(&member), "Code.java lacks {member}");
    }
    let native = include_str!("../../../clj/java/quorate/jni/Native.java");
    for field in [
        format!("int EVENTS = {};", Queue::Events as u8),
        format!("int APPLY = {};", Queue::Apply as u8),
        format!("int BUFFER_BYTES_MIN = {} << 10;", limits::POLL_BUFFER_BYTES_MIN >> 10),
    ] {
        assert!(native.contains(&field), "Native.java lacks {field}");
    }
}

#[test]
fn the_java_classes_expect_this_version() {
    let java = include_str!("../../../clj/java/quorate/jni/NativeLibrary.java");
    assert!(java.contains(&format!("String VERSION = \"{}\";", env!("CARGO_PKG_VERSION"))));
}

#[test]
fn a_code_is_found_by_its_number() {
    assert_eq!(Code::of(3), Some(Code::Overloaded));
    assert_eq!(Code::of(0), None);
    assert_eq!(Code::of(Code::ALL.len() as u8 + 1), None);
}
