//! What a replica has learned that took it out of service, so that a restart does not put it back.

use super::DataDir;
use crate::error::Failure;

const DIVERGED: &str = "diverged";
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

    /// What [`DataDir::save_readers`] stored. Fails with `Io`.
    pub fn load_readers(&self) -> Result<Option<Vec<u8>>, Failure> {
        super::read(&self.path.join(READERS))
    }

    /// Durably stores which tags the voters can read. Fails with `Io`, `Closed`.
    pub fn save_readers(&self, encoded: &[u8]) -> Result<(), Failure> {
        self.replace(READERS, encoded)
    }
}
