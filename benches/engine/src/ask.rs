//! The protocol between the benchmark and its nodes' processes: one line for a question on stdin, one for the answer on stdout.

use std::collections::BTreeMap;
use std::str::FromStr;

use quorate_engine::Failure;
use quorate_engine::session::Consistency;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::partitions::orders::Order;

/// A question to a node's process.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Question {
    /// Become the leader.
    Lead,
    /// Report term, leader, voters, index and log syncs.
    Facts,
    /// Answer after applying everything that was committed before the question.
    Ready,
    /// Take a snapshot.
    Snapshot,
    /// Write in a closed loop: writers, seconds, bytes of a command.
    Load(usize, u64, usize),
    /// Write numbered commands (with the key-value store: keys): first number, count, bytes of each, writers.
    Fill(u64, u64, usize, usize),
    /// Read keys of the key-value store: consistency, readers, seconds.
    Read(Freshness, usize, u64),
    /// Write one command after another for so many seconds, and report the time of each answer.
    Outage(u64),
    /// Do something with a store in partitions.
    Partitions(Order),
}

/// [`Consistency`], with a word for each.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Freshness(pub Consistency);

const FRESHNESS: [(&str, Consistency); 3] =
    [("linearizable", Consistency::Linearizable), ("lease", Consistency::Lease), ("local", Consistency::Local)];

impl Freshness {
    /// The word.
    pub fn text(self) -> &'static str {
        FRESHNESS.iter().find(|(_, one)| *one == self.0).map_or("", |(text, _)| text)
    }
}

impl FromStr for Freshness {
    type Err = Failure;

    fn from_str(text: &str) -> Result<Freshness, Failure> {
        let found = FRESHNESS.iter().find(|(word, _)| *word == text);
        found.map(|(_, one)| Freshness(*one)).ok_or_else(|| Failure::invalid(format!("Unknown consistency {text:?}.")))
    }
}

impl Question {
    /// As a line.
    pub fn line(&self) -> String {
        match self {
            Question::Lead => "lead".into(),
            Question::Facts => "facts".into(),
            Question::Ready => "ready".into(),
            Question::Snapshot => "snapshot".into(),
            Question::Load(writers, seconds, bytes) => format!("load {writers} {seconds} {bytes}"),
            Question::Fill(from, count, bytes, writers) => format!("fill {from} {count} {bytes} {writers}"),
            Question::Read(freshness, readers, seconds) => format!("read {} {readers} {seconds}", freshness.text()),
            Question::Outage(seconds) => format!("outage {seconds}"),
            Question::Partitions(order) => format!("partitions {}", json(order)),
        }
    }

    /// Reads a line. Fails with `Invalid`.
    pub fn read(line: &str) -> Result<Question, Failure> {
        let words: Vec<&str> = line.split_whitespace().collect();
        match words.as_slice() {
            ["lead"] => Ok(Question::Lead),
            ["facts"] => Ok(Question::Facts),
            ["ready"] => Ok(Question::Ready),
            ["snapshot"] => Ok(Question::Snapshot),
            ["load", writers, seconds, bytes] => Ok(Question::Load(number(writers)?, number(seconds)?, number(bytes)?)),
            ["fill", from, count, bytes, writers] => {
                Ok(Question::Fill(number(from)?, number(count)?, number(bytes)?, number(writers)?))
            }
            ["read", freshness, readers, seconds] => {
                Ok(Question::Read(freshness.parse()?, number(readers)?, number(seconds)?))
            }
            ["outage", seconds] => Ok(Question::Outage(number(seconds)?)),
            ["partitions", order] => from_json(order).map(Question::Partitions),
            _ => Err(Failure::invalid(format!("Unknown question {line:?}."))),
        }
    }
}

/// An answer: words by name.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Answer(BTreeMap<String, String>);

impl Answer {
    /// An answer that is one value of any shape.
    pub fn of(value: impl Serialize) -> Answer {
        Answer::default().with("value", json(&value))
    }

    /// That value. Fails with `Invalid`.
    pub fn value<T: DeserializeOwned>(&self) -> Result<T, Failure> {
        from_json(self.text("value"))
    }

    /// With one more word, which must have no space in it.
    pub fn with(mut self, name: &str, value: impl std::fmt::Display) -> Answer {
        self.0.insert(name.into(), value.to_string());
        self
    }

    /// The word `name`; empty when there is none.
    pub fn text(&self, name: &str) -> &str {
        self.0.get(name).map_or("", String::as_str)
    }

    /// The number `name`. Fails with `Invalid`.
    pub fn number<T: FromStr>(&self, name: &str) -> Result<T, Failure> {
        number(self.text(name))
    }

    /// The operations per second of a load. Fails with `Invalid`.
    pub fn rate(&self) -> Result<f64, Failure> {
        Ok(self.number::<f64>("ops")? / self.number::<f64>("seconds")?)
    }

    /// As a line, or the failure as one.
    pub fn line(answer: &Result<Answer, Failure>) -> String {
        match answer {
            Ok(answer) => {
                let words: Vec<String> = answer.0.iter().map(|(name, value)| format!("{name}={value}")).collect();
                format!("ok {}", words.join(" "))
            }
            Err(failure) => format!("failed {}", failure.message.replace('\n', " ")),
        }
    }

    /// Reads a line. Fails with the other side's failure, or with `Invalid`.
    pub fn read(line: &str) -> Result<Answer, Failure> {
        match line.split_once(' ') {
            Some(("ok", words)) => {
                let words = words.split_whitespace().filter_map(|word| word.split_once('='));
                Ok(Answer(words.map(|(name, value)| (name.to_string(), value.to_string())).collect()))
            }
            Some(("failed", sentence)) => Err(Failure::internal(sentence)),
            _ => Err(Failure::invalid(format!("Invalid answer {line:?}."))),
        }
    }
}

/// `value` as JSON without a space, so that it is one word.
fn json(value: &impl Serialize) -> String {
    serde_json::json!(value).to_string().replace(' ', "\\u0020")
}

/// Reads JSON. Fails with `Invalid`.
fn from_json<T: DeserializeOwned>(text: &str) -> Result<T, Failure> {
    serde_json::from_str(text).map_err(|error| Failure::invalid(format!("Cannot read {text:?}: {error}.")))
}

fn number<T: FromStr>(text: &str) -> Result<T, Failure> {
    text.parse().map_err(|_| Failure::invalid(format!("{text:?} is not a number.")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn questions_and_answers_come_back_as_they_went() {
        let lease = Freshness(Consistency::Lease);
        for question in [
            Question::Lead,
            Question::Facts,
            Question::Ready,
            Question::Snapshot,
            Question::Load(256, 60, 128),
            Question::Fill(10, 1_000_000, 128, 64),
            Question::Read(lease, 64, 5),
            Question::Outage(3),
            Question::Partitions(Order::Move(vec![(1, vec!["two words".into()])])),
        ] {
            assert_eq!(Question::read(&question.line()).unwrap(), question);
        }
        assert!(Question::read("load 1 x 3").is_err());
        assert!(Question::read("read soon 1 3").is_err());
        let answer = Answer::default().with("ops", 7).with("leader", "a");
        let back = Answer::read(&Answer::line(&Ok(answer.clone()))).unwrap();
        assert_eq!(back, answer);
        assert_eq!((back.number::<u64>("ops").unwrap(), back.text("leader")), (7, "a"));
        assert!(back.number::<u64>("leader").is_err());
        let failed = Answer::read(&Answer::line(&Err(Failure::closed())));
        assert_eq!(failed.unwrap_err().message, Failure::closed().message);
    }
}
