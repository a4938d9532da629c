//! The configuration of a session, as an EDN map in UTF-8, read into the engine's own types.
//!
//! `:engine` says what to open, and so which other keys there are:
//!
//! ```text
//! {:engine :node :name "a" :servers {"a" "127.0.0.1:7001"} :data-dir "d" ...}  ; the default, see `read_node`
//! {:engine :group :node 1 :group "orders" ...}                ; beside the running node with that handle
//! {:engine :client :name "app" :servers ["127.0.0.1:23000"] ...}
//! {:engine :archive :data-dir "d"}                            ; a stopped node's directory
//! {:engine :echo ...}                                         ; only with the Cargo feature `echo`
//! ```
//! A key whose value is nil counts as absent. The JVM has already checked what users write, so an unknown key here
//! means that its table of settings and this file disagree.

use std::collections::BTreeMap;
use std::path::PathBuf;

use edn_rs::Edn;
use quorate_engine::config::{ClientConfig, ClientPort, MachineKind, NodeConfig, TlsFiles, TokenSource, TransportKind};
use quorate_engine::partitions::Layout;
use quorate_engine::{Failure, Storage};
use tracing::level_filters::LevelFilter;

#[cfg(any(test, feature = "echo"))]
use crate::echo::EchoConfig;
use crate::edn_shape;

const MACHINES: &[(&str, MachineKind)] = &[("kv", MachineKind::KeyValue), ("hosted", MachineKind::Hosted)];

/// The parsed configuration.
#[derive(Debug)]
pub struct Settings {
    /// The log level for the whole process, when the map gives one.
    pub log_level: Option<LevelFilter>,
    /// The memory budget of the whole process, when the map gives one.
    pub native_memory_bytes: Option<u64>,
    /// The process's memory limit, if it has one.
    pub memory_limit_bytes: Option<u64>,
    /// The budget was chosen, not derived from that limit.
    pub fixed_memory_budget: bool,
    /// Which engine, with its own configuration.
    pub engine: Engine,
}

/// The engines there are.
#[derive(Debug)]
pub enum Engine {
    /// A member of a cluster.
    Node(Box<NodeConfig>),
    /// A named group beside the node with this handle.
    Group(i64, Box<NodeConfig>),
    /// A client of a cluster.
    Client(Box<ClientConfig>),
    /// The history of a stopped node, in this data directory.
    Archive(PathBuf),
    /// The echo, see [`crate::echo`].
    #[cfg(any(test, feature = "echo"))]
    Echo(EchoConfig),
}

#[derive(Clone, Copy)]
enum Kind {
    Node,
    Group,
    Client,
    Archive,
    Echo,
}

/// Parses a configuration. Fails with `Invalid`; the message names the key.
pub fn read(text: &[u8]) -> Result<Settings, Failure> {
    let text = std::str::from_utf8(text).map_err(|_| Failure::invalid("The configuration is not UTF-8."))?;
    edn_shape::check(text)?;
    let mut fields = Fields::parse(text)?;
    let kinds = [
        ("node", Kind::Node),
        ("group", Kind::Group),
        ("client", Kind::Client),
        ("archive", Kind::Archive),
        ("echo", Kind::Echo),
    ];
    let kind = fields.choice("engine", &kinds)?.unwrap_or(Kind::Node);
    let log_level = fields.log_level()?;
    let native_memory_bytes = fields.number("native-memory-bytes")?;
    let memory_limit_bytes = fields.number("memory-limit-bytes")?;
    let fixed_memory_budget = fields.flag("fixed-memory-budget")?.unwrap_or(false);
    let engine = match kind {
        Kind::Node => Engine::Node(Box::new(read_node(&mut fields)?)),
        Kind::Group => {
            let node = fields.number("node")?.ok_or_else(|| missing("node"))?;
            Engine::Group(node as i64, Box::new(read_group(&mut fields)?))
        }
        Kind::Client => Engine::Client(Box::new(read_client(&mut fields)?)),
        Kind::Archive => Engine::Archive(fields.data_dir()?.into()),
        #[cfg(any(test, feature = "echo"))]
        Kind::Echo => Engine::Echo(read_echo(&mut fields)?),
        #[cfg(not(any(test, feature = "echo")))]
        Kind::Echo => {
            return Err(Failure::invalid(
                "This native library was built without the echo engine, which is only for testing Quorate itself. \
                 Remove :engine :echo, or build with `cargo build -p quorate-bridge --features echo`.",
            ));
        }
    };
    fields.refuse_unknown()?;
    Ok(Settings { log_level, native_memory_bytes, memory_limit_bytes, fixed_memory_budget, engine })
}

