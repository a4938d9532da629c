//! One direction between two nodes with limited bandwidth. All its datagrams and streams wait in one FIFO queue.

/// The capacity of a link.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Bandwidth {
    /// Its speed; must be positive.
    pub bytes_per_second: u64,
    /// The size of its queue. Datagrams that do not fit are dropped. A stream loses nothing, but has at most this
    /// much in flight, as if TCP had found the limit.
    pub queue_bytes: u64,
}

impl Bandwidth {
    /// A link whose queue never overflows.
    pub const fn lossless(bytes_per_second: u64) -> Bandwidth {
        Bandwidth { bytes_per_second, queue_bytes: u64::MAX }
    }

    fn nanos(&self, bytes: u64) -> u64 {
        bytes.saturating_mul(1_000_000_000) / self.bytes_per_second
    }
}

/// See the module.
#[derive(Debug, Default)]
pub struct Link {
    /// `None` is unlimited. A change does not affect what is already queued.
    pub bandwidth: Option<Bandwidth>,
    /// Bytes that the sender has offered, including dropped ones.
    pub offered: u64,
    /// When the queue will be empty, in ns.
    idle_at: u64,
}

impl Link {
    /// Whether `bytes` fit into the queue at `now` (ms).
    pub fn fits(&self, now: u64, bytes: usize) -> bool {
        let queued = self.idle_at.saturating_sub(now * 1_000_000);
        self.bandwidth.is_none_or(|link| queued + link.nanos(bytes as u64) <= link.nanos(link.queue_bytes))
    }

    /// Queues `bytes` at `now` (ms). Returns the ms until the last of them has left.
    pub fn enqueue(&mut self, now: u64, bytes: usize) -> u64 {
        let takes = self.bandwidth.map_or(0, |link| link.nanos(bytes as u64));
        self.idle_at = self.idle_at.max(now * 1_000_000) + takes;
        self.idle_at / 1_000_000 - now
    }
}
