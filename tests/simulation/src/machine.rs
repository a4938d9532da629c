//! The state machine of most runs: registers and lists in memory, rebuilt from snapshot and log after a crash. It reports all
//! applied commands to the judge.

use std::collections::BTreeMap;
use std::io::{self, Read, Write};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use quorate_engine::machine::{Applied, Committed, Digested, Frozen, Note, Notes, StateMachine, Tried, VersionChange};
use quorate_engine::planted::{self, Defect};
use quorate_engine::{Code, Failure};

use crate::command::{Answer, Ask, Deed, hash};
use crate::invariants::same_everywhere::{SameEverywhere, Step};
use crate::upgrades::{Reducer, Schema};
use crate::world::Shared;

/// The node whose state diverges when [`Defect::StateAstray`] is planted, and the command at which this happens.
const ASTRAY: (usize, u64) = (0, 20);

/// Registers and lists.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Registers {
    /// The last command applied.
    pub index: u64,
    /// What a reducer's code has contributed; `None` for other machines.
    pub schema: Option<Schema>,
    values: BTreeMap<u32, u32>,
    lists: BTreeMap<u32, Vec<u32>>,
    /// Digest of the state: the sum of the hashes of its parts.
    hash: u64,
    /// The error added to the digest by [`Registers::corrupt`].
    astray: u64,
}

fn part(kind: u8, key: u32, place: u32, value: u32) -> u64 {
    let mut bytes = [kind; 13];
    bytes[1..5].copy_from_slice(&key.to_le_bytes());
    bytes[5..9].copy_from_slice(&place.to_le_bytes());
    bytes[9..].copy_from_slice(&value.to_le_bytes());
    hash(&bytes)
}

impl Registers {
    /// The empty state of a reducer.
    pub fn with_schema(schema: Schema) -> Registers {
        Registers { schema: Some(schema), ..Registers::default() }
    }

    /// The value of a register; 0 for none.
    pub fn get(&self, key: u32) -> u32 {
        self.values.get(&key).copied().unwrap_or(0)
    }

    /// The values of a list.
    pub fn list(&self, key: u32) -> Vec<u32> {
        self.lists.get(&key).cloned().unwrap_or_default()
    }

    /// The digest that replicas compare.
    pub fn digest(&self) -> u64 {
        let schema = self.schema.map_or(0, |schema| hash(&schema.encode()));
        self.hash.wrapping_add(self.astray).wrapping_add(schema)
    }

    /// Makes this replica differ from the others, in a part of its memory that clients and snapshots do not read.
    pub fn corrupt(&mut self) {
        self.astray = 1;
    }

    /// Whether it has been corrupted.
    pub fn is_corrupt(&self) -> bool {
        self.astray != 0
    }

    /// Makes the state diverge after the command `index` on `node`, if the defect is planted and this is its place.
    pub fn applied(&mut self, node: usize, index: u64) {
        self.index = index;
        if planted::is(Defect::StateAstray) && (node, index) == ASTRAY {
            self.corrupt();
        }
    }

    /// Hash of the registers and lists.
    pub fn state(&self) -> u64 {
        self.hash
    }

    fn put(&mut self, key: u32, value: u32) {
        if let Some(old) = self.values.insert(key, value) {
            self.hash = self.hash.wrapping_sub(part(0, key, 0, old));
        }
        self.hash = self.hash.wrapping_add(part(0, key, 0, value));
    }

    fn append(&mut self, key: u32, value: u32) {
        let list = self.lists.entry(key).or_default();
        list.push(value);
        self.hash = self.hash.wrapping_add(part(1, key, list.len() as u32, value));
    }

    /// Applies `deed`. Returns false if a comparison failed.
    pub fn act(&mut self, deed: Deed) -> bool {
        match deed {
            Deed::Put { key, value } => self.put(key, value),
            Deed::Cas { key, expected, value } if self.get(key) == expected => self.put(key, value),
            Deed::Cas { .. } => return false,
            Deed::Append { key, value } => self.append(key, value),
        }
        true
    }

    /// Writes the whole state to `out`. Fails as `out` does.
    pub fn write_to(&self, out: &mut dyn Write) -> io::Result<()> {
        out.write_all(&self.index.to_le_bytes())?;
        out.write_all(&(self.values.len() as u32).to_le_bytes())?;
        for (key, value) in &self.values {
            out.write_all(&key.to_le_bytes())?;
            out.write_all(&value.to_le_bytes())?;
        }
        out.write_all(&(self.lists.len() as u32).to_le_bytes())?;
        for (key, list) in &self.lists {
            out.write_all(&key.to_le_bytes())?;
            out.write_all(&(list.len() as u32).to_le_bytes())?;
            list.iter().try_for_each(|value| out.write_all(&value.to_le_bytes()))?;
        }
        self.schema.map_or(Ok(()), |schema| out.write_all(&schema.encode()))
    }

    /// Reads the output of [`Registers::write_to`]. Fails as `input` does, and if it ends too early.
    pub fn read_from(input: &mut dyn Read) -> io::Result<Registers> {
        let mut index = [0; 8];
        input.read_exact(&mut index)?;
        let mut number = || {
            let mut bytes = [0; 4];
            input.read_exact(&mut bytes).map(|()| u32::from_le_bytes(bytes))
        };
        let mut registers = Registers { index: u64::from_le_bytes(index), ..Registers::default() };
        for _ in 0..number()? {
            registers.put(number()?, number()?);
        }
        for _ in 0..number()? {
            let key = number()?;
            for _ in 0..number()? {
                registers.append(key, number()?);
            }
        }
        let mut rest = Vec::new();
        input.read_to_end(&mut rest)?;
        Ok(Registers { schema: Schema::decode(&rest), ..registers })
    }
}

