//! A client's status and metrics.

use super::state::State;
use crate::base::edn::Edn;
use crate::node::tasks::bootstrap::short;

/// The status as an EDN map, with a member's keys where they apply.
pub fn status(state: &State) -> String {
    let (revision, in_flight) = (state.watches.lock().revision(), state.in_flight());
    let writing = state.windows().find_map(|window| window.problem.lock().clone());
    let view = state.view.borrow();
    let description = view.welcome.as_ref().map(|welcome| &welcome.description);
    let members = description.iter().flat_map(|description| &description.members);
    let members: Vec<String> = members
        .map(|(name, address, voter)| Edn::map().text("name", name).text("address", address).raw("voter", voter).end())
        .collect();
    Edn::map()
        .text("name", &state.config.name)
        .text("id", &format!("{:x}", state.id))
        .text("version", env!("CARGO_PKG_VERSION"))
        .text_or_nil("group", state.config.group.as_deref())
        .raw("role", if *state.closing.borrow() { ":closed" } else { ":client" })
        .raw("connected", view.connected)
        .text_or_nil("gateway", view.gateway().map(|welcome| welcome.server.as_str()))
        .text_or_nil("leader", view.leader().as_deref())
        .raw("term", view.term())
        .text_or_nil("cluster-id", state.cluster.get().map(|cluster| short(&cluster.id)).as_deref())
        .raw("index", revision)
        .raw("level", description.map_or(0, |description| description.version))
        .text_or_nil("machine", view.welcome.as_ref().and_then(|welcome| welcome.machine.as_deref()))
        .raw("members", format_args!("[{}]", members.join(" ")))
        .raw("in-flight", in_flight)
        .raw("reconnects", view.connections.saturating_sub(1))
        .text_or_nil("problem", view.problem.as_deref().or(writing.as_deref().filter(|_| in_flight > 0)))
        .number_or_nil("failed", state.failure.get().map(|failure| failure.code as u64))
        .end()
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
