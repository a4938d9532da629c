//! Bulk transfers beside heartbeats, over a link with limited bandwidth and a FIFO queue, in virtual time.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::join_all;
use parking_lot::Mutex;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::Notify;
use tokio::task::JoinSet;
use tokio::time::{Duration, Instant, sleep, timeout, timeout_at};

use super::super::{Carried, Duplex, Wire};
use super::Dice;

const MS: Duration = Duration::from_millis(1);
const MB: usize = 1_000_000;
/// With the default settings, a heartbeat times out after this long.
const HEARTBEAT_TIMEOUT: Duration = Duration::from_millis(250);

/// Each direction of a link.
#[derive(Clone, Copy, Debug)]
struct Link {
    bytes_per_second: usize,
    /// The time for which each datagram occupies the link in addition.
    per_datagram: Duration,
    /// A datagram that does not fit into the queue is dropped.
    queue_bytes: usize,
    delay: Duration,
    /// The longest additional delay, which reorders datagrams.
    jitter_ms: u64,
    lost_percent: u64,
}

const fn lossless(bytes_per_second: usize) -> Link {
    let per_datagram = Duration::ZERO;
    Link { bytes_per_second, per_datagram, queue_bytes: 1_000 * MB, delay: MS, jitter_ms: 0, lost_percent: 0 }
}

const UNLIMITED: Link = lossless(1_000 * MB);

struct Network {
    link: Link,
    dice: Dice,
    /// By sender: when its queue will be empty, and the bytes that it has sent.
    idle_at: [Instant; 2],
    sent: [usize; 2],
    /// By time of arrival, then in order of sending: the receiver and the datagram.
    under_way: BTreeMap<(Instant, usize), (usize, Bytes)>,
}

impl Network {
    fn send(&mut self, from: usize, datagram: &[u8]) {
        let now = Instant::now();
        let link = self.link;
        let takes = |bytes: usize| Duration::from_secs_f64(bytes as f64 / link.bytes_per_second as f64);
        self.sent[from] += datagram.len();
        let leaves = self.idle_at[from].max(now) + takes(datagram.len()) + link.per_datagram;
        if leaves > now + takes(link.queue_bytes) {
            return;
        }
        self.idle_at[from] = leaves;
        if !self.dice.percent(link.lost_percent) {
            let arrives = leaves + link.delay + MS * (self.dice.next() % (link.jitter_ms + 1)) as u32;
            self.under_way.insert((arrives, self.sent[0] + self.sent[1]), (1 - from, datagram.to_vec().into()));
        }
    }
}

/// Two servers that exchange heartbeats.
struct Pair {
    network: Arc<Mutex<Network>>,
    ends: [Carried; 2],
    accepted: tokio::sync::mpsc::Receiver<Duplex>,
    /// Dropping it stops the servers.
    tasks: JoinSet<()>,
    /// The round trip of each heartbeat.
    heartbeats: Arc<Mutex<Vec<Duration>>>,
}

#[derive(Debug)]
struct Measured {
    bytes_per_second: f64,
    /// As a multiple of the data.
    sent: f64,
    slowest_heartbeat: Duration,
}

impl Pair {
    async fn new(link: Link) -> Pair {
        let idle_at = [Instant::now(); 2];
        let under_way = BTreeMap::new();
        let network = Arc::new(Mutex::new(Network { link, dice: Dice(47), idle_at, sent: [0; 2], under_way }));
        let changed = Arc::new(Notify::new());
        let ends = [0, 1].map(|from| {
            let network = network.clone();
            let changed = changed.clone();
            let carrier = move |_: &str, datagram: &[u8]| {
                network.lock().send(from, datagram);
                changed.notify_one();
                true
            };
            Carried::new(from.to_string(), Box::new(carrier))
        });
        let mut tasks = JoinSet::new();
        for end in ends.clone() {
            tasks.spawn(async move { end.run().await });
        }
        tasks.spawn(deliver(network.clone(), ends.clone(), changed));
        let accepted = ends[1].0.listen().unwrap();
        let mut pair = Pair { network, ends, accepted, tasks, heartbeats: Arc::default() };
        let (near, far) = pair.connect().await;
        pair.tasks.spawn(heartbeats(near, far, pair.heartbeats.clone()));
        sleep(1_000 * MS).await;
        pair
    }

    async fn connect(&mut self) -> (Duplex, Duplex) {
        (self.ends[0].connect("1").await.unwrap(), self.accepted.recv().await.unwrap())
    }

