//! The latest known incarnation of each other member. Detects members that run on a stale copy of their directory, and
//! two processes with the same identity.

use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::fmt::Write;

use super::text;

const HEAD: &str = "quorate-lives 1";

/// One run of a member's process.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Incarnation {
    /// The start counter of its data directory; 0 for a release that does not report it.
    pub incarnation: u64,
    /// A random id of that run; 0 if it was recorded before this node's own restart.
    pub run: u64,
    /// Its name.
    pub name: String,
    /// Where it listens.
    pub address: String,
}

/// How a peer's incarnation compares with the recorded one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Comparison {
    /// The recorded incarnation.
    Same,
    /// The known start, but its run is unknown.
    Known,
    /// Newer, or the first.
    New,
    /// An older one, or another run of the same start: the directory was copied.
    Other,
}

/// Incarnations by Raft id.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Incarnations(BTreeMap<u64, Incarnation>);

impl Incarnations {
    /// The latest incarnation of `node`.
    pub fn of(&self, node: u64) -> Option<&Incarnation> {
        self.0.get(&node)
    }

    /// All incarnations, by Raft id.
    pub fn iter(&self) -> impl Iterator<Item = (&u64, &Incarnation)> {
        self.0.iter()
    }

    /// Compares `start` of `node` with the known one.
    pub fn compare(&self, node: u64, start: &Incarnation) -> Comparison {
        let Some(known) = self.0.get(&node) else { return Comparison::New };
        match start.incarnation.cmp(&known.incarnation) {
            // A release that does not report its start cannot be compared.
            _ if start.incarnation == 0 => Comparison::Same,
            Ordering::Greater => Comparison::New,
            Ordering::Equal if known.run == start.run => Comparison::Same,
            Ordering::Equal if known.run == 0 => Comparison::Known,
            _ => Comparison::Other,
        }
    }

    /// Records `start`, and forgets nodes that are not among `members` (if known).
    pub fn note(&mut self, node: u64, start: Incarnation, members: &[u64]) {
        if !members.is_empty() {
            self.0.retain(|id, _| members.contains(id));
        }
        self.0.insert(node, start);
    }

    /// The content of the file: id, incarnation, address and name, separated by tabs.
    pub fn print(&self) -> String {
        let mut content = format!("{HEAD}\n");
        for (node, Incarnation { incarnation, name, address, .. }) in &self.0 {
            let plain = |text: &str| text.replace(char::is_control, " ");
            // Writing to a String cannot fail.
            let _ = writeln!(content, "{node:016x}\t{incarnation}\t{}\t{}", plain(address), plain(name));
        }
        text::seal(&content)
    }

    /// Reverses [`Incarnations::print`]; `None` when the data is damaged.
    pub fn parse(data: &[u8]) -> Option<Incarnations> {
        let content = text::unseal(std::str::from_utf8(data).ok()?)?;
        let lines = content.strip_prefix(HEAD)?.lines().skip(1);
        lines.map(line).collect::<Option<_>>().map(Incarnations)
    }
}

fn line(line: &str) -> Option<(u64, Incarnation)> {
    let mut words = line.splitn(4, '\t');
    let node = u64::from_str_radix(words.next()?, 16).ok()?;
    let incarnation = words.next()?.parse().ok()?;
    let address = words.next()?.to_owned();
    let name = words.next()?.to_owned();
    Some((node, Incarnation { incarnation, run: 0, name, address }))
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    fn start(incarnation: u64, run: u64) -> Incarnation {
        Incarnation { incarnation, run, name: "server b".into(), address: "h:1".into() }
    }

    #[test]
    fn a_later_start_is_news_and_an_earlier_one_or_another_run_is_of_a_copy() {
        let mut incarnations = Incarnations::default();
        assert_eq!(incarnations.compare(7, &start(3, 1)), Comparison::New);
        incarnations.note(7, start(3, 1), &[]);
        for (other, compare) in [
            (start(3, 1), Comparison::Same),
            (start(4, 2), Comparison::New),
            (start(3, 2), Comparison::Other),
            (start(2, 1), Comparison::Other),
            (start(0, 0), Comparison::Same),
        ] {
            assert_eq!(incarnations.compare(7, &other), compare, "{other:?}");
        }
        // After a restart of this node the run is not known any more.
        let incarnations = Incarnations::parse(incarnations.print().as_bytes()).unwrap();
        assert_eq!(incarnations.compare(7, &start(3, 2)), Comparison::Known);
        assert_eq!(incarnations.compare(7, &start(2, 2)), Comparison::Other);
    }

    #[test]
    fn what_is_stored_is_read_back_and_damage_is_seen() {
        let mut incarnations = Incarnations::default();
        incarnations.note(7, start(3, 0), &[]);
        incarnations.note(u64::MAX, start(1, 0), &[7, u64::MAX]);
        assert_eq!(Incarnations::parse(incarnations.print().as_bytes()), Some(incarnations.clone()));
        incarnations.note(8, start(1, 0), &[8, 7]);
        assert_eq!(incarnations.iter().map(|(node, _)| *node).collect::<Vec<_>>(), [7, 8], "who left is forgotten");
        let mut text = incarnations.print().into_bytes();
        text[20] ^= 1;
        assert_eq!(Incarnations::parse(&text), None);
    }
}
