//! The handshake: identifies both nodes, the protocol version and the purpose of the connection.
//!
//! The first frame of a connection is the client's HELLO; the answer is WELCOME, or REFUSED with a message. The start
//! of HELLO (magic, version range) and all of REFUSED never change, so that incompatible releases can report the
//! problem.
//!
//! ```text
//! HELLO   := "QRTP" · min u16 · max u16 · cluster · node u64 · name text · address text · to · purpose u8 · process
//!            · group · machine
//! WELCOME := version u16 · cluster · node u64 · name text · process · machine
//! REFUSED := code u8 · sentence in UTF-8
//! cluster := 0 u8 | 1 u8 · 16 bytes
//! to      := 0 u8 | 1 u8 · node u64            the node that the client means to talk to
//! text    := length u32 · UTF-8
//! process := cluster version u16 · incarnation u64 · run u64    absent from 0.2.0, which is refused
//! group   := text                            only in a frame of `frame::NAMED`: the name of the group that is meant
//! machine := name text · snapshot format text · has snapshot u8    absent if unknown
//! ```

use std::fmt::Write;
use std::sync::Arc;

use bytes::{BufMut, Bytes};
use quorate_base::cluster_version::BASELINE;
use quorate_base::codec::{Reader, put_bytes};
use quorate_base::datadir::GROUP_PREFIX;
use quorate_base::error::{Code, Failure};
use quorate_base::limits::{FRAME_BYTES_MAX, HANDSHAKE_FRAME_BYTES_MAX, INTRODUCTION_FRAME_BYTES_MAX};
use tokio::time::{Duration, timeout};

use super::frame::{Frame, FrameReader, FrameSink, NAMED, OWN, code, kind};
use super::service::Service;
use super::wire::Duplex;

/// Oldest protocol version that this release speaks.
pub const PROTOCOL_MIN: u16 = 2;
/// Newest protocol version that this release speaks.
pub const PROTOCOL_MAX: u16 = 2;

const MAGIC: &[u8; 4] = b"QRTP";

/// One run of a node, and what its release supports.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ProcessInfo {
    /// The highest cluster version of its release.
    pub cluster_version: u16,
    /// How often its data directory was started.
    pub incarnation: u64,
    /// Drawn at random at each start: two runs of one incarnation reveal two copies of a directory.
    pub run: u64,
}

/// A node's kind of state machine. The transport only carries it; the node decides whom it admits.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MachineType {
    /// A noun, such as "reducer".
    pub name: String,
    /// The format of its snapshots, if machines of this name can differ in that.
    pub snapshot_format: Option<String>,
    /// Whether the node has a snapshot, and so may no longer have the whole log.
    pub has_snapshot: bool,
}

/// How a node identifies itself to others. Determined at every handshake, because a node may join a cluster while it
/// runs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Identity {
    /// The cluster it belongs to; `None` for a node that has not joined one yet.
    pub cluster: Option<[u8; 16]>,
    /// The named group of the node that it is a member of; `None` for the node's own.
    pub group: Option<String>,
    /// Its Raft id.
    pub node: u64,
    /// Its name.
    pub name: String,
    /// Where it listens, `host:port`.
    pub address: String,
    /// Its current process.
    pub process: ProcessInfo,
    /// Its state machine, if that has a name.
    pub machine: Option<MachineType>,
    /// Not sent: the cluster version that the other side must support.
    pub required_version: u16,
}

impl Identity {
    /// The number that its frames have.
    fn frames(&self) -> u16 {
        if self.group.is_some() { NAMED } else { OWN }
    }

    fn seen_by(self, me: &Identity) -> Peer {
        let Identity { cluster, node, name, address, process, machine, .. } = self;
        Peer { node, name, address, cluster, stranger: strangers(me.cluster, cluster), process, machine }
    }
}

/// The purpose of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum Purpose {
    /// Requests and their answers, many concurrently.
    Calls = 1,
    /// A stream of append requests, with their answers in the other direction.
    Append = 2,
    /// One snapshot.
    Snapshot = 3,
    /// A connection to another member, see [`super::relay`].
    Relay = 4,
}

