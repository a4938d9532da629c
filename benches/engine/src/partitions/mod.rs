//! Benchmarks of the partitioned store: a large store under faults ([`trial`]) and partitioning overhead ([`costs`]).
//!
//! Both drive a [`store::Store`], whose processes execute [`orders`].

mod clients;
pub mod costs;
mod figures;
mod history;
mod keys;
pub mod orders;
mod scaling;
mod splitting;
mod store;
pub mod trial;

pub use keys::layout;

fn mib(bytes: u64) -> f64 {
    bytes as f64 / f64::from(1 << 20)
}
