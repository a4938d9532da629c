//! The part `partitions`: what partitioning costs. It drives a [`store::Store`], whose processes execute [`orders`].

pub mod costs;
mod keys;
pub mod orders;
mod scaling;
mod splitting;
mod store;

pub use keys::layout;