/// The peer, as it introduced itself.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Peer {
    /// Its Raft id.
    pub node: u64,
    /// Its name.
    pub name: String,
    /// The address that it reported, or at which it was reached.
    pub address: String,
    /// Its cluster; `None` for a node that has not joined one yet.
    pub cluster: Option<[u8; 16]>,
    /// False when both sides belong to the same cluster; true when one of them has none yet, so that only
    /// introductions (call kinds below [`super::MEMBER_CALLS_FROM`]) are allowed.
    pub stranger: bool,
    /// Its current process.
    pub process: ProcessInfo,
    /// Its state machine, if that has a name.
    pub machine: Option<MachineType>,
}

/// The server's identity in WELCOME.
#[derive(Clone, Debug)]
pub(super) struct Host {
    pub cluster: Option<[u8; 16]>,
    pub node: u64,
    pub name: String,
    pub process: ProcessInfo,
    pub machine: Option<MachineType>,
}

struct Hello {
    max: u16,
    from: Identity,
    to: Option<u64>,
    purpose: Purpose,
}

impl Host {
    /// The same as a [`Peer`], reached by `me` at `address`.
    pub(super) fn peer(&self, me: &Identity, address: &str) -> Peer {
        let Host { cluster, node, name, process, machine } = self.clone();
        Peer {
            node,
            name,
            address: address.to_owned(),
            cluster,
            stranger: strangers(me.cluster, cluster),
            process,
            machine,
        }
    }
}

/// The largest frame of a connection between strangers, or between members.
fn frame_max(stranger: bool) -> usize {
    if stranger { INTRODUCTION_FRAME_BYTES_MAX } else { FRAME_BYTES_MAX }
}

/// True unless both sides are known to belong to the same cluster.
pub(super) fn strangers(one: Option<[u8; 16]>, other: Option<[u8; 16]>) -> bool {
    one.is_none() || one != other
}

/// Introduces `me` over `connection`. Fails with the code and message of the server's refusal, with `Timeout` when
/// there is no answer `within` the timeout, with `Unavailable` when the connection breaks.
pub(super) async fn introduce(
    connection: Duplex,
    me: &Identity,
    to: Option<u64>,
    purpose: Purpose,
    within: Duration,
) -> Result<(FrameReader, FrameSink, Host), Failure> {
    let remote = connection.remote;
    let mut reader = FrameReader::new(connection.reader, HANDSHAKE_FRAME_BYTES_MAX, remote.clone());
    let mut sink = FrameSink::new(connection.writer, me.frames(), HANDSHAKE_FRAME_BYTES_MAX, remote.clone());
    sink.push(kind::HELLO, &[hello(me, to, purpose)])?;
    let talk = async {
        sink.flush().await?;
        reader.next_of_any_group().await
    };
    let answer = match timeout(within, talk).await {
        Ok(answer) => answer?,
        Err(_) => return Err(Failure::new(Code::Timeout, silent(&remote, within))),
    };
    let host = match answer {
        Some((_, Frame { kind: kind::WELCOME, body })) => read_welcome(body)?,
        Some((_, Frame { kind: kind::REFUSED, body })) => return Err(read_refusal(&body)),
        Some(_) => {
            return Err(Failure::new(Code::Refused, format!("{remote} does not speak Quorate's protocol.")));
        }
        None => {
            return Err(Failure::new(Code::Unavailable, format!("{remote} closed the connection without an answer.")));
        }
    };
    check_host(me, to, &host, &remote)?;
    let max = frame_max(strangers(me.cluster, host.cluster));
    reader.admit(me.frames(), max);
    sink.admit(me.frames(), max);
    Ok((reader, sink, host))
}

fn silent(remote: &str, within: Duration) -> String {
    format!("{remote} did not answer the handshake within {} ms.", within.as_millis())
}

