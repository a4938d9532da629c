//! The commands that one call of the state machine applies, and those that were dropped among them.

use std::collections::BTreeMap;

use quorate_base::command::{Command, CommandId};
use quorate_base::dedup::Verdict;
use quorate_base::machine::{Applied as Answer, Committed, Outcome};
use quorate_base::planted::{self, Defect};
use quorate_base::rope::Rope;

use crate::node::apply::bookkeeping::Books;
use crate::node::writes::state::client_results::Admitted;

#[derive(Default)]
pub struct Round {
    pub commands: Vec<Committed>,
    pub stale: Vec<u64>,
    /// A command of this process had no effect, because it overtook an earlier one.
    pub has_early: bool,
    /// Those of `commands` that came from clients.
    pub clients: Vec<Admitted>,
    /// The first command of each pipelined batch that had no effect, and its `after`.
    pub gaps: Vec<(CommandId, u64)>,
    /// Commands of a partition's users that came before.
    pub repeated: Vec<CommandId>,
    /// The large outcomes of this process's commands, by sequence number. The machine's answer has empty ones instead.
    pub large: BTreeMap<u64, Rope>,
    /// Its last batch is the first after the end of a period: all members take a digest then.
    pub ends_period: bool,
}

impl Round {
    /// Notes a client's numbered `command`, which `books` have just judged.
    pub fn note_client(&mut self, command: &Command, verdict: Verdict, books: &Books) {
        match (verdict, books.pipelined(command)) {
            (Verdict::New, place) => {
                let low_water = match place {
                    Some(place) if planted::is(Defect::PipelineEvictsResults) => place.after + 1,
                    Some(place) => place.low_water,
                    None => command.low_water,
                };
                self.clients.push(Admitted { id: command.id, low_water, index: books.applied.index });
            }
            (Verdict::Stale, Some(place))
                if self.gaps.last().is_none_or(|(id, after)| (id.node, *after) != (command.id.node, place.after)) =>
            {
                self.gaps.push((command.id, place.after));
            }
            _ => {}
        }
    }

    pub fn client_results(&self, answer: &Answer) -> Vec<(CommandId, Outcome)> {
        let (Answer::Now(outcomes), false) = (answer, self.clients.is_empty()) else { return Vec::new() };
        let results = self.commands.iter().zip(outcomes).filter(|(command, _)| command.id.is_client());
        results.map(|(command, outcome)| (command.id, outcome.clone())).collect()
    }

    /// Exchanges the first two commands when the first is of this node.
    pub fn disorder(&mut self) {
        if let [first, second, ..] = self.commands.as_mut_slice()
            && first.local
        {
            std::mem::swap(first, second);
            std::mem::swap(&mut first.index, &mut second.index);
        }
    }
}
