//! Moves servers to copies of their directories and to new addresses, and answers servers that wait on a copy.

use std::path::{Path, PathBuf};
use std::{fs, io};

use super::{Step, violated};
use crate::driver::Run;
use crate::plan::{Data, Servers, Starts};

/// How long a server waits before the operator reads its message, in ms.
const NOTICE_MS: u64 = 2_500;
/// The longest time between two stops, in which the logs grow apart, in ms.
const STOPS_APART_MS: u64 = 200;
const CONFIRM: &str = "quorate confirm-copy";

/// A server that was started on a copy.
pub(super) struct Copied {
    /// Whether `confirm-copy` is both safe (the copy is current) and justified (some copy is not provably so).
    may_confirm: bool,
    /// The life in which it began to wait, and when.
    waiting: Option<(u64, u64)>,
}

fn copy_tree(from: &Path, to: &Path) -> io::Result<()> {
    fs::create_dir(to)?;
    fs::read_dir(from)?.try_for_each(|entry| {
        let entry = entry?;
        match entry.file_type()?.is_dir() {
            true => copy_tree(&entry.path(), &to.join(entry.file_name())),
            false => fs::copy(entry.path(), to.join(entry.file_name())).map(drop),
        }
    })
}

impl Run<'_> {
    /// See [`crate::plan::Procedure::Relocate`].
    pub(super) fn relocate(&mut self, servers: Servers, data: Data, readdress: bool, starts: Starts) -> Step<bool> {
        let mut hosts = self.servers();
        hosts.sort_by_cached_key(|_| self.rng.next_u64());
        match servers {
            Servers::One(who) => hosts = vec![self.who(who)],
            Servers::Several => hosts.truncate(self.rng.range(2, hosts.len() as u64) as usize),
            Servers::All => {}
        }
        let mut stale = if data == Data::Stale { Some(self.outdated_copy(hosts[0])?) } else { None };
        // Rolling a server back is like losing its disk.
        if stale.is_some() && !self.partitions_are_whole() {
            return Ok(false);
        }
        for host in hosts.iter().copied() {
            let kill = data == Data::Killed && (host == hosts[0] || self.rng.chance(60));
            self.stop(host, kill)?;
            if let Some(copy) = stale.take() {
                *self.agenda.wipes.entry(host).or_default() += 1;
                self.switch_to(host, &copy, false)?;
            } else if data != Data::Original {
                let copy = self.copy_of(host)?;
                self.switch_to(host, &copy, data != Data::Clean)?;
            }
            if readdress {
                let new = self.operator.fresh_address();
                self.network.readdress(&self.hosts[host].address, &new);
                self.hosts[host].address = new;
            }
            let apart = self.rng.below(2) * self.rng.below(STOPS_APART_MS);
            self.pass(apart)?;
        }
        self.reconfigure();
        hosts.sort_unstable();
        self.start_all(&hosts, starts)?;
        self.await_health()?;
        self.operator.copies.clear();
        Ok(true)
    }

    fn copy_of(&mut self, host: usize) -> Step<PathBuf> {
        let copy = self.operator.fresh_path("copy");
        copy_tree(self.hosts[host].data_dir(), &copy)?;
        Ok(copy)
    }

    /// Copies the directory of `host`, and lets the original run on.
    fn outdated_copy(&mut self, host: usize) -> Step<PathBuf> {
        let kill = self.rng.chance(25);
        self.stop(host, kill)?;
        let copy = self.copy_of(host)?;
        self.release(host)?;
        self.await_health()?;
        Ok(copy)
    }

    fn switch_to(&mut self, host: usize, copy: &Path, may_confirm: bool) -> Step {
        self.hosts[host].wipe()?;
        fs::rename(copy, self.hosts[host].data_dir())?;
        self.operator.copies.insert(host, Copied { may_confirm, waiting: None });
        Ok(())
    }

    /// Why `host`, or one of its replicas, waits on its copy.
    fn waits_because(&self, host: usize) -> Option<String> {
        match self.has_cluster(host) {
            true => self.hosts[host].report().problem.filter(|problem| problem.contains(CONFIRM)),
            false => self.hosts[host].report().waiting_for,
        }
    }

    /// Checks that servers that keep waiting name a command, and runs it where that is allowed.
    pub(super) fn attend_copies(&mut self) -> Step {
        for host in self.servers() {
            let sentence = self.operator.copies.get(&host).and_then(|_| self.waits_because(host));
            let Some(copy) = self.operator.copies.get_mut(&host) else { continue };
            let (Some(sentence), Some(life)) = (sentence, &self.hosts[host].life) else {
                copy.waiting = None;
                continue;
            };
            copy.waiting.take_if(|(number, _)| *number != life.number);
            if self.now < copy.waiting.get_or_insert((life.number, self.now)).1 + NOTICE_MS {
                continue;
            }
            if ![CONFIRM, "quorate recover", "quorate restore"].iter().any(|command| sentence.contains(command)) {
                return Err(violated("way_out", format!("node {host} waits and names no command: {sentence}")));
            }
            if sentence.contains(CONFIRM) && std::mem::take(&mut copy.may_confirm) {
                self.stop(host, false)?;
                self.say(format_args!("confirms the copy of n{host}"));
                self.hosts[host].offline(self.now, quorate_engine::datadir::confirm_copy)?;
                *self.report.faults.entry("operator: confirm-copy").or_default() += 1;
                self.release(host)?;
            }
        }
        Ok(())
    }
}
