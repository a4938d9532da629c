//! Shared by the tests that inject faults: checks of histories ([`linear`], [`serializable`]), and seeded random numbers
//! ([`rng`]). The program `check-history` serves the tests that run in a JVM.
#![forbid(unsafe_code)]

pub mod linear;
pub mod rng;
pub mod serializable;
