//! Partition bookkeeping: the map in the root group, and the permitted clients in a partition's group.

use std::sync::Arc;

use bytes::Bytes;
use quorate_base::error::Failure;
use quorate_session::partitions::map::{Control, Map, Partition, Users};
use quorate_session::partitions::splits::Splits;
use quorate_session::partitions::{ROOT_GROUP, Routes};
use quorate_store::kv::op::Txn;

/// The map and the permitted clients. Both are absent in an unpartitioned store.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Placed {
    pub map: Option<Arc<Map>>,
    pub users: Arc<Users>,
    /// The initial routes of a store that was created with partitions. In any other, a seal guards the moved keys.
    routes: Option<Arc<Routes>>,
}

impl Placed {
    /// From what [`Placed::stored`] returned.
    pub fn restore((map, users): (Option<Map>, Users)) -> Placed {
        let routes = map.as_ref().and_then(Map::configured).map(|layout| Arc::new(Routes::of(layout)));
        Placed { map: map.map(Arc::new), users: Arc::new(users), routes }
    }

    /// What to store.
    pub fn stored(&self) -> (Option<&Map>, &Users) {
        (self.map.as_deref(), &self.users)
    }

    /// What to store about splits, if there has been one.
    pub fn splits(&self) -> Option<&Splits> {
        self.map.as_ref().map(|map| &map.splits).filter(|splits| **splits != Splits::default())
    }

    /// Grows with each change; 0 while there is nothing.
    pub fn version(&self) -> u64 {
        self.map.as_ref().map_or(0, |map| map.epoch + 1) + self.users.epoch
    }

    /// Executes `control`. `written`: a command has taken effect in this group, so a map would hide keys.
    pub fn apply(&mut self, control: Control, written: bool) {
        match (control, &mut self.map) {
            (Control::Users(users), _) if users.epoch > self.users.epoch => self.users = Arc::new(users),
            (Control::Bootstrap(map), None) if !written => *self = Placed::restore((Some(map), Users::default())),
            // This map hides nothing: the root group keeps its keys until they are copied.
            (Control::BeginSplit(begin), None) if begin.epoch == 0 => {
                let mut map = Map::undivided(begin.layout.clone());
                map.apply(Control::BeginSplit(begin));
                self.map = Some(Arc::new(map));
            }
            (control, Some(map)) => Arc::make_mut(map).apply(control),
            (_, None) => {}
        }
    }

    /// Clears the placement for a backup: the restored cluster has different servers and groups.
    pub fn forget_servers(&mut self) {
        if let Some(map) = self.map.as_mut().map(Arc::make_mut) {
            map.partitions.fill(Partition::default());
            map.draining.clear();
            map.epoch += 1;
        }
    }

    /// Whether `command` belongs to a partition instead, because its server was started without the split keys.
    pub fn is_misrouted(&self, command: &Bytes) -> bool {
        let Some(routes) = &self.routes else { return false };
        Txn::decode(command.clone()).is_ok_and(|txn| routes.of_txn(&txn) != Ok(ROOT_GROUP))
    }
}

/// The error for a server whose configured layout differs from the map's.
pub fn other_layout() -> Failure {
    Failure::invalid(
        "This server's partition layout differs from the cluster's: start it with the :replicas and :split-at \
         that the store was created with, if any. Splits do not change them.",
    )
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use quorate_session::partitions::{Layout, placement};

    use super::*;

    #[test]
    fn a_map_never_hides_keys_of_the_own_group() {
        let layout = Layout { replicas: 1, split_keys: Vec::new(), everywhere: vec![b"own".into()] };
        let found = Control::Bootstrap(placement::first(&layout, &["a".into()], &[].into()));
        let put = |key: &'static str| Bytes::from(Txn::put(key, "").encode().unwrap());
        let mut placed = Placed::default();
        placed.apply(found.clone(), true);
        assert!(placed.map.is_none() && !placed.is_misrouted(&put("other")));
        placed.apply(found, false);
        assert!(placed.is_misrouted(&put("other")) && !placed.is_misrouted(&put("own/1")));
    }
}