/// The server checks the same; a client does not rely on that.
fn check_host(me: &Identity, to: Option<u64>, host: &Host, remote: &str) -> Result<(), Failure> {
    if let (Some(mine), Some(theirs)) = (me.cluster, host.cluster)
        && mine != theirs
    {
        return Err(other_cluster(&host.name, theirs, &me.name, mine));
    }
    check_version(me, &host.name, host.process.cluster_version)?;
    match to {
        Some(to) if to != host.node => Err(wrong_node(remote, &host.name, host.node, to)),
        _ => Ok(()),
    }
}

/// A connection after the server's side of the handshake.
pub(super) struct Received {
    pub reader: FrameReader,
    pub sink: FrameSink,
    /// Who serves it: the node, or one of its groups.
    pub service: Arc<dyn Service>,
    /// Who that is.
    pub me: Identity,
    pub peer: Peer,
    pub purpose: Purpose,
}

/// Performs the server's side of the handshake on `connection` for the group of `root_service` that the client names. Fails with the
/// reason that the client gets; the connection is then unusable.
pub(super) async fn receive(
    connection: Duplex,
    root_service: &Arc<dyn Service>,
    within: Duration,
) -> Result<Received, Failure> {
    let remote = connection.remote;
    let mut reader = FrameReader::new(connection.reader, HANDSHAKE_FRAME_BYTES_MAX, remote.clone());
    let mut sink = FrameSink::new(connection.writer, OWN, HANDSHAKE_FRAME_BYTES_MAX, remote.clone());
    let talk = async {
        let frame = reader.next_of_any_group().await?;
        match validate(frame, root_service, &remote).await {
            Ok((service, me, peer, hello)) => {
                sink.push(kind::WELCOME, &[welcome(&me, hello.max.min(PROTOCOL_MAX))])?;
                sink.flush().await?;
                Ok((service, me, peer, hello.purpose))
            }
            Err(failure) => {
                refuse(&mut sink, &failure)?;
                sink.flush().await?;
                Err(failure)
            }
        }
    };
    let (service, me, peer, purpose) = match timeout(within, talk).await {
        Ok(received) => received?,
        Err(_) => return Err(Failure::new(Code::Timeout, silent(&remote, within))),
    };
    reader.admit(me.frames(), frame_max(peer.stranger));
    sink.admit(me.frames(), frame_max(peer.stranger));
    Ok(Received { reader, sink, service, me, peer, purpose })
}

/// Finds who is to serve the client that sent `frame`, and whether it may connect.
async fn validate(
    frame: Option<(u16, Frame)>,
    root_service: &Arc<dyn Service>,
    remote: &str,
) -> Result<(Arc<dyn Service>, Identity, Peer, Hello), Failure> {
    let hello = first(frame, &root_service.identity(), remote)?;
    let service = match &hello.from.group {
        None => root_service.clone(),
        Some(name) => root_service.group(name).ok_or_else(|| not_here(&root_service.identity().name, name))?,
    };
    let me = service.identity();
    let hello = judge(hello, &me)?;
    let peer = hello.from.clone().seen_by(&me);
    if !peer.stranger {
        service.validator().validate(peer.clone()).await?;
    }
    Ok((service, me, peer, hello))
}

/// Queues a refusal.
pub(super) fn refuse(sink: &mut FrameSink, failure: &Failure) -> Result<(), Failure> {
    let sentence = Bytes::from(failure.message.clone());
    sink.push(kind::REFUSED, &[Bytes::copy_from_slice(&[failure.code as u8]), sentence])
}

fn first(frame: Option<(u16, Frame)>, me: &Identity, remote: &str) -> Result<Hello, Failure> {
    let (number, body) = match frame {
        Some((group, Frame { kind: kind::HELLO, body })) => (group, body),
        Some(_) => {
            return Err(Failure::new(Code::Refused, format!("{remote} did not begin with a handshake.")));
        }
        None => {
            return Err(Failure::new(
                Code::Unavailable,
                format!("{remote} closed the connection without sending anything."),
            ));
        }
    };
    if number != OWN && number != NAMED {
        let message = format!("Node \"{}\" does not host group {number}.", me.name);
        return Err(Failure::new(Code::Refused, message));
    }
    read_hello(body, number, me, remote)
}

