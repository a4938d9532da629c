//! The lists of members that calls go to, ordered by Raft id.
//!
//! The caller chooses the membership: the committed one (`Shared::membership`), which is known even while the
//! consensus core is stopped, or Raft's latest, which includes a change that may still be undone.

use quorate_raft::raft_types::{Member, StoredMembership};
use quorate_session::config::NodeConfig;

use super::Target;

/// A member, and how this node reaches it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Contact {
    /// Its Raft id.
    pub id: u64,
    /// The name of its server.
    pub name: String,
    /// Its address on this node's transport.
    pub address: String,
    /// Whether it votes, in either half of a joint configuration.
    pub is_voter: bool,
    /// Whether it is a read replica, which never gets a vote.
    pub is_read_replica: bool,
}

impl Contact {
    /// This member as the receiver of a call.
    pub fn target(&self) -> Target<'_> {
        Target::member(self.id, &self.address)
    }
}

/// Voters, learners and read replicas, including this node.
pub fn all(config: &NodeConfig, membership: &StoredMembership) -> Vec<Contact> {
    membership.nodes().map(|(id, member)| contact(config, membership, *id, member)).collect()
}

/// The members on other servers. A former identity of this server, which has another Raft id, is left out too.
pub fn others(config: &NodeConfig, membership: &StoredMembership) -> Vec<Contact> {
    let mut contacts = all(config, membership);
    contacts.retain(|contact| contact.name != config.name);
    contacts
}

/// The voters among the [`others`].
pub fn other_voters(config: &NodeConfig, membership: &StoredMembership) -> Vec<Contact> {
    let mut contacts = others(config, membership);
    contacts.retain(|contact| contact.is_voter);
    contacts
}

/// The [`others`] that vote or may get a vote: all but the read replicas.
pub fn other_servers(config: &NodeConfig, membership: &StoredMembership) -> Vec<Contact> {
    let mut contacts = others(config, membership);
    contacts.retain(|contact| !contact.is_read_replica);
    contacts
}

/// The member on the server `name`.
pub fn named(config: &NodeConfig, membership: &StoredMembership, name: &str) -> Option<Contact> {
    let (id, member) = membership.nodes().find(|(_, member)| member.name == name)?;
    Some(contact(config, membership, *id, member))
}

fn contact(config: &NodeConfig, membership: &StoredMembership, id: u64, member: &Member) -> Contact {
    Contact {
        id,
        name: member.name.clone(),
        address: config.reach(&member.name, &member.address).to_owned(),
        is_voter: membership.voter_ids().any(|voter| voter == id),
        is_read_replica: member.is_read_replica(),
    }
}
