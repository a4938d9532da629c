//! Congestion control for one peer: the round-trip time, and how many bytes may be in flight to it.
//!
//! All connections to a peer share this state, because they share the host's queue: a heartbeat waits behind the
//! entries of every group. That queue is often long and lossless, so the window is bounded by delay rather than by
//! loss, much as in BBR: it holds what the link delivers in one unloaded round trip plus [`QUEUE_DELAY`].

use std::time::Duration;

use tokio::time::Instant;

use super::datagram::PAYLOAD_BYTES_MAX;

/// The queueing delay that bulk data may cause. By default, a heartbeat times out after 250 ms.
const QUEUE_DELAY: Duration = Duration::from_millis(60);
/// Retransmission timeout before a round trip was measured.
const TIMEOUT_FIRST: Duration = Duration::from_millis(200);
/// Limits of the retransmission timeout. TCP's minimum of one second would exceed the election timeout.
const TIMEOUT_MIN: Duration = Duration::from_millis(30);
const TIMEOUT_MAX: Duration = Duration::from_secs(4);
/// This many bytes cause no delay worth considering. It is also the smallest window.
pub(super) const SMALL_BYTES: usize = 2 << 10;
/// The initial window takes 160 ms at 100 kB/s.
const WINDOW_FIRST: usize = 16 << 10;
/// Limits for the growth of the window in one round trip: normally, and soon after a loss.
const GAIN_MAX: f64 = 4.0;
const GAIN_AFTER_LOSS: f64 = 1.25;
/// How long a loss limits the growth, and how long reordering excuses variations of the delay.
const LOSS_MEMORY: Duration = Duration::from_secs(1);
const REORDERING_MEMORY: Duration = Duration::from_secs(5);
/// The window shrinks only if no sample has justified it for this long, so that jitter and pauses do not count.
const REVIEW: Duration = Duration::from_millis(300);
/// After this many acknowledgements in a row that were all for retransmitted data, the timeout is probably too short.
/// Random loss must hardly ever cause as many, since a longer timeout delays heartbeats.
const AMBIGUOUS_MAX: u32 = 16;

/// The state of the path when a segment was sent.
#[derive(Clone, Copy)]
pub(super) struct Departure {
    pub at: Instant,
    /// Bytes in flight, including the segment.
    flight: usize,
    delivered: u64,
}

/// A congestion window.
#[derive(Clone, Copy)]
struct Window {
    bytes: usize,
    /// An upper estimate of the time that the link needs to transmit it.
    drains_in: Duration,
}

/// See the module.
pub(super) struct Path {
    /// Smoothed round trip and its variation (RFC 6298).
    round_trip: Option<(Duration, Duration)>,
    /// The round trip without queueing.
    base: Option<Duration>,
    /// Acknowledgements of retransmitted data since the last sample, and the shortest time since a first transmission.
    ambiguous: (u32, Duration),
    window: Window,
    /// After a sign of congestion: when the window is replaced, and the largest one that a sample has justified since.
    review: Option<(Instant, Window)>,
    /// The last loss, if it is recent.
    lost_at: Option<Instant>,
    reordered_at: Option<Instant>,
    flight: usize,
    /// Connections with bytes in flight.
    senders: usize,
    /// All bytes acknowledged so far.
    delivered: u64,
}

impl Path {
    pub(super) fn new() -> Path {
        Path {
            round_trip: None,
            base: None,
            ambiguous: (0, Duration::MAX),
            window: Window { bytes: WINDOW_FIRST, drains_in: QUEUE_DELAY },
            review: None,
            lost_at: None,
            reordered_at: None,
            flight: 0,
            senders: 0,
            delivered: 0,
        }
    }

    /// The congestion window, in bytes.
    pub(super) fn window(&self) -> usize {
        self.window.bytes
    }

    /// The size of a full segment for a connection with `own` bytes in flight. Two per window keep the link busy;
    /// more would slow down a host whose cost is per message, but reveal losses sooner.
    pub(super) fn segment_bytes(&self, own: usize) -> usize {
        let senders = self.senders + usize::from(own == 0);
        let segments = if self.lost_at.is_some() { 4 } else { 2 };
        (self.window.bytes / senders.max(segments)).clamp(SMALL_BYTES, PAYLOAD_BYTES_MAX)
    }

    /// Whether a connection with `own` bytes in flight may send `len` more. Each is entitled to an equal share and
    /// to one segment, so it only ever waits for its own acknowledgements.
    pub(super) fn admits(&self, own: usize, len: usize) -> bool {
        own == 0
            || own + len <= SMALL_BYTES
            || own + len <= self.window.bytes / self.senders
            || self.flight + len / 2 < self.window.bytes
    }

    /// Changes a connection's bytes in flight from `own` to `new`.
    pub(super) fn set_flight(&mut self, own: &mut usize, new: usize) {
        self.flight = self.flight - *own + new;
        self.senders = self.senders - usize::from(*own > 0) + usize::from(new > 0);
        *own = new;
    }

    /// Describes a segment that has just been added to the bytes in flight.
    pub(super) fn departure(&self, at: Instant) -> Departure {
        Departure { at, flight: self.flight, delivered: self.delivered }
    }

