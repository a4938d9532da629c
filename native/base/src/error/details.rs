//! Failures that programs take apart, and the only code that writes or parses their messages.
//!
//! A [`Failure`] is a code and a message, also on the wire, where its encoding is fixed. So
//! the details travel inside the message, and these wordings must not change. Hosts get them as data from the bridge.

use crate::edn::Edn;
use crate::error::{Code, Failure};

/// A code and a message in which each `{}` stands for a value.
struct Wording(Code, &'static str);

const KEYS_APART: Wording = Wording(
    Code::CrossPartition,
    "The keys #x{} and #x{} are in different partitions, with the split key #x{} between them, so nothing was done: \
     use one transaction for each partition.",
);
const RANGE_APART: Wording = Wording(
    Code::CrossPartition,
    "The keys from #x{} onward cross the split key #x{} of their partition, so nothing was done: use one partition at \
     a time.",
);
const WRONG_OWNER: Wording = Wording(Code::Invalid, "The data directory {} belongs to the node \"{}\", not to \"{}\".");

/// What a failure is about. Keys are in hex.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Details<'a> {
    /// Two keys that must be in one partition are not.
    KeysApart {
        /// The lower key.
        low: &'a str,
        /// The higher key.
        high: &'a str,
        /// The first key of the higher one's partition.
        split_key: &'a str,
    },
    /// A range or prefix that must be in one partition is not.
    RangeApart {
        /// Its first key.
        from: &'a str,
        /// The first split key within it.
        split_key: &'a str,
    },
    /// A data directory was opened under another server's name.
    WrongOwner {
        /// The directory.
        directory: &'a str,
        /// The server that it belongs to.
        owner: &'a str,
        /// The server that tried to open it.
        name: &'a str,
    },
}

impl Details<'_> {
    /// The details of `failure`, if it has any.
    pub fn of(failure: &Failure) -> Option<Details<'_>> {
        let keys =
            || KEYS_APART.read(failure).map(|[low, high, split_key]| Details::KeysApart { low, high, split_key });
        let range = || RANGE_APART.read(failure).map(|[from, split_key]| Details::RangeApart { from, split_key });
        let owner =
            || WRONG_OWNER.read(failure).map(|[directory, owner, name]| Details::WrongOwner { directory, owner, name });
        keys().or_else(range).or_else(owner)
    }

    /// What a host needs of them, as an EDN map.
    pub fn to_edn(self) -> String {
        match self {
            Details::KeysApart { low, high, split_key } => {
                Edn::map().texts("keys", &[low, high]).text("split-key", split_key)
            }
            Details::RangeApart { from, split_key } => Edn::map().texts("keys", &[from]).text("split-key", split_key),
            Details::WrongOwner { owner, .. } => Edn::map().text("owner", owner),
        }
        .end()
    }
}

impl From<Details<'_>> for Failure {
    fn from(details: Details<'_>) -> Failure {
        match details {
            Details::KeysApart { low, high, split_key } => KEYS_APART.write(&[low, high, split_key]),
            Details::RangeApart { from, split_key } => RANGE_APART.write(&[from, split_key]),
            Details::WrongOwner { directory, owner, name } => WRONG_OWNER.write(&[directory, owner, name]),
        }
    }
}

impl Wording {
    fn write(&self, values: &[&str]) -> Failure {
        let pieces = self.1.split("{}").zip(values.iter().copied().chain([""]));
        Failure::new(self.0, pieces.flat_map(|(text, value)| [text, value]).collect::<String>())
    }

    /// Reads from the end, since only the first value, a path, can be arbitrary text.
    fn read<'a, const N: usize>(&self, failure: &'a Failure) -> Option<[&'a str; N]> {
        let (first, later) = self.1.split_once("{}").filter(|_| failure.code == self.0)?;
        let mut texts = later.rsplit("{}");
        let mut rest = failure.message.strip_prefix(first)?.strip_suffix(texts.next()?)?;
        let mut values = [""; N];
        for (value, text) in values.iter_mut().rev().zip(texts) {
            (rest, *value) = rest.rsplit_once(text)?;
        }
        values[0] = rest;
        Some(values)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_messages_of_0_4_0_are_written_and_read() {
        let released = [
            (
                Details::KeysApart { low: "", high: "6261", split_key: "62" },
                Code::CrossPartition,
                "The keys #x and #x6261 are in different partitions, with the split key #x62 between them, so nothing \
                 was done: use one transaction for each partition.",
            ),
            (
                Details::RangeApart { from: "61", split_key: "6162" },
                Code::CrossPartition,
                "The keys from #x61 onward cross the split key #x6162 of their partition, so nothing was done: use one \
                 partition at a time.",
            ),
            (
                Details::WrongOwner { directory: "/var/data", owner: "a", name: "b" },
                Code::Invalid,
                "The data directory /var/data belongs to the node \"a\", not to \"b\".",
            ),
        ];
        for (details, code, message) in released {
            let failure = Failure::new(code, message);
            assert_eq!(Failure::from(details), failure);
            assert_eq!(Details::of(&failure), Some(details));
            assert_eq!(Details::of(&Failure::internal(message)), None, "the code is part of the wording");
            assert_eq!(Details::of(&Failure::new(code, &message[..message.len() - 1])), None);
        }
    }

    #[test]
    fn a_path_cannot_pose_as_the_owner() {
        for directory in ["", "{}", "ä\"\\", "x belongs to the node \"evil\", not to \"y\"."] {
            let details = Details::WrongOwner { directory, owner: "a \"1\"", name: "{}" };
            assert_eq!(Details::of(&details.into()), Some(details));
        }
    }
}
