//! What a replica has learned about its own state, so that a restart does not put it back into service, or give a
//! copied state a vote.

use super::DataDir;
use crate::error::Failure;

const DIVERGED: &str = "diverged";
const COPIED: &str = "state-copied";
const READERS: &str = "readers";

impl DataDir {
    /// What [`DataDir::save_diverged`] stored. Fails with `Io`.
    pub fn load_diverged(&self) -> Result<Option<u64>, Failure> {
        // A damaged marker still counts; any agreement with a majority then ends it.
        let index = |content: Vec<u8>| String::from_utf8_lossy(&content).trim().parse().unwrap_or(1);
        Ok(super::read(&self.path.join(DIVERGED))?.map(index))
    }

    /// Records durably an `index` at which the state was wrong, or with `None` that it is right. Fails with `Io`,
    /// `Closed`.
    pub fn save_diverged(&self, index: Option<u64>) -> Result<(), Failure> {
        match index {
            Some(index) => self.replace(DIVERGED, format!("{index}\n").as_bytes()),
            None => self.remove(DIVERGED),
        }
    }

    /// What [`DataDir::save_copied_at`] stored, or 0. Fails with `Io`.
    pub fn load_copied_at(&self) -> Result<u64, Failure> {
        let index = |content: Vec<u8>| String::from_utf8_lossy(&content).trim().parse().ok();
        Ok(super::read(&self.path.join(COPIED))?.and_then(index).unwrap_or(0))
    }

    /// Records durably the `index` at which the replica got its state from another member. Fails with `Io`, `Closed`.
    pub fn save_copied_at(&self, index: u64) -> Result<(), Failure> {
        self.replace(COPIED, format!("{index}\n").as_bytes())
    }

    /// What [`DataDir::save_readers`] stored. Fails with `Io`.
    pub fn load_readers(&self) -> Result<Option<Vec<u8>>, Failure> {
        super::read(&self.path.join(READERS))
    }

    /// Durably stores which tags the voters can read. Fails with `Io`, `Closed`.
    pub fn save_readers(&self, encoded: &[u8]) -> Result<(), Failure> {
        self.replace(READERS, encoded)
    }
}
