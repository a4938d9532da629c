//! Starts a session from a configuration: the only place that knows all engines.

use std::sync::Arc;

use quorate_engine::session::Session;
use quorate_engine::{Failure, memory};

#[cfg(any(test, feature = "echo"))]
use crate::echo::Echo;
use crate::edn_config::{self, Engine};
use crate::{allocator, log_lines};

/// Parses `config` (see [`edn_config`]), sets up the log and starts the session. `running` finds the session of a handle. Fails with
/// `Invalid` when the configuration is wrong, else with the engine's failure; then nothing runs.
pub fn start(
    config: &[u8],
    running: impl FnOnce(i64) -> Result<Arc<dyn Session>, Failure>,
) -> Result<Arc<dyn Session>, Failure> {
    let settings = edn_config::read(config)?;
    log_lines::install(settings.log_level)?;
    if let Some(bytes) = settings.native_memory_bytes {
        memory::set_budget(bytes)?;
        let set_limit = if settings.fixed_memory_budget { memory::respect_limit } else { memory::set_limit };
        settings.memory_limit_bytes.into_iter().for_each(set_limit);
        allocator::fit(bytes as usize);
    }
    match settings.engine {
        Engine::Archive(dir) => Ok(quorate_engine::archive::open(&dir)),
        #[cfg(any(test, feature = "echo"))]
        Engine::Echo(config) => Ok(Echo::start(config)?),
        Engine::Node(config) => quorate_engine::node::start(*config),
        Engine::Client(config) => quorate_engine::client::start(*config),
        Engine::Group(node, config) => running(node)?.start_group(*config),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_engine::Code;

    fn nobody(_: i64) -> Result<Arc<dyn Session>, Failure> {
        Err(Failure::closed())
    }

    #[test]
    fn an_echo_starts_and_nonsense_does_not() {
        assert!(start(b"{:engine :echo}", nobody).is_ok_and(|session| {
            session.close();
            true
        }));
        assert_eq!(start(b"{:engine :echo :x 1}", nobody).err().map(|failure| failure.code), Some(Code::Invalid));
        let nonsense = b"{:name \"a\" :servers {\"b\" \"127.0.0.1:1\"} :data-dir \"d\"}";
        assert_eq!(start(nonsense, nobody).err().map(|failure| failure.code), Some(Code::Invalid));
    }

    #[test]
    fn a_group_needs_a_running_node() {
        let start_beside = |config: &str, node| start(config.as_bytes(), node).err().map(|failure| failure.code);
        let echo = |_| {
            Ok(Echo::start(crate::echo::EchoConfig { name: "e".into(), mirror: false, in_flight: 1 })?
                as Arc<dyn Session>)
        };
        assert_eq!(start_beside("{:engine :group :node 1 :group \"a\"}", nobody), Some(Code::Closed));
        assert_eq!(
            start(b"{:engine :group :node 1 :group \"a\"}", echo).err().map(|failure| failure.code),
            Some(Code::Invalid)
        );
        assert_eq!(start_beside("{:engine :group :node 1}", nobody), Some(Code::Invalid));
        assert_eq!(start_beside("{:engine :group :node 1 :group \"a\" :retry-ms 5}", nobody), Some(Code::Invalid));
    }
}