/// Parses a log level. Fails with `Invalid`; `what` names the setting in the message.
pub fn log_level(name: &str, what: &str) -> Result<LevelFilter, Failure> {
    match name {
        "off" => Ok(LevelFilter::OFF),
        "error" => Ok(LevelFilter::ERROR),
        "warn" => Ok(LevelFilter::WARN),
        "info" => Ok(LevelFilter::INFO),
        "debug" => Ok(LevelFilter::DEBUG),
        "trace" => Ok(LevelFilter::TRACE),
        _ => Err(Failure::invalid(format!(
            "{what} is {name:?}; it must be one of off, error, warn, info, debug, trace."
        ))),
    }
}

#[cfg(any(test, feature = "echo"))]
fn read_echo(fields: &mut Fields) -> Result<EchoConfig, Failure> {
    use quorate_engine::limits::IN_FLIGHT_MAX;

    let in_flight = fields.number("in-flight")?.unwrap_or(IN_FLIGHT_MAX as u64);
    if in_flight == 0 || in_flight > IN_FLIGHT_MAX as u64 {
        return Err(Failure::invalid(format!(":in-flight is {in_flight}; it must be 1 to {IN_FLIGHT_MAX}.")));
    }
    Ok(EchoConfig {
        name: fields.string("name")?.unwrap_or_else(|| "echo".into()),
        mirror: fields.flag("mirror")?.unwrap_or(false),
        in_flight: in_flight as usize,
    })
}

fn read_node(fields: &mut Fields) -> Result<NodeConfig, Failure> {
    let name = fields.string("name")?.ok_or_else(|| missing("name"))?;
    let servers = fields.servers()?.ok_or_else(|| missing("servers"))?;
    let mut config = NodeConfig::new(name, servers, fields.data_dir()?);
    config.listen = fields.string("listen")?;
    read_machine(fields, &mut config)?;
    set(&mut config.heartbeat_ms, fields.number("heartbeat-ms")?);
    set(&mut config.election_timeout_ms, fields.number("election-timeout-ms")?);
    set(&mut config.retry_ms, fields.number("retry-ms")?);
    let transports = [("tcp", TransportKind::Tcp), ("host", TransportKind::Host), ("either", TransportKind::Either)];
    set(&mut config.transport, fields.choice("transport", &transports)?);
    set(&mut config.session_ms, fields.number("session-ms")?);
    set(&mut config.pause_ms, fields.number("pause-ms")?);
    set(&mut config.join_only, fields.flag("join-only")?);
    set(&mut config.replace_after_ms, fields.number("replace-after-ms")?);
    set(&mut config.read_replica, fields.flag("read-replica")?);
    set(&mut config.read_replica_ttl_ms, fields.number("read-replica-ttl-ms")?);
    set(&mut config.client_ttl_ms, fields.number("client-ttl-ms")?);
    config.disk_reserve_bytes = fields.number("disk-reserve-bytes")?;
    set(&mut config.compaction_reserve, fields.flag("compaction-reserve")?);
    config.quota_bytes = fields.number("quota-bytes")?;
    config.zone = fields.string("zone")?;
    config.split_bytes = fields.number("split-bytes")?;
    config.clients = fields.client_port()?;
    set(&mut config.audit_writes, fields.flag("audit-writes")?);
    let (split_keys, everywhere) = (fields.keys("split-at")?, fields.keys("everywhere")?);
    config.partitions = match fields.number("replicas")? {
        None if !split_keys.is_empty() => return Err(missing("replicas")),
        replicas => replicas.map(|replicas| Layout { replicas: replicas as usize, split_keys, everywhere }),
    };
    config.tls = fields.tls()?;
    set(&mut config.insecure, fields.flag("insecure")?);
    Ok(config)
}

