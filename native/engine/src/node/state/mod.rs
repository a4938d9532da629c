//! What the tasks and the applying thread share: submission window, queues, the current leader, problems.

pub mod arrivals;
pub mod asks;
pub mod batch_limit;
pub mod client_port;
pub mod client_results;
pub mod divergence;
pub mod event_log;
pub mod exports;
pub mod foreign;
pub mod forwarded;
pub mod gate;
pub mod groups;
pub mod lease;
pub mod links;
pub mod loss;
pub mod memory;
pub mod messages;
pub mod observer;
pub mod pending;
pub mod problems;
pub mod read_queue;
pub mod requests;
pub mod result_cache;
pub mod routed_watches;
pub mod split_report;
pub mod view;
