//! The marker file of a replica whose state is known to be wrong, so that a restart does not put it back into service.

use super::DataDir;
use crate::base::error::Failure;

const FILE: &str = "diverged";

impl DataDir {
    /// What [`DataDir::save_diverged`] stored. Fails with `Io`.
    pub(crate) fn load_diverged(&self) -> Result<Option<u64>, Failure> {
        // A damaged marker still counts; any agreement with a majority then ends it.
        let index = |content: Vec<u8>| String::from_utf8_lossy(&content).trim().parse().unwrap_or(1);
        Ok(super::read(&self.path.join(FILE))?.map(index))
    }

    /// Records durably an `index` at which the state was wrong, or with `None` that it is right. Fails with `Io`,
    /// `Closed`.
    pub(crate) fn save_diverged(&self, index: Option<u64>) -> Result<(), Failure> {
        match index {
            Some(index) => self.replace(FILE, format!("{index}\n").as_bytes()),
            None => self.remove(FILE),
        }
    }
}