fn read_client(fields: &mut Fields) -> Result<ClientConfig, Failure> {
    let name = fields.string("name")?.ok_or_else(|| missing("name"))?;
    let mut config = ClientConfig::new(name, fields.strings("servers")?.ok_or_else(|| missing("servers"))?);
    // The usual error would quote the secret.
    config.token = fields.string("token").map_err(|_| Failure::invalid(":token must be a string."))?;
    let supplier = fields.flag("token-supplier")?.and_then(|given| given.then_some(TokenSource::Host));
    config.token_source = fields.string("token-file")?.map(|path| TokenSource::File(path.into())).or(supplier);
    set(&mut config.discover, fields.flag("discover")?);
    set(&mut config.rejoin, fields.flag("rejoin")?);
    config.ca = fields.string("ca")?.map(PathBuf::from);
    config.group = fields.string("group")?;
    set(&mut config.insecure, fields.flag("insecure")?);
    set(&mut config.machine, fields.choice("machine", MACHINES)?);
    set(&mut config.session_ms, fields.number("session-ms")?);
    set(&mut config.pause_ms, fields.number("pause-ms")?);
    Ok(config)
}

/// The rest of its configuration is its node's, see [`NodeConfig::within`].
fn read_group(fields: &mut Fields) -> Result<NodeConfig, Failure> {
    let mut config = NodeConfig::new("", fields.servers()?.unwrap_or_default(), "");
    config.group = Some(fields.string("group")?.ok_or_else(|| missing("group"))?);
    read_machine(fields, &mut config)?;
    Ok(config)
}

fn read_machine(fields: &mut Fields, config: &mut NodeConfig) -> Result<(), Failure> {
    set(&mut config.machine, fields.choice("machine", MACHINES)?);
    config.machine_name = fields.string("machine-name")?;
    config.snapshot_format = fields.string("snapshot-format")?;
    // A number that is too large is refused when the configuration is validated.
    let version = fields.number("machine-version")?.map(|version| u32::try_from(version).unwrap_or(u32::MAX));
    set(&mut config.machine_version, version);
    set(&mut config.machine_traits.migrates, fields.flag("machine-migrates")?);
    config.machine_traits.initial_state = fields.number("initial-state-digest")?;
    set(&mut config.machine_readers, fields.strings("machine-readers")?);
    set(&mut config.strict_kind, fields.flag("strict-kind")?);
    config.storage = fields.choice("storage", &[("sled", Storage::Sled), ("fjall", Storage::Fjall)])?;
    if let Some(commands) = fields.number("snapshot-commands")? {
        (config.snapshot_commands, config.snapshot_commands_fixed) = (commands, true);
    }
    set(&mut config.log_keep_entries, fields.number("log-keep-entries")?);
    set(&mut config.log_keep_bytes, fields.number("log-keep-bytes")?);
    set(&mut config.log_bytes, fields.number("log-bytes")?);
    set(&mut config.keep_history, fields.number("keep-history")?);
    set(&mut config.history_retention_ms, fields.number("history-retention-ms")?);
    set(&mut config.forward, fields.flag("forward")?);
    set(&mut config.snapshots, fields.flag("snapshots")?);
    set(&mut config.snapshot_timeout_ms, fields.number("snapshot-timeout-ms")?);
    Ok(())
}

fn set<T>(field: &mut T, given: Option<T>) {
    if let Some(value) = given {
        *field = value;
    }
}

fn missing(key: &str) -> Failure {
    Failure::invalid(format!("The configuration needs :{key}."))
}

fn wrong(key: &str, expected: &str, found: &Edn) -> Failure {
    Failure::invalid(format!(":{key} must be {expected}, not {found}."))
}

/// The map by key name. The known keys are those that have been asked for.
struct Fields {
    unread: BTreeMap<String, Edn>,
    known: Vec<&'static str>,
}