/// The server at which somebody asks for a named group does not run it.
fn not_here(server: &str, group: &str) -> Failure {
    let message = match group.strip_prefix(GROUP_PREFIX) {
        Some(number) => {
            format!("The server \"{server}\" has no replica of partition {number}, as is usual around a move.")
        }
        None => format!("The server \"{server}\" does not run the group \"{group}\". Start it there, too."),
    };
    Failure::new(Code::Refused, message)
}

fn judge(hello: Hello, me: &Identity) -> Result<Hello, Failure> {
    if let (Some(mine), Some(theirs)) = (me.cluster, hello.from.cluster)
        && mine != theirs
    {
        return Err(other_cluster(&me.name, mine, &hello.from.name, theirs));
    }
    check_version(me, &hello.from.name, hello.from.process.cluster_version)?;
    if let Some(to) = hello.to
        && to != me.node
    {
        return Err(wrong_node(&me.address, &me.name, me.node, to));
    }
    match hello.purpose {
        Purpose::Calls => Ok(hello),
        Purpose::Append | Purpose::Snapshot | Purpose::Relay => members_only(hello, me),
    }
}

fn members_only(hello: Hello, me: &Identity) -> Result<Hello, Failure> {
    let (mine, theirs) = (&me.name, &hello.from.name);
    let message = match (me.cluster, hello.from.cluster, hello.to) {
        (Some(_), Some(_), Some(_)) => return Ok(hello),
        (None, _, _) => {
            format!("Node \"{mine}\" has not joined a cluster yet and accepts no entries from \"{theirs}\".")
        }
        (_, None, _) => format!("Node \"{theirs}\" has not joined the cluster of \"{mine}\" and may not send entries."),
        _ => format!("Node \"{theirs}\" did not name the node that its entries are for."),
    };
    Err(Failure::new(Code::Refused, message))
}

fn other_cluster(node: &str, its: [u8; 16], asking: &str, theirs: [u8; 16]) -> Failure {
    let message = format!(
        "Node \"{node}\" belongs to another cluster: its id is {}, that of node \"{asking}\" is {}.",
        hex(&its),
        hex(&theirs)
    );
    Failure::new(Code::Refused, message)
}

/// A node that lacks the cluster's version would silently misread its data.
fn check_version(me: &Identity, name: &str, supported: u16) -> Result<(), Failure> {
    if supported >= me.required_version {
        return Ok(());
    }
    let message = if supported < BASELINE {
        format!(
            "Node \"{name}\" runs a release before 0.6.0, which cannot be in a cluster with the release of \"{}\". \
             Upgrade all servers to 0.6.0 first, or stop them all and start them on the new release.",
            me.name
        )
    } else {
        format!(
            "Node \"{name}\" runs an older release than its cluster: it supports cluster version {supported}, and \
             the cluster uses version {}. Start it with the release of the other members.",
            me.required_version
        )
    };
    Err(Failure::new(Code::Refused, message))
}

pub(super) fn wrong_node(address: &str, name: &str, id: u64, wanted: u64) -> Failure {
    let message =
        format!("{address} is node \"{name}\" (id {id:x}), expected id {wanted:x}. Check the addresses in :servers.");
    Failure::new(Code::Refused, message)
}

fn hex(id: &[u8; 16]) -> String {
    id.iter().fold(String::new(), |mut text, byte| {
        let _ = write!(text, "{byte:02x}");
        text
    })
}

fn put_cluster(out: &mut Vec<u8>, cluster: Option<[u8; 16]>) {
    out.put_u8(cluster.is_some() as u8);
    out.put_slice(cluster.as_ref().map_or(&[], |id| &id[..]));
}

fn get_flag(reader: &mut Reader) -> Result<bool, Failure> {
    match reader.u8()? {
        0 => Ok(false),
        1 => Ok(true),
        other => Err(Failure::new(Code::Corrupt, format!("Invalid flag: {other}."))),
    }
}