    /// Sends `bytes` in frames of `frame` bytes, divided among new connections: `streams.0` in one direction and
    /// `streams.1` in the other.
    async fn transfer(&mut self, bytes: usize, frame: usize, streams: (usize, usize)) -> Measured {
        let mut connections = Vec::new();
        for stream in 0..streams.0 + streams.1 {
            let (near, far) = self.connect().await;
            connections.push(if stream < streams.0 { (near, far) } else { (far, near) });
        }
        let data: Vec<u8> = (0..=250).collect::<Vec<u8>>().repeat(bytes / connections.len() / 251);
        let sent = || self.network.lock().sent.iter().sum::<usize>();
        let began = Instant::now();
        let sent_before = sent();
        self.heartbeats.lock().clear();
        let copies = join_all(connections.iter_mut().map(|(from, to)| copy(&data, frame, from, to)));
        timeout(Duration::from_secs(300), copies).await.expect("the transfer does not finish");
        let measured = Measured {
            bytes_per_second: bytes as f64 / began.elapsed().as_secs_f64(),
            sent: (sent() - sent_before) as f64 / bytes as f64,
            slowest_heartbeat: self.heartbeats.lock().iter().copied().max().unwrap_or_default(),
        };
        println!(
            "{bytes} bytes in frames of {frame} on {streams:?} streams, {:?}: {measured:.2?}",
            self.network.lock().link
        );
        measured
    }
}

async fn deliver(network: Arc<Mutex<Network>>, ends: [Carried; 2], changed: Arc<Notify>) {
    loop {
        let next = network.lock().under_way.keys().next().map(|(at, _)| *at);
        match next {
            Some(at) if at <= Instant::now() => {
                let (_, (to, datagram)) = network.lock().under_way.pop_first().unwrap();
                ends[to].deliver(datagram).unwrap();
            }
            Some(at) => drop(timeout_at(at, changed.notified()).await),
            None => changed.notified().await,
        }
    }
}

async fn copy(data: &[u8], frame: usize, from: &mut Duplex, to: &mut Duplex) {
    let mut received = vec![0; data.len()];
    let write = async {
        for frame in data.chunks(frame) {
            from.writer.write_all(frame).await.unwrap();
            from.writer.flush().await.unwrap();
        }
    };
    tokio::join!(write, to.reader.read_exact(&mut received)).1.unwrap();
    assert!(received == data, "the stream is not what was sent");
}

async fn heartbeats(mut near: Duplex, mut far: Duplex, round_trips: Arc<Mutex<Vec<Duration>>>) {
    loop {
        let began = Instant::now();
        copy(&[1; 60], 60, &mut near, &mut far).await;
        copy(&[2; 30], 30, &mut far, &mut near).await;
        round_trips.lock().push(began.elapsed());
        sleep(100 * MS).await;
    }
}

impl Measured {
    #[track_caller]
    fn assert(&self, bytes_per_second: usize, sent: f64, heartbeat: Duration) {
        let fast = self.bytes_per_second >= bytes_per_second as f64;
        assert!(fast && self.sent <= sent && self.slowest_heartbeat <= heartbeat, "{self:?}");
    }
}