impl Fields {
    fn data_dir(&mut self) -> Result<String, Failure> {
        self.string("data-dir")?.filter(|dir| !dir.is_empty()).ok_or_else(|| missing("data-dir"))
    }

    fn parse(text: &str) -> Result<Fields, Failure> {
        // The parser's errors quote the text, which may hold tokens.
        let parsed =
            quorate_engine::panics::catch(|| text.parse::<Edn>()).ok().and_then(Result::ok).ok_or_else(|| {
                Failure::invalid(
                    "The configuration cannot be read: it is not valid EDN. Check its numbers and escapes.",
                )
            })?;
        let Edn::Map(map) = parsed else {
            return Err(Failure::invalid("The configuration must be one EDN map."));
        };
        Fields::of(map)
    }

    fn of(map: edn_rs::Map) -> Result<Fields, Failure> {
        let mut fields = BTreeMap::new();
        for (key, value) in map.to_map() {
            let name = key
                .strip_prefix(':')
                .ok_or_else(|| Failure::invalid(format!("The configuration's key {key} is not a keyword.")))?;
            if value == Edn::Empty {
                return Err(Failure::invalid(format!(":{name} has no value.")));
            }
            fields.insert(name.to_string(), value);
        }
        Ok(Fields { unread: fields, known: Vec::new() })
    }

    fn refuse_unknown(&self) -> Result<(), Failure> {
        self.unread.keys().next().map_or(Ok(()), |unknown| {
            let known = self.known.join(" :");
            Err(Failure::invalid(format!("The configuration key :{unknown} is unknown; known are :{known}.")))
        })
    }

    fn take(&mut self, key: &'static str) -> Option<Edn> {
        self.known.push(key);
        self.unread.remove(key).filter(|value| *value != Edn::Nil)
    }

    fn string(&mut self, key: &'static str) -> Result<Option<String>, Failure> {
        match self.take(key) {
            None => Ok(None),
            Some(Edn::Str(text)) => Ok(Some(text)),
            Some(other) => Err(wrong(key, "a string", &other)),
        }
    }

    fn strings(&mut self, key: &'static str) -> Result<Option<Vec<String>>, Failure> {
        let invalid = || Failure::invalid(format!(":{key} must be a vector of strings."));
        let string = |item| if let Edn::Str(text) = item { Ok(text) } else { Err(invalid()) };
        match self.take(key) {
            None => Ok(None),
            Some(Edn::Vector(items)) => items.to_vec().into_iter().map(string).collect::<Result<_, _>>().map(Some),
            Some(_) => Err(invalid()),
        }
    }

    fn client_port(&mut self) -> Result<Option<ClientPort>, Failure> {
        let mut fields = match self.take("clients") {
            None => return Ok(None),
            Some(Edn::Map(map)) => Fields::of(map)?,
            Some(other) => return Err(wrong("clients", "a map {:listen \"host:port\"}", &other)),
        };
        let mut port = ClientPort::new(fields.string("listen")?.ok_or_else(|| missing("listen in :clients"))?);
        set(&mut port.tokens, fields.strings("tokens")?);
        port.advertise = fields.string("advertise")?;
        set(&mut port.max, fields.number("max")?.map(|max| max as usize));
        fields.refuse_unknown()?;
        Ok(Some(port))
    }

    /// Keys of the store in hex, with spaces between them.
    fn keys(&mut self, key: &'static str) -> Result<Vec<Vec<u8>>, Failure> {
        let text = self.string(key)?.unwrap_or_default();
        let bytes =
            |hex: &str| (0..hex.len()).step_by(2).map(|at| u8::from_str_radix(hex.get(at..at + 2)?, 16).ok()).collect();
        let keys: Option<Vec<Vec<u8>>> = text.split_whitespace().map(bytes).collect();
        keys.ok_or_else(|| wrong(key, "keys in hex", &Edn::Str(text)))
    }