/// The state machine of a node, from one start to the next.
pub struct RegisterMachine {
    node: usize,
    registers: Arc<Mutex<Registers>>,
    shared: Shared,
    broken: Arc<AtomicBool>,
    reducer: Option<Reducer>,
}

impl RegisterMachine {
    /// An empty state machine of `node`. It fails while `broken` is true.
    pub fn new(
        node: usize,
        shared: Shared,
        broken: Arc<AtomicBool>,
        reducer: Option<Reducer>,
    ) -> (RegisterMachine, Arc<Mutex<Registers>>) {
        let registers = Arc::new(Mutex::new(reducer.as_ref().map(Reducer::initial_state).unwrap_or_default()));
        (RegisterMachine { node, registers: registers.clone(), shared, broken, reducer }, registers)
    }

    fn check(&self) -> Result<(), Failure> {
        match self.broken.load(Ordering::Relaxed) {
            true => Err(Failure::new(Code::Io, "The machine fails on purpose.")),
            false => Ok(()),
        }
    }

    fn apply_one(&self, registers: &mut Registers, command: &Committed) -> Result<Bytes, Failure> {
        let ask = Ask::decode(&command.body)?;
        let done = registers.act(ask.deed);
        self.shared.order(self.node, registers.index, command.index);
        registers.applied(self.node, command.index);
        if let Some(reducer) = &self.reducer {
            reducer.applied(registers);
        }
        let context = [command.term, command.time_ms, command.seed].map(u64::to_le_bytes).concat();
        let step = Step { id: command.id, body: hash(&command.body), context: hash(&context), state: registers.hash };
        self.shared.applied(self.node, command.index, step);
        Ok(Answer { index: command.index, id: ask.id, done }.encode())
    }
}

impl StateMachine for RegisterMachine {
    fn load_notes(&mut self) -> Result<Notes, Failure> {
        Ok(Notes::new())
    }

    fn apply(&mut self, commands: &[Committed], _: &[Note]) -> Result<Applied, Failure> {
        self.check()?;
        let mut registers = self.registers.lock();
        let outcomes = commands.iter().map(|command| self.apply_one(&mut registers, command)).collect();
        Ok(Applied::Now(outcomes))
    }

    fn freeze(&mut self) -> Result<Box<dyn Frozen>, Failure> {
        self.check()?;
        Ok(Box::new(FrozenRegisters(self.registers.lock().clone())))
    }

    fn digest(&mut self, done: Digested) {
        done(self.registers.lock().digest(), Duration::ZERO);
    }

    fn install(&mut self, index: u64, payload: &mut dyn Read, _: &[(Vec<u8>, Vec<u8>)]) -> Result<(), Failure> {
        self.check()?;
        let mut registers =
            Registers::read_from(payload).map_err(|error| Failure::io("Reading a snapshot's payload", &error))?;
        if let Some(reducer) = &self.reducer {
            reducer.installed(index, &mut registers);
        }
        let before = self.registers.lock().index;
        let state = (registers.index, registers.state());
        self.shared.installed(self.node, before, index, state, SameEverywhere::installed);
        *self.registers.lock() = registers;
        Ok(())
    }

    fn change_version(&mut self, change: VersionChange) -> Result<(), Failure> {
        self.reducer.as_mut().map_or(Ok(()), |reducer| reducer.change_version(change, &mut self.registers.lock()))
    }

    fn reset(&mut self) {
        if let Some(reducer) = &self.reducer {
            *self.registers.lock() = reducer.initial_state();
        }
    }

    fn try_migration(&mut self, change: VersionChange, done: Tried) {
        done(self.reducer.as_ref().map_or(Ok(()), |reducer| reducer.try_migration(change, &self.registers.lock())));
    }

    fn checkpoint(&mut self) -> Result<(), Failure> {
        Ok(())
    }
}

struct FrozenRegisters(Registers);

impl Frozen for FrozenRegisters {
    fn write_to(self: Box<Self>, out: &mut dyn Write) -> Result<(), Failure> {
        self.0.write_to(out).map_err(|error| Failure::io("Writing a snapshot's payload", &error))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_hash_is_of_the_state_and_not_of_the_way_to_it() {
        let deeds = |deeds: &[Deed]| {
            let mut registers = Registers::default();
            let done: Vec<bool> = deeds.iter().map(|deed| registers.act(*deed)).collect();
            (registers, done)
        };
        let (one, done) = deeds(&[
            Deed::Put { key: 1, value: 5 },
            Deed::Cas { key: 1, expected: 5, value: 6 },
            Deed::Cas { key: 1, expected: 5, value: 7 },
            Deed::Append { key: 2, value: 8 },
        ]);
        assert_eq!(done, [true, true, false, true]);
        let (other, _) = deeds(&[Deed::Append { key: 2, value: 8 }, Deed::Put { key: 1, value: 6 }]);
        assert_eq!((one.get(1), one.list(2), one.state()), (6, vec![8], other.state()));
        let (differs, _) = deeds(&[Deed::Append { key: 2, value: 8 }, Deed::Put { key: 1, value: 7 }]);
        assert_ne!(one.state(), differs.state());
        let mut bytes = Vec::new();
        one.write_to(&mut bytes).unwrap();
        assert_eq!(Registers::read_from(&mut &bytes[..]).unwrap(), one);
        assert!(Registers::read_from(&mut &bytes[..9]).is_err());
    }
}
