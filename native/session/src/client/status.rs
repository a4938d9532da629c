//! A client's status and metrics.

use std::fmt;

use quorate_base::cluster_id::short;
use quorate_base::edn::Edn;
use quorate_base::error::Code;

use super::state::State;

/// A client's connection and what it knows of its cluster. It is displayed as the EDN map of
/// [`super::Client::status`], with a member's keys where they apply. Later releases add fields.
#[derive(Clone, Debug, Default)]
pub struct Status {
    /// The client's name.
    pub name: String,
    /// Its id.
    pub id: u64,
    /// The named group that it uses.
    pub group: Option<String>,
    /// Whether it was closed.
    pub closed: bool,
    /// Whether it is connected.
    pub connected: bool,
    /// The server that it is connected to.
    pub gateway: Option<String>,
    /// The leader's name.
    pub leader: Option<String>,
    /// The leader's term.
    pub term: u64,
    /// The short form of the cluster's id.
    pub cluster_id: Option<String>,
    /// The newest revision that it has seen.
    pub index: u64,
    /// The cluster version in use.
    pub cluster_version: u16,
    /// The kind of the cluster's state machine.
    pub machine: Option<String>,
    /// The name and address of each member, and whether it votes.
    pub members: Vec<(String, String, bool)>,
    /// Requests that wait for their answer.
    pub in_flight: usize,
    /// Connections after the first.
    pub reconnects: u64,
    /// What is wrong now.
    pub problem: Option<String>,
    /// The addresses that it has discovered, if it discovers servers.
    pub discovered: Option<Vec<String>>,
    /// Why it has failed permanently.
    pub failed: Option<Code>,
}

impl fmt::Display for Status {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let members = self.members.iter();
        let members = members
            .map(|(name, address, voter)| Edn::map().text("name", name).text("address", address).raw("voter", voter));
        let edn = Edn::map()
            .text("name", &self.name)
            .text("id", &format!("{:x}", self.id))
            .text("version", env!("CARGO_PKG_VERSION"))
            .text_or_nil("group", self.group.as_deref())
            .keyword("role", if self.closed { "closed" } else { "client" })
            .raw("connected", self.connected)
            .text_or_nil("gateway", self.gateway.as_deref())
            .text_or_nil("leader", self.leader.as_deref())
            .raw("term", self.term)
            .text_or_nil("cluster-id", self.cluster_id.as_deref())
            .raw("index", self.index)
            .raw("level", self.cluster_version)
            .text_or_nil("machine", self.machine.as_deref())
            .maps("members", members)
            .raw("in-flight", self.in_flight)
            .raw("reconnects", self.reconnects)
            .text_or_nil("problem", self.problem.as_deref())
            .number_or_nil("failed", self.failed.map(|code| code as u64));
        let edn = edn.with(self.discovered.as_ref(), |edn, addresses| edn.texts("discovered", addresses));
        f.write_str(&edn.end())
    }
}

/// The status of a client.
pub fn status(state: &State) -> Status {
    let index = state.watches.lock().revision();
    let in_flight = state.in_flight();
    let writing = state.windows().find_map(|window| window.problem.lock().clone());
    let reading = state.probes.lock().problem();
    let reading = reading.or_else(|| state.watches.lock().problem());
    let view = state.view.borrow();
    let description = view.welcome.as_ref().map(|welcome| &welcome.description);
    Status {
        name: state.config.name.clone(),
        id: state.id,
        group: state.config.group.clone(),
        closed: *state.closing.borrow(),
        connected: view.connected,
        gateway: view.gateway().map(|welcome| welcome.server.clone()),
        leader: view.leader(),
        term: view.term(),
        cluster_id: state.cluster.get().map(|cluster| short(&cluster.id())),
        index,
        cluster_version: description.map_or(0, |description| description.version),
        machine: view.welcome.as_ref().and_then(|welcome| welcome.machine.clone()),
        members: description.map(|description| description.members.clone()).unwrap_or_default(),
        in_flight,
        reconnects: view.connections.saturating_sub(1),
        problem: view.problem.clone().or(writing.filter(|_| in_flight > 0)).or(reading),
        discovered: state.config.discover.then(|| state.discovered.lock().addresses()),
        failed: state.failure.get().map(|failure| failure.code),
    }
}

/// The metrics in Prometheus' text format.
pub fn metrics(state: &State) -> String {
    let in_flight = state.in_flight() as u64;
    let view = state.view.borrow();
    let all = [
        ("connected", "gauge", "1 if the client is connected to a server.", u64::from(view.connected)),
        ("in_flight", "gauge", "Requests that wait for their answer.", in_flight),
        ("reconnects_total", "counter", "Connections after the first.", view.connections.saturating_sub(1)),
    ];
    let family = |(name, kind, help, value)| {
        let name = format!("quorate_client_{name}");
        format!("# HELP {name} {help}\n# TYPE {name} {kind}\n{name} {value}\n")
    };
    all.map(family).concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_text_is_that_of_0_4_0() {
        let s = String::from;
        let status = Status {
            name: s("app"),
            id: 255,
            connected: true,
            gateway: Some(s("a")),
            leader: Some(s("b")),
            term: 1,
            cluster_id: Some(s("c1")),
            index: 2,
            cluster_version: 3,
            machine: Some(s("kv")),
            members: vec![(s("a"), s("a:1"), true)],
            in_flight: 4,
            reconnects: 5,
            failed: Some(Code::Denied),
            ..Status::default()
        };
        let expected = [
            concat!(r#"{:name "app" :id "ff" :version ""#, env!("CARGO_PKG_VERSION"), r#"" :group nil :role :client"#),
            r#":connected true :gateway "a" :leader "b" :term 1 :cluster-id "c1" :index 2 :level 3 :machine "kv""#,
            r#":members [{:name "a" :address "a:1" :voter true}] :in-flight 4 :reconnects 5 :problem nil :failed 19}"#,
        ];
        assert_eq!(status.to_string(), expected.join(" "));
    }
}