    fn number(&mut self, key: &'static str) -> Result<Option<u64>, Failure> {
        match self.take(key) {
            None => Ok(None),
            Some(Edn::UInt(number)) => Ok(Some(number)),
            Some(other) => Err(wrong(key, "a whole number, 0 or more", &other)),
        }
    }

    fn flag(&mut self, key: &'static str) -> Result<Option<bool>, Failure> {
        match self.take(key) {
            None => Ok(None),
            Some(Edn::Bool(flag)) => Ok(Some(flag)),
            Some(other) => Err(wrong(key, "true or false", &other)),
        }
    }

    fn choice<T: Copy>(&mut self, key: &'static str, choices: &[(&str, T)]) -> Result<Option<T>, Failure> {
        let Some(found) = self.take(key) else {
            return Ok(None);
        };
        let named = |(name, _): &&(&str, T)| found == Edn::Key(format!(":{name}"));
        match choices.iter().find(named) {
            Some((_, choice)) => Ok(Some(*choice)),
            None => {
                let all = choices.iter().map(|(name, _)| format!(":{name}")).collect::<Vec<_>>().join(" or ");
                Err(wrong(key, &all, &found))
            }
        }
    }

    fn tls(&mut self) -> Result<Option<TlsFiles>, Failure> {
        let mut files = match self.take("tls") {
            None => return Ok(None),
            Some(Edn::Map(map)) => Fields::of(map)?,
            Some(other) => return Err(wrong("tls", "a map {:cert \"file\" :key \"file\" :ca \"file\"}", &other)),
        };
        let mut file = |key| match files.string(key)?.filter(|path| !path.is_empty()) {
            Some(path) => Ok(path.into()),
            None => Err(Failure::invalid(format!(":tls needs :{key}, the path of a PEM file."))),
        };
        let found = TlsFiles { cert: file("cert")?, key: file("key")?, ca: file("ca")? };
        files.refuse_unknown()?;
        Ok(Some(found))
    }

    fn log_level(&mut self) -> Result<Option<LevelFilter>, Failure> {
        match self.take("log-level") {
            None => Ok(None),
            Some(Edn::Key(name)) => log_level(name.trim_start_matches(':'), ":log-level").map(Some),
            Some(other) => Err(wrong("log-level", "a keyword such as :info", &other)),
        }
    }

    fn servers(&mut self) -> Result<Option<BTreeMap<String, String>>, Failure> {
        const EXPECTED: &str = "a map of names to addresses, {\"a\" \"host:port\"}";
        match self.take("servers") {
            None => Ok(None),
            Some(Edn::Map(map)) => map.to_map().into_iter().map(server).collect::<Result<_, _>>().map(Some),
            Some(other) => Err(wrong("servers", EXPECTED, &other)),
        }
    }
}

fn server((key, value): (String, Edn)) -> Result<(String, String), Failure> {
    let name = unquote(&key)
        .ok_or_else(|| Failure::invalid(format!(":servers has the key {key}; server names must be strings.")))?;
    match value {
        Edn::Str(address) => Ok((name, address)),
        Edn::Nil => Ok((name, String::new())),
        other => Err(Failure::invalid(format!(
            ":servers gives {name:?} the address {other}; it must be a string, \"host:port\"."
        ))),
    }
}

/// Parses a map key as a string: edn-rs prints keys, strings as Rust's `Debug` does. `None` when the key is not a
/// string.
fn unquote(key: &str) -> Option<String> {
    let inner = key.strip_prefix('"')?.strip_suffix('"')?;
    let mut text = String::with_capacity(inner.len());
    let mut rest = inner.chars();
    while let Some(c) = rest.next() {
        if c != '\\' {
            text.push(c);
            continue;
        }
        text.push(match rest.next()? {
            't' => '\t',
            'r' => '\r',
            'n' => '\n',
            '0' => '\0',
            'u' => {
                let hex: String = rest.by_ref().skip(1).take_while(|c| *c != '}').collect();
                char::from_u32(u32::from_str_radix(&hex, 16).ok()?)?
            }
            quoted => quoted,
        });
    }
    Some(text)
}

#[cfg(test)]
mod tests;
