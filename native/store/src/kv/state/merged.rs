//! Ranges of keys in their current state: the layers on top of the storage.

use std::iter::Peekable;

use quorate_base::error::Failure;

use super::slots::{Slot, Slots};
use crate::kv::record::SharedBytes;
use crate::kv::storage::{Entries, Order, Reader, Stored};

/// The entries of a range, in order.
pub struct Merged<'a> {
    order: Order,
    /// The newest first.
    layers: Vec<Peekable<Box<dyn Iterator<Item = Slot<'a>> + 'a>>>,
    stored: Option<Entries<'a>>,
    /// The next entry in the storage.
    lower: Option<Stored>,
}

impl<'a> Merged<'a> {
    /// The entries of `from..end` in `layers`, the newest first, over `db`.
    pub fn over(
        layers: impl Iterator<Item = &'a Slots>,
        db: &'a dyn Reader,
        from: &[u8],
        end: &[u8],
        order: Order,
    ) -> Merged<'a> {
        if from >= end {
            return Merged { order, layers: Vec::new(), stored: None, lower: None };
        }
        Merged::new(layers, db.range(from, end, order), from, end, order)
    }

    /// The same over the `stored` entries of this range, which must not be empty.
    pub fn new(
        layers: impl Iterator<Item = &'a Slots>,
        stored: Entries<'a>,
        from: &[u8],
        end: &[u8],
        order: Order,
    ) -> Merged<'a> {
        let slots = |slots: &'a Slots| -> Box<dyn Iterator<Item = Slot<'a>> + 'a> {
            let slots = slots.range(from, end);
            if order == Order::Ascending { Box::new(slots) } else { Box::new(slots.rev()) }
        };
        let layers = layers.map(|layer| slots(layer).peekable()).collect();
        Merged { order, layers, stored: Some(stored), lower: None }
    }

    fn look_below(&mut self) -> Result<(), Failure> {
        if self.lower.is_none()
            && let Some(stored) = &mut self.stored
        {
            self.lower = stored.next().transpose()?;
            if self.lower.is_none() {
                self.stored = None;
            }
        }
        Ok(())
    }

    /// The next key and its value; `None` as value when it is removed.
    fn step(&mut self) -> Result<Option<(SharedBytes, Option<SharedBytes>)>, Failure> {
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
