//! The named groups that run on a node: by name, for connections and for the status.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use quorate_base::error::{Code, Failure};
use quorate_base::limits::GROUPS_MAX;

/// The groups of a node, which does not keep them alive. `T` is what runs.
pub struct Groups<T>(Mutex<Known<T>>);

struct Known<T> {
    /// The node closes.
    closed: bool,
    running: BTreeMap<String, Weak<T>>,
}

impl<T> Default for Groups<T> {
    fn default() -> Groups<T> {
        Groups(Mutex::new(Known { closed: false, running: BTreeMap::new() }))
    }
}

impl<T> Groups<T> {
    /// The group `name`, if it runs.
    pub fn get(&self, name: &str) -> Option<Arc<T>> {
        self.0.lock().running.get(name)?.upgrade()
    }

    /// All that run, by name.
    pub fn all(&self) -> Vec<Arc<T>> {
        self.0.lock().running.values().filter_map(Weak::upgrade).collect()
    }

    /// Whether the group `name` can start. Fails with `Closed` when the node is closed, `Locked` when the group runs,
    /// `Overloaded` when [`GROUPS_MAX`] do.
    pub fn check(&self, name: &str) -> Result<(), Failure> {
        self.0.lock().check(name)
    }

    /// Adds a group that starts. Fails as [`Groups::check`].
    pub fn add(&self, name: &str, group: &Arc<T>) -> Result<(), Failure> {
        let mut known = self.0.lock();
        known.check(name)?;
        known.running.insert(name.to_owned(), Arc::downgrade(group));
        Ok(())
    }

    /// Removes a group that has ended.
    pub fn remove(&self, name: &str) {
        self.0.lock().running.remove(name);
    }

    /// Lets no group start from now on, and returns those that run.
    pub fn close(&self) -> Vec<Arc<T>> {
        self.0.lock().closed = true;
        self.all()
    }
}

impl<T> Known<T> {
    fn check(&mut self, name: &str) -> Result<(), Failure> {
        if self.closed {
            return Err(Failure::closed());
        }
        self.running.retain(|_, group| group.strong_count() > 0);
        if self.running.contains_key(name) {
            let message =
                format!("The group \"{name}\" already runs on this node. Close it before you start it again.");
            return Err(Failure::new(Code::Locked, message));
        }
        if self.running.len() >= GROUPS_MAX {
            let message = format!("{GROUPS_MAX} groups run on this node, which is the limit. Close one first.");
            return Err(Failure::new(Code::Overloaded, message));
        }
        Ok(())
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn a_name_belongs_to_one_group_at_a_time_and_their_number_is_bounded() {
        let groups = Groups::default();
        let all: Vec<Arc<usize>> = (0..GROUPS_MAX).map(Arc::new).collect();
        all.iter().for_each(|group| groups.add(&format!("g{group}"), group).unwrap());
        assert_eq!(groups.add("g3", &all[3]).unwrap_err().code, Code::Locked);
        assert_eq!(groups.add("more", &all[3]).unwrap_err().code, Code::Overloaded);
        groups.remove("g3");
        assert!(groups.get("g3").is_none());
        groups.add("g3", &all[4]).unwrap();
        assert_eq!(groups.get("g3").as_deref(), Some(&4));
        assert_eq!(groups.close().len(), GROUPS_MAX);
        assert_eq!(groups.check("g3").unwrap_err().code, Code::Closed);
    }
}
