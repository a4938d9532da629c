//! Ranges of keys in their current state: the layers on top of sled.

use std::iter::Peekable;
use std::ops::Bound;

use sled::IVec;

use super::database::Database;
use super::record::just_after;
use super::slots::{Slot, Slots};
use crate::base::error::Failure;

/// An entry as sled has it or will have it: full key and stored bytes.
pub(super) type Stored = (IVec, IVec);

/// The order in which keys are read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Order {
    Ascending,
    Descending,
}

impl Order {
    /// Whether `a` comes before `b`, or is the same key.
    fn holds(self, a: &IVec, b: &IVec) -> bool {
        match self {
            Order::Ascending => a <= b,
            Order::Descending => a >= b,
        }
    }

    /// The bound between `key` and what comes after it: a range includes it as its start, not as its end.
    pub fn beyond(self, key: &[u8]) -> Vec<u8> {
        match self {
            Order::Ascending => just_after(key),
            Order::Descending => key.to_vec(),
        }
    }
}

/// The entries of a range, in order.
pub(super) struct Merged<'a> {
    order: Order,
    /// The newest first.
    layers: Vec<Peekable<Box<dyn Iterator<Item = Slot<'a>> + 'a>>>,
    sled: Option<(sled::Iter, &'a Database)>,
    /// The next entry in sled.
    lower: Option<Stored>,
}

impl<'a> Merged<'a> {
    /// The entries of `from..end` in `layers`, the newest first, over `db`.
    pub fn over(
        layers: impl Iterator<Item = &'a Slots>,
        db: &'a Database,
        from: &[u8],
        end: &[u8],
        order: Order,
    ) -> Merged<'a> {
        if from >= end {
            return Merged { order, layers: Vec::new(), sled: None, lower: None };
        }
        let range = (Bound::Included(from), Bound::Excluded(end));
        let slots = |slots: &'a Slots| -> Box<dyn Iterator<Item = Slot<'a>> + 'a> {
            let slots = slots.range(from, end);
            if order == Order::Ascending { Box::new(slots) } else { Box::new(slots.rev()) }
        };
        let layers = layers.map(|layer| slots(layer).peekable()).collect();
        Merged { order, layers, sled: Some((db.range::<&[u8], _>(range), db)), lower: None }
    }

    fn look_below(&mut self) -> Result<(), Failure> {
        if self.lower.is_none()
            && let Some((sled, db)) = &mut self.sled
        {
            let next = if self.order == Order::Ascending { sled.next() } else { sled.next_back() };
            self.lower = next.transpose().map_err(|error| db.read_failure("Reading the store", &error))?;
            if self.lower.is_none() {
                self.sled = None;
            }
        }
        Ok(())
    }

    /// The next key and its value; `None` as value when it is removed.
    fn step(&mut self) -> Result<Option<(IVec, Option<IVec>)>, Failure> {
        self.look_below()?;
        let order = self.order;
        let firsts = self.layers.iter_mut().filter_map(|layer| layer.peek().map(|(key, _)| *key));
        let first = firsts.reduce(|a, b| if order.holds(a, b) { a } else { b });
        let lower = self.lower.as_ref().map(|(key, _)| key);
        let key = match (first, lower) {
            (Some(first), Some(lower)) if order.holds(first, lower) => first.clone(),
            (Some(first), None) => first.clone(),
            _ => return Ok(self.lower.take().map(|(key, stored)| (key, Some(stored)))),
        };
        if lower == Some(&key) {
            self.lower = None;
        }
        let mut newest = None;
        for layer in &mut self.layers {
            let slot = layer.next_if(|(slot, _)| **slot == key);
            newest = newest.or(slot);
        }
        Ok(newest.map(|(_, stored)| (key, stored.clone())))
    }
}

impl Iterator for Merged<'_> {
    type Item = Result<Stored, Failure>;

    fn next(&mut self) -> Option<Result<Stored, Failure>> {
        loop {
            match self.step() {
                Ok(Some((key, Some(stored)))) => return Some(Ok((key, stored))),
                Ok(Some((_, None))) => {}
                Ok(None) => return None,
                Err(failure) => return Some(Err(failure)),
            }
        }
    }
}
