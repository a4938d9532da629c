//! The connections that share a limit, so that the largest user can be made to give way.

use std::sync::{Arc, Weak};

use parking_lot::Mutex;

/// One `T` for each connection, for as long as that exists.
pub struct Users<T>(Mutex<Vec<Weak<T>>>);

impl<T> Users<T> {
    pub fn new() -> Arc<Users<T>> {
        Arc::new(Users(Mutex::default()))
    }

    pub fn add(&self, user: T) -> Arc<T> {
        let user = Arc::new(user);
        let mut users = self.0.lock();
        if users.len() == users.capacity() {
            users.retain(|user| user.strong_count() > 0);
        }
        users.push(Arc::downgrade(&user));
        user
    }

    /// The user with the highest `usage`, if that exceeds `least`. The caller must not hold any user's lock.
    pub fn largest_above(&self, least: usize, usage: impl Fn(&T) -> usize) -> Option<Arc<T>> {
        let users: Vec<Arc<T>> = self.0.lock().iter().filter_map(Weak::upgrade).collect();
        let (used, user) = users.into_iter().map(|user| (usage(&user), user)).max_by_key(|(used, _)| *used)?;
        (used > least).then_some(user)
    }
}