fn get_cluster(reader: &mut Reader) -> Result<Option<[u8; 16]>, Failure> {
    if !get_flag(reader)? {
        return Ok(None);
    }
    let mut id = [0; 16];
    id.copy_from_slice(&reader.take(16)?);
    Ok(Some(id))
}

fn hello(me: &Identity, to: Option<u64>, purpose: Purpose) -> Bytes {
    let mut out = Vec::with_capacity(64 + me.name.len() + me.address.len());
    out.put_slice(MAGIC);
    out.put_u16_le(PROTOCOL_MIN);
    out.put_u16_le(PROTOCOL_MAX);
    put_cluster(&mut out, me.cluster);
    out.put_u64_le(me.node);
    put_bytes(&mut out, me.name.as_bytes());
    put_bytes(&mut out, me.address.as_bytes());
    out.put_u8(to.is_some() as u8);
    to.into_iter().for_each(|to| out.put_u64_le(to));
    out.put_u8(purpose as u8);
    put_process(&mut out, &me.process);
    me.group.iter().for_each(|group| put_bytes(&mut out, group.as_bytes()));
    me.machine.iter().for_each(|machine| put_machine(&mut out, machine));
    Bytes::from(out)
}

fn put_process(out: &mut Vec<u8>, process: &ProcessInfo) {
    out.put_u16_le(process.cluster_version);
    out.put_u64_le(process.incarnation);
    out.put_u64_le(process.run);
}

/// 0.2.0 ends its message before this. It is read that far so that the refusal can name the cause.
fn get_process(reader: &mut Reader) -> Result<ProcessInfo, Failure> {
    if reader.remaining() == 0 {
        return Ok(ProcessInfo::default());
    }
    Ok(ProcessInfo { cluster_version: reader.u16()?, incarnation: reader.u64()?, run: reader.u64()? })
}

fn put_machine(out: &mut Vec<u8>, machine: &MachineType) {
    put_bytes(out, machine.name.as_bytes());
    put_bytes(out, machine.snapshot_format.as_deref().unwrap_or_default().as_bytes());
    out.put_u8(machine.has_snapshot.into());
}

fn get_machine(reader: &mut Reader) -> Result<Option<MachineType>, Failure> {
    if reader.remaining() == 0 {
        return Ok(None);
    }
    let (name, format, has_snapshot) = (reader.text()?, reader.text()?, get_flag(reader)?);
    Ok(Some(MachineType { name, snapshot_format: Some(format).filter(|format| !format.is_empty()), has_snapshot }))
}

fn read_hello(body: Bytes, number: u16, me: &Identity, remote: &str) -> Result<Hello, Failure> {
    let stranger = || Failure::new(Code::Refused, format!("{remote} does not speak Quorate's protocol."));
    let mut reader = Reader::new(body);
    if reader.take(MAGIC.len()).map_err(|_| stranger())? != MAGIC[..] {
        return Err(stranger());
    }
    let (min, max) = (reader.u16().map_err(|_| stranger())?, reader.u16().map_err(|_| stranger())?);
    if min > PROTOCOL_MAX || max < PROTOCOL_MIN {
        let message = format!(
            "Node \"{}\" speaks versions {PROTOCOL_MIN} to {PROTOCOL_MAX} of the protocol, {remote} speaks {min} to \
             {max}: upgrade both nodes to the same release.",
            me.name
        );
        return Err(Failure::new(Code::Refused, message));
    }
    read_hello_rest(&mut reader, number, max)
        .map_err(|failure| Failure::new(Code::Refused, format!("{remote} sent a damaged handshake: {failure}")))
}

fn read_hello_rest(reader: &mut Reader, number: u16, max: u16) -> Result<Hello, Failure> {
    let cluster = get_cluster(reader)?;
    let (node, name, address) = (reader.u64()?, reader.text()?, reader.text()?);
    let to = if get_flag(reader)? { Some(reader.u64()?) } else { None };
    let purpose = match reader.u8()? {
        1 => Purpose::Calls,
        2 => Purpose::Append,
        3 => Purpose::Snapshot,
        4 => Purpose::Relay,
        other => {
            return Err(Failure::new(Code::Corrupt, format!("Unknown purpose {other}.")));
        }
    };
    let process = get_process(reader)?;
    let group = if number == NAMED { Some(reader.text()?) } else { None };
    let machine = get_machine(reader)?;
    // A later release of the same protocol may append fields.
    Ok(Hello {
        max,
        from: Identity { cluster, group, node, name, address, process, machine, required_version: 0 },
        to,
        purpose,
    })
}

