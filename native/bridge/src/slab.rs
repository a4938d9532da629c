//! Memory for the bodies of commands.
//!
//! One thread submits a command and another frees it, which is the slow case of malloc. So small commands of a thread share a slab,
//! which is freed with the last of them: 1.03 times the commands with 1,024 in flight (switched within one run of `bench.clojure`).

use std::cell::Cell;

use bytes::{Bytes, BytesMut};
use quorate_engine::limits::{IN_FLIGHT_BYTES_MAX, IN_FLIGHT_MAX};

/// Even if each command in flight keeps a slab alive, they take no more memory than large commands may.
const SLAB_BYTES: usize = IN_FLIGHT_BYTES_MAX / IN_FLIGHT_MAX;
/// Larger bodies have memory of their own.
const SHARED_BYTES_MAX: usize = SLAB_BYTES / 8;

thread_local! {
    /// What is left of this thread's slab.
    static REST: Cell<BytesMut> = Cell::default();
}

/// What `fill` appends to an empty buffer that has room for `len` bytes.
pub fn shared(len: usize, fill: impl FnOnce(&mut BytesMut)) -> Bytes {
    if len > SHARED_BYTES_MAX {
        return alone(len, fill);
    }
    let mut rest = REST.take();
    if rest.capacity() < len {
        rest = BytesMut::with_capacity(SLAB_BYTES);
    }
    fill(&mut rest);
    let body = rest.split().freeze();
    REST.set(rest);
    body
}

/// Like [`shared`], for a body that may be kept for long.
pub fn alone(len: usize, fill: impl FnOnce(&mut BytesMut)) -> Bytes {
    let mut body = BytesMut::with_capacity(len);
    fill(&mut body);
    body.freeze()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn body(len: usize, byte: u8) -> Bytes {
        shared(len, |room| {
            assert!(room.is_empty() && room.capacity() >= len);
            room.resize(len, byte);
        })
    }

    #[test]
    fn bodies_of_any_size_keep_their_bytes() {
        let lengths = || (0..2 * SLAB_BYTES).map(|number| (number * 37 % (SHARED_BYTES_MAX + 50), number as u8));
        let bodies: Vec<_> = lengths().map(|(len, byte)| body(len, byte)).collect();
        assert!(lengths().zip(bodies).all(|((len, byte), body)| body == vec![byte; len]));
        assert_eq!(body(3 * SLAB_BYTES, 7), vec![7; 3 * SLAB_BYTES]);
    }

    #[test]
    fn only_small_bodies_share_a_slab() {
        let (first, large, second) = (body(10, 1), body(SHARED_BYTES_MAX + 1, 2), body(10, 3));
        assert_eq!(first.as_ptr_range().end, second.as_ptr());
        assert!(large.is_unique() && !first.is_unique());
    }
}
