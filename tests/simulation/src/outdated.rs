//! The fault [`Kind::Outdated`], step by step. Clients rest meanwhile: a further write on the old leader, or an earlier
//! read, would hide what it makes of the late answers.

use crate::agenda::Act;
use crate::driver::Run;
use crate::network::Belated;
use crate::plan::{Kind, Shape, Who};

/// Time for the clients' operations to end, in ms.
const SETTLE_MS: u64 = 100;
/// Time for an entry to reach the followers, in ms.
const SEND_MS: u64 = 12;
/// The answers arrive within this time after the read, in ms.
const SPREAD_MS: u64 = 60;

/// What happens next, to which host.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Step {
    /// The leader sends an entry; the answers are held up.
    Send,
    /// The leader's machine is suspended.
    Suspend(usize),
    /// The others, who have elected a new leader, write.
    Overtake(usize),
    /// The old leader has woken up and is asked to read.
    Read(usize),
}

impl Run<'_> {
    /// Begins the fault, with a suspension of `ms`.
    pub(crate) fn outdate(&mut self, ms: u64) {
        self.clients.rest_until(self.now + SETTLE_MS + ms + self.plan.election_ms);
        self.agenda.later(self.now + SETTLE_MS, Act::Outdate(Step::Send, ms));
    }

    /// Takes one step, and plans the next.
    pub(crate) fn outdate_further(&mut self, step: Step, ms: u64) -> std::io::Result<()> {
        let now = self.now;
        let election_ms = self.plan.election_ms;
        match step {
            Step::Send => {
                let leader = self.who(Who::Leader);
                self.network.belate(Some(Belated { to: leader, least_ms: ms + 3 * SEND_MS, more_ms: SPREAD_MS }));
                self.clients.probe(now, &self.hosts[leader], &self.shared);
                self.agenda.later(now + SEND_MS, Act::Outdate(Step::Suspend(leader), ms));
                self.agenda.later(now + ms, Act::InTime);
            }
            Step::Suspend(leader) => {
                self.inflict(Kind::Suspend { who: Who::Exactly(leader), ms })?;
                self.part(Shape::Mute(Who::Exactly(leader)), ms + election_ms);
                self.agenda.later(now + ms - election_ms / 2, Act::Outdate(Step::Overtake(leader), ms));
                self.agenda.later(now + ms + SEND_MS / 2, Act::Outdate(Step::Read(leader), ms));
            }
            Step::Overtake(leader) => {
                self.clients.probe(now, &self.hosts[(leader + 1) % self.plan.founders], &self.shared);
            }
            Step::Read(leader) => self.clients.read_all(&self.hosts[leader], &self.shared),
        }
        Ok(())
    }
}