fn welcome(me: &Identity, version: u16) -> Bytes {
    let mut out = Vec::with_capacity(64 + me.name.len());
    out.put_u16_le(version);
    put_cluster(&mut out, me.cluster);
    out.put_u64_le(me.node);
    put_bytes(&mut out, me.name.as_bytes());
    put_process(&mut out, &me.process);
    me.machine.iter().for_each(|machine| put_machine(&mut out, machine));
    Bytes::from(out)
}

fn read_welcome(body: Bytes) -> Result<Host, Failure> {
    let mut reader = Reader::new(body);
    let version = reader.u16()?;
    if !(PROTOCOL_MIN..=PROTOCOL_MAX).contains(&version) {
        return Err(Failure::new(Code::Refused, format!("The peer chose version {version} of the protocol.")));
    }
    let (cluster, node, name) = (get_cluster(&mut reader)?, reader.u64()?, reader.text()?);
    Ok(Host { cluster, node, name, process: get_process(&mut reader)?, machine: get_machine(&mut reader)? })
}

fn read_refusal(body: &Bytes) -> Failure {
    match body.split_first() {
        Some((number, sentence)) => Failure::new(code(*number), String::from_utf8_lossy(sentence)),
        None => Failure::new(Code::Refused, "The peer refused the connection without giving a reason."),
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    const PROCESS_BYTES: usize = 2 + 8 + 8;

    #[test]
    fn a_release_that_does_not_describe_its_process_has_version_0() {
        let process = ProcessInfo { cluster_version: 1, incarnation: 7, run: 9 };
        let (name, address) = ("a".to_string(), "b:1".to_string());
        let me = Identity {
            cluster: None,
            group: None,
            node: 1,
            name,
            address,
            process,
            machine: None,
            required_version: 0,
        };
        let heard = |body: Bytes| read_hello(body, OWN, &me, "x").unwrap().from.process;
        let whole = hello(&me, Some(2), Purpose::Calls);
        assert_eq!(heard(whole.clone()), process);
        assert_eq!(heard(whole.slice(..whole.len() - PROCESS_BYTES)), ProcessInfo::default());
        assert!(read_hello(whole.slice(..whole.len() - 1), OWN, &me, "x").is_err(), "cut off");
        let whole = welcome(&me, PROTOCOL_MAX);
        assert_eq!(read_welcome(whole.clone()).unwrap().process, process);
        assert_eq!(read_welcome(whole.slice(..whole.len() - PROCESS_BYTES)).unwrap().process, ProcessInfo::default());
    }

    #[test]
    fn the_state_machine_follows_all_that_earlier_releases_read() {
        for (group, snapshot_format) in [(None, None), (Some("orders".to_string()), Some("plain".to_string()))] {
            let (name, address, process) = ("a".to_string(), "b:1".to_string(), ProcessInfo::default());
            let old =
                Identity { cluster: None, group, node: 1, name, address, process, machine: None, required_version: 0 };
            let machine = Some(MachineType { name: "reducer".into(), snapshot_format, has_snapshot: true });
            let new = Identity { machine, ..old.clone() };
            for me in [&old, &new] {
                let (hello_now, welcome_now) = (hello(me, None, Purpose::Calls), welcome(me, PROTOCOL_MAX));
                assert!(hello_now.starts_with(&hello(&old, None, Purpose::Calls)));
                assert!(welcome_now.starts_with(&welcome(&old, PROTOCOL_MAX)));
                assert_eq!(read_hello(hello_now, me.frames(), me, "x").unwrap().from, *me);
                assert_eq!(read_welcome(welcome_now).unwrap().machine, me.machine);
            }
        }
    }
}