/// 0.4.0 retransmitted after 30 ms, which is less than one datagram takes at 1 MB/s, and duplicates filled the link.
#[tokio::test(start_paused = true)]
async fn a_slow_link_is_used_fully_and_heartbeats_stay_on_time() {
    for speed in [MB, MB / 10, 5 * MB] {
        for frame in [2 * MB, 500] {
            let measured = Pair::new(lossless(speed)).await.transfer(3 * speed, frame, (1, 0)).await;
            measured.assert(speed * 9 / 10, 1.1, HEARTBEAT_TIMEOUT);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn connections_share_the_window_of_their_peer() {
    for (streams, speed) in [((16, 0), MB), ((1, 1), 2 * MB)] {
        let measured = Pair::new(lossless(MB)).await.transfer(8 * MB, MB, streams).await;
        measured.assert(speed * 7 / 10, 1.1, HEARTBEAT_TIMEOUT);
    }
}

#[tokio::test(start_paused = true)]
async fn a_long_round_trip_is_not_taken_for_a_queue() {
    for delay in [25 * MS, 100 * MS] {
        let measured = Pair::new(Link { delay, ..lossless(MB) }).await.transfer(8 * MB, MB, (1, 0)).await;
        measured.assert(MB * 7 / 10, 1.1, 2 * delay + 150 * MS);
    }
}

/// The limit is the receiver's window of 1 MiB per round trip.
#[tokio::test(start_paused = true)]
async fn a_fast_link_is_not_held_back() {
    for (delay, speed) in [(MS, 150 * MB), (50 * MS, 7 * MB)] {
        let measured = Pair::new(Link { delay, ..UNLIMITED }).await.transfer(16 * MB, MB, (1, 0)).await;
        measured.assert(speed, 1.01, 2 * delay + 10 * MS);
    }
}

/// Such as a `:send-rpc-fn` that makes a blocking request for each message.
#[tokio::test(start_paused = true)]
async fn a_host_whose_cost_is_per_message_gets_full_datagrams() {
    for per_datagram in [5 * MS, 40 * MS] {
        let measured = Pair::new(Link { per_datagram, ..UNLIMITED }).await.transfer(8 * MB, MB, (1, 0)).await;
        measured.assert(65_000 * 500 / per_datagram.as_millis() as usize, 1.1, 2 * HEARTBEAT_TIMEOUT);
    }
}

#[tokio::test(start_paused = true)]
async fn the_window_follows_a_link_that_changes() {
    let mut pair = Pair::new(UNLIMITED).await;
    pair.transfer(4 * MB, MB, (1, 0)).await;
    let far = Link { delay: 80 * MS, ..lossless(MB) };
    for link in [lossless(MB), lossless(5 * MB), lossless(MB / 10), lossless(MB), far] {
        pair.network.lock().link = link;
        let speed = link.bytes_per_second;
        // The first window was sized for the previous link, and a longer route looks like a queue for some seconds.
        let share = if link.delay > MS { 4 } else { 7 };
        pair.transfer(10 * speed.min(MB), MB, (1, 0)).await.assert(speed * share / 10, 1.3, 4_000 * MS);
        pair.transfer(3 * speed, MB, (1, 0)).await.assert(speed * 8 / 10, 1.1, HEARTBEAT_TIMEOUT + link.delay);
    }
}

#[tokio::test(start_paused = true)]
async fn a_short_queue_that_drops_is_not_flooded() {
    for (speed, queue_bytes) in [(MB, 16_000), (MB, 50_000), (MB, 200_000), (5 * MB, 100_000)] {
        let measured = Pair::new(Link { queue_bytes, ..lossless(speed) }).await.transfer(4 * speed, MB, (1, 0)).await;
        measured.assert(speed * 8 / 10, 1.5, HEARTBEAT_TIMEOUT);
    }
}

/// Only timeouts reveal the loss of segments that are all larger than the queue, and the window ignored timeouts. The
/// link then delivered as little as 7% of its speed, and a leader took it for congested and stepped down.
#[tokio::test(start_paused = true)]
async fn segments_shrink_until_they_fit_the_queue_of_a_slow_link() {
    for (queue_bytes, speed, sent) in [(4_000, 45_000, 2.2), (7_000, 60_000, 1.6), (10_000, 90_000, 1.3)] {
        for start_ms in (0..100).step_by(10) {
            let mut pair = Pair::new(Link { queue_bytes, ..lossless(MB / 10) }).await;
            sleep(start_ms * MS).await;
            pair.transfer(MB / 2, MB, (1, 0)).await.assert(speed, sent, HEARTBEAT_TIMEOUT);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_slow_link_that_also_loses_and_reorders_is_not_flooded() {
    for (lost_percent, jitter_ms) in [(5, 0), (10, 20)] {
        let link = Link { lost_percent, jitter_ms, ..lossless(MB) };
        Pair::new(link).await.transfer(5 * MB, MB, (1, 0)).await.assert(MB * 7 / 10, 1.3, 3 * HEARTBEAT_TIMEOUT);
    }
}

#[tokio::test(start_paused = true)]
async fn random_loss_and_jitter_are_not_taken_for_a_slow_link() {
    for (lost_percent, jitter_ms, speed) in
        [(1, 0, 50 * MB), (5, 10, 10 * MB), (15, 40, 2 * MB), (30, 10, 2 * MB), (0, 200, MB)]
    {
        let measured =
            Pair::new(Link { lost_percent, jitter_ms, ..UNLIMITED }).await.transfer(8 * MB, MB, (1, 0)).await;
        measured.assert(speed, 1.8, 1_000 * MS);
    }
}

/// Late heartbeats cause elections, so backing off must not delay them. The limits are the counts of 0.4.0.
#[tokio::test(start_paused = true)]
async fn loss_makes_few_heartbeats_late() {
    for (lost_percent, late_max) in [(10, 0), (20, 2), (30, 37)] {
        let pair = Pair::new(Link { lost_percent, jitter_ms: 10, ..UNLIMITED }).await;
        while pair.heartbeats.lock().len() < 3_000 {
            let before = pair.heartbeats.lock().len();
            sleep(10_000 * MS).await;
            assert!(pair.heartbeats.lock().len() > before, "the heartbeats have stopped");
        }
        let late = pair.heartbeats.lock()[..3_000].iter().filter(|took| **took > HEARTBEAT_TIMEOUT).count();
        println!("{lost_percent} % loss: {late} of 3,000 heartbeats were late");
        assert!(late <= late_max, "{late} late heartbeats at {lost_percent} % loss");
    }
}