    /// Counts acknowledged bytes; call it before sampling them.
    pub(super) fn count_delivered(&mut self, bytes: usize) {
        self.delivered += bytes as u64;
    }

    /// Records the loss of a segment of `len` bytes.
    pub(super) fn lost(&mut self, len: usize, now: Instant) {
        if len > SMALL_BYTES {
            self.lost_at = Some(now);
        }
    }

    /// Records that a segment arrived after one that was sent later.
    pub(super) fn reordered(&mut self, now: Instant) {
        self.reordered_at = Some(now);
    }

    /// The round trip that the window aims at. Delays that reorder datagrams do not come from a queue.
    fn target(&self, base: Duration, now: Instant) -> Duration {
        let reorders = self.reordered_at.is_some_and(|at| now < at + REORDERING_MEMORY);
        let jitter = self.round_trip.filter(|_| reorders).map_or(Duration::ZERO, |(_, variation)| variation * 2);
        base + QUEUE_DELAY + jitter.min(2 * QUEUE_DELAY)
    }

    /// Learns from the acknowledgement of a segment of `len` bytes that was sent only once.
    pub(super) fn sample(&mut self, sent: Departure, len: usize, now: Instant) {
        let round_trip = now.saturating_duration_since(sent.at).max(Duration::from_micros(1));
        self.smooth(round_trip);
        let base = match self.base {
            // Only a segment that met none of our own data can show that the route has become longer.
            Some(base) if base < round_trip && sent.flight <= SMALL_BYTES => (base * 3 + round_trip) / 4,
            Some(base) => base.min(round_trip),
            None => round_trip,
        };
        self.base = Some(base);
        self.lost_at = self.lost_at.filter(|at| now < *at + LOSS_MEMORY);
        let lossy = self.lost_at.is_some();
        let mut gain = self.target(base, now).div_duration_f64(round_trip);
        // That is slow on a long route. A large segment that was hardly delayed shows that there is much more room.
        if len >= self.window.bytes.min(PAYLOAD_BYTES_MAX) / 8 {
            gain = gain.max((QUEUE_DELAY / 2).div_duration_f64(round_trip - base));
        }
        let gain = gain.min(if lossy { GAIN_AFTER_LOSS } else { GAIN_MAX });
        let bytes = ((self.delivered - sent.delivered) as f64 * gain) as usize;
        let congested = sent.flight > SMALL_BYTES && (lossy || gain < 1.0);
        self.adjust(Window { bytes, drains_in: round_trip.mul_f64(gain).min(QUEUE_DELAY) }, congested, now);
    }

    /// Learns from the acknowledgement of `len` retransmitted bytes. It may answer any transmission (Karn's rule), so
    /// the time since the first is only an upper bound for the round trip.
    pub(super) fn sample_ambiguous(&mut self, first_sent: Instant, len: usize, now: Instant) {
        self.ambiguous = (self.ambiguous.0 + 1, self.ambiguous.1.min(now.saturating_duration_since(first_sent)));
        if self.ambiguous.0 >= AMBIGUOUS_MAX {
            self.smooth(self.ambiguous.1);
        }
        let bytes = self.window.bytes.min(len * 3 / 2);
        self.adjust(Window { bytes, ..self.window }, len > SMALL_BYTES, now);
    }

    fn smooth(&mut self, sample: Duration) {
        self.ambiguous = (0, Duration::MAX);
        self.round_trip = Some(match self.round_trip {
            None => (sample, sample / 2),
            Some((mean, variation)) => ((mean * 7 + sample) / 8, (variation * 3 + mean.abs_diff(sample)) / 4),
        });
    }

    /// Grows the window at once. Without congestion it never shrinks: the sender may just have little to send.
    fn adjust(&mut self, justified: Window, congested: bool, now: Instant) {
        if justified.bytes >= self.window.bytes {
            (self.window, self.review) = (justified, None);
        } else if let Some((ends, best)) = self.review {
            let best = if justified.bytes > best.bytes { justified } else { best };
            self.review = (now < ends).then_some((ends, best));
            if now >= ends && congested {
                self.window = Window { bytes: best.bytes.max(SMALL_BYTES), ..best };
            }
        } else if congested {
            self.review = Some((now + REVIEW.max(self.base.unwrap_or_default() * 3), justified));
        }
    }

    /// The retransmission timeout of a segment. It allows for the data ahead of it, which the samples of an idle
    /// link do not show.
    pub(super) fn timeout(&self, sent: Departure) -> Duration {
        let measured = self.round_trip.map_or(TIMEOUT_FIRST, |(mean, variation)| mean + variation * 4);
        let queued = self.window.drains_in.mul_f64(2.0 * sent.flight as f64 / self.window.bytes as f64);
        measured.max(self.base.unwrap_or_default() + queued).clamp(TIMEOUT_MIN, TIMEOUT_MAX)
    }

    /// How long after its transmission a segment that a later one has overtaken counts as lost, not as reordered.
    pub(super) fn reordering_timeout(&self) -> Duration {
        self.round_trip.map_or(TIMEOUT_FIRST, |(mean, variation)| mean + variation * 2).min(TIMEOUT_MAX)
    }
}
