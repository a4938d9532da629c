//! Whole members of a cluster, on real ports and disks. One program, since linking many of them takes longer than they
//! run.
#![allow(clippy::unwrap_used)]

mod support;

mod asks;
mod carried;
mod catching_up;
mod client_rights;
mod client_tls;
mod clients;
mod cluster;
mod coordination;
mod copies;
mod disasters;
mod divergence;
mod exactly_once;
mod expiry;
mod expiry_timing;
mod foreign;
mod gathering;
mod groups;
mod hosted_snapshots;
mod inline;
mod joining;
mod keepalives;
mod layers;
mod learners;
mod lost_entries;
mod machine_kinds;
mod member_reports;
mod membership_changes;
mod migration;
mod moves;
mod ordering;
mod partitions;
mod public;
mod read_replicas;
mod recovery;
mod restore;
mod revisions;
mod revival;
mod splits;
mod step_down;
mod storage;
mod tls;
mod upgrade;
